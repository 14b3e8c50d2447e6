--
-- A user's function with one of the new names could capture calls, because
-- PostgreSQL prefers an exact argument type.  A user's idem_complete() without
-- required arguments would become ambiguous.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	conflicts pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	WITH routine AS (
		SELECT p.oid::regprocedure::text AS signature, p.proname,
			   p.pronargs - p.pronargdefaults AS required, d.objid IS NOT NULL AS member
		FROM pg_extension e
			 JOIN pg_proc p ON p.pronamespace = e.extnamespace
			 LEFT JOIN pg_depend d
			   ON (d.classid, d.objid, d.refobjid, d.deptype) = (p.tableoid, p.oid, e.oid, 'e')
		WHERE e.extname = 'idem_inbox'
	), added(proname) AS (
		SELECT unnest('{
			idem_accept_load, idem_claim_position, idem_claim_position_strict,
			idem_claim_positions, idem_clock, idem_dead_position,
			idem_execute_outside_extension, idem_health, idem_health_casts,
			idem_health_indexes, idem_health_maintenance, idem_health_persistence,
			idem_health_privileges, idem_health_publications, idem_health_retention,
			idem_health_ring, idem_health_triggers, idem_health_version,
			idem_index_rows, idem_load_problem, idem_note_load, idem_position,
			idem_release, idem_rewind, idem_stream_stats_rows}'::name[])
		UNION ALL
		-- These are new only to the early layout.
		SELECT unnest('{
			idem_check, idem_claim_strict, idem_dead, idem_failures,
			idem_filter_denies, idem_filter_rows, idem_finish, idem_forget_many,
			idem_short_id, idem_unregister}'::name[])
		EXCEPT
		SELECT proname FROM routine WHERE member
	)
	SELECT string_agg(signature, ', ' ORDER BY signature) INTO conflicts
	FROM routine
	WHERE NOT member
	  AND (proname IN (TABLE added) OR (proname = 'idem_complete' AND required = 0));

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.1: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

