-- What a runner leaves if it dies while it sends an email.
BEGIN;
SELECT inbox.idem_claim('order-1042', 'confirmations');
SELECT inbox.idem_send_text('email', 'Thank you.',
	'{"$idem_send": {"idempotency_key": "91b0c6de-3a52-07f4-c81d-5e6a2f90b7c3"}}');
SELECT inbox.idem_complete();
COMMIT;
SELECT inbox.idem_begin('effect:91b0c6de-3a52-07f4-c81d-5e6a2f90b7c3', 'confirmations', lease => '0');
