--
-- The private functions move to a schema of their own, and leave stubs behind.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	EXECUTE (
		SELECT 'DROP FUNCTION ' || string_agg(p.oid::regprocedure::text, ', ')
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		WHERE e.extname = 'idem_inbox' AND starts_with(p.proname, '_idem_'));
	PERFORM set_config('search_path', script_path, true);
END
$$;

-- @include 54_private.sql

-- @include 54_private_citus.sql

-- @include 55_shared.sql

-- @include 57_retired.sql
