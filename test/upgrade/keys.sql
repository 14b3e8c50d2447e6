-- What 1.5 added: lines of letters, outgoing properties, and effects.
SELECT idem_grant('app', 'consumer'), idem_grant('operator', 'operator');
SELECT idem_register('c', owner => 'app'), idem_set_schedule('c', '1 day', '1 day', '30 days');

-- Two letters are held behind a parked one.
SELECT idem_fail('a1', 'c', 'no address', 'a1', retry => false), idem_set_key('a1', 'c', 'a');
SELECT idem_receive('a2', 'c', 'a2'), idem_set_key('a2', 'c', 'a');
SELECT idem_receive('a3', 'c', 'a3'), idem_set_key('a3', 'c', 'a');

-- The first of this line has been processed, and no take has woken the second yet.
SELECT idem_receive('b1', 'c', 'b1'), idem_set_key('b1', 'c', 'b');
SELECT idem_receive('b2', 'c', 'b2'), idem_set_key('b2', 'c', 'b');
SELECT idem_retry_take('c');
SELECT idem_claim_retry('b1', 'c');

-- A process died while it charged a card.  The receipt is held behind the charge.
BEGIN;
SELECT idem_claim('order', 'c');
SELECT idem_send_text('charge', 'charge', '{"$idem_send": {"idempotency_key": "order/1"}}');
SELECT idem_send_text('mail', 'receipt');
COMMIT;
SELECT idem_begin(id, 'c', lease => '1 day') FROM idem_unsent_take('c', 1, '0');
SELECT idem_unsent_take('c', 1, '0');

-- No relay has seen this one.
SELECT idem_claim('request', 'c'), idem_send_text('events', 'event', '{"$idem_send": {"key": "k"}}');
