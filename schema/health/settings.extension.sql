--
-- Settings for a database or a role that the library refuses, for the check "retention".
--
-- Until the library is loaded, ALTER DATABASE and ALTER ROLE accept any name and value.
--
CREATE FUNCTION idem_inbox_private._idem_is_valid_setting(name text, value text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_is_valid_setting' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_is_valid_setting(text, text) FROM PUBLIC;

-- The inbox's settings that a session of this database can get from pg_db_role_setting.
CREATE FUNCTION idem_inbox_private._idem_stored_settings()
	RETURNS TABLE (setrole oid, setdatabase oid, name text, value text,
				   is_valid bool, is_retention bool, reaches_maintenance bool)
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	SELECT s.setrole, s.setdatabase, m[1], m[2],
		   idem_inbox_private._idem_is_valid_setting(m[1], m[2]),
		   lower(m[1] COLLATE "C") = 'idem_inbox.retention',
		   s.setrole = 0 OR has_function_privilege(s.setrole, e.extnamespace::regnamespace || '.idem_maintain()', 'EXECUTE')
	FROM pg_extension e, pg_database d, pg_db_role_setting s,
		 unnest(s.setconfig) item, regexp_matches(item, '^(idem_inbox[.][^=]*)=(.*)', 'i') m
	WHERE e.extname = 'idem_inbox' AND d.datname = current_database() AND s.setdatabase IN (0, d.oid)
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_stored_settings() FROM PUBLIC;

-- While an invalid retention keeps records, a reset would delete them.  The caller then
-- passes the end of the statement that sets a safe value, from the word DATABASE on.
CREATE FUNCTION idem_inbox_private._idem_setting_findings(keep_retention text)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	entry record;
	alter_role text;
	in_database text;
BEGIN
	status := 'warning';
	FOR entry IN
		SELECT s.*, guard.when_on,
			   -- Without preloading, these two are not defined.
			   CASE WHEN lower_name IN ('idem_inbox.max_consumers', 'idem_inbox.max_failing') THEN 'postmaster'
					ELSE p.context END AS context
		FROM idem_inbox_private._idem_stored_settings() s
			 CROSS JOIN lower(s.name COLLATE "C") lower_name
			 LEFT JOIN pg_settings p ON p.name = lower_name
			 LEFT JOIN (VALUES ('idem_inbox.lone_claim', 'error'), ('idem_inbox.auto_register', 'off'),
							   ('idem_inbox.require_finish', 'on'), ('idem_inbox.require_complete', 'on')) guard(name, when_on)
				ON guard.name = lower_name
		WHERE NOT s.is_valid
	LOOP
		detail := format('The setting %s = %L is not valid, and is ignored.', entry.name, entry.value);
		alter_role := 'ALTER ROLE ' || COALESCE(NULLIF(entry.setrole, 0)::regrole::text, 'ALL');
		in_database := CASE WHEN entry.setdatabase <> 0 THEN ' IN DATABASE ' || quote_ident(current_database()) END;
		IF entry.context IN ('sighup', 'postmaster') THEN
			detail := format('The setting %s = %L is ignored, because it can be set only for the whole server.',
							 entry.name, entry.value);
			-- Once the library is loaded, PostgreSQL refuses to RESET such a setting too.
			hint := format('UPDATE pg_catalog.pg_db_role_setting SET setconfig = NULLIF(array_remove(setconfig, %L), ''{}'') '
						   'WHERE setrole = %s AND setdatabase = %s; -- if the value is meant, put it into postgresql.conf',
						   entry.name || '=' || entry.value, entry.setrole, entry.setdatabase);
		ELSIF entry.is_retention AND entry.reaches_maintenance AND keep_retention IS NOT NULL THEN
			hint := format('%s IN %s', alter_role, keep_retention);
		ELSIF entry.when_on IS NOT NULL THEN
			-- A reset would end the warning, and leave the guard off.
			hint := format('%s%s SET %I = %L; -- turns this guard on for new sessions; if it is meant to be off, set that instead',
						   alter_role, in_database, entry.name, entry.when_on);
		ELSE
			hint := format('%s%s RESET %I; -- %s', alter_role, in_database, entry.name,
						   CASE WHEN entry.is_retention AND entry.setdatabase = 0
								THEN 'first follow the hints of idem_health() in the other databases, where it may keep records'
								WHEN entry.is_retention OR entry.context IS NULL
								THEN 'if it was meant as a retention, call idem_set_retention()'
								ELSE 'or set a valid value' END);
		END IF;
		RETURN NEXT;
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_setting_findings(text) FROM PUBLIC;
