--
-- idem_enqueue(), and ordering keys with the released ways to publish
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION keyed(key text) RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_build_object('$idem_send', jsonb_build_object('ordering_key', key)) $$;
CREATE FUNCTION sweep() RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(concat_ws('/', encode(body, 'escape'), stream), ' ') FROM idem_unsent_take('c') $$;
CREATE FUNCTION sent(content bytea) RETURNS int LANGUAGE sql AS $$
	SELECT idem_sent(ARRAY[id]) FROM idem_outbox WHERE body = content $$;

-- it needs no claim, leaves no record, and is due at once
SELECT idem_enqueue('c', 'q', 'plain') IS NOT NULL;
SELECT message_id::text = id::text, headers IS NULL, place IS NULL FROM idem_outbox;
SELECT count(*) FROM idem_inbox;
SELECT sweep();
SELECT sent('plain');

-- the key joins the other properties, and a message that is last at the commit is written only once
BEGIN;
SELECT idem_enqueue_text('c', 'q', 'a1', '{"h": 1, "$idem_send": {"type": "T"}}', 'a') IS NOT NULL;
SELECT headers, ordering_key FROM idem_outbox;
SELECT ctid AS inserted FROM idem_outbox \gset
COMMIT;
SELECT ctid = :'inserted', place > 0 FROM idem_outbox;

-- a claim's queue excludes its keyed messages
BEGIN;
SELECT idem_claim('m', 'c');
SELECT count(idem_send_text('other', body, keyed(key)))
FROM (VALUES ('a2', 'a'), ('m1', NULL), ('b1', 'b'), ('a3', 'a'), ('m2', NULL)) v(body, key);
COMMIT;
SELECT encode(body, 'escape') FROM idem_unsent_ready('m', 'c');

-- idem_unsent_take() returns only a key's first message
SELECT sweep();
SELECT sweep();
SELECT sent('a1'), sent('b1'), sent('m1'), sent('m2');
SELECT sweep();

-- a parked message is one entry, and dismissing it deletes nothing behind it
SELECT idem_enqueue('c', 'q', 'a4', NULL, 'a') IS NOT NULL;
SELECT idem_unsent_fail(id, 'refused', false) FROM idem_outbox WHERE body = 'a2';
SELECT idem_age('1 day');
SELECT sweep();
SELECT message_id, state, error FROM idem_attention;
SELECT consumer, ordering_key, message_id, destination, state, cause, due_at, waiting FROM idem_ordering_keys;
SELECT idem_settle('m', 'c', 'unsent', 'dismiss');
SELECT sweep();

-- a clock that has stepped back does not reorder a key, nor does an update before the commit
UPDATE idem_outbox SET place = place + 1e12;
BEGIN;
SELECT count(idem_enqueue_text('c', 'q', 'a' || n, NULL, 'a')) FROM generate_series(5, 6) n;
UPDATE idem_outbox SET destination = 'changed' WHERE body = 'a5';
COMMIT;
SELECT string_agg(encode(body, 'escape'), ' ' ORDER BY place), count(place) FROM idem_outbox;

-- reloaded rows keep their places
CREATE TABLE saved AS TABLE idem_outbox;
DELETE FROM idem_outbox;
INSERT INTO idem_outbox SELECT * FROM saved ORDER BY place DESC;
SELECT count(*) FROM idem_outbox JOIN saved USING (id, place);
DROP TABLE saved;
SELECT idem_reset();

-- releasing a claim discards its keyed messages, and a stream's queue excludes them
BEGIN;
SELECT idem_claim('released', 'c'), idem_send('q', 'gone', keyed('a')) IS NOT NULL, idem_release('released', 'c');
SELECT idem_claim_position('s', 1, 'c', after => -1), idem_send('q', 's1', keyed('a')) IS NOT NULL;
COMMIT;
SELECT count(*) FROM idem_unsent_ready('s@2', 'c');
SELECT sweep();

-- it works in a trigger, also a deferred one, for a role that owns the sender
CREATE ROLE regress_idem_sender;
SELECT idem_grant('regress_idem_sender', 'consumer'), idem_register('web', owner => 'regress_idem_sender');
CREATE TABLE orders (id int);
GRANT INSERT ON orders TO regress_idem_sender;
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM idem_enqueue_text('web', 'orders', to_json(NEW)::text, ordering_key => 'a');
	RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION announce();
SET ROLE regress_idem_sender;
INSERT INTO orders VALUES (1), (2);
SELECT encode(body, 'escape') FROM idem_unsent_lease('web');
SELECT idem_enqueue('c', 'q', '');
SELECT idem_unsent_lease('c');
SELECT idem_unsent_age('c');
RESET ROLE;
SELECT count(*), count(place) FROM idem_outbox;

-- bad input
SELECT idem_enqueue(NULL, 'q', '');
SELECT idem_enqueue('c', NULL, '');
SELECT idem_enqueue('c', 'q', '', '[]');
SELECT idem_enqueue('c', 'q', '', NULL, '');
SELECT idem_enqueue('c', 'q', '', keyed(repeat('k', 1025)));
SELECT idem_enqueue('c', 'q', '', '{"$idem_send": 1}', 'k');
SELECT idem_enqueue('c', 'q', '', '{"$idem_send": []}');
SELECT idem_claim('bad', 'c'), idem_send('q', '', '{"$idem_send": {"ordering_key": 7}}');
BEGIN READ ONLY;
SELECT idem_enqueue('c', 'q', '');
ROLLBACK;

DROP TABLE orders;
DROP FUNCTION keyed, sweep, sent, announce;
DROP EXTENSION idem_inbox;
DROP OWNED BY regress_idem_sender;
DROP ROLE regress_idem_sender;
