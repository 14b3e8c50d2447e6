--
-- The update refuses functions that would capture calls meant for its own
--
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
CREATE EXTENSION idem_inbox;
CREATE TEMP TABLE added AS SELECT DISTINCT proname FROM pg_proc WHERE proname ^@ 'idem_';
DROP EXTENSION idem_inbox;
CREATE EXTENSION idem_inbox VERSION '1.0';
DELETE FROM added WHERE proname IN (SELECT proname FROM pg_proc);

-- every new name is checked
DO $$
DECLARE
	name text;
BEGIN
	ASSERT 'idem_release' IN (TABLE added);
	FOR name IN TABLE added LOOP
		BEGIN
			EXECUTE format('CREATE FUNCTION %I(point) RETURNS bool RETURN true', name);
			ALTER EXTENSION idem_inbox UPDATE;
			RAISE 'the update does not check %', name;
		EXCEPTION WHEN duplicate_function THEN
			NULL;
		END;
	END LOOP;
END
$$;

-- calls of this wrapper would become ambiguous
CREATE FUNCTION idem_complete() RETURNS int RETURN idem_finish();
ALTER EXTENSION idem_inbox UPDATE;

-- other names, other schemas and overloads of existing functions do not conflict
ALTER FUNCTION idem_complete() RENAME TO idem_finished;
CREATE FUNCTION pg_temp.idem_release(text, text) RETURNS bool RETURN true;
CREATE FUNCTION idem_dead(point) RETURNS bool RETURN true;
ALTER EXTENSION idem_inbox UPDATE;
DROP FUNCTION idem_finished(), idem_dead(point);
DROP EXTENSION idem_inbox;
