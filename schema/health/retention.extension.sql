--
-- The check "retention" of idem_health().  idem_health_retention(), at the end, lists its findings.
--
-- No hint may shorten a retention, so none resets a valid idem_inbox.retention.  A reset
-- can uncover a shorter value, and one for the server or a role reaches other databases.
-- All hints name the same value, so that they can run in any order.
--
CREATE FUNCTION idem_inbox_private._idem_ignored_retention() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_show_ignored_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_ignored_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_held_retention() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_show_held_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_held_retention() FROM PUBLIC;

-- The retention in force for this session; the findings get it as "in_force".  If it is held from
-- an earlier override, "ignored" is the value that has replaced that override without effect.
CREATE FUNCTION idem_inbox_private._idem_retention_in_force(
	OUT retention interval, OUT source text, OUT configured interval, OUT minimum interval, OUT ignored text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	held interval;
BEGIN
	EXECUTE format('SELECT retention, retention_source, configured_retention, min_retention
					FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source, configured, minimum;
	-- A restore can bring a shorter value than the minimum.
	IF configured < minimum THEN
		configured := minimum;
	END IF;

	-- The library sees only this session's settings, but maintenance may run as another role.
	held := idem_inbox_private._idem_held_retention();
	IF held IS NOT NULL THEN
		ignored := COALESCE(idem_inbox_private._idem_ignored_retention(),
							(SELECT min(s.value) FROM idem_inbox_private._idem_stored_settings() s
							 WHERE s.is_retention AND s.reaches_maintenance AND NOT s.is_valid));
	END IF;
	IF ignored IS NOT NULL THEN
		retention := held;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_in_force() FROM PUBLIC;

-- The valid values that maintenance gets in a new session, or as another role.  setrole is 0 for
-- all roles.  A value in a rare notation, such as hexadecimal, is left out.
CREATE FUNCTION idem_inbox_private._idem_retention_overrides()
	RETURNS TABLE (setrole oid, value text, retention interval, is_of_worker bool)
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	-- The worker connects as the bootstrap superuser, whose OID is fixed.
	SELECT setrole, value, justify_hours(make_interval(secs => seconds)), setrole = 10
	FROM (
		-- Of a role's settings, the one for this database comes first and wins.
		SELECT DISTINCT ON (s.setrole) s.setrole, s.value,
			   round(amount[1]::numeric * extract(epoch FROM ('1' || COALESCE(amount[2], 's'))::interval)) AS seconds
		FROM idem_inbox_private._idem_stored_settings() s,
			 regexp_match(s.value, '^ *[+]?([0-9]+[.]?[0-9]*) *(us|ms|s|min|h|d)? *$') amount
		WHERE s.is_retention AND s.reaches_maintenance AND s.is_valid
		ORDER BY s.setrole, s.setdatabase DESC) winner
	WHERE seconds IS NOT NULL
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_overrides() FROM PUBLIC;

-- What the hints are made of; the findings get it as "advice".
CREATE FUNCTION idem_inbox_private._idem_retention_advice(
	in_force record,
	OUT longest interval,		-- of the retention in force and the overrides
	OUT storable interval,		-- the limit of idem_set_retention(), which the setting can slightly exceed
	OUT safe interval,			-- the value that every hint names
	OUT store text,				-- the call that stores it
	OUT set_clause text,		-- the end of a statement that sets it, from the word DATABASE on
	OUT lengthen_setting text)	-- that whole statement, if this session's setting needs it
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	seconds int8;
BEGIN
	longest := GREATEST(in_force.retention, (SELECT max(o.retention) FROM idem_inbox_private._idem_retention_overrides() o));
	storable := '68 years';
	safe := LEAST(GREATEST(longest, in_force.configured), storable);
	IF safe < '1 hour' THEN
		safe := '14 days';
	END IF;
	store := format('SELECT %s.idem_set_retention(%L);', home, safe);

	-- A year counts as 360 days in a retention, but as 365.25 in an epoch.
	seconds := floor(extract(epoch FROM safe - extract(year FROM safe) * interval '5.25 days'));
	set_clause := format('DATABASE %I SET idem_inbox.retention = %L;', current_database(),
						 CASE WHEN seconds % 86400 = 0 THEN seconds / 86400 || 'd' ELSE seconds || 's' END);
	IF in_force.retention < safe AND in_force.source IN ('configuration file', 'command line', 'global', 'database') THEN
		lengthen_setting := 'ALTER ' || set_clause;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_advice(record) FROM PUBLIC;

-- The one row that the check always has: the retention, and whether it is too short or can get lost.
CREATE FUNCTION idem_inbox_private._idem_retention_summary(
	in_force record, advice record, OUT status text, OUT detail text, OUT hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	status := 'warning';
	detail := format('The retention is %s (source: %s).%s', in_force.retention,
					 CASE WHEN in_force.ignored IS NULL THEN in_force.source ELSE 'earlier override' END,
					 ' The minimum is ' || in_force.minimum || '.');
	IF in_force.ignored IS NOT NULL THEN
		detail := detail || format(' Records are kept as long as under an earlier idem_inbox.retention, '
								   'because its value %L is not in effect.', in_force.ignored);
		hint := advice.store || ' -- or correct the setting, with a short unit as in ''90d''; removing it ends the protection';
	ELSIF in_force.source = 'stored' THEN
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := advice.store;
	ELSIF in_force.retention < '1 hour' THEN
		detail := detail || ' That is under an hour; a number without a unit means seconds.';
		hint := CASE
			WHEN in_force.source = 'idem_set_retention' THEN advice.store || ' -- or your longest redelivery delay'
			WHEN advice.lengthen_setting IS NULL THEN '-- Lengthen idem_inbox.retention where this role or session sets it.'
			ELSE concat_ws(' ', advice.lengthen_setting, advice.store, '-- or your longest redelivery delay, in both')
		END;
	ELSIF LEAST(advice.longest, advice.storable) > in_force.configured THEN
		detail := detail || format(' idem_inbox.retention is set to %s, but idem_set_retention() has stored only %s, '
								   'which applies if a dump, a failover or pg_upgrade loses the setting.',
								   advice.longest, in_force.configured);
		hint := advice.store || ' -- unless the setting is temporary';
	ELSE
		status := 'ok';
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_summary(record, record) FROM PUBLIC;

-- Settings that undercut the stored retention or the minimum.
CREATE FUNCTION idem_inbox_private._idem_shorter_retention_finding(in_force record, advice record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	stored CONSTANT interval := COALESCE(in_force.configured, in_force.minimum);
	-- Unlike in_force.retention, this can be below the minimum.
	of_session CONSTANT interval :=
		(SELECT justify_hours(make_interval(secs => setting::int)) FROM pg_settings WHERE name = 'idem_inbox.retention');
	shorter text[];
	lengthen text[];
BEGIN
	-- A role's settings apply only to the sessions that log in as that role.
	SELECT array_agg(format('%s for %s', o.value, COALESCE('role ' || r.oid::regrole, 'this database')) ORDER BY o.setrole),
		   array_agg(concat('ALTER ', 'ROLE ' || r.oid::regrole || ' IN ', advice.set_clause) ORDER BY o.setrole)
	INTO shorter, lengthen
	FROM idem_inbox_private._idem_retention_overrides() o LEFT JOIN pg_roles r ON r.oid = o.setrole
	WHERE o.retention < stored AND (o.setrole = 0 OR o.is_of_worker OR r.rolcanlogin);
	IF of_session < stored AND in_force.source IN ('configuration file', 'command line') THEN
		shorter := shorter || format('%s for the server', of_session);
		lengthen := lengthen || ('ALTER ' || advice.set_clause);
	END IF;
	IF shorter IS NULL THEN
		RETURN;
	END IF;

	status := 'warning';
	detail := format(CASE WHEN in_force.minimum = stored
						  THEN 'Only the minimum keeps records for %s, because idem_inbox.retention is %s.'
						  ELSE 'idem_set_retention() has stored %s, but records can expire earlier, because idem_inbox.retention is %s.' END,
					 stored, array_to_string(shorter, ' and '));
	hint := concat_ws(' ', array_to_string(lengthen, ' '), advice.store, '-- unless the shorter value is meant; then store that');
	RETURN NEXT;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_shorter_retention_finding(record, record) FROM PUBLIC;

-- A setting of the worker's role that differs from what everyone else sees.
CREATE FUNCTION idem_inbox_private._idem_worker_retention_finding(in_force record, advice record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	has_worker CONSTANT bool := current_setting('idem_inbox.worker')::bool AND
		(current_setting('idem_inbox.max_consumers', true) IS NOT NULL OR current_setting('idem_inbox.autostart', true) = 'on');
	worker_role regrole;
	of_worker interval;
BEGIN
	SELECT o.setrole, GREATEST(o.retention, in_force.minimum) INTO worker_role, of_worker
	FROM idem_inbox_private._idem_retention_overrides() o WHERE o.is_of_worker;
	IF FOUND AND has_worker AND
	   (LEAST(of_worker, advice.storable) IS DISTINCT FROM in_force.configured OR advice.lengthen_setting IS NOT NULL) THEN
		status := 'warning';
		detail := format('The worker applies a retention of %s, from a setting of role %s that other roles do not see.',
						 of_worker, worker_role);
		hint := concat_ws(' ', CASE WHEN of_worker < advice.safe THEN format('ALTER ROLE %s IN %s', worker_role, advice.set_clause) END,
						  advice.lengthen_setting, advice.store);
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_worker_retention_finding(record, record) FROM PUBLIC;

-- An invalid retention of the server or the session.  Those of a database or a role are in settings.extension.sql.
CREATE FUNCTION idem_inbox_private._idem_invalid_retention_findings(in_force record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	caller CONSTANT name := COALESCE(NULLIF(current_setting('role'), 'none'), session_user);
BEGIN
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
	IF in_force.ignored IS NULL AND
	   NOT idem_inbox_private._idem_is_valid_setting('idem_inbox.retention', idem_inbox_private._idem_ignored_retention()) AND
	   NOT EXISTS (SELECT FROM idem_inbox_private._idem_stored_settings() s WHERE s.is_retention AND NOT s.is_valid) THEN
		status := 'warning';
		detail := 'The setting idem_inbox.retention of the server or of this session is not valid, and is ignored.';
		hint := '-- Remove it, and reload or reconnect. First follow the hints of idem_health() in the other databases, '
				'where it may keep records. If it was meant as a retention, call idem_set_retention().';
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_invalid_retention_findings(record) FROM PUBLIC;

CREATE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	in_force CONSTANT record := idem_inbox_private._idem_retention_in_force();
	advice CONSTANT record := idem_inbox_private._idem_retention_advice(in_force);
BEGIN
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_setting_findings(
		CASE WHEN in_force.ignored IS NOT NULL THEN advice.set_clause END);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_retention_summary(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_shorter_retention_finding(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_worker_retention_finding(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_invalid_retention_findings(in_force);
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';
REVOKE ALL ON FUNCTION idem_health_retention() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_retention() TO pg_monitor;
