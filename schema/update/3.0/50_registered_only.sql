--
-- The inbox stores whether it refuses unknown consumers, so that no copy of a database loses that.
--
-- @create idem_auto_register

-- @shared setup/setup.shared.sql

-- Only the database's own setting speaks for the inbox.
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	IF EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) setting
			   WHERE d.datname = current_database() AND s.setrole = 0
				 AND setting ~* '^idem_inbox[.]auto_register=(of|f|n|0)') THEN
		EXECUTE format('SELECT %s.idem_auto_register(false)',
					   (SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox'));
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;
