-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE" to load this file. \quit

-- This is only a step towards version 1.16, whose script adds the shared functions and views,
-- the functions' comments and the missing grants.

--
-- A user's function with one of the new names could capture calls, because
-- PostgreSQL prefers an exact argument type.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	conflicts pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	WITH routine AS (
		SELECT p.oid::regprocedure::text AS signature, p.proname, d.objid IS NOT NULL AS member
		FROM pg_extension e
			 JOIN pg_proc p ON p.pronamespace = e.extnamespace
			 LEFT JOIN pg_depend d
			   ON (d.classid, d.objid, d.refobjid, d.deptype) = (p.tableoid, p.oid, e.oid, 'e')
		WHERE e.extname = 'idem_inbox'
	)
	SELECT string_agg(signature, ', ' ORDER BY signature) INTO conflicts
	FROM routine
	WHERE proname = ANY ('{idem_inbox_private._idem_count_digits, idem_grant, idem_setup, idem_inbox_private._idem_is_valid_setting, idem_inbox_private._idem_stored_settings, idem_inbox_private._idem_setting_findings, idem_inbox_private._idem_ignored_retention, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.15: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Lock all tables and views before changing any.  Other sessions take their locks in
-- no fixed order, so locking one at a time could deadlock.  Instead, wait (subject to
-- lock_timeout) only while holding nothing.  If another relation is then busy,
-- release all and wait for that.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
	busy pg_catalog.oid := 0;
	holding pg_catalog.bool;
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	LOOP
		holding := false;
		BEGIN
			FOR member IN
				SELECT c.oid::regclass, c.relkind, c.relowner::regrole
				FROM pg_class c
					 JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
					 JOIN pg_extension e ON e.oid = d.refobjid
				WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
				  AND c.relkind IN ('r', 'v')
				ORDER BY c.oid <> busy, c.relkind DESC, c.oid
			LOOP
				busy := member.oid;

				-- A holder that is itself waiting may run its deadlock check
				-- at any moment, so do not wait for it even briefly.
				IF holding AND EXISTS (
					SELECT FROM pg_locks held
						 JOIN pg_locks awaited USING (pid)
						 JOIN pg_database db ON db.oid = held.database
					WHERE held.relation = busy AND db.datname = current_database()
					  AND held.granted AND NOT awaited.granted)
				THEN
					RAISE lock_not_available;
				END IF;

				-- LOCK on a view would also lock the catalogs that it reads.
				EXECUTE format(CASE member.relkind
								   WHEN 'v' THEN 'ALTER VIEW %s OWNER TO %s'
								   ELSE 'LOCK TABLE %s'
							   END, member.oid, member.relowner);
				holding := true;
				SET LOCAL lock_timeout = '50ms';
			END LOOP;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT holding THEN
				RAISE;
			END IF;
		END;
	END LOOP;
	PERFORM set_config('lock_timeout', timeout, true),
			set_config('search_path', script_path, true);
END
$$;

--
-- JSON is measured in linear time.
--
CREATE FUNCTION idem_inbox_private._idem_count_digits(value jsonb) RETURNS bigint
	AS 'MODULE_PATHNAME', 'idem_count_digits' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE OR REPLACE FUNCTION idem_inbox_private._idem_long_digits(value jsonb) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	RETURN idem_inbox_private._idem_count_digits(value);
END
$$;

--
-- The kind "application"
--

--
-- An invalid idem_inbox.retention no longer ends an override, and idem_health()
-- reports every setting that the library refuses.
--
CREATE OR REPLACE FUNCTION idem_set_retention(retention interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	minimum interval;
	by_default interval;
	override record;
BEGIN
	-- This also locks idem_ring.
	minimum := idem_inbox_private._idem_check_new_retention(retention);

	-- Loading the library defines the setting.
	EXECUTE format('SELECT %s.idem_version()', home);
	SELECT make_interval(secs => boot_val::int) INTO by_default FROM pg_settings WHERE name = 'idem_inbox.retention';

	-- While idem_inbox.retention is invalid, maintenance keeps the retention of its last step.
	-- So lower that too, unless an override had lengthened it.
	EXECUTE format($q$
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET configured_retention = $1,
			retention = CASE WHEN retention BETWEEN $1 AND COALESCE(configured_retention, $2) THEN $1 ELSE retention END
		WHERE only_row$q$, home)
	USING retention, by_default;
	-- An inserted row replaces the state.
	PERFORM idem_inbox_private._idem_check_not_rewritten('{idem_ring}');

	-- A value for the database may be newer than this session.  It may also be
	-- invalid, and then it overrides nothing.
	FOR override IN
		WITH of_database(value) AS (
			SELECT substr(item, strpos(item, '=') + 1)
			FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) item
			WHERE d.datname = current_database() AND s.setrole = 0
			  AND starts_with(item, 'idem_inbox.retention=')
			  AND idem_inbox_private._idem_is_valid_setting('idem_inbox.retention', substr(item, strpos(item, '=') + 1))
		)
		SELECT current_setting(name) AS value, source FROM pg_settings
		WHERE name = 'idem_inbox.retention' AND source NOT IN ('default', 'database')
		  AND GREATEST(setting::interval, minimum) <> retention
		  AND (source <> 'configuration file' OR NOT EXISTS (SELECT FROM of_database))
		UNION ALL
		SELECT value, 'database' FROM of_database
		WHERE GREATEST(substring(value FROM '^[0-9]{1,9} *(?:s|min|h|d)?$')::interval, minimum) IS DISTINCT FROM retention
		LIMIT 1
	LOOP
		RAISE WARNING 'the setting idem_inbox.retention overrides the stored retention'
		USING DETAIL = format('It is %s (source: %s).', override.value, override.source),
			  HINT = 'Give the setting the same value, for this database only. Resetting it can uncover a shorter value, or shorten another database''s retention.';
	END LOOP;
END
$$;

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

CREATE FUNCTION idem_inbox_private._idem_ignored_retention() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_show_ignored_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_ignored_retention() FROM PUBLIC;
