--
-- Storing the retention with the data
--
CREATE FUNCTION idem_set_retention(retention interval) RETURNS void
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
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least; in the extension, the setting idem_inbox.retention overrides it';
REVOKE ALL ON FUNCTION idem_set_retention(interval) FROM PUBLIC;

CREATE FUNCTION idem_get_retention(consumer text) RETURNS interval
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_get_retention(text) IS
'advanced: how long a consumer''s records are kept at least';
REVOKE ALL ON FUNCTION idem_get_retention(text) FROM PUBLIC;
