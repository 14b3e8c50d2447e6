--
-- The checks of idem_health() that read the inbox's state.  A check returns one
-- row per finding.  The schema is looked up on each call, as it can be renamed.
--
CREATE FUNCTION idem_health_ring()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	incomplete bool;
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT 'error', 'The inbox is only partly restored: ' || problem || '. ' || hint, $1
		FROM %s.idem_load_problem() WHERE problem IS NOT NULL$q$, home)
	USING format('SELECT %s.idem_accept_load(); -- only if the restore cannot be repeated: messages may be processed twice', home);

	-- Grants made for version 1.1 lack this function.
	IF NOT FOUND AND has_function_privilege(home || '.idem_load_warning()', 'EXECUTE') THEN
		RETURN QUERY EXECUTE format($q$
			SELECT 'warning', 'A restore may have failed: ' || warning || '.', $1
			FROM %s.idem_load_warning() warning WHERE warning IS NOT NULL$q$, home)
		USING format('SELECT %s.idem_accept_load(); -- only if the restore cannot be repeated', home);
	END IF;

	RETURN QUERY
		SELECT 'warning',
			   format('Subscription %I copies part of the inbox, but not %s.', min(s.subname),
					  string_agg(c.relname, ', ' ORDER BY c.relname) FILTER (WHERE r.srrelid IS NULL)),
			   format('ALTER SUBSCRIPTION %I REFRESH PUBLICATION; -- after adding them on the publisher',
					  min(s.subname))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 LEFT JOIN (pg_subscription_rel r
						JOIN pg_subscription s ON s.oid = r.srsubid
						JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database())
			   ON r.srrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		HAVING count(r.srrelid) NOT IN (0, count(*));
	incomplete := FOUND;

	RETURN QUERY
		SELECT 'warning',
			   format('Subscription %I has not finished copying %s. Do not cut over yet.', s.subname,
					  string_agg(c.relname, ', ' ORDER BY c.relname)),
			   'SELECT * FROM pg_stat_subscription_stats; -- if the copy fails, see the log; '
			   'on the publisher, the role needs idem_grant(role, ''replication'')'
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 JOIN pg_subscription_rel r ON r.srrelid = c.oid AND r.srsubstate NOT IN ('s', 'r')
			 JOIN pg_subscription s ON s.oid = r.srsubid
			 JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
		WHERE e.extname = 'idem_inbox'
		GROUP BY s.subname;
	IF FOUND OR incomplete OR NOT EXISTS (SELECT FROM pg_subscription_rel) THEN
		RETURN;
	END IF;

	-- Each step of the publisher replaces the state, but not what was packed here.  The
	-- segments cannot be counted if their table was rewritten after the snapshot.
	RETURN QUERY EXECUTE format($q$
		SELECT 'error',
			   format('This subscriber has %%s packed records, but its publisher has %%s. Maintenance may have run here before the subscription began.',
					  here, there),
			   '-- Do not cut over. Seed the subscriber again, with idem_inbox.worker off until it has subscribed.'
		FROM (SELECT COALESCE(max(rows_estimate) FILTER (WHERE role = 'previous'), 0), max(publisher_records)
			  FROM %s.idem_generation) packed(here, there)
		WHERE here <> there
		  AND (SELECT relfilenode = pg_relation_filenode(oid) FROM pg_class
			   WHERE relname = 'idem_history_segment' AND relnamespace = $1)$q$, home)
	USING home;
END
$$;
COMMENT ON FUNCTION idem_health_ring() IS
'internal: for idem_health(), tables that are missing or in conflict after a load, or on a subscriber';
REVOKE ALL ON FUNCTION idem_health_ring() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_ring() TO pg_monitor;

CREATE FUNCTION idem_health_retries()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_health_retries();
END
$$;
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';
REVOKE ALL ON FUNCTION idem_health_retries() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_retries() TO pg_monitor;
