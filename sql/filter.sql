--
-- The filter of a sealed generation
--
CREATE EXTENSION idem_inbox;
-- records with holes, so that there are ids which no record has
SELECT count(*) FROM idem_claim_many(ARRAY(SELECT 'm-' || 2 * i FROM generate_series(1, 20000) i), 'mail')
WHERE outcome = 'claimed';
SELECT idem_begin('m-begun', 'mail', lease => '0');
SELECT generation, state FROM idem_filter_rows();
CALL test.maintain();
UPDATE idem_ring SET current_age = '1 year';
CALL test.maintain();
CALL test.maintain();
SELECT generation, state FROM idem_filter_rows();

-- it is built in steps: first whoever inserts is told
CALL test.maintain();
SELECT generation, state FROM idem_filter_rows();
INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
SELECT now(), now(), consumer_id, 'm-late' FROM idem_consumer;
CALL test.maintain();
SELECT generation, state FROM idem_filter_rows();
SELECT bytes < 1.6 * 20000 + 2 * 8192 AS small FROM idem_filter_rows() WHERE generation = 1;
CALL test.maintain();

-- nothing that is there is denied
SELECT * FROM idem_check();
SELECT count(*) FROM generate_series(1, 20000) i WHERE idem_claim('m-' || 2 * i, 'mail') = 'duplicate';
SELECT idem_claim('m-late', 'mail'), idem_claim('m-begun', 'mail'), idem_seen('m-2', 'mail'),
	   idem_seen('m-3', 'mail');
SELECT outcome, count(*)
FROM idem_claim_many(ARRAY(SELECT 'm-' || i FROM generate_series(1, 400) i), 'mail') GROUP BY 1 ORDER BY 1;
-- and few others are let pass: of 10,000 that are not there, at most 70
SELECT count(*) <= 70 AS few, count(*) > 0 AS some
FROM generate_series(1, 10000) i
WHERE NOT idem_filter_denies(1, 'mail', 'n-' || i);
SELECT count(*) FROM generate_series(1, 20000) i
WHERE idem_filter_denies(1, 'mail', 'm-' || 2 * i);
-- another consumer's message of the same id is another key
SELECT idem_register('other');
SELECT count(*) > 9900 AS nearly_all FROM generate_series(1, 10000) i
WHERE idem_filter_denies(1, 'other', 'm-' || 2 * i);

-- whatever writes a row tells it
INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
SELECT now(), now(), consumer_id, 'm-later' FROM idem_consumer;
COPY idem_generation_1 (received_at, completed_at, consumer_id, message_id) FROM stdin;
2026-01-01	2026-01-01	1	m-copied
\.
UPDATE idem_generation_1 SET message_id = 'm-renamed' WHERE message_id = 'm-2';
SELECT * FROM idem_check();
SELECT id, idem_claim(id, 'mail') FROM unnest(ARRAY['m-later', 'm-copied', 'm-renamed', 'm-2']) id;
-- what it was not told, idem_check() tells, whoever asks
SET allow_system_table_mods = on;
UPDATE pg_index SET indisready = false WHERE indexrelid = 'idem_generation_1_filter'::regclass;
INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
SELECT now(), now(), consumer_id, 'm-untold' FROM idem_consumer WHERE name = 'mail';
UPDATE pg_index SET indisready = true WHERE indexrelid = 'idem_generation_1_filter'::regclass;
RESET allow_system_table_mods;
SELECT relation, message_id, problem FROM idem_check();
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT relation, message_id, problem FROM idem_check();
ROLLBACK;
DELETE FROM idem_generation_1 WHERE message_id = 'm-untold';
SELECT * FROM idem_check();
-- a serializable transaction does not ask it
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT idem_claim('m-40002', 'mail'), idem_filter_denies(1, 'mail', 'm-40004');
ROLLBACK;

-- no plan uses it, and what it is not for is refused
BEGIN;
ALTER TABLE idem_generation_1 DROP CONSTRAINT idem_generation_1_pkey CASCADE;
EXPLAIN (COSTS OFF) SELECT * FROM idem_generation_1 WHERE consumer_id = 1 AND message_id = 'm-4';
ROLLBACK;
CREATE INDEX ON idem_generation_1 USING idem_filter (received_at);
CREATE UNIQUE INDEX ON idem_generation_1 USING idem_filter (consumer_id);
CREATE INDEX ON idem_generation_1 USING idem_filter (consumer_id);
CREATE INDEX ON idem_generation_1 USING idem_filter (consumer_id) WITH (fillfactor = 70);
SELECT idem_filter_denies(0, 'mail', 'm-1');

-- made anew, it knows nothing, and is built again
VACUUM idem_generation_1;
ANALYZE idem_generation_1;
SELECT reltuples > 20000 AS counted FROM pg_class WHERE relname = 'idem_generation_1';
REINDEX TABLE idem_generation_1;
SELECT reltuples > 20000 AS counted FROM pg_class WHERE relname = 'idem_generation_1';
SELECT generation, state FROM idem_filter_rows();
SELECT idem_claim('m-4', 'mail'), idem_claim('m-4001', 'mail');
CALL test.maintain();
REINDEX INDEX CONCURRENTLY idem_generation_1_filter;
CALL test.maintain();
CALL test.maintain();
SELECT generation, state FROM idem_filter_rows();
CALL test.maintain();
CALL test.maintain();
SELECT generation, state FROM idem_filter_rows();
SELECT * FROM idem_check();
SELECT idem_claim('m-4', 'mail'), idem_claim('m-4003', 'mail');

-- somebody's hand on the ring: what was sealed is current again
UPDATE idem_ring SET current = 1, previous_sealed = false;
SELECT idem_claim('m-4005', 'mail');
SELECT idem_claim('m-4009', 'mail');
SELECT idem_begin('m-4011', 'mail');
SELECT outcome FROM idem_claim_many('{m-4013,m-4015}', 'mail');
UPDATE idem_ring SET current = 2, previous_sealed = true;
SELECT idem_claim('m-4005', 'mail'), idem_claim('m-4009', 'mail'), idem_begin('m-4011', 'mail');
SELECT outcome FROM idem_claim_many('{m-4013,m-4015}', 'mail');
SELECT * FROM idem_check();

-- dropped
DROP INDEX idem_generation_1_filter;
SELECT generation FROM idem_filter_rows();
SELECT idem_claim('m-4', 'mail'), idem_claim('m-4007', 'mail');
CALL test.maintain();

-- emptied with its generation
UPDATE idem_ring SET current_age = '0', previous_age = '1 year';
CALL test.maintain();
CALL test.maintain();
SELECT generation, state, bytes FROM idem_filter_rows();
SELECT idem_claim('m-4', 'mail');
DROP EXTENSION idem_inbox;
