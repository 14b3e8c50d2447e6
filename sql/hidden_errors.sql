--
-- A role that may not read bodies reads no errors or causes, which can quote them
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE ROLE regress_idem_watcher;
CREATE ROLE regress_idem_operator;
SELECT idem_register('c'), idem_grant('regress_idem_watcher', 'monitor'), idem_grant('regress_idem_operator', 'operator');

-- stored and outgoing messages with two causes each, a mismatch, and an effect
SELECT count(*) FROM generate_series(1, 10) i, (VALUES ('SECRET one'), ('SECRET two')) v(error)
WHERE idem_fail(i || right(error, 3), 'c', error, 'x', NULL, 'A')
  AND idem_unsent_fail(idem_enqueue('c', 'q', '', ordering_key => i || right(error, 3)), error);
SELECT idem_set_key('1one', 'c', 'k'), idem_fail('1one', 'c', 'SECRET mismatch', 'y', NULL, 'B');
SELECT outcome, idem_unsent_fail(idem_enqueue('c', 'email', '', '{"$idem_send": {"idempotency_key": "e"}}'),
								 E'SECRET answer\nThe outcome of effect:e is unknown')
FROM idem_begin('effect:e', 'c', lease => '0');
SELECT idem_age('2 hours');

-- for each view that the role can read: its rows, and those that quote an error
CREATE FUNCTION quoting(OUT view name, OUT rows bigint, OUT quoting bigint) RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	FOR view IN SELECT DISTINCT relname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
				WHERE relkind = 'v' AND relname LIKE 'idem%' AND attname IN ('error', 'cause') AND has_table_privilege(c.oid, 'SELECT')
				ORDER BY 1 LOOP
		EXECUTE format('SELECT count(*), count(*) FILTER (WHERE v::text ~ ''SECRET'') FROM %I v', view) INTO rows, quoting;
		RETURN NEXT;
	END LOOP;
END $$;
SET ROLE regress_idem_operator;
SELECT * FROM quoting();
SET ROLE regress_idem_watcher;
SELECT * FROM quoting();
SELECT count(*) FROM idem_health() h WHERE h::text ~ 'SECRET';

-- it still gets counts and states, and cannot count the causes either
SELECT entry, cause, messages FROM idem_causes ORDER BY 1;
SELECT reason, state, count(*), count(message_id), count(age) FROM idem_attention GROUP BY 1, 2 ORDER BY 1, 2;
RESET ROLE;

-- nor do the operators' views show any, if it is granted those
SELECT idem_settle('2one', 'c', 'letter', 'dismiss');
SELECT * FROM quoting() WHERE view IN ('idem_dead_letters', 'idem_dismissals');
GRANT SELECT ON idem_dead_letters, idem_dismissals TO regress_idem_watcher;
SET ROLE regress_idem_watcher;
SELECT * FROM quoting() WHERE view = 'idem_dead_letters';
SELECT * FROM quoting() WHERE view = 'idem_dismissals';
RESET ROLE;

DROP FUNCTION quoting;
DROP OWNED BY regress_idem_watcher, regress_idem_operator;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_watcher, regress_idem_operator;
