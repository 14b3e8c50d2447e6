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

CREATE VIEW places AS
SELECT c.name AS consumer, r.message_id, r.place, r.received_at > r.completed_at AS renewed, r.attempt
FROM (SELECT 1 AS place, * FROM idem_generation_1 UNION ALL
	  SELECT 2, * FROM idem_generation_2 UNION ALL
	  SELECT 3, * FROM idem_generation_3 UNION ALL
	  SELECT 4, * FROM idem_kept) r JOIN idem_consumer c USING (consumer_id)
WHERE r.completed_at IS DISTINCT FROM '-infinity'
ORDER BY c.name, r.message_id;

BEGIN;
SELECT outcome FROM idem_claim_many('{m-1,m-2,m-3,m-4,m-5,m-6}', 'export');
SELECT idem_finish('{"rows": 7}');
COMMIT;
SELECT idem_claim('m-1', 'mail');
SELECT outcome FROM idem_begin('t-1', 'export');
SELECT outcome FROM idem_begin('t-2', 'export', lease => '1 hour');
SELECT idem_complete('t-1', 'export');
CALL test.turn_until('nothing');
-- a duplicate of a current record writes nothing
SELECT idem_claim('m-1', 'export'), pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;
CALL test.turn_until('opened');
CALL test.turn_until('sealed');

-- of a sealed one, it moves the record, the first time
BEGIN;
SELECT idem_claim('m-1', 'export'), idem_claim('m-1', 'export');
COMMIT;
BEGIN;
SELECT idem_claim('m-1', 'export');
SELECT pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;
COMMIT;
SELECT * FROM places;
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
SELECT * FROM places;
-- edited by SQL, it counts at once
UPDATE idem_consumer SET renew = false WHERE name = 'export';
SELECT idem_claim('m-5', 'export');
UPDATE idem_consumer SET renew = true WHERE name = 'export';
SELECT idem_claim('m-6', 'export');
SELECT message_id, place FROM places WHERE message_id IN ('m-5', 'm-6');

-- when the generation is emptied, what was delivered again stays
CALL test.turn_until('emptied');
SELECT message_id, consumer, state, result FROM idem_inbox ORDER BY consumer, message_id;
SELECT message_id, outcome FROM idem_claim_many('{m-1,m-2,m-4}', 'export');

--
-- With a longer retention: by the record's time, once in idem_inbox.retention
--
SHOW idem_inbox.retention;
SELECT idem_claim('k-' || days, 'ledger') FROM unnest(ARRAY[13, 15, 103, 105]) days;
UPDATE idem_generation_2 SET received_at = now() - ltrim(message_id::text, 'k-')::int * interval '1 day',
	completed_at = now() - interval '200 days'
WHERE starts_with(message_id::text, 'k-');
CALL test.turn_until('opened');
CALL test.turn_until('sealed');
CALL test.turn_until('emptied');
-- 14 days longer than 90, since the last delivery may have been noted as late
SELECT message_id, place FROM places WHERE consumer = 'ledger';
SELECT idem_claim('k-13', 'ledger'), idem_claim('k-15', 'ledger');
SELECT message_id, received_at > now() - interval '1 day' AS renewed FROM idem_kept ORDER BY message_id;
CALL test.turn_until('expired', '0');
SELECT message_id FROM idem_kept ORDER BY message_id;
-- without renewal 90 days are 90 days
UPDATE idem_consumer SET renew = false;
UPDATE idem_ring SET kept_block = 0;
CALL test.turn_until('expired', '0');
SELECT message_id FROM idem_kept ORDER BY message_id;
-- an old one that the same command has brought
SET statement_timeout = '1 min';
SELECT idem_import('i-1', 'ledger', now() - interval '1 year'), idem_claim('i-1', 'ledger');
UPDATE idem_consumer SET renew = true;
SELECT idem_import('i-2', 'ledger', now() - interval '1 year'), idem_claim('i-2', 'ledger');
RESET statement_timeout;
SELECT message_id, received_at > now() - interval '1 day' AS renewed FROM idem_inbox
WHERE message_id LIKE 'i-%' ORDER BY message_id;

DROP VIEW places;
DROP EXTENSION idem_inbox;
