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

-- Every new name is checked by the step that adds it.  The extension moves on
-- a version at a time, so that the earlier steps do not run again for each name.
DO $$
DECLARE
	version text;
	step text;
	names text[];
	name text;
BEGIN
	ASSERT 'idem_release' IN (TABLE added);
	FOR version IN
		SELECT target FROM pg_extension_update_paths('idem_inbox')
		WHERE source = '1.0' AND path IS NOT NULL ORDER BY length(path)
	LOOP
		step := format('ALTER EXTENSION idem_inbox UPDATE TO %L', version);
		BEGIN
			EXECUTE step;
			names := ARRAY(TABLE added INTERSECT SELECT proname FROM pg_proc);
			RAISE transaction_rollback;
		EXCEPTION WHEN transaction_rollback THEN
			NULL;
		END;
		FOREACH name IN ARRAY names LOOP
			BEGIN
				EXECUTE format('CREATE FUNCTION %I(point) RETURNS bool RETURN true', name);
				EXECUTE step;
				RAISE 'the update does not check %', name;
			EXCEPTION WHEN duplicate_function THEN
				DELETE FROM added WHERE proname = name;
			END;
		END LOOP;
		EXECUTE step;
	END LOOP;
	ASSERT NOT EXISTS (TABLE added);
END
$$;
DROP EXTENSION idem_inbox;
CREATE EXTENSION idem_inbox VERSION '1.0';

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
