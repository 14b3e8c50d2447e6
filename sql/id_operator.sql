-- The views' message_id compared with a uuid or a number finds what it finds
-- compared with their text: with every operator, in every kind of join.
CREATE EXTENSION idem_inbox;
-- a plan of joins that are turned off counts as very expensive
SET jit = off;

CREATE TABLE ids AS
SELECT md5(n::text)::uuid AS uuid, n AS number, n::smallint AS small, 'id-' || n AS text FROM generate_series(1, 9) n;
INSERT INTO ids DEFAULT VALUES;
CREATE VIEW text_of_ids AS SELECT uuid::text, number::text, small::text, text FROM ids;
SELECT count(idem_claim(uuid, 'u')), count(idem_claim(number, 'n')), count(idem_claim(text, 't'))
FROM ids WHERE number > 4;

CREATE FUNCTION compare(condition text, OUT rows int, OUT same bool) LANGUAGE plpgsql AS $$
DECLARE
	query text := 'SELECT array_agg(ROW(ids.*, i.*)::text ORDER BY ROW(ids.*, i.*)::text) FROM ids, idem_inbox i WHERE ' || condition;
	expected text[];
	answer text[];
	kinds text[] := '{enable_hashjoin,enable_mergejoin,enable_nestloop}';
BEGIN
	EXECUTE replace(query, 'ids', 'text_of_ids') INTO expected;
	same := true;
	FOR n IN 1 .. 3 LOOP
		PERFORM set_config(kinds[k], (k = n)::text, true) FROM generate_series(1, 3) k;
		EXECUTE query INTO answer;
		same := same AND answer IS NOT DISTINCT FROM expected;
	END LOOP;
	PERFORM set_config(k, 'on', true) FROM unnest(kinds) k;
	rows := coalesce(cardinality(expected), 0);
END
$$;
SELECT condition, compare.* FROM unnest(ARRAY[
	'message_id = uuid', 'uuid = message_id', 'message_id <> uuid', 'uuid <> message_id',
	'message_id = number', 'number = message_id', 'message_id <> number', 'number <> message_id',
	'message_id = small', 'small <> message_id', 'message_id = text', 'text <> message_id',
	'NOT message_id = uuid', 'NOT message_id <> number',
	'message_id IS DISTINCT FROM uuid', 'message_id IS NOT DISTINCT FROM number',
	'message_id IN (uuid, uuid)', 'message_id NOT IN (number, small)',
	'message_id = ANY (ARRAY[uuid, NULL])', 'message_id <> ALL (ARRAY[number])', 'message_id <> ALL (ARRAY[uuid, NULL])',
	'message_id IN (SELECT uuid FROM ids)', 'message_id NOT IN (SELECT uuid FROM ids)',
	'message_id NOT IN (SELECT number FROM ids WHERE number IS NOT NULL)',
	'uuid IN (SELECT message_id FROM idem_inbox)', 'number NOT IN (SELECT message_id FROM idem_inbox)',
	'(message_id, consumer) = (uuid, ''u'')', '(message_id, consumer) <> (number, ''n'')',
	'(consumer, message_id) IN ((''u'', uuid), (''n'', uuid))',
	'(consumer, message_id) NOT IN ((''u'', uuid), (''n'', uuid))',
	'(consumer, message_id) IN (SELECT ''n'', number FROM ids)']) condition, compare(condition);

-- joins that no nested loop can do
SELECT count(*), count(uuid), count(message_id) FROM ids FULL JOIN idem_inbox ON message_id = uuid;
SELECT count(*), count(number), count(message_id) FROM ids FULL JOIN idem_inbox ON message_id = number;

-- the operators know each other
SELECT o.oid::regoperator AS operator, oprcom::regoperator AS commutator, oprnegate::regoperator AS negator
FROM pg_operator o WHERE 'idem_id'::regtype IN (oprleft, oprright)
ORDER BY oprname, oprleft::regtype::text, oprright::regtype::text;

DROP VIEW text_of_ids;
DROP TABLE ids;
DROP FUNCTION compare;
DROP EXTENSION idem_inbox;
