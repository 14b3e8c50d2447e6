--
-- Starting the background worker
--
-- pg_settings lists max_consumers only if the library is preloaded.
CREATE FUNCTION idem_inbox_private._idem_is_preloaded() RETURNS bool LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM pg_settings WHERE name = 'idem_inbox.max_consumers')
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_is_preloaded() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_request_launcher() RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_request_launcher' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_request_launcher() FROM PUBLIC;

-- This runs with its caller's privileges, because the workers belong to the whole server.
CREATE FUNCTION idem_autostart_worker(enabled bool DEFAULT true) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	IF enabled IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'enabled must not be null';
	ELSIF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to start or stop the background worker',
			HINT = format('Call it as a superuser, or have a scheduler call %s.idem_maintain() every minute.', home);
	END IF;

	-- This loads the library, which defines the settings.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- Several instances of an application may migrate at once.  idem_setup() takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;
	EXECUTE format('ALTER DATABASE %I SET idem_inbox.autostart = %s', current_database(),
				   CASE WHEN enabled THEN 'on' ELSE 'off' END);
	PERFORM set_config('idem_inbox.autostart', enabled::text, false);

	IF enabled AND current_setting('idem_inbox.worker')::bool AND NOT idem_inbox_private._idem_is_preloaded() THEN
		IF NOT idem_inbox_private._idem_request_launcher() THEN
			RAISE WARNING 'no background worker slot is free'
			USING DETAIL = 'The claims of new sessions will try again. Until then, no record expires.',
				  HINT = 'The launcher and its worker need one slot of max_worker_processes each.';
		END IF;
	END IF;

	IF enabled AND NOT current_setting('idem_inbox.worker')::bool THEN
		RAISE WARNING 'the background worker is turned off'
		USING HINT = 'Turn idem_inbox.worker on and reload the configuration.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem_autostart_worker(bool) IS
'core: for a superuser, with false keeps the background worker out of this database, and with true lets it in again. Error: 42501 for any other role';
REVOKE ALL ON FUNCTION idem_autostart_worker(bool) FROM PUBLIC;
