--
-- Rows in the tables of older versions count at once, and are drained
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SELECT idem_register('c'), idem_claim('new', 'c');

-- Each table gets each kind of row, as from a dump.
SELECT format($$
	INSERT INTO %1$s (received_at, completed_at, lease_until, consumer_id, attempt, message_id, fingerprint, detail)
	SELECT now() - interval '100 days', completed_at, lease_until, 1, attempt, kind || ' %2$s', fingerprint, detail
	FROM (VALUES ('done', now() - interval '99 days', NULL, 2, '\x01'::bytea, '{"a": 1}'::jsonb),
				 ('running', NULL, now() + interval '1 year', 3, NULL, NULL),
				 ('abandoned', 'infinity', NULL, 4, NULL, NULL)) r(kind, completed_at, lease_until, attempt, fingerprint, detail)$$,
	name, n)
FROM unnest('{idem_generation_1,idem_generation_2,idem_generation_3,idem_kept}'::text[]) WITH ORDINALITY t(name, n)
\set ECHO none
\gexec
\set ECHO all
-- A placeholder is no record.
INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
VALUES (now(), '-infinity', 1, 'done 2'), (now(), '-infinity', 1, 'unclaimed');

CREATE VIEW answers AS
	SELECT idem_claim('done ' || n, 'c', '\x01') AS done, idem_claim('running ' || n, 'c') AS running,
		   idem_seen('abandoned ' || n, 'c') AS abandoned, idem_seen('unclaimed', 'c') AS unclaimed, count(*)
	FROM generate_series(1, 4) n GROUP BY 1, 2, 3, 4 ORDER BY 1, 2;
SELECT state, count(*) FROM idem_inbox GROUP BY 1 ORDER BY 1;
TABLE answers;
SELECT relation, role FROM idem_generation ORDER BY relation::text;

-- They can be changed where they are.
BEGIN;
SELECT idem_complete('running 1', 'c', '1', 3), idem_abandon('running 2', 'c', 3), idem_forget('done 3', 'c');
SELECT idem_begin('running 2', 'c'), idem_begin('done 3', 'c'), idem_begin('abandoned 4', 'c'), idem_claim('unclaimed', 'c');
SELECT count(*), count(DISTINCT message_id) FROM idem_inbox;
COMMIT;
CREATE TABLE before AS TABLE idem_inbox;

-- Maintenance packs the finished ones, however few, and moves the others.
CALL test.maintain();
SELECT count(*) FROM (TABLE idem_generation_1 UNION ALL TABLE idem_generation_2
					  UNION ALL TABLE idem_generation_3 UNION ALL TABLE idem_kept) old;
SELECT message_id FROM idem_record ORDER BY message_id;
SELECT count(*) FROM ((TABLE before EXCEPT ALL TABLE idem_inbox) UNION ALL (TABLE idem_inbox EXCEPT ALL TABLE before)) changed;
TABLE answers;
SELECT idem_begin('abandoned 1', 'c'), idem_complete('running 3', 'c', attempt => 3);
SELECT * FROM idem_check();

-- Their retention counts from then.
CALL test.maintain('13 days 23 hours');
SELECT idem_seen('done 1', 'c');
CALL test.maintain('1 day');
SELECT message_id, attempt FROM idem_inbox ORDER BY 1;

-- A session notices rows that come later, and idem_pack() drains them too.
COPY idem_kept (received_at, completed_at, consumer_id, message_id) FROM stdin;
2020-01-01	2020-01-01	1	copied
\.
SELECT idem_claim('copied', 'c');
SELECT idem_pack();
SELECT idem_claim('copied', 'c'), (SELECT count(*) FROM idem_kept);

-- A row that moves keeps the user's columns that have the same name and type.
ALTER TABLE idem_kept ADD a int DEFAULT 1, ADD b int DEFAULT 2, ADD c int DEFAULT 3;
ALTER TABLE idem_record ADD a int8 DEFAULT 0, ADD c int, ADD b int;
INSERT INTO idem_kept (received_at, consumer_id, attempt, message_id) VALUES (now(), 1, 1, 'with columns');
SELECT idem_pack();
SELECT a, b, c FROM idem_record WHERE message_id = 'with columns';

-- If a load has brought a key twice, the old row goes, even if its id is compressed.
ALTER TABLE idem_kept SET (toast_tuple_target = 128);
SELECT idem_begin(repeat('x', 1024), 'c');
INSERT INTO idem_kept (received_at, consumer_id, attempt, message_id, detail)
SELECT now(), 1, 7, repeat('x', 1024), to_jsonb(string_agg(md5(i::text), '')) FROM generate_series(1, 40) i;
SELECT pg_column_compression(message_id) IS NOT NULL FROM idem_kept;
SELECT idem_pack();
SELECT attempt, (SELECT count(*) FROM idem_kept) FROM idem_record WHERE message_id = repeat('x', 1024);

DROP VIEW answers;
DROP TABLE before;
DROP EXTENSION idem_inbox;
