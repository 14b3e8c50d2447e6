--
-- A role that could use an older function may use those that succeed it.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	command pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox FROM pg_extension WHERE extname = 'idem_inbox';
	FOR command IN
		WITH member AS (
			SELECT COALESCE(p.proname, c.relname) AS name, COALESCE(p.proacl, c.relacl) AS acl,
				   COALESCE(p.proowner, c.relowner) AS owner,
				   COALESCE('EXECUTE ON FUNCTION ' || p.oid::regprocedure, 'SELECT ON ' || c.oid::regclass) AS privilege
			FROM pg_depend d
				 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
				 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			WHERE d.refobjid = inbox.oid AND d.deptype = 'e'
		)
		SELECT DISTINCT format('GRANT %s TO %s', heir.privilege, COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM (VALUES ('dead', 'fail'), ('dead', 'retry_next'), ('dead', 'claim_retry'), ('send', 'send_text'),
					 ('unsent', 'unsent_ready'), ('unsent_next', 'unsent_take'), ('sent', 'unsent_fail'),
					 ('resolve', 'settle'), ('resolve', 'replay'), ('quarantine', 'letter')) v(older, newer)
			 JOIN member model ON model.name = 'idem_' || v.older
			 JOIN member heir ON heir.name = 'idem_' || v.newer,
			 aclexplode(model.acl) a
		WHERE a.privilege_type IN ('EXECUTE', 'SELECT') AND a.grantee NOT IN (model.owner, 'pg_database_owner'::regrole)
	LOOP
		EXECUTE format('CALL %s.idem_execute_outside_extension($1)', inbox.home) USING command;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);
