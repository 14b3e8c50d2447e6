--
-- The format of history, version 1
--
-- These bytes were computed from docs/storage.md, not by the extension.  Dumps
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
SELECT message_id, idem_seen(message_id, consumer), idem_filter_denies(2, consumer, message_id || '0') FROM idem_inbox;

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
SELECT idem_begin(id, 'first'), idem_complete(id, 'first', to_jsonb(repeat('x', 8100)))
FROM unnest('{order-1,order-2,0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11}'::text[]) id;
SELECT idem_pack();
SELECT last_hash IN (4387517904106297631, 6235824335099702694) FROM idem_history_block ORDER BY last_hash;

DROP TABLE pinned;
DROP EXTENSION idem_inbox;
