--
-- The check "retention" of idem_health().
--
-- No hint may shorten a retention, so none resets a valid idem_inbox.retention.  A reset
-- can uncover a shorter value, and one for the server or a role reaches other databases.
-- All hints name the same value, so that they can run in any order.
--
CREATE FUNCTION idem_inbox_private._idem_ignored_retention() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_show_ignored_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_ignored_retention() FROM PUBLIC;

CREATE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	-- The worker connects as the bootstrap superuser, whose OID is fixed.
	worker_role CONSTANT regrole := 10;
	caller CONSTANT name := COALESCE(NULLIF(current_setting('role'), 'none'), session_user);
	-- The setting can be slightly longer than idem_set_retention() allows.
	storable CONSTANT interval := '68 years';
	retention interval;
	source text;
	configured interval;
	minimum interval;
	of_session interval;	-- the setting, even if it is below the minimum
	last_applied interval;
	ignored text;			-- the value because of which that is still in force
	longest interval;
	of_worker interval;
	safe interval;
	safe_seconds int8;
	entry record;
	store text;
	set_clause text;
	lengthen_setting text;
	shorter text[];			-- the settings that undercut the stored value
	scopes text[];			-- how the statement that lengthens each one begins
BEGIN
	EXECUTE format('SELECT retention, retention_source, configured_retention, min_retention
					FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source, configured, minimum;
	-- A restore can bring a shorter value than the minimum.
	IF configured < minimum THEN
		configured := minimum;
	END IF;
	of_session := (SELECT justify_hours(make_interval(secs => setting::int)) FROM pg_settings WHERE name = 'idem_inbox.retention');

	-- The rule of is_held() in consumer/database_retention.c, also for the roles that can run maintenance.
	EXECUTE format('SELECT justify_hours(max(retention)) FROM %s.idem_ring', home) INTO last_applied;
	IF last_applied > retention THEN
		ignored := COALESCE(idem_inbox_private._idem_ignored_retention(),
							(SELECT min(s.value) FROM idem_inbox_private._idem_stored_settings() s
							 WHERE s.is_retention AND s.reaches_maintenance AND NOT s.is_valid));
	END IF;
	IF ignored IS NOT NULL THEN
		retention := last_applied;
	END IF;
	longest := retention;
	status := 'warning';

	-- Maintenance may run as another role, or in a newer session.  Of a role's
	-- settings, the one for this database comes first and wins.
	FOR entry IN
		SELECT DISTINCT ON (s.setrole) s.setrole, s.value,
			   round(amount[1]::numeric * extract(epoch FROM ('1' || COALESCE(amount[2], 's'))::interval)) AS seconds
		FROM idem_inbox_private._idem_stored_settings() s,
			 regexp_match(s.value, '^ *[+]?([0-9]+[.]?[0-9]*) *(us|ms|s|min|h|d)? *$') amount
		WHERE s.is_retention AND s.reaches_maintenance AND s.is_valid
		ORDER BY s.setrole, s.setdatabase DESC
	LOOP
		-- The value is in a rare notation, such as hexadecimal.
		CONTINUE WHEN entry.seconds IS NULL;
		longest := GREATEST(longest, justify_hours(make_interval(secs => entry.seconds)));
		-- A role's settings apply only to the sessions that log in as that role.
		IF make_interval(secs => entry.seconds) < COALESCE(configured, minimum) AND
		   (entry.setrole IN (0, worker_role) OR (SELECT rolcanlogin FROM pg_roles WHERE oid = entry.setrole)) THEN
			shorter := shorter || format('%s for %s', entry.value,
										 COALESCE('role ' || NULLIF(entry.setrole, 0)::regrole, 'this database'));
			scopes := scopes || concat('ALTER ', 'ROLE ' || NULLIF(entry.setrole, 0)::regrole || ' IN ');
		END IF;
		IF entry.setrole = worker_role THEN
			of_worker := GREATEST(justify_hours(make_interval(secs => entry.seconds)), minimum);
		END IF;
	END LOOP;

	safe := LEAST(GREATEST(longest, configured), storable);
	IF safe < '1 hour' THEN
		safe := '14 days';
	END IF;
	store := format('SELECT %s.idem_set_retention(%L);', home, safe);
	-- A year counts as 360 days in a retention, but as 365.25 in an epoch.
	safe_seconds := floor(extract(epoch FROM safe - extract(year FROM safe) * interval '5.25 days'));
	set_clause := format('DATABASE %I SET idem_inbox.retention = %L;', current_database(),
						 CASE WHEN safe_seconds % 86400 = 0 THEN safe_seconds / 86400 || 'd' ELSE safe_seconds || 's' END);
	IF retention < safe AND source IN ('configuration file', 'command line', 'global', 'database') THEN
		lengthen_setting := 'ALTER ' || set_clause;
	END IF;

	RETURN QUERY SELECT * FROM idem_inbox_private._idem_setting_findings(CASE WHEN ignored IS NOT NULL THEN set_clause END);

	detail := format('The retention is %s (source: %s).%s', retention, CASE WHEN ignored IS NULL THEN source ELSE 'earlier override' END,
					 ' The minimum is ' || minimum || '.');
	IF ignored IS NOT NULL THEN
		detail := detail || format(' Records are kept as long as under an earlier idem_inbox.retention, '
								   'because its value %L is not in effect.', ignored);
		hint := store || ' -- or correct the setting, with a short unit as in ''90d''; removing it ends the protection';
	ELSIF source = 'stored' THEN
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := store;
	ELSIF retention < '1 hour' THEN
		detail := detail || ' That is under an hour; a number without a unit means seconds.';
		hint := CASE
			WHEN source = 'idem_set_retention' THEN store || ' -- or your longest redelivery delay'
			WHEN lengthen_setting IS NULL THEN '-- Lengthen idem_inbox.retention where this role or session sets it.'
			ELSE concat_ws(' ', lengthen_setting, store, '-- or your longest redelivery delay, in both')
		END;
	ELSIF LEAST(longest, storable) > configured THEN
		detail := detail || format(' idem_inbox.retention is set to %s, but idem_set_retention() has stored only %s, '
								   'which applies if a dump, a failover or pg_upgrade loses the setting.', longest, configured);
		hint := store || ' -- unless the setting is temporary';
	ELSE
		status := 'ok';
		hint := NULL;
	END IF;
	RETURN NEXT;

	status := 'warning';
	IF of_session < COALESCE(configured, minimum) AND source IN ('configuration file', 'command line') THEN
		shorter := shorter || format('%s for the server', of_session);
		scopes := scopes || 'ALTER '::text;
	END IF;
	IF shorter IS NOT NULL THEN
		detail := format(CASE WHEN minimum = COALESCE(configured, minimum)
							  THEN 'Only the minimum keeps records for %s, because idem_inbox.retention is %s.'
							  ELSE 'idem_set_retention() has stored %s, but records can expire earlier, because idem_inbox.retention is %s.' END,
						 COALESCE(configured, minimum), array_to_string(shorter, ' and '));
		hint := concat_ws(' ', (SELECT string_agg(scope || set_clause, ' ') FROM unnest(scopes) scope), store,
						  '-- unless the shorter value is meant; then store that');
		RETURN NEXT;
	END IF;

	IF of_worker IS NOT NULL AND (LEAST(of_worker, storable) IS DISTINCT FROM configured OR lengthen_setting IS NOT NULL) AND
	   (current_setting('idem_inbox.max_consumers', true) IS NOT NULL OR current_setting('idem_inbox.autostart', true) = 'on') AND
	   current_setting('idem_inbox.worker')::bool THEN
		detail := format('The worker applies a retention of %s, from a setting of role %s that other roles do not see.',
						 of_worker, worker_role);
		hint := concat_ws(' ', CASE WHEN of_worker < safe THEN format('ALTER ROLE %s IN %s', worker_role, set_clause) END,
						  lengthen_setting, store);
		RETURN NEXT;
	END IF;

	IF (SELECT bool_and(has_table_privilege(reader, 'pg_file_settings', 'SELECT') AND
						has_function_privilege(reader, 'pg_show_all_file_settings()', 'EXECUTE'))
		FROM unnest(ARRAY[caller, current_user]) reader) THEN
		RETURN QUERY
			SELECT 'warning', format('The setting %s = %L is not valid, and is ignored.', f.name, f.setting),
				   format('-- Correct line %s of %s, and reload.', f.sourceline, f.sourcefile)
			FROM pg_file_settings f
			WHERE f.name = 'idem_inbox.retention' AND f.error IS NOT NULL;
		IF FOUND THEN
			RETURN;
		END IF;
	END IF;

	-- Other roles must not learn what the files contain, or where they are.
	IF ignored IS NULL AND
	   NOT idem_inbox_private._idem_is_valid_setting('idem_inbox.retention', idem_inbox_private._idem_ignored_retention()) AND
	   NOT EXISTS (SELECT FROM idem_inbox_private._idem_stored_settings() s WHERE s.is_retention AND NOT s.is_valid) THEN
		detail := 'The setting idem_inbox.retention of the server or of this session is not valid, and is ignored.';
		hint := '-- Remove it, and reload or reconnect. First follow the hints of idem_health() in the other databases, '
				'where it may keep records. If it was meant as a retention, call idem_set_retention().';
		RETURN NEXT;
	END IF;
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';
REVOKE ALL ON FUNCTION idem_health_retention() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_retention() TO pg_monitor;
