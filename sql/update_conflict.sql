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

-- Every new name is checked by a step, before any step adds it.  The extension moves
-- on a version at a time, so that the earlier steps do not run again for each refusal.
DO $$
DECLARE
	version text;
	name text;
BEGIN
	ASSERT 'idem_release' IN (TABLE added);
	FOR name IN TABLE added LOOP
		EXECUTE format('CREATE FUNCTION %I(point) RETURNS bool RETURN true', name);
	END LOOP;
	FOR version IN
		SELECT target FROM pg_extension_update_paths('idem_inbox')
		WHERE source = '1.0' AND path IS NOT NULL ORDER BY length(path)
	LOOP
		BEGIN
			EXECUTE format('ALTER EXTENSION idem_inbox UPDATE TO %L', version);
		EXCEPTION WHEN duplicate_function THEN
			FOR name IN DELETE FROM added WHERE strpos(SQLERRM, proname || '(point)') > 0 RETURNING proname LOOP
				EXECUTE format('DROP FUNCTION %I(point)', name);
			END LOOP;
			EXECUTE format('ALTER EXTENSION idem_inbox UPDATE TO %L', version);
		END;
	END LOOP;
	ASSERT NOT EXISTS (TABLE added), 'the update does not check ' || ARRAY(TABLE added)::text;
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
