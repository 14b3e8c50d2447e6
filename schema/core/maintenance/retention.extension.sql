--
-- Storing the retention with the data
--
-- The rule is in src/core/consumer/database_retention.c.  install/privileges.extension.sql grants this.
CREATE FUNCTION idem_inbox_private._idem_retention() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_show_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention() FROM PUBLIC;

-- The same goes for the minimum, which is NULL if there is none.
CREATE FUNCTION idem_inbox_private._idem_min_retention() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_show_min_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_min_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_setting_rows(OUT retention interval, OUT role oid, OUT database oid)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'idem_retention_setting_rows' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_setting_rows() FROM PUBLIC;

-- Each value of idem_inbox.retention that counts, with a sentence that names its source, and the SQL that removes it.
CREATE FUNCTION idem_inbox_private._idem_retention_settings()
	RETURNS TABLE (retention interval, description text, removal text) LANGUAGE plpgsql
AS $$
DECLARE
	stored record;
	own record;
	source text;
BEGIN
	FOR stored IN SELECT * FROM idem_inbox_private._idem_retention_setting_rows() LOOP
		IF stored.role IS NULL THEN
			SELECT s.source, s.sourcefile, s.sourceline INTO own FROM pg_settings s WHERE s.name = 'idem_inbox.retention';
			source := COALESCE('in line ' || own.sourceline || ' of ' || own.sourcefile, format('(source: %s)', own.source));
			removal := CASE
				WHEN own.source = 'session' THEN 'RESET idem_inbox.retention;'
				WHEN own.sourcefile LIKE '%/postgresql.auto.conf' THEN
					E'ALTER SYSTEM RESET idem_inbox.retention;\nSELECT pg_reload_conf();'
				WHEN own.source = 'configuration file' THEN 'SELECT pg_reload_conf(); -- after you have removed that line'
				ELSE '-- Remove that option of the connection, or of the server''s command line.' END;
		ELSIF stored.role = 0 AND stored.database <> 0 THEN
			source := format('for database %I', current_database());
			removal := format('ALTER DATABASE %I RESET idem_inbox.retention;', current_database());
		ELSE
			source := 'for ' || COALESCE('role ' || NULLIF(stored.role, 0)::regrole, 'all roles');
			removal := 'ALTER ROLE ' || COALESCE(NULLIF(stored.role, 0)::regrole::text, 'ALL');
			IF stored.database <> 0 THEN
				source := format('%s in database %I', source, current_database());
				removal := format('%s IN DATABASE %I', removal, current_database());
			END IF;
			removal := removal || ' RESET idem_inbox.retention;';
		END IF;
		retention := stored.retention;
		description := format('The obsolete setting idem_inbox.retention is %s %s.', retention, source);
		RETURN NEXT;
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_settings() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_replace_stated_retention(retention interval) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_replace_stated_retention' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_replace_stated_retention(interval) FROM PUBLIC;

-- Replaces every stored statement of the retention.  The one in idem_manifest outlives a load's row of idem_ring.
CREATE FUNCTION idem_inbox_private._idem_store_retention(retention interval) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format($q$
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring SET configured_retention = $1, retention = CASE WHEN retention > $1 THEN $1 ELSE retention END
		WHERE only_row$q$,
		(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox'))
	USING retention;
	-- An inserted row replaces the state.
	PERFORM idem_inbox_private._idem_check_not_rewritten('{idem_ring}');
	PERFORM idem_inbox_private._idem_replace_stated_retention(retention);
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_store_retention(interval) FROM PUBLIC;

CREATE FUNCTION idem_set_retention(retention interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	previous interval;
	longer record;
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	-- This also locks idem_ring.
	previous := idem_inbox_private._idem_check_new_retention(retention);
	PERFORM idem_inbox_private._idem_store_retention(retention);
	PERFORM idem_inbox_private._idem_log_shortening(previous);

	SELECT string_agg(s.description, ' ') AS sources, string_agg(s.removal, E'\n') AS removals INTO longer
	FROM idem_inbox_private._idem_retention_settings() s WHERE s.retention > idem_set_retention.retention;
	IF longer.sources IS NOT NULL THEN
		RAISE WARNING 'a setting keeps the retention at %', idem_inbox_private._idem_retention()
		USING DETAIL = longer.sources,
			  HINT = E'Have a superuser remove it, and then repeat this call:\n' || longer.removals;
	END IF;
END
$$;
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least, from 1 hour to 68 years';
REVOKE ALL ON FUNCTION idem_set_retention(interval) FROM PUBLIC;

CREATE FUNCTION idem_get_retention(consumer text) RETURNS interval
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_get_retention(text) IS
'advanced: how long a consumer''s records are kept at least';
REVOKE ALL ON FUNCTION idem_get_retention(text) FROM PUBLIC;
