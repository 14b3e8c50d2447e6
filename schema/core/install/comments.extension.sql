--
-- Every function's comment begins with its rank: core, advanced, superseded or internal.
-- The private functions and those of the id types get theirs here; the update runs this too.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	routine record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR routine IN
		SELECT p.oid::regprocedure AS signature, comment
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid),
			 coalesce(obj_description(p.oid, 'pg_proc'), 'part of idem_inbox') comment
		WHERE e.extname = 'idem_inbox' AND p.proname ~ '^(_idem_|idem_message_id|text$)'
		  AND NOT starts_with(comment, 'internal: ')
	LOOP
		EXECUTE format('COMMENT ON ROUTINE %s IS %L', routine.signature, 'internal: ' || routine.comment);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;
