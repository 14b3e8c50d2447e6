--
-- Pure functions are open to PUBLIC.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	pure record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR pure IN
		SELECT format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', p.oid::regprocedure) AS command,
			   cardinality(p.proacl) > 1 AS has_user_grants,
			   p.pronamespace::regnamespace AS home
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		WHERE e.extname = 'idem_inbox'
		  AND p.proname IN ('idem_fingerprint', 'idem_cloudevent_id', 'idem_short_id')
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF pure.has_user_grants THEN
			EXECUTE format('CALL %s.idem_execute_outside_extension($1)', pure.home) USING pure.command;
		ELSE
			EXECUTE pure.command;
		END IF;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);
