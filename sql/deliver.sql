--
-- A whole consumer in four calls
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW letters AS
	SELECT regexp_replace(message_id, '^substitute:.*', 'substitute'), state, error, headers, left(encode(body, 'escape'), 20)
	FROM idem_dead_letters WHERE settled_at IS NULL ORDER BY 1, error;
CREATE FUNCTION process(id anyelement, body bytea, fingerprint text DEFAULT 'bytes') RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	answer text := idem_deliver(id, 'c', body, fingerprint => fingerprint);
BEGIN
	PERFORM idem_done() WHERE answer = 'claimed';
	RETURN answer;
END $$;

-- the usual way, and what it sets; a shorter timeout stays
BEGIN;
SET LOCAL lock_timeout = '20 s';
SET LOCAL statement_timeout = '1 h';
SELECT idem_deliver('m', 'c', 'x', time_limit => '30 s');
SELECT current_setting('lock_timeout'), current_setting('statement_timeout'),
	   current_setting('idle_in_transaction_session_timeout');
SELECT idem_done();
COMMIT;
SHOW statement_timeout;
SELECT idem_deliver('m', 'c', 'x'), idem_deliver('m', 'c', 'x', origin => 'redelivered'),
	   idem_defer('m', 'c', 'x'), idem_deliver('m', 'c', 'x', origin => 'stored');

-- wrong arguments
SELECT idem_deliver('a', 'c', 'x', origin => 'old');
\echo :LAST_ERROR_SQLSTATE
SELECT idem_deliver('a', 'c', 'x', origin => NULL);
SELECT idem_deliver('a', 'c', 'x', fingerprint => 'JSON');
SELECT idem_deliver('a', 'c', 'x', time_limit => '30000');
\echo :LAST_ERROR_SQLSTATE
SELECT idem_deliver('a', 'c', 'x', time_limit => '0');
SELECT idem_deliver('a', 'c', 'x', time_limit => NULL);
SELECT idem_deliver(1.5, 'c', 'x');
SELECT idem_deliver('a', NULL, 'x');
SELECT idem_defer('a', 'c', 'x', origin => '');
SELECT idem_defer('a', 'c', 'x', fingerprint => NULL);
SELECT idem_defer('a', '', 'x');
SELECT * FROM idem_take('c', '-1 s');
SELECT * FROM idem_take(NULL);
BEGIN READ ONLY;
SELECT idem_deliver('m', 'c', 'x');
ROLLBACK;

-- a claim commits only after idem_done()
SELECT idem_deliver('a', 'c', 'x');
\echo :LAST_ERROR_SQLSTATE
BEGIN;
SELECT idem_deliver('a', 'c', 'x'), idem_complete(), idem_finish();
COMMIT;
BEGIN;
SELECT idem_deliver('a', 'c', 'x');
SELECT idem_deliver('m', 'c', 'x');
\echo :LAST_ERROR_SQLSTATE
ROLLBACK;
BEGIN;
SELECT idem_deliver('a', 'c', 'x');
SELECT idem_defer('a', 'c', 'x');
ROLLBACK;

-- idem_done() needs this transaction's delivery
SELECT idem_done();
\echo :LAST_ERROR_SQLSTATE
BEGIN;
SELECT idem_deliver('a', 'c', 'x');
ROLLBACK AND CHAIN;
SELECT idem_claim('a', 'c');
SELECT idem_done();
ROLLBACK;
BEGIN;
SELECT idem_deliver('a', 'c', 'x'), idem_claim('other', 'c'), idem_release('a', 'c');
SELECT idem_done();
ROLLBACK;
BEGIN;
SELECT idem_deliver('a', 'c', 'x'), idem_done();
SELECT idem_done();
ROLLBACK;
SELECT idem_seen('a', 'c');

-- savepoints, several deliveries, and a handler that stores a result
BEGIN;
SAVEPOINT s;
SELECT idem_deliver('undone', 'c', 'x');
ROLLBACK TO s;
SELECT idem_defer('undone', 'c', 'x', reason => 'down');
SELECT idem_deliver('a', 'c', 'x');
RELEASE s;
SAVEPOINT s;
SELECT idem_done(), idem_deliver('b', 'c', 'x');
ROLLBACK TO s;
SELECT idem_complete(result => '7'), idem_done(), process(text 'b', 'x');
COMMIT;
SELECT idem_result('a', 'c'), idem_seen('b', 'c');
TABLE letters;
SELECT idem_reset();

-- duplicates both ways with idem_claim(), for each type of id
CREATE DOMAIN raw_id AS bytea;
CREATE DOMAIN number_id AS int;
SELECT process(text 'é\x41', 'x'), process(varchar 'v', 'x'), process('p'::char(3), 'x'), process(int2 '2', 'x'),
	   process(4, 'x'), process(int8 '-8', 'x'), process(9::number_id, 'x'), process(md5('')::uuid, 'x'),
	   process(convert_to('ü', 'UTF8'), 'x'), process('r'::raw_id, 'x');
SELECT string_agg(DISTINCT idem_claim(id, 'c', idem_fingerprint(bytea 'x'))::text, ' ')
FROM unnest(ARRAY['é\x41', 'v', 'p', '2', '4', '-8', '9', md5('')::uuid::text, 'ü', 'r']) id;
SELECT idem_reset();
SELECT string_agg(DISTINCT idem_claim(id, 'c', idem_fingerprint(bytea 'x'))::text, ' ')
FROM unnest(ARRAY['é\x41', 'v', 'p', '2', '4', '-8', '9', md5('')::uuid::text, 'ü', 'r']) id;
SELECT process(text 'é\x41', 'x'), process(varchar 'v', 'x'), process('p'::char(3), 'x'), process(int2 '2', 'x'),
	   process(4, 'x'), process(int8 '-8', 'x'), process(9::number_id, 'x'), process(md5('')::uuid, 'x'),
	   process(convert_to('ü', 'UTF8'), 'x'), process('r'::raw_id, 'x'), process(md5('')::uuid::text::bytea, 'x');

-- and for each fingerprint, as the packages compute it
CREATE TABLE compared AS SELECT row_number() OVER () AS n, * FROM (VALUES
	('bytes', bytea '{"a": 1}', idem_fingerprint(bytea '{"a": 1}')),
	('json', '{"b": 2,  "a": 1.0}', idem_fingerprint(jsonb '{"a": 1, "b": 2}')),
	('json', '\357\273\277[1]', idem_fingerprint(jsonb '[1]')),
	('json', '\357\273\277[1', idem_fingerprint(bytea '\357\273\277[1')),
	('json', '"\\u0000"', idem_fingerprint(bytea '"\\u0000"')),
	('json', '\x00ff', idem_fingerprint(bytea '\x00ff')),
	('json', '', idem_fingerprint(bytea '')),
	('none', 'x', NULL)) v(option, body, digest);
SELECT option, idem_claim(100 + n, 'c', digest), process(100 + n, body, option),
	   process(200 + n, body, option), idem_claim(200 + n, 'c', coalesce(digest, 'any')),
	   idem_defer(300 + n, 'c', body, fingerprint => option), idem_claim(300 + n, 'c', coalesce(digest, 'any')),
	   process(100 + n, 'other', option)
FROM compared ORDER BY n;
SELECT idem_reset();

-- a failure is stored, taken once, and retried
SELECT idem_defer('f', 'c', 'body', '{"h": 1}', reason => 'down', code => '08006'), idem_deliver('f', 'c', 'body');
SELECT * FROM idem_take('c');
SELECT idem_age('1 min');
SELECT * FROM idem_take('c', '10 min');
SELECT idem_age('10 min');
SELECT * FROM idem_take('c');
SELECT idem_age('5 s');
SELECT * FROM idem_take('c', suspects => false);
SELECT * FROM idem_take('c');
SELECT idem_defer('f', 'c', NULL, origin => 'stored', reason => 'still down');
TABLE letters;
SELECT idem_age('10 min');
BEGIN;
SELECT message_id FROM idem_take('c', suspects => false);
SELECT idem_deliver('f', 'c', NULL, origin => 'stored'), idem_done();
COMMIT;
SELECT idem_deliver('f', 'c', 'body'), idem_defer('f', 'c', NULL, origin => 'stored'),
	   idem_defer('never', 'c', 'x', origin => 'stored'), idem_defer(NULL, 'c', 'x', origin => 'stored');
SELECT idem_deliver('never', 'c', 'x', origin => 'stored');
TABLE letters;

-- which errors park
SELECT code, idem_defer('code ' || n, 'c', NULL, code => code)
FROM unnest('{22P02,54000,25000,2D000,25P02,55P03,23505,22,ECONNRESET,NULL}'::text[]) WITH ORDINALITY u(code, n);
SELECT idem_defer('code 5', 'c', NULL, origin => 'stored', code => '22000');
SELECT idem_reset();

-- a redelivery is stored untried, and other content is kept
SELECT idem_deliver('r', 'c', 'x', origin => 'redelivered'), idem_deliver('r', 'c', 'x', origin => 'redelivered'),
	   idem_deliver('r', 'c', 'y', origin => 'redelivered');
SELECT idem_age('3 s');
SELECT * FROM idem_take('c');
SELECT idem_deliver('r', 'c', NULL, origin => 'stored'), idem_done(), idem_deliver('r', 'c', 'z'),
	   idem_defer('r', 'c', 'x'), idem_defer('r', 'c', 'x', origin => 'stored');
SELECT idem_deliver('r', 'c', 'zz');
SELECT payload FROM idem_dead_letters WHERE state = 'mismatch' ORDER BY 1;
SELECT idem_reset();

-- a failure holds back its key; a long key is the packages' digest
SELECT idem_defer('k1', 'c', 'x', key => repeat('é', 513)), idem_deliver('k2', 'c', 'x', key => repeat('é', 513)),
	   idem_deliver('k2', 'c', 'x'), idem_deliver('k2', 'c', NULL, origin => 'stored'),
	   idem_deliver('k3', 'c', 'x', key => ''), idem_done();
SELECT message_id, state, key = 'sha256:' || encode(sha256(convert_to(repeat('é', 513), 'UTF8')), 'hex')
FROM idem_keyed_letters ORDER BY place;
SELECT idem_age('1 min');
SELECT message_id FROM idem_take('c');
SELECT message_id FROM idem_take('c');
SELECT idem_deliver('k1', 'c', NULL, origin => 'stored'), idem_done();
SELECT message_id FROM idem_take('c');
SELECT idem_reset();

-- an unusable id is parked under a substitute, which a replay parks again
SELECT idem_deliver(NULL, 'c', 'a'), idem_deliver('', 'c', 'b'), idem_deliver(bytea 'a\000b', 'c', 'c'),
	   idem_defer(bytea '\xff', 'c', 'd', reason => 'down'), idem_deliver('substitute:1', 'c', 'e', origin => 'redelivered');
SELECT idem_replay('c');
SELECT * FROM idem_take('c');
SELECT * FROM letters ORDER BY 5;
SELECT process(repeat('i', 1024), 'x'), process(repeat('i', 1025), 'x');
SELECT idem_reset();

-- what is too large to store is tried, and parked if that fails
SELECT idem_deliver('big', 'c', repeat('x', 16777217)::bytea, origin => 'redelivered'), idem_done();
SELECT idem_defer('big body', 'c', repeat('x', 16777217)::bytea, reason => 'down'),
	   idem_defer('big headers', 'c', 'x', json_build_object('h', repeat('x', 1048576))::text);
SELECT error, length(payload ->> 0) FROM idem_dead_letters ORDER BY 2;
SELECT idem_reset();

-- headers
SELECT count(idem_defer(n, 'c', 'x', headers)) FROM unnest(ARRAY[
	'[]', 'null', '{"$idem_existing": true, "a": {"$idem_bytes": "AA=="}}', '\x7b2261223a317d', 'not JSON', '[1]',
	'{"a\u0000": "\\u0000 \ud800 \ud83d\ude00 \uDC00"}', '{"a": ' || repeat('[', 200) || repeat(']', 200) || '}'
	]) WITH ORDINALITY u(headers, n);
SELECT message_id, left(headers::text, 60) FROM idem_dead_letters ORDER BY 1;

SELECT idem_text(convert_to('é\', 'UTF8')), idem_text('a\000\377'), idem_text(NULL) IS NULL;

DROP TABLE compared;
DROP VIEW letters;
DROP FUNCTION process;
DROP DOMAIN raw_id, number_id;
DROP EXTENSION idem_inbox;
