-- Applies docs/operations/sharing.md to the current database, which has either edition on its search
-- path.  The role app may use the tables that are created afterwards.  Tests register their consumers.

DO $$
BEGIN
	IF to_regrole('app') IS NULL THEN
		CREATE ROLE consumers;
		CREATE ROLE app LOGIN IN ROLE consumers;
	END IF;
	ALTER ROLE app SET statement_timeout = '2min';
	ALTER ROLE app SET idle_in_transaction_session_timeout = '2min';
	PERFORM idem_grant('app', 'consumer');

	IF EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox') THEN
		ALTER ROLE app SET idem_inbox.auto_register = off;
		ALTER ROLE app SET idem_inbox.require_finish = on;
	ELSE
		INSERT INTO idem_setting (require_finish) SELECT true WHERE NOT EXISTS (SELECT FROM idem_setting);
		UPDATE idem_setting SET auto_register = false, require_finish = true WHERE only_row;
	END IF;
END $$;

ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app;
ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO app;
