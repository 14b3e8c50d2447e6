--
-- idem_maintain: the ring turns, one step at a call
--
CREATE EXTENSION idem_inbox;
SET idem_inbox.retention = '1 h';

CREATE VIEW generation_row AS
	SELECT generation, message_id, completed_at IS NULL AS in_progress,
		   completed_at = '-infinity' AS placeholder
	FROM (SELECT 1 AS generation, * FROM idem_generation_1
		  UNION ALL
		  SELECT 2, * FROM idem_generation_2
		  UNION ALL
		  SELECT 3, * FROM idem_generation_3) r
	ORDER BY message_id, generation;

-- as created: no row, and the first call makes one
SELECT count(*) FROM idem_ring;
SELECT relation, role, next_step FROM idem_generation ORDER BY relation;
CALL test.maintain();
SELECT current, next_open, previous_sealed, horizon IS NOT NULL AS horizon,
	   current_age, previous_age, sealed_at
FROM idem_ring;
CALL test.maintain();

-- a turn
SELECT idem_claim('m-1', 'inventory.reserve');
SELECT idem_begin('m-2', 'inventory.reserve');
UPDATE idem_ring SET current_age = '59 min 50 s';
CALL test.maintain();
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
SELECT relation, role, next_step FROM idem_generation ORDER BY relation;
SELECT idem_claim('m-1', 'inventory.reserve');
SELECT idem_claim('m-2', 'inventory.reserve');
SELECT idem_claim('m-3', 'inventory.reserve');
SELECT idem_claim('m-3', 'inventory.reserve');
SELECT idem_begin('m-4', 'inventory.reserve');
SELECT * FROM generation_row;
SELECT message_id, state FROM idem_inbox ORDER BY message_id;

-- which goes on by itself, as soon as nobody is under the view before
CALL test.maintain();
SELECT relation, role, next_step FROM idem_generation ORDER BY relation;
SELECT id, idem_claim(id, 'inventory.reserve')
FROM (VALUES ('m-1'), ('m-2'), ('m-3'), ('m-4'), ('m-5')) AS delivery(id);
CALL test.maintain();
UPDATE idem_ring SET previous_age = '59 min 50 s';
CALL test.maintain();
SELECT idem_claim('m-1', 'inventory.reserve');

-- expired: what is completed goes, what is in progress stays
UPDATE idem_ring SET previous_age = '1 h';
CALL test.maintain();
SELECT * FROM generation_row;
CALL test.maintain();
SELECT * FROM generation_row;
SELECT relation, role, next_step FROM idem_generation ORDER BY relation;
SELECT id, idem_claim(id, 'inventory.reserve')
FROM (VALUES ('m-1'), ('m-2'), ('m-3'), ('m-4'), ('m-5')) AS delivery(id);
SELECT idem_complete('m-2', 'inventory.reserve');
CALL test.maintain();

-- previous counts from its seal, current from its opening
SELECT current_age < '1 min' AS young, previous_age FROM idem_ring;
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
CALL test.maintain();
CALL test.maintain();
SELECT relation, role, next_step FROM idem_generation ORDER BY relation;
SELECT * FROM generation_row;

--
-- Retention of the setting: per session, per database
--
UPDATE idem_ring SET current_age = '1 day';
SET idem_inbox.retention = '2d';
CALL test.maintain();
SET idem_inbox.retention = '1d';
CALL test.maintain();
CALL test.maintain();
SELECT current_database() AS db \gset
ALTER DATABASE :"db" SET idem_inbox.retention = '3d';
\c -
UPDATE idem_ring SET previous_age = '2 days 23:59';
CALL test.maintain();
-- in a session that uses the library only now
\c -
UPDATE idem_ring SET previous_age = '3 days';
\c -
CALL test.maintain();
CALL test.maintain();
SHOW idem_inbox.retention;
ALTER DATABASE :"db" RESET idem_inbox.retention;
\c -
UPDATE idem_ring SET current_age = '13 days';
CALL test.maintain();
SHOW idem_inbox.retention;
DELETE FROM idem_generation_1;
DELETE FROM idem_generation_2;
DELETE FROM idem_generation_3;

--
-- Retention of a consumer, longer than the setting
--
SET idem_inbox.retention = '1 h';
DELETE FROM idem_ring;
ALTER TABLE idem_generation_1 SET (autovacuum_enabled = off);
ALTER TABLE idem_generation_2 SET (autovacuum_enabled = off);
ALTER TABLE idem_generation_3 SET (autovacuum_enabled = off);
SELECT idem_register('ledger.book', retention => '1 day');
SELECT idem_register('cache.fill', retention => '1 min');
SELECT idem_register('mail.confirm');
SELECT count(*) FROM generate_series(1, 2500) i
WHERE idem_claim('l-' || i, 'ledger.book') = 'claimed';
SELECT idem_claim('c-1', 'cache.fill'), idem_claim('i-1', 'inventory.reserve');

-- all that a record holds is moved, out of line or not
SELECT idem_claim('l-fingerprint', 'ledger.book', '\x0123');
SELECT idem_begin('l-result', 'ledger.book', '\x4567');
SELECT string_agg(sha512(i::text::bytea)::text, '') AS large
FROM generate_series(1, 50) i \gset
SELECT idem_complete('l-result', 'ledger.book', to_jsonb(:'large'::text));
SELECT idem_begin('l-lease', 'mail.confirm', '\x89', lease => '1 day');
CREATE TABLE before AS SELECT * FROM idem_generation_1;
SELECT pg_relation_size(reltoastrelid) > 0 AS out_of_line
FROM pg_class WHERE oid = 'idem_generation_1'::regclass;

CALL test.maintain();
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
-- first claims are told to look where the records go
CALL test.maintain();
SELECT count(*) FROM idem_kept;
CALL test.maintain();
SELECT count(*) FROM idem_kept;
CALL test.maintain();
CALL test.maintain();
SELECT count(*) FROM idem_kept;
CALL test.maintain();
-- and what has expired of those that came before is deleted
CALL test.maintain();
CALL test.maintain();
SELECT relation, role FROM idem_generation ORDER BY relation;
-- what is gone, and what has changed
CREATE VIEW after AS TABLE idem_kept UNION ALL TABLE idem_generation_2;
SELECT message_id FROM before
EXCEPT SELECT message_id FROM after ORDER BY message_id;
SELECT count(*) FROM (TABLE before INTERSECT TABLE after) s;
DROP VIEW after;
SELECT message_id FROM idem_generation_2;
SELECT count(*) FROM generate_series(1, 2500) i
WHERE idem_claim('l-' || i, 'ledger.book') = 'duplicate';
SELECT count(*) AS answers, min(outcome) AS each, max(outcome)
FROM idem_claim_many(ARRAY(SELECT 'l-' || i FROM generate_series(1, 2500) i), 'ledger.book');
SELECT idem_claim('l-fingerprint', 'ledger.book', '\x0123'),
	   idem_claim('l-lease', 'mail.confirm'),
	   idem_claim('c-1', 'cache.fill'), idem_claim('i-1', 'inventory.reserve');
SELECT idem_claim('l-fingerprint', 'ledger.book', '\x4567');
SELECT result = to_jsonb(:'large'::text) AS result
FROM idem_status('l-result', 'ledger.book');
SELECT idem_seen('l-2500', 'ledger.book'), idem_seen('l-2501', 'ledger.book');
SELECT idem_complete('l-result', 'ledger.book'), idem_takeover('l-result', 'ledger.book');
-- one that is forgotten there can be claimed again
SELECT idem_forget('l-4', 'ledger.book');
SELECT idem_claim('l-4', 'ledger.book');
SELECT idem_claim('l-4', 'ledger.book');

-- a turn later they are past their own retention, or not; nothing is moved twice
UPDATE idem_kept SET received_at = received_at - interval '24 hours'
WHERE message_id IN ('l-1', 'l-2', 'l-3');
CREATE TABLE places AS SELECT ctid AS place, message_id FROM idem_kept;
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
CALL test.maintain();
CALL test.maintain();
CALL test.maintain();
CALL test.maintain();
SELECT count(*) FROM idem_inbox WHERE consumer = 'ledger.book';
SELECT message_id FROM (SELECT ctid, message_id FROM idem_kept EXCEPT TABLE places) moved;
SELECT id, idem_claim(id, 'ledger.book')
FROM (VALUES ('l-1'), ('l-2'), ('l-3'), ('l-4'), ('l-5')) AS delivery(id);
DROP TABLE places;

-- the policy changes between two steps: it holds from then on
SELECT count(*) FROM generate_series(1, 1500) i
WHERE idem_claim('n-' || i, 'ledger.book') = 'claimed';
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
CALL test.maintain();
SELECT idem_register('ledger.book', retention => '1 min');
CALL test.maintain();
SELECT count(*) BETWEEN 900 AND 1000 FROM idem_kept WHERE message_id::text LIKE 'n-%';
-- those that were moved are as old as any other may get, and not older
CALL test.maintain();
SELECT count(*) BETWEEN 900 AND 1000 FROM idem_kept WHERE message_id::text LIKE 'n-%';
SELECT look_in_kept, kept_block FROM idem_ring;
UPDATE idem_kept SET received_at = received_at - interval '61 min', completed_at = completed_at - interval '61 min';
UPDATE idem_ring SET kept_block = 0;
CALL test.maintain();
CALL test.maintain();
CALL test.maintain();
CALL test.maintain();
SELECT count(*) FROM idem_kept;
-- no claim looks there any more, once its last block is gone, by VACUUM or so
TRUNCATE idem_kept;
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
CALL test.maintain();
CALL test.maintain();
SELECT look_in_kept, kept_block FROM idem_ring;
CALL test.maintain();
SELECT relation, role FROM idem_generation ORDER BY relation;
-- until a consumer is kept longer again
SELECT idem_claim('n-1', 'ledger.book');
SELECT idem_register('ledger.book', retention => '100 years');
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
CALL test.maintain();
CALL test.maintain();
CALL test.maintain();
CALL test.maintain();
CALL test.maintain();
SELECT idem_claim('n-1', 'ledger.book');
-- a retention that ends after the end of time, as plain SQL may write it
UPDATE idem_consumer SET retention = '250000 years' WHERE name = 'ledger.book';
UPDATE idem_ring SET kept_block = 0;
CALL test.maintain();
UPDATE idem_consumer SET retention = '1000000 years' WHERE name = 'ledger.book';
UPDATE idem_ring SET kept_block = 0;
CALL test.maintain();
SELECT count(*) FROM idem_kept;
-- the retention of all, longer than any consumer's
SET idem_inbox.retention = '20 d';
UPDATE idem_consumer SET retention = '1 day' WHERE name = 'ledger.book';
UPDATE idem_kept SET received_at = received_at - interval '240 hours';
UPDATE idem_ring SET kept_block = 0;
CALL test.maintain();
SELECT count(*) FROM idem_kept;
-- and a consumer that is not known any more
SET idem_inbox.retention = '1 h';
DELETE FROM idem_consumer WHERE name = 'ledger.book';
UPDATE idem_ring SET kept_block = 0;
CALL test.maintain();
SELECT count(*) FROM idem_kept;
DROP TABLE before;

--
-- Indexes that a user made on a generation
--
DELETE FROM idem_generation_1;
DELETE FROM idem_generation_2;
DELETE FROM idem_generation_3;
DELETE FROM idem_ring;
CREATE UNIQUE INDEX by_text ON idem_generation_2 ((message_id::text COLLATE "C"), consumer_id);
CREATE INDEX by_time ON idem_generation_2 (received_at) WHERE completed_at > '-infinity';
CREATE INDEX by_brin ON idem_generation_1 USING brin (received_at);
SELECT idem_claim('u-1', 'mail.confirm'), idem_begin('u-2', 'mail.confirm');
CALL test.maintain();
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
CALL test.maintain();
SELECT idem_complete('u-2', 'mail.confirm'), idem_claim('u-3', 'mail.confirm');
CALL test.maintain();
SET enable_seqscan = off;
SELECT message_id FROM idem_generation_2 WHERE message_id::text = 'u-2';
SELECT message_id FROM idem_generation_2 WHERE received_at > now() - interval '1 hour'
	AND completed_at > '-infinity' ORDER BY message_id;
SELECT count(*) FROM idem_generation_1 WHERE received_at > now() - interval '1 hour';
RESET enable_seqscan;
DROP INDEX by_text, by_time, by_brin;

--
-- A cursor of the very session that maintains
--
UPDATE idem_ring SET current_age = '1 h';
CALL test.maintain();
CALL test.maintain();
UPDATE idem_ring SET previous_age = '1 h';
BEGIN;
DECLARE records CURSOR FOR SELECT message_id FROM idem_inbox ORDER BY message_id;
DECLARE rows CURSOR FOR SELECT message_id FROM idem_generation_2;
FETCH records;
FETCH rows;
SELECT idem_maintain();
FETCH records;
FETCH rows;
COMMIT;
CALL test.maintain();
SELECT * FROM generation_row;

--
-- A step whose subtransaction fails
--
UPDATE idem_ring SET current_age = '1 h';
DO $$
BEGIN
	BEGIN
		RAISE INFO '%', idem_maintain() IN ('opened', 'waiting');
		RAISE division_by_zero;
	EXCEPTION WHEN division_by_zero THEN
		RAISE INFO 'rolled back';
	END;
END
$$;
SELECT role FROM idem_generation WHERE role = 'next';
CALL test.maintain();
SELECT role FROM idem_generation WHERE role = 'next';

--
-- Who may, and when
--
BEGIN READ ONLY;
SELECT idem_maintain();
ROLLBACK;
CREATE ROLE regress_idem_scheduler;
SET ROLE regress_idem_scheduler;
SELECT idem_maintain();
SELECT count(*) FROM idem_generation;
RESET ROLE;
-- EXECUTE is all that it takes
GRANT EXECUTE ON FUNCTION idem_maintain() TO regress_idem_scheduler;
SET ROLE regress_idem_scheduler;
SELECT idem_maintain() IN ('sealed', 'waiting') AS maintained;
RESET ROLE;
REVOKE EXECUTE ON FUNCTION idem_maintain() FROM regress_idem_scheduler;
-- pg_monitor looks on
GRANT pg_monitor TO regress_idem_scheduler;
SET ROLE regress_idem_scheduler;
SELECT count(*) FROM idem_generation;
RESET ROLE;
DROP ROLE regress_idem_scheduler;

DROP VIEW generation_row;
DROP EXTENSION idem_inbox;
