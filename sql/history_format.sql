--
-- The format of history
--
-- These bytes were computed from src/core/history/format.h, not by the extension.  Dumps
-- contain such bytes, so every later version has to read them.
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SET TIME ZONE 'UTC';
SET datestyle = 'ISO';
INSERT INTO idem_consumer (consumer_id, name, owner) VALUES (1, 'first', current_user), (200, 'second', current_user);
INSERT INTO idem_history_block VALUES (7, 0, 9223372036854775807, '0', '0', decode('01 46c6661d
	03 01 0192f0c17b1e7cc29d5e5d0f2b8f6c12 ff91f401
	41 c801 0013014772c3bcc39f652061757320e69db1e4baac ff9aee02 0100
	29 01 01076f726465722d32 80897a ac02
	f4 070131 80897a a0c21e a0c21e 02 02cafe 0c7b22c3a9223a20312e35307d
	12 0192f0c17b1e7cc29d5e5d0f2b8f6c11 8092f401 00', 'hex'));
INSERT INTO idem_history_filter VALUES (7, 0, -779703326, decode('
	0080002002020100002410000400200000000080200091000002460000000400
	90000000000000902202000801000000000008000000290140000c0002000080', 'hex'));
INSERT INTO idem_history_segment
VALUES (7, NULL, 5, 5, 443037712588412, 103427091977088306, '2020-01-01 00:01', 200, -5000000, -1000000, 0,
		'{1,200}', '{-4000000,-5000000}');

-- Reading
SELECT * FROM idem_inbox;
SELECT * FROM idem_check();
SELECT message_id, idem_seen(message_id, consumer) FROM idem_inbox;

-- A session must not keep a filter because its id and size are the same, as they
-- may be after a restore.  The first one here is intact, and denies everything.
CREATE TABLE real_filter AS TABLE idem_history_filter;
UPDATE idem_history_filter SET checksum = 538324564, bits = decode(repeat('00', 64), 'hex');
UPDATE idem_history_segment SET segment_id = 7;
SELECT count(*) FILTER (WHERE idem_seen('order-1', 'first')) FROM generate_series(1, 5);
UPDATE idem_history_filter SET (checksum, bits) = (SELECT checksum, bits FROM real_filter);
UPDATE idem_history_segment SET segment_id = 7;
SELECT idem_seen('order-1', 'first');
DROP TABLE real_filter;

-- Writing: a lost filter makes idem_accept_load() rewrite the segment.  Only the
-- first time, which is relative to packed_at, and the checksums may differ.
CREATE TABLE pinned AS SELECT data, bits, lowest_id, highest_id FROM idem_history_block, idem_history_filter, idem_history_segment;
DELETE FROM idem_history_filter;
SELECT idem_accept_load();
SELECT s.segment_id <> 7, get_byte(b.data, 0), f.bits = p.bits, (s.lowest_id, s.highest_id) = (p.lowest_id, p.highest_id),
	   substr(b.data, 6, 18) = substr(p.data, 6, 18),
	   position(substr(p.data, 28) IN b.data) > 0
FROM pinned p, idem_history_block b, idem_history_filter f, idem_history_segment s;

-- The hash: a record that fills a block is the last one in it.
SELECT idem_reset();
SELECT idem_begin(id, 'first'),
	   idem_complete(id, 'first', (SELECT to_jsonb(string_agg(encode(sha256(i::text::bytea), 'base64'), '')) FROM generate_series(1, 184) i))
FROM unnest('{order-1,order-2,0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11}'::text[]) id;
SELECT idem_pack();
SELECT last_hash IN (4387517904106297631, 6235824335099702694) FROM idem_history_block ORDER BY last_hash;

-- Version 2: a compressed run of one record, and a plain run of two
SELECT idem_reset();
INSERT INTO idem_history_block VALUES (8, 0, 9223372036854775807, '0', '0', decode('02 be18560c
	3ad418c85e2f614d 34 13 00810100020163ff88207a2a2261620f021422
	60f657f88249e2d8 11 11 010100020162ff91f4010001016180897a', 'hex'));
INSERT INTO idem_history_segment
VALUES (8, NULL, 3, 0, 0, 9223372036854775807, '2020-01-01 00:01', 1, -2000000, -1000000, 0, '{1}', '{-2000000}');
SELECT message_id, received_at, result FROM idem_inbox;
SELECT id, idem_seen(id, 'first') FROM unnest('{a,b,c,d,e,f}'::text[]) id;
SELECT * FROM idem_check();

DROP TABLE pinned;
DROP EXTENSION idem_inbox;
