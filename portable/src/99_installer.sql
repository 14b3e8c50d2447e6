$functions$;

--
-- Part 3: the installer
--
target CONSTANT pg_catalog.text := pg_catalog.current_schema();
caller_path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
caller_messages CONSTANT pg_catalog.text := pg_catalog.current_setting('client_min_messages');
objects pg_catalog.text;
existing pg_catalog.text[];
installed pg_catalog.text;
script pg_catalog.text;
o pg_catalog.record;
grantee pg_catalog.text;

BEGIN
	PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
	IF current_setting('server_version_num')::int < 150000 THEN
		RAISE feature_not_supported USING MESSAGE = 'idem_inbox requires PostgreSQL 15 or later';
	ELSIF target IS NULL THEN
		RAISE invalid_schema_name USING MESSAGE = 'no schema has been selected to create in',
			HINT = 'Set search_path to a schema on which you have USAGE and CREATE.';
	ELSIF translate(target, '"$''' || chr(92), '') <> target THEN
		RAISE invalid_schema_name USING MESSAGE = format('cannot install into schema "%s"', target),
			DETAIL = 'The name must not contain quotes, dollar signs or backslashes.';
	ELSIF EXISTS (SELECT FROM pg_extension
				  WHERE extname = 'idem_inbox' AND extnamespace = quote_ident(target)::regnamespace) THEN
		RAISE duplicate_object USING MESSAGE = format('schema "%s" holds the extension idem_inbox', target),
			HINT = 'Use the extension, or install this file into another schema.';
	END IF;
	FOR grantee IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
				   FROM pg_namespace n, aclexplode(n.nspacl) a
				   WHERE n.nspname = target AND a.privilege_type = 'CREATE' AND a.grantee <> n.nspowner
					 AND pg_get_userbyid(a.grantee) <> current_user LOOP
		RAISE WARNING '% can create objects in schema "%"', grantee, target USING
			DETAIL = 'A function that overloads one of the inbox''s would run with your privileges.',
			HINT = 'Revoke CREATE on the schema, or give the inbox a schema of its own.';
	END LOOP;
	-- Several instances of an application may migrate at once.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(target));

	-- The schema's relations and routines that have one of this file's names.
	objects := format($$
		SELECT * FROM (
			SELECT 'TABLE', oid::regclass::text, relname, relnamespace, relowner, relacl FROM pg_class
			WHERE relkind <> 'c'
			UNION ALL
			SELECT 'ROUTINE', oid::regprocedure::text, proname, pronamespace, proowner, proacl FROM pg_proc
		) o(kind, identity, name, namespace, owner, acl)
		WHERE namespace = %L::regnamespace AND name = ANY (%L)$$, quote_ident(target),
		ARRAY(SELECT DISTINCT split_part(part, '.', 2)
			  FROM regexp_matches(tables || functions, '@[.][a-z_]+', 'g') m, unnest(m) part));

	FOR o IN EXECUTE objects LOOP
		IF pg_get_userbyid(o.owner) <> current_user THEN
			RAISE insufficient_privilege USING
				MESSAGE = format('%s belongs to role %s', o.identity, o.owner::regrole),
				HINT = 'Run this file as the role that installed it, or install into another schema.';
		END IF;
		existing := existing || o.identity;
	END LOOP;
	IF format('%I.idem_version()', target) = ANY (existing) THEN
		EXECUTE format('SELECT %I.idem_version()', target) INTO installed;
	ELSIF existing IS NOT NULL THEN
		RAISE duplicate_object USING MESSAGE = format('%s already exists', existing[1]),
			HINT = 'Rename it, or install into another schema.';
	END IF;
	IF string_to_array(installed, '.')::int[] > string_to_array(file_version, '.')::int[] THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('idem_inbox %s is installed, which is newer than this file (%s)', installed, file_version);
	END IF;

	script := concat(CASE WHEN installed IS NULL THEN tables END, functions);
	script := replace(script, '@id@', '@schema@._idem_id(pg_typeof(message_id), concat(message_id), message_id IS NULL)');
	script := replace(script, '@version@', file_version);
	script := replace(script, '@ledger@', 'idem.s' || to_hex(hashtext(target)));
	PERFORM set_config('client_min_messages', 'warning', true);		-- IF NOT EXISTS is noisy
	EXECUTE replace(script, '@schema@', quote_ident(target));
	PERFORM set_config('client_min_messages', caller_messages, true);

	-- Undo default privileges on new objects; grants on the others are deliberate.
	-- A function restored without its privileges has no ACL, and is open to PUBLIC.
	FOR o IN EXECUTE objects LOOP
		CONTINUE WHEN o.identity = ANY (existing) AND o.acl IS NOT NULL;
		IF o.kind = 'ROUTINE' THEN		-- uninstall.sql looks for this comment
			EXECUTE format('COMMENT ON ROUTINE %s IS %L', o.identity, 'part of idem_inbox, portable edition');
		END IF;
		FOR grantee IN SELECT 'PUBLIC' UNION
			SELECT a.grantee::regrole::text FROM aclexplode(o.acl) a WHERE a.grantee NOT IN (0, o.owner) LOOP
			EXECUTE format('REVOKE ALL ON %s %s FROM %s', o.kind, o.identity, grantee);
		END LOOP;
	END LOOP;
	IF installed IS NULL THEN
		EXECUTE format('INSERT INTO %I.idem_setting DEFAULT VALUES', target);
		EXECUTE format('GRANT SELECT ON %1$I.idem_attention, %1$I.idem_streams TO pg_monitor', target);
	END IF;
	PERFORM set_config('search_path', caller_path, true);
END
$install$;
