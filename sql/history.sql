--
-- Packed records: all fields come back, and they can still be changed
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SET idem_inbox.max_result = '1MB';
SET datestyle = 'ISO';

-- ids that share prefixes, in each form and of each length
CREATE TABLE id AS
	SELECT row_number() OVER () AS n, id
	FROM (SELECT repeat('x', i) FROM generate_series(1, 1024, 33) i
		  UNION ALL SELECT repeat('é', 512)
		  UNION ALL SELECT md5(i::text)::uuid::text FROM generate_series(1, 100) i
		  UNION ALL SELECT '0192f0c1-0000-7000-8000-' || lpad(i::text, 12, '0') FROM generate_series(1, 100) i
		  UNION ALL SELECT unnest(ARRAY['00000000-0000-0000-0000-000000000000', 'FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF',
										E'\x01', ' ', '日本語', '😀', '-1'])) ids(id);
CREATE TABLE result AS
	SELECT row_number() OVER () - 1 AS n, result
	FROM unnest(ARRAY[NULL, 'null', '""', '1.500', '1e400', '-0.0', '{"b": [], "a": {"é\n\"": "\ud83d\ude00\u001f"}}',
					  (SELECT jsonb_agg(md5(i::text)) FROM generate_series(1, 300) i)]::jsonb[]) result;
SELECT count(idem_claim(id, 'plain')),
	   count(idem_claim(id, 'fingerprint', substr(sha512(id::bytea), 1, 1 + n::int % 64))),
	   count(idem_import(id, 'imported', timestamptz '2020-01-01' - n * n * interval '20 days 0.000001 s', '\x00')),
	   count(idem_begin(id, 'attempts'))
FROM (SELECT n, id FROM id) i \gset
SELECT count(idem_takeover(id, 'attempts')) FROM id, generate_series(1, CASE n WHEN 1 THEN 130 ELSE n % 3 END);
SELECT count(CASE WHEN r.n IS NULL THEN idem_abandon(id, 'attempts', attempt)
				  ELSE idem_complete(id, 'attempts', r.result, attempt) END)
FROM id JOIN idem_inbox ON message_id = id AND consumer = 'attempts' LEFT JOIN result r ON r.n = id.n % 9;
SELECT idem_begin('large', 'attempts'),
	   idem_complete('large', 'attempts', (SELECT jsonb_agg(md5(i::text)) FROM generate_series(1, 10000) i));

CREATE VIEW everything AS
	SELECT i::text AS record, idem_status(message_id, consumer)::text AS status FROM idem_inbox i;
CREATE TABLE before AS TABLE everything;
CREATE VIEW changed AS
	SELECT count(*) FROM ((TABLE before EXCEPT ALL TABLE everything) UNION ALL (TABLE everything EXCEPT ALL TABLE before)) c;
SELECT state, count(*), count(fingerprint), count(result), max(attempt), max(octet_length(message_id))
FROM idem_inbox GROUP BY 1 ORDER BY 1;
SELECT idem_pack();
SELECT count(*) FROM idem_record;
TABLE changed;
SELECT idem_claim(id, 'fingerprint', substr(sha512(id::bytea), 1, 1 + n::int % 64)), idem_claim(id, 'imported', '\x01'), count(*)
FROM id GROUP BY 1, 2;

-- and again when they survive another consumer's expiry
SELECT count(idem_register(name, retention => '1 year')) FROM idem_consumer;
SELECT idem_register('plain', retention => '1 day');
CALL test.maintain('15 days');
SELECT records, consumers FROM idem_segments;
SELECT count(*) FROM idem_inbox i
	 JOIN (SELECT (record::idem_inbox).* FROM before) b USING (message_id, consumer, state)
WHERE (i.received_at, i.completed_at, i.attempt, i.fingerprint, i.result::text) IS NOT DISTINCT FROM
	  (b.received_at - interval '360 hours', b.completed_at - interval '360 hours', b.attempt, b.fingerprint, b.result::text);
SELECT * FROM idem_check();
DROP VIEW changed, everything;
DROP TABLE id, result, before;

--
-- Forgetting a packed record
--
SELECT idem_reset();
CREATE VIEW stored AS
	SELECT ARRAY(SELECT concat_ws(' ', message_id, state, attempt) FROM idem_inbox ORDER BY 1),
		   (SELECT count(*) FROM idem_record) AS rows, (SELECT sum(records) FROM idem_segments) AS packed;
SELECT idem_claim('a', 'c', '\x01'), idem_claim('b', 'c'), idem_begin('n', 'c'), idem_complete('n', 'c', '1');
SELECT idem_pack();
BEGIN;
SELECT idem_forget('a', 'c'), idem_seen('a', 'c');
ROLLBACK;
SELECT idem_claim('a', 'c');
SELECT idem_forget('a', 'c'), idem_forget('a', 'c'), idem_forget('b', 'c'), idem_forget('n', 'c');
TABLE stored;
-- claiming and forgetting it again must not uncover the packed one
SELECT idem_claim('a', 'c', '\x02'), idem_forget('a', 'c'), idem_seen('a', 'c');
SELECT idem_claim('a', 'c', '\x02'), idem_release('a', 'c'), idem_seen('a', 'c');
SELECT idem_claim('a', 'c', '\x03');
SELECT idem_pack();
TABLE stored;
SELECT idem_claim('a', 'c', '\x03'), idem_claim('a', 'c', '\x01'), idem_claim('b', 'c'), idem_begin('n', 'c');

-- a segment goes with its last record
SELECT idem_complete('n', 'c', attempt => 2), idem_forget('a', 'c'), idem_forget('b', 'c');
SELECT idem_pack();
TABLE stored;
SELECT count(*) FROM idem_segments;

--
-- Seeded calls, with packing, merging and expiry, against a table that models them
--
SELECT idem_reset();
SELECT idem_register('model', retention => '10 years', renew => true);
CREATE TABLE model (id int PRIMARY KEY, attempt int DEFAULT 0, done bool DEFAULT false);
INSERT INTO model SELECT generate_series(0, 59);
DO $$
DECLARE
	m model;
	dice int;
	got record;
BEGIN
	FOR round IN 1..40 LOOP
		FOR m IN SELECT * FROM model WHERE get_byte(sha256((round * 100 + id)::text::bytea), 0) < 64 ORDER BY id LOOP
			dice := get_byte(sha256((round * 100 + m.id)::text::bytea), 1) % 4;
			IF m.done AND dice < 2 THEN
				ASSERT idem_forget(m.id, 'model');
				m.done := false;
			ELSIF m.done THEN
				ASSERT idem_claim(m.id, 'model') = 'duplicate';
				ASSERT (idem_status(m.id, 'model')).result = to_jsonb(m.attempt);
			ELSE
				m.attempt := m.attempt + 1;
				m.done := dice > 0;
				got := idem_begin(m.id, 'model');
				ASSERT got.outcome = 'claimed' AND got.attempt = m.attempt, format('%s got %s', m, got);
				ASSERT CASE WHEN m.done THEN idem_complete(m.id, 'model', to_jsonb(m.attempt), m.attempt)
							ELSE idem_abandon(m.id, 'model', m.attempt) END;
			END IF;
			UPDATE model SET attempt = m.attempt, done = m.done WHERE id = m.id;
		END LOOP;
		PERFORM idem_claim(round, 'c');
		COMMIT;
		IF round % 5 <> 0 THEN
			CALL test.pack();
		END IF;
		CALL test.maintain('2 days');
		ASSERT ARRAY(SELECT (message_id::int, attempt, state = 'completed') FROM idem_inbox WHERE consumer = 'model' ORDER BY 1) =
			   ARRAY(SELECT (id, attempt, done) FROM model WHERE attempt > 0 ORDER BY 1), format('round %s', round);
		ASSERT NOT EXISTS (SELECT FROM idem_check());
	END LOOP;
END
$$;
SELECT count(*), max(attempt) FROM idem_inbox WHERE consumer = 'model';
CALL test.maintain('11 years');
TABLE stored;

DROP VIEW stored;
DROP TABLE model;
DROP EXTENSION idem_inbox;
