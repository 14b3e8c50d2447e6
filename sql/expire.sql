--
-- A record lives at least its retention, and at most an eighth longer
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SELECT idem_set_retention('2 days');
SELECT idem_register('plain'), idem_register('shorter', retention => '1 hour'),
	   idem_register('longer', retention => '3 days'), idem_register('renewing', renew => true);

-- Claims every three hours, and shows the least and greatest age, in hours, at
-- which a consumer's records were last seen.
CREATE TABLE seen (consumer text, born int, age int);
CREATE PROCEDURE live(pack_every int) LANGUAGE plpgsql AS $$
BEGIN
	DELETE FROM seen;
	FOR hour IN 0..120 BY 3 LOOP
		PERFORM idem_claim(hour, name) FROM idem_consumer WHERE hour < 36;
		COMMIT;
		IF hour % pack_every = 0 THEN
			CALL test.pack();
		END IF;
		INSERT INTO seen SELECT consumer, message_id::int, hour - message_id::int FROM idem_inbox;
		CALL test.maintain('3 hours');
	END LOOP;
END
$$;
CREATE VIEW lifetime AS
	SELECT consumer, count(*), min(age) + 3 >= retention AS long_enough, max(age) + 3 <= retention * 1.125 AS short_enough
	FROM (SELECT consumer, max(age) AS age FROM seen GROUP BY consumer, born) s,
		 LATERAL (VALUES (CASE consumer WHEN 'longer' THEN 72 ELSE 48 END)) r(retention)
	GROUP BY consumer, retention ORDER BY consumer;
-- as rows, with a segment for each round, and with segments that span many rounds
CALL live(NULL);
TABLE lifetime;
CALL live(3);
TABLE lifetime;
CALL live(33);
TABLE lifetime;
SELECT count(*) FROM idem_record UNION ALL SELECT count(*) FROM idem_history_segment
UNION ALL SELECT count(*) FROM idem_history_block UNION ALL SELECT count(*) FROM idem_history_filter;

-- Retention begins when a record is finished or imported; unfinished ones stay.
CREATE VIEW records AS SELECT message_id, state FROM idem_inbox ORDER BY 1;
SELECT idem_begin(id, 'longer') FROM unnest('{slow,given up,unfinished}'::text[]) id;
CALL test.maintain('10 days');
SELECT idem_complete('slow', 'longer'), idem_abandon('given up', 'longer'), idem_import('imported', 'longer', '2000-01-01');
CALL test.maintain('71 hours');
CALL test.pack();
CALL test.maintain();
TABLE records;
CALL test.maintain('5 hours');
TABLE records;

-- For a dead letter, it begins with the dismissal.
SELECT idem_dead('dismissed', 'plain', 'invalid');
CALL test.maintain('10 days');
SELECT idem_settle('dismissed', 'plain', 'letter', 'dismiss');
CALL test.maintain('47 hours');
SELECT idem_claim('dismissed', 'plain');

-- The row that hides a forgotten record expires before the segment is due, and takes the record along.
SELECT idem_claim('forgotten', 'plain');
CALL test.pack();
SELECT idem_forget('forgotten', 'plain');
SELECT idem_age('49 hours') \gset
CALL test.pack();
SELECT idem_claim('forgotten', 'plain');

-- A change of the retention applies to what is already packed.
SELECT idem_claim('m', 'plain');
CALL test.pack();
SELECT idem_set_retention('4 days');
CALL test.maintain('3 days');
SELECT idem_seen('m', 'plain');
SELECT idem_set_retention('1 day');
CALL test.maintain();
SELECT idem_seen('m', 'plain');

--
-- Many consumers in one segment, whose retentions change after packing
--
SELECT idem_reset();
INSERT INTO idem_consumer (name, owner) SELECT 'c-' || c, current_user FROM generate_series(1, 500) c;
SELECT idem_register('c-2', retention => '1 year');
SELECT count(*) FROM generate_series(1, 500) c, generate_series(1, 2) i WHERE idem_claim(i, 'c-' || c) = 'claimed';
SELECT idem_pack();
SELECT idem_register('c-1', retention => '10 years'), idem_register('c-2', retention => '5 days');
-- beyond the end of time, as plain SQL may write it
UPDATE idem_consumer SET retention = '1000000 years' WHERE name = 'c-3';
CREATE VIEW survivors AS
	SELECT array_agg(DISTINCT consumer), count(*), (SELECT array_agg(records) FROM idem_segments) AS segments FROM idem_inbox;
SELECT records, consumers FROM idem_segments;
CALL test.maintain('2 days');
TABLE survivors;
-- later survivors join them
SELECT count(*) FROM generate_series(1, 500) c WHERE idem_claim(3, 'c-' || c) = 'claimed';
CALL test.pack();
CALL test.maintain('2 days');
TABLE survivors;
CALL test.maintain('4 days');
TABLE survivors;
CALL test.maintain('9 years');
TABLE survivors;
SELECT idem_claim(1, 'c-1'), idem_claim(3, 'c-1');
CALL test.maintain('2 years');
TABLE survivors;
SELECT * FROM idem_check();
-- the records of a consumer that is gone have the inbox's retention
DELETE FROM idem_consumer WHERE name = 'c-3';
CALL test.maintain();
SELECT count(*) FROM idem_segments;

-- Maintenance runs during a restore, which has brought the records but not yet their consumers.
SELECT idem_claim('restored', 'c-1');
CALL test.pack();
CALL test.maintain('20 days');
CREATE TEMP TABLE dumped_consumer AS TABLE idem_consumer;
CREATE TEMP TABLE dumped_manifest AS TABLE idem_manifest;
TRUNCATE idem_consumer;
TRUNCATE idem_manifest;
CALL test.maintain();
INSERT INTO idem_consumer OVERRIDING SYSTEM VALUE TABLE dumped_consumer;
INSERT INTO idem_manifest TABLE dumped_manifest;
DROP TABLE dumped_consumer, dumped_manifest;
SELECT idem_claim('restored', 'c-1');

-- A retention outlasts its setting, which a restore does not bring.
SET idem_inbox.retention = '30d';
SELECT idem_claim('remembered', 'plain');
CALL test.maintain();
\connect
CALL test.maintain('29 days');
SELECT idem_claim('remembered', 'plain');

DROP VIEW lifetime, records, survivors;
DROP TABLE seen;
DROP PROCEDURE live;
DROP EXTENSION idem_inbox;
