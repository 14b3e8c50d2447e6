--
-- Give what this update and earlier ones have created to the owner of the inbox's tables.
-- That role need not be the one that updates, nor remain a superuser, and the older
-- functions call the newer ones with its privileges.  This must follow all other DDL.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	member record;
	set_acl pg_catalog.text;
	actual_acl pg_catalog.aclitem[];
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	-- Not extowner, which pg_upgrade changes.  Superusers run the private functions, so a lesser
	-- role gets nothing unless it can replace those already; a script may have given it only tables.
	SELECT e.oid, r.oid::regrole AS owner, r.rolsuper INTO inbox
	FROM pg_extension e
		 JOIN pg_class c ON (c.relnamespace, c.relname) = (e.extnamespace, 'idem_consumer')
		 JOIN pg_roles r ON r.oid = c.relowner
	WHERE e.extname = 'idem_inbox' AND (r.rolsuper OR EXISTS (
		SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
		WHERE p.oid = 'idem_inbox_private._idem_tables()'::regprocedure AND p.proowner = r.oid AND n.nspowner = r.oid));

	FOR member IN
		SELECT o.*, (pg_identify_object(o.catalog, o.oid, 0)).identity, i.initprivs
		FROM (SELECT tableoid::regclass, oid, proowner, 'ROUTINE', 'proacl', 'EXECUTE' FROM pg_proc
			  UNION ALL
			  SELECT tableoid, oid, nspowner, 'SCHEMA', 'nspacl', 'USAGE' FROM pg_namespace
			  UNION ALL
			  -- A relation changes hands under a lock, for which working consumers must not wait.
			  -- But a demoted owner's functions already fail on the relations that it lacks.
			  SELECT tableoid, oid, relowner, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, 'relacl', 'SELECT'
			  FROM pg_class
			  WHERE NOT inbox.rolsuper OR oid IN (
				  SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
			 ) o(catalog, oid, owner, kind, acl_column, privilege)
			 JOIN pg_depend d ON (d.classid, d.objid, d.refobjid, d.deptype) = (o.catalog, o.oid, inbox.oid, 'e')
			 -- Any other role may have put its own code into an object, which must not gain privileges.
			 JOIN pg_roles r ON r.oid = o.owner AND r.rolsuper
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (o.catalog, o.oid, 0)
		WHERE o.owner <> inbox.owner
		ORDER BY o.kind DESC, o.oid		-- a column's sequence can only follow its table
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', member.kind, member.identity, inbox.owner);
		CONTINUE WHEN member.initprivs IS NULL;

		-- The previous owner may be an application that is a superuser only during updates, and a grant
		-- to an owner leaves no trace.  So if it has such grants on other objects, it keeps the use of
		-- this one, unless that is private or would now act on the data with the new owner's privileges.
		IF EXISTS (SELECT FROM idem_inbox_private._idem_members() m, aclexplode(m.acl) a
				   WHERE a.grantee = member.owner AND a.grantee <> m.owner AND a.privilege_type = member.privilege) AND
		   EXISTS (SELECT FROM idem_inbox_private._idem_members() m LEFT JOIN pg_proc p ON (p.oid, m.privilege) = (m.id, 'EXECUTE')
				   WHERE (m.id, m.privilege) = (member.oid, member.privilege)
					 AND (p.prosecdef IS NOT TRUE OR starts_with(m.name, 'idem_health_')))
		THEN
			EXECUTE format('GRANT %s ON %s %s TO %s', member.privilege, member.kind, member.identity, member.owner::regrole);
		END IF;

		-- pg_dump writes whatever differs from pg_init_privs, which still names the previous owner.
		-- A GRANT by this script records the whole ACL there, so the users' grants are set aside
		-- meanwhile.  An UPDATE of pg_init_privs would miss its entries in pg_shdepend.
		set_acl := format('UPDATE %s SET %I = $1 WHERE oid = $2', member.catalog, member.acl_column);
		EXECUTE format('SELECT %I FROM %s WHERE oid = $1', member.acl_column, member.catalog) INTO actual_acl USING member.oid;
		EXECUTE set_acl USING makeaclitem(inbox.owner, inbox.owner, member.privilege, false) || ARRAY(
			SELECT makeaclitem(grantee, inbox.owner, privilege_type, is_grantable)
			FROM aclexplode(member.initprivs) WHERE grantee NOT IN (grantor, inbox.owner)), member.oid;
		EXECUTE format('GRANT ALL ON %s %s TO %s', member.kind, member.identity, inbox.owner);
		EXECUTE set_acl USING actual_acl, member.oid;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;
