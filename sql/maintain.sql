--
-- idem_maintain() and idem_pack(): when they pack, and who may call them
--
CREATE EXTENSION idem_inbox;
CREATE FUNCTION fill(prefix text, count int) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM idem_claim_many(ARRAY(SELECT prefix || i FROM generate_series(1, count) i), 'mail')
	WHERE outcome = 'claimed'
$$;
CREATE VIEW stored AS
	SELECT (SELECT count(*) FROM idem_record) AS rows,
		   ARRAY(SELECT records FROM idem_segments ORDER BY segment_id) AS segments;

-- as created: no state, and the first call makes it
SELECT count(*) FROM idem_ring;
SELECT relation, role, next_step, maintained_at FROM idem_generation;
SELECT idem_maintain(), idem_pack();
SELECT relation, role, next_step, maintained_at IS NOT NULL AS maintained, retention FROM idem_generation;

-- a small inbox remains a plain table; unfinished records do not count
SELECT fill('a-', 4999), idem_begin('begun', 'mail');
CALL test.maintain('13 days');
TABLE stored;

-- the first segment needs 5,000 records
SELECT fill('b-', 1);
SELECT idem_maintain();
TABLE stored;

-- later ones need 500, of which one has waited for 30 minutes
SELECT fill('c-', 499);
CALL test.maintain('1 hour');
TABLE stored;
SELECT fill('d-', 1);
CALL test.maintain();
SELECT fill('e-', 500);
CALL test.maintain('25 min');
TABLE stored;
CALL test.maintain('5 min');
TABLE stored;

-- what the views say
SELECT records, consumers, group_id, bytes / records < 20 AS small, packed_at < now() AS packed,
	   trunc(extract(epoch FROM min_age) / 3600) AS min_hours, trunc(extract(epoch FROM max_age) / 3600) AS max_hours
FROM idem_segments ORDER BY segment_id;
SELECT relation, role, CASE role WHEN 'previous' THEN rows_estimate END AS records, bytes > 0 AS has_bytes,
	   trunc(extract(epoch FROM age) / 3600) AS hours, opened_at IS NOT NULL AS opened, sealed_at IS NOT NULL AS sealed
FROM idem_generation ORDER BY role;

-- idem_pack() takes any number, but not what its own transaction wrote
SELECT idem_claim('f-1', 'mail');
BEGIN;
SELECT idem_claim('f-2', 'mail'), idem_pack();
COMMIT;
SELECT idem_pack(), idem_pack();

-- a step that is rolled back changes nothing, also for the session that took it
SELECT idem_claim('g-1', 'mail');
BEGIN;
SELECT idem_pack(), idem_claim('g-1', 'mail');
SELECT idem_age('15 days');
SAVEPOINT step;
SELECT idem_maintain(), idem_seen('a-1', 'mail');
ROLLBACK TO step;
SELECT idem_claim('a-1', 'mail');
ROLLBACK;
SELECT idem_claim('g-1', 'mail'), idem_claim('a-1', 'mail');
TABLE stored;

-- a cursor of the session that maintains
BEGIN;
DECLARE records CURSOR FOR SELECT FROM idem_inbox;
MOVE 1000 IN records;
SELECT idem_age('15 days'), idem_maintain();
MOVE ALL IN records;
\echo :ROW_COUNT
ROLLBACK;

-- indexes that a user added follow
CREATE UNIQUE INDEX by_text ON idem_record ((message_id::text COLLATE "C"), consumer_id);
SELECT idem_pack(), idem_forget('g-1', 'mail'), idem_claim('g-1', 'mail');
CALL test.maintain('15 days');
SET enable_seqscan = off;
SELECT message_id FROM idem_record WHERE message_id::text COLLATE "C" > '';
RESET enable_seqscan;
TABLE stored;

--
-- Who may, and when
--
BEGIN READ ONLY;
SELECT idem_maintain();
ROLLBACK;
BEGIN READ ONLY;
SELECT idem_pack();
ROLLBACK;
CREATE ROLE regress_idem_scheduler;
SET ROLE regress_idem_scheduler;
SELECT idem_maintain();
SELECT idem_pack();
SELECT count(*) FROM idem_generation;
SELECT count(*) FROM idem_segments;
RESET ROLE;
-- EXECUTE is all that it takes
SELECT fill('h-', 3);
GRANT EXECUTE ON FUNCTION idem_maintain(), idem_pack() TO regress_idem_scheduler;
SET ROLE regress_idem_scheduler;
SELECT idem_pack();
SELECT idem_maintain() IN ('vacuumed', 'waiting') AS maintained;
RESET ROLE;
REVOKE EXECUTE ON FUNCTION idem_maintain(), idem_pack() FROM regress_idem_scheduler;
-- pg_monitor sees the views, but no records
GRANT pg_monitor TO regress_idem_scheduler;
SET ROLE regress_idem_scheduler;
SELECT count(*) FROM idem_generation;
SELECT count(*) FROM idem_segments;
SELECT count(*) FROM idem_history_block;
SELECT count(*) FROM idem_all_records;
RESET ROLE;
DROP ROLE regress_idem_scheduler;

DROP VIEW stored;
DROP FUNCTION fill;
DROP EXTENSION idem_inbox;
