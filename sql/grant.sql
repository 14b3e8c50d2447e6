--
-- idem_grant()
--
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE ROLE regress_idem_consumer;
CREATE ROLE regress_idem_operator IN ROLE regress_idem_consumer;
CREATE ROLE regress_idem_monitor;
CREATE ROLE "regress_idem ""test""; --";

-- default privileges do not reach the functions that change the whole inbox
CREATE SCHEMA "In box";
ALTER DEFAULT PRIVILEGES IN SCHEMA "In box" GRANT EXECUTE ON FUNCTIONS TO regress_idem_monitor;
CREATE EXTENSION idem_inbox SCHEMA "In box";
SELECT count(*), bool_or(has_function_privilege('regress_idem_monitor', oid, 'EXECUTE'))
FROM pg_proc WHERE proname IN ('idem_reset', 'idem_age', 'idem_set_retention');
GRANT USAGE ON SCHEMA "In box" TO regress_idem_monitor;
SET ROLE regress_idem_monitor;
SELECT "In box".idem_grant('regress_idem_monitor', 'operator');
RESET ROLE;
DROP SCHEMA "In box" CASCADE;

CREATE SCHEMA "In box";
CREATE EXTENSION idem_inbox SCHEMA "In box";
SET search_path = "In box";
SELECT count(idem_grant(role, kind)) FROM generate_series(1, 2), (VALUES
	('regress_idem_consumer', 'consumer'), ('regress_idem_operator', 'operator'),
	('regress_idem_monitor', 'monitor'), ('regress_idem "test"; --', 'test')) v(role, kind);

-- Every function and view belongs to a kind, except these and what only the server calls.
SELECT proname FROM pg_proc
WHERE pronamespace = '"In box"'::regnamespace AND NOT proname ^@ '_idem_'
  AND prorettype NOT IN ('trigger'::regtype, 'index_am_handler'::regtype, 'fdw_handler'::regtype)
  AND NOT EXISTS (SELECT FROM pg_roles r
				  WHERE rolname ^@ 'regress_idem' AND has_function_privilege(r.oid, pg_proc.oid, 'EXECUTE'))
UNION ALL
SELECT relname FROM pg_class
WHERE relnamespace = '"In box"'::regnamespace AND relkind = 'v'
  AND NOT has_table_privilege('regress_idem_operator', oid, 'SELECT')
ORDER BY 1;

-- A monitor gets exactly what pg_monitor has.
SELECT proname FROM pg_proc
WHERE pronamespace = '"In box"'::regnamespace
  AND has_function_privilege('pg_monitor', oid, 'EXECUTE') <> has_function_privilege('regress_idem_monitor', oid, 'EXECUTE')
UNION ALL
SELECT relname FROM pg_class
WHERE relnamespace = '"In box"'::regnamespace AND relkind IN ('r', 'v')
  AND has_table_privilege('pg_monitor', oid, 'SELECT') <> has_table_privilege('regress_idem_monitor', oid, 'SELECT');

SET ROLE regress_idem_consumer;
SELECT idem_claim(idem_short_id('m'), 'c', idem_fingerprint('a')), idem_complete();
SELECT idem_dead('dead', 'c', 'poison', '"secret"');
SELECT idem_forget('m', 'c');
-- The object that the error names depends on the server's minor version.
\set VERBOSITY sqlstate
SELECT count(*) FROM idem_attention;
\set VERBOSITY terse

SET ROLE regress_idem_monitor;
SELECT error, payload FROM idem_attention;
SELECT "check", detail FROM idem_health() WHERE status = 'error';
SELECT idem_claim('n', 'c');

SET ROLE regress_idem_operator;
SELECT error, payload FROM idem_attention;
SELECT idem_settle('dead', 'c', 'letter', 'forget'), idem_set_retention('30 days');
SELECT message_id FROM idem_inbox;
SELECT idem_reset();

SET ROLE "regress_idem ""test""; --";
SELECT idem_reset();
RESET ROLE;

SELECT idem_grant(NULL, 'test');
SELECT idem_grant('regress_idem_monitor', 'admin');
SELECT idem_grant('public', 'consumer');

RESET search_path;
DROP SCHEMA "In box" CASCADE;
DROP ROLE regress_idem_consumer, regress_idem_operator, regress_idem_monitor, "regress_idem ""test""; --";
