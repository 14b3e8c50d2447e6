--
-- Settings for a database or a role that the library refuses, for the check "retention".
--
-- Until the library is loaded, ALTER DATABASE and ALTER ROLE accept any name and value.
--
CREATE FUNCTION idem_inbox_private._idem_is_valid_setting(name text, value text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_is_valid_setting' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_is_valid_setting(text, text) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_setting_findings()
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
		SELECT s.setrole, s.setdatabase, m[1] AS name, m[2] AS value, lower_name,
			   -- Without preloading, these two are not defined.
			   CASE WHEN lower_name IN ('idem_inbox.max_consumers', 'idem_inbox.max_failing') THEN 'postmaster'
					ELSE p.context END AS context
		FROM pg_db_role_setting s
			 CROSS JOIN unnest(s.setconfig) item
			 CROSS JOIN regexp_matches(item, '^(idem_inbox[.][^=]*)=(.*)', 'i') m
			 CROSS JOIN lower(m[1] COLLATE "C") lower_name
			 LEFT JOIN pg_settings p ON p.name = lower_name
		WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		  AND NOT idem_inbox_private._idem_is_valid_setting(m[1], m[2])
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
		ELSIF entry.lower_name = 'idem_inbox.auto_register' THEN
			-- A reset would end the warning, and leave the guard off.
			hint := format('%s%s SET %I = %L; -- turns this guard on for new sessions; if it is meant to be off, set that instead',
						   alter_role, in_database, entry.name, 'off');
		ELSE
			hint := format('%s%s RESET %I; -- %s', alter_role, in_database, entry.name,
						   CASE WHEN entry.lower_name = 'idem_inbox.retention' OR entry.context IS NULL
								THEN 'if it was meant as a retention, call idem_set_retention()'
								ELSE 'or set a valid value' END);
		END IF;
		RETURN NEXT;
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_setting_findings() FROM PUBLIC;
