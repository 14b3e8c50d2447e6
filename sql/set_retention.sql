--
-- idem_set_retention(), and what idem_health() says about the retention
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW health AS SELECT status, detail FROM idem_health() WHERE "check" = 'retention';
CREATE PROCEDURE pass(step interval, steps int) LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1..steps LOOP
		PERFORM idem_age(step);
		COMMIT;
		PERFORM idem_maintain();
		COMMIT;
	END LOOP;
END
$$;

-- longer than the default, then shorter
SELECT idem_set_retention('90 days'), idem_claim('m', 'c');
TABLE health;
CALL pass('3 days', 29);
SELECT idem_seen('m', 'c');
SELECT idem_set_retention('1 day');
TABLE health;
SELECT idem_claim('n', 'c');
CALL pass('8 hours', 30);
SELECT idem_seen('m', 'c'), idem_seen('n', 'c');

-- a number without a unit, "M" for months, and other mistakes
SELECT idem_set_retention(NULL);
SELECT idem_set_retention('0');
SELECT idem_set_retention('69 years');
SELECT idem_set_retention('30');
SELECT idem_set_retention('3M');
\echo :LAST_ERROR_SQLSTATE
TABLE health;
SELECT idem_set_retention('1 hour');

-- the obsolete setting only lengthens the retention, and its reset shortens nothing
SET idem_inbox.retention = 30;
TABLE health;
SET idem_inbox.retention = '20d';
SELECT FROM idem_maintain();
RESET idem_inbox.retention;
TABLE health;
SELECT idem_set_retention('1 hour');
TABLE health;

-- ALTER DATABASE accepts these before the library is loaded, but it may be preloaded here.
UPDATE pg_db_role_setting
SET setconfig = setconfig || '{idem_inbox.retention=90 days, idem_inbox.retension=90d}'
WHERE setrole = 0 AND setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database());
TABLE health;
-- PostgreSQL 17.0 refuses to reset an unknown name with a reserved prefix.
UPDATE pg_db_role_setting SET setconfig = array_remove(setconfig, 'idem_inbox.retension=90d')
WHERE 'idem_inbox.retension=90d' = ANY (setconfig) AND current_setting('server_version_num') = '170000';
SELECT hint FROM idem_health() WHERE "check" = 'retention' \gset
:hint
TABLE health;

DROP VIEW health;
DROP PROCEDURE pass;
DROP EXTENSION idem_inbox;
