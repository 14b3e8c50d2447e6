-- A message id as an application holds it: text, uuid or a number; one id if
-- their text is the same.
CREATE EXTENSION idem_inbox;
\pset null (null)

SELECT idem_claim('0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11'::uuid, 'orders');
SELECT idem_claim('0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11', 'orders');
SELECT idem_claim('0192F0C1-7B1E-7CC2-9D5E-5D0F2B8F6C11'::uuid, 'orders');
SELECT idem_claim(42, 'orders');
SELECT idem_claim('42', 'orders'), idem_claim(42::smallint, 'orders'), idem_claim(42::bigint, 'orders');
SELECT idem_claim(id, 'orders'), idem_claim(id::text, 'orders')
FROM (VALUES ((-9223372036854775808)::bigint), (0), (9223372036854775807)) ids(id);
SELECT message_id FROM idem_inbox ORDER BY message_id::text COLLATE "C";

-- what is text by another name
CREATE DOMAIN order_number AS varchar(20) CHECK (VALUE <> '');
SELECT idem_claim('v-1'::varchar, 'orders'), idem_claim('b-1'::char(10), 'orders'),
	   idem_claim('d-1'::order_number, 'orders');
SELECT idem_seen('v-1', 'orders'), idem_seen('b-1', 'orders'), idem_seen('d-1', 'orders'),
	   idem_seen(42, 'orders'), idem_seen('0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11'::uuid, 'orders');

-- every function, with each type, in each way in which a driver sends it; the
-- record was made under the id's text
CREATE FUNCTION try_call(call text, before text, id_type text, form text, n int)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	id text := CASE id_type WHEN 'uuid' THEN md5(n::text)::uuid::text
							WHEN 'bigint' THEN (n * 10000000000)::text
							ELSE 'id-' || n END;
	answer text;
BEGIN
	IF before IS NOT NULL THEN
		EXECUTE replace(before, '$1', quote_literal(id));
	END IF;
	CASE form
		WHEN 'untyped literal' THEN
			EXECUTE 'SELECT ' || replace(call, '$1', quote_literal(id)) INTO answer;
		WHEN 'literal' THEN
			EXECUTE 'SELECT ' || replace(call, '$1', format('%L::%s', id, id_type)) INTO answer;
		WHEN 'column' THEN
			EXECUTE format('SELECT %s FROM (VALUES (%L::%s)) t(id)', replace(call, '$1', 't.id'), id, id_type) INTO answer;
		WHEN 'typed parameter' THEN
			EXECUTE format('PREPARE p(%s) AS SELECT %s', id_type, call);
			EXECUTE format('EXECUTE p(%L)', id) INTO answer;
			DEALLOCATE p;
		WHEN 'untyped parameter' THEN
			EXECUTE 'PREPARE p AS SELECT ' || call;
			EXECUTE format('EXECUTE p(%L)', id) INTO answer;
			IF (SELECT parameter_types::text FROM pg_prepared_statements WHERE name = 'p') <> '{text}' THEN
				answer := 'not text';
			END IF;
			DEALLOCATE p;
	END CASE;
	RETURN answer;
END $$;

CREATE TABLE call (call text, expected text, before text);
INSERT INTO call VALUES
	('idem_claim($1, ''c'')', 'claimed', NULL),
	('idem_begin($1, ''c'')', '(claimed,1)', NULL),
	('idem_import($1, ''c'')', 'true', NULL),
	('idem_claim($1, ''c'')', 'duplicate', 'SELECT idem_claim($1, ''c'')'),
	-- true only once the record is committed, see above
	('idem_seen($1, ''c'')', 'false', 'SELECT idem_claim($1, ''c'')'),
	('idem_forget($1, ''c'')', 'true', 'SELECT idem_claim($1, ''c'')'),
	('idem_release($1, ''c'')', 'true', 'SELECT idem_claim($1, ''c'')'),
	('(SELECT state FROM idem_status($1, ''c''))', 'completed', 'SELECT idem_claim($1, ''c'')'),
	('idem_result($1, ''c'')', '1', 'SELECT idem_claim($1, ''c''), idem_finish(''1'')'),
	('idem_complete($1, ''c'')', 'true', 'SELECT idem_begin($1, ''c'')'),
	('idem_extend($1, ''c'', ''1 hour'') > now()', 'true', 'SELECT idem_begin($1, ''c'')'),
	('idem_takeover($1, ''c'')', '2', 'SELECT idem_begin($1, ''c'', lease => ''0'')'),
	('idem_abandon($1, ''c'')', 'true', 'SELECT idem_begin($1, ''c'')'),
	('idem_dead_attempt($1, ''c'', 1, ''reason'')', 'true', 'SELECT idem_begin($1, ''c'')'),
	('(SELECT idem_send(''d'', '''', NULL, $1, ''c'') IS NOT NULL)', 'true', 'SELECT idem_claim($1, ''c'')'),
	('(SELECT count(*) FROM idem_unsent_ready($1, ''c''))', '0', NULL),
	('(SELECT idem_send_text(''d'', '''', NULL, $1, ''c'') IS NOT NULL)', 'true', 'SELECT idem_claim($1, ''c'')'),
	('(SELECT count(*) FROM idem_unsent_ready($1, ''c''))', '0', NULL),
	('idem_fail($1, ''c'', ''reason'', '''')', 'true', NULL),
	('idem_receive($1, ''c'', '''')', 'true', NULL),
	('idem_postpone($1, ''c'', ''1 s'')', 'true', 'SELECT idem_receive($1, ''c'', '''')'),
	('idem_set_key($1, ''c'', ''k'')', 'true', 'SELECT idem_receive($1, ''c'', '''')'),
	('idem_claim_in_order($1, ''c'', ''free'')', 'claimed', NULL),
	('idem_correct($1, ''c'', '''')', 'true', 'SELECT idem_dead($1, ''c'', ''reason'')'),
	('idem_claim_retry($1, ''c'')', 'claimed', 'SELECT idem_dead($1, ''c'', ''reason'')'),
	('idem_settle($1, ''c'', ''letter'', ''dismiss'')', 'true', 'SELECT idem_dead($1, ''c'', ''reason'')'),
	('idem_deliver($1, ''c'', '''')', 'duplicate', 'SELECT idem_claim($1, ''c'')'),
	('idem_defer($1, ''c'', '''')', 'duplicate', 'SELECT idem_claim($1, ''c''), idem_complete()'),
	('idem_claim_strict($1, ''c'')', 'claimed', NULL),
	('idem_dead($1, ''c'', ''reason'')', 'true', NULL);
-- none is missing but the one that needs the library preloaded
SELECT proname FROM pg_proc
WHERE 'anycompatible'::regtype = ANY (proargtypes) AND proname LIKE 'idem\_%'
  AND obj_description(oid, 'pg_proc') !~ '^internal: removed'
  AND NOT EXISTS (SELECT FROM call WHERE strpos(call, proname || '(') > 0);

SELECT form, id_type, count(*) AS calls,
	   string_agg(call || ': ' || answer, ', ') FILTER (WHERE answer IS DISTINCT FROM expected) AS wrong
FROM (SELECT *, try_call(call, before, id_type, form, row_number() OVER ()::int) AS answer
	  FROM call,
		   unnest('{text, uuid, bigint}'::text[]) id_type,
		   unnest('{untyped literal, literal, column, typed parameter, untyped parameter}'::text[]) form) tried
GROUP BY form, id_type
ORDER BY form, id_type;

-- arrays; what has no type is text, too
SELECT * FROM idem_claim_many(ARRAY[7, 42, 7], 'orders');
SELECT * FROM idem_claim_many(ARRAY[7, 8]::bigint[], 'orders', ARRAY[NULL, 'a'::bytea]);
SELECT * FROM idem_claim_many(ARRAY['0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11']::uuid[], 'orders');
SELECT * FROM idem_claim_many(ARRAY['v-1', 'v-2']::varchar[], 'orders');
SELECT * FROM idem_claim_many('{7, a-1}', 'orders');
PREPARE untyped AS SELECT outcome FROM idem_claim_many($1, 'orders');
PREPARE uuids(uuid[]) AS SELECT outcome FROM idem_claim_many($1, 'orders');
SELECT name, parameter_types FROM pg_prepared_statements ORDER BY name;
EXECUTE untyped('{a-1, a-2}');
EXECUTE uuids('{0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11}');
SELECT * FROM idem_claim_many(ARRAY[9, NULL], 'orders');
SELECT * FROM idem_claim_many(ARRAY[1.5], 'orders');

-- what is no id
SELECT idem_claim(1.5, 'orders');
SELECT idem_claim(now(), 'orders');
SELECT idem_claim('{"id": 1}'::jsonb, 'orders');
SELECT idem_claim(NULL, 'orders');
SELECT idem_claim(NULL::uuid, 'orders');
SELECT idem_claim(1::bigint, '');
SELECT idem_complete(1::bigint, 'orders');

DROP FUNCTION try_call;
DROP TABLE call;
DROP DOMAIN order_number;
DROP EXTENSION idem_inbox;
