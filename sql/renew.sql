--
-- Retention from the last delivery: idem_register(..., renew => true)
--
CREATE EXTENSION idem_inbox;
SELECT idem_register('export', renew => true);
SELECT idem_register('mail');
SELECT idem_register('ledger', retention => '90 days', renew => true);
SELECT name, retention, renew FROM idem_consumer ORDER BY name;
-- what is not named stays
SELECT idem_register('export', lease => '5 min');
SELECT name, renew FROM idem_consumer ORDER BY name;

CREATE VIEW renewed AS
SELECT consumer, message_id, received_at > completed_at AS renewed, attempt
FROM idem_inbox ORDER BY consumer, message_id;

BEGIN;
SELECT outcome FROM idem_claim_many('{m-1,m-2,m-3,m-4,m-5,m-6}', 'export');
SELECT idem_finish('{"rows": 7}');
COMMIT;
SELECT idem_claim('m-1', 'mail');
SELECT outcome FROM idem_begin('t-1', 'export');
SELECT outcome FROM idem_begin('t-2', 'export', lease => '30 days');
SELECT idem_complete('t-1', 'export');
-- a duplicate within a sixteenth of the retention writes nothing
CALL test.maintain('20 hours');
SELECT idem_claim('m-1', 'export'), pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;
CALL test.maintain('2 hours');

-- a later one renews the record, the first time
BEGIN;
SELECT idem_claim('m-1', 'export'), idem_claim('m-1', 'export');
COMMIT;
BEGIN;
SELECT idem_claim('m-1', 'export');
SELECT pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;
COMMIT;
SELECT * FROM renewed;
-- in a batch, by idem_begin(), and with an attempt's number, too
SELECT message_id, outcome FROM idem_claim_many('{m-3,m-2,m-3,m-9}', 'export');
SELECT outcome FROM idem_begin('t-1', 'export');
-- not if it rolls back, and nothing that is no duplicate or only looks
BEGIN;
SELECT idem_claim('m-4', 'export');
ROLLBACK;
SELECT idem_claim_strict('m-4', 'export');
SELECT idem_import('m-4', 'export'), idem_seen('m-4', 'export'), (idem_status('m-4', 'export')).state;
SELECT idem_claim('t-2', 'export');
-- nor of a consumer that does not want it
SELECT idem_claim('m-1', 'mail');
SELECT * FROM renewed;
-- edited by SQL, it counts at once
UPDATE idem_consumer SET renew = false WHERE name = 'export';
SELECT idem_claim('m-5', 'export');
UPDATE idem_consumer SET renew = true WHERE name = 'export';
SELECT idem_claim('m-6', 'export');
SELECT message_id, renewed FROM renewed WHERE message_id IN ('m-5', 'm-6');

-- when the others expire, what was delivered again stays
CALL test.maintain('14 days 20 hours');
SELECT message_id, consumer, state, result FROM idem_inbox ORDER BY consumer, message_id;
SELECT message_id, outcome FROM idem_claim_many('{m-1,m-2,m-4}', 'export');

--
-- With a longer retention
--
SHOW idem_inbox.retention;
SELECT idem_claim('k-1', 'ledger'), idem_claim('k-2', 'ledger');
CALL test.maintain('20 hours');
SELECT idem_claim('k-1', 'ledger');
-- 90 days from that delivery, although it wrote nothing
CALL test.maintain('90 days');
SELECT idem_seen('k-1', 'ledger'), idem_claim('k-2', 'ledger');
CALL test.maintain('6 days');
SELECT * FROM renewed WHERE consumer = 'ledger';
-- without renewal 90 days are 90 days, and up to a twentieth more
UPDATE idem_consumer SET renew = false;
CALL test.maintain('83 days 23 hours');
SELECT idem_claim('k-2', 'ledger');
CALL test.maintain('4 days 14 hours');
SELECT idem_seen('k-2', 'ledger');
-- an old one that the same command has brought
SET statement_timeout = '1 min';
SELECT idem_import('i-1', 'ledger', now() - interval '1 year'), idem_claim('i-1', 'ledger');
UPDATE idem_consumer SET renew = true;
SELECT idem_import('i-2', 'ledger', now() - interval '1 year'), idem_claim('i-2', 'ledger');
RESET statement_timeout;
SELECT message_id, received_at > now() - interval '1 day' AS renewed FROM idem_inbox
WHERE message_id LIKE 'i-%' ORDER BY message_id;

-- A stored retention that is shorter than the default makes renewals more frequent.
SELECT idem_set_retention('1 day');
SELECT idem_claim('short', 'export');
CALL test.maintain('20 hours');
SELECT idem_claim('short', 'export');
CALL test.maintain('23 hours');
SELECT idem_claim('short', 'export');

-- Maintenance does not turn renewal back on.
SELECT idem_register('archive', retention => '30 days', renew => true);
SELECT idem_register('archive', renew => false);
CALL test.maintain();
SELECT renew FROM idem_consumer WHERE name = 'archive';

-- A transaction that has only renewed a record cannot dead-letter its message.
SELECT idem_claim('processed', 'export');
CALL test.maintain('23 hours');
BEGIN;
SELECT idem_claim('processed', 'export'), idem_dead('processed', 'export', 'poison');
COMMIT;
SELECT count(*) FROM idem_attention WHERE message_id = 'processed';

DROP VIEW renewed;
DROP EXTENSION idem_inbox;
