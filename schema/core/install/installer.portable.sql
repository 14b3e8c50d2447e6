$functions$;

--
-- Part 3: the installer
--
target pg_catalog.text := pg_catalog.current_schema();
caller_path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
caller_messages CONSTANT pg_catalog.text := pg_catalog.current_setting('client_min_messages');
objects pg_catalog.text;
existing pg_catalog.text[];
previous pg_catalog.tid[];
mark CONSTANT pg_catalog.text := 'part of idem_inbox, portable edition';	-- in every function's comment; see uninstall.sql
comments pg_catalog.jsonb;
fingerprint pg_catalog.text;
installed pg_catalog.text;
missing pg_catalog.text;
starter_hint pg_catalog.text;
script pg_catalog.text;
o pg_catalog.record;
grantee pg_catalog.text;
caller_timeout CONSTANT pg_catalog.text := pg_catalog.current_setting('lock_timeout');
deadline pg_catalog.timestamptz;
busy pg_catalog.oid := 0;
holding pg_catalog.bool;
changes_tables pg_catalog.bool;

BEGIN
	PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
	target := coalesce(nullif(current_setting('idem.schema', true), ''), target);
	IF current_setting('server_version_num')::int < 150000 THEN
		RAISE feature_not_supported USING MESSAGE = 'idem_inbox requires PostgreSQL 15 or later';
	ELSIF target IS NULL THEN
		RAISE invalid_schema_name USING MESSAGE = 'no schema has been selected to create in',
			HINT = 'In the same transaction, use SET LOCAL idem.schema to name a schema on which you have USAGE and CREATE.';
	ELSIF translate(target, '"$''' || chr(92), '') <> target THEN
		RAISE invalid_schema_name USING MESSAGE = format('cannot install into schema "%s"', target),
			DETAIL = 'The name must not contain quotes, dollar signs or backslashes.';
	ELSIF EXISTS (SELECT FROM pg_extension
				  WHERE extname = 'idem_inbox' AND extnamespace = quote_ident(target)::regnamespace) THEN
		RAISE duplicate_object USING MESSAGE = format('schema "%s" holds the extension idem_inbox', target),
			HINT = 'Use the extension, or install this file into another schema.';
	END IF;
	-- Several instances of an application may migrate at once.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(target));

	-- The schema's relations and routines that have one of this file's names.
	objects := format($$
		SELECT * FROM (
			SELECT 'TABLE', oid::regclass::text, relname, relnamespace, relowner, relacl, xmin FROM pg_class
			WHERE relkind NOT IN ('c', 'i')
			UNION ALL
			SELECT 'ROUTINE', oid::regprocedure::text, proname, pronamespace, proowner, proacl, xmin FROM pg_proc
		) o(kind, identity, name, namespace, owner, acl, written_by)
		WHERE namespace = %L::regnamespace AND name = ANY (%L)$$, quote_ident(target),
		ARRAY(SELECT DISTINCT split_part(part, '.', 2)
			  FROM regexp_matches(tables || functions, '@[.][a-z_]+', 'g') m, unnest(m) part));

	IF EXISTS (SELECT FROM pg_proc JOIN pg_class ON relnamespace = pronamespace
			   WHERE pronamespace = quote_ident(target)::regnamespace AND proname = 'require_finish' AND relname = 'processed') THEN
		starter_hint := 'This schema holds the starter inbox. To keep its ids, install with examples/starter/move-up.sql instead.';
	END IF;
	FOR o IN EXECUTE objects LOOP
		IF pg_get_userbyid(o.owner) <> current_user THEN
			RAISE insufficient_privilege USING
				MESSAGE = format('%s belongs to role %s', o.identity, o.owner::regrole),
				HINT = coalesce(starter_hint, 'Run this file as the role that installed it, or install into another schema.');
		END IF;
		existing := existing || o.identity;
	END LOOP;
	IF format('%I.idem_version()', target) = ANY (existing) THEN
		EXECUTE format('SELECT %I.idem_version()', target) INTO installed;
	ELSIF existing IS NOT NULL THEN
		RAISE duplicate_object USING MESSAGE = format('%s already exists', existing[1]),
			HINT = coalesce(starter_hint, 'Rename it, or install into another schema.');
	END IF;
	-- A parameter that has been set and has lapsed is empty rather than NULL.
	IF installed IS NULL AND target = 'public' AND current_setting('idem.schema', true) = '' THEN
		RAISE invalid_schema_name USING MESSAGE = 'cannot choose a schema for idem_inbox, because idem.schema is no longer set',
			HINT = 'SET LOCAL has no effect outside a transaction, so run it and this file in one transaction.';
	ELSIF installed IS NULL AND target = 'public' AND current_setting('idem.schema', true) IS NULL THEN
		-- A program that names no schema prefers the inbox in public, whichever has its records.
		FOR o IN SELECT nspname FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
				 WHERE proname = 'idem_seen' AND strpos(prosrc, format(' %I._idem_', nspname)) > 0
				 UNION SELECT nspname FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace WHERE extname = 'idem_inbox'
				 ORDER BY nspname LIMIT 1 LOOP
			RAISE duplicate_object USING
				MESSAGE = format('cannot install a second inbox into schema "public", because schema "%s" has one', o.nspname),
				DETAIL = 'The two share no records or stored messages, so a message can be processed once in each.',
				HINT = 'Name the schema that you mean with SET LOCAL idem.schema, in the same transaction as this file.';
		END LOOP;
	END IF;
	FOR o IN SELECT nspname FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace
			 WHERE extname = 'idem_inbox' AND installed IS NULL LOOP
		RAISE WARNING USING
			MESSAGE = format('installing a second inbox into schema "%s", although the extension idem_inbox is in schema "%s"', target, o.nspname),
			DETAIL = 'The two share no records or stored messages, so a message can be processed once in each.',
			HINT = 'Unless that is intended, remove the new inbox with uninstall.sql before any consumer runs, and use the extension''s schema.';
	END LOOP;
	-- The functions in a renamed schema still contain its old name.
	IF installed IS NULL THEN
		FOR o IN SELECT nspname FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
				 WHERE proname = 'idem_seen' AND strpos(prosrc, format(' %I._idem_', target)) > 0 LOOP
			RAISE duplicate_object USING MESSAGE = format('cannot install a second, empty inbox into schema "%s"', target),
				DETAIL = format('The inbox in schema "%s" was installed under that name. Messages that it has recorded would be processed again.', o.nspname),
				HINT = 'Rename that schema back. To have both inboxes, first run this file with that schema as idem.schema.';
		END LOOP;
	END IF;
	IF string_to_array(installed, '.')::int[] > string_to_array(file_version, '.')::int[] THEN
		IF nullif(current_setting('idem.keep_newer', true), '')::bool THEN
			RAISE NOTICE USING
				MESSAGE = format('idem_inbox %s is installed, which is newer than this file (%s), skipping', installed, file_version);
			PERFORM set_config('search_path', caller_path, true);
			RETURN;
		END IF;
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('idem_inbox %s is installed, which is newer than this file (%s)', installed, file_version),
			HINT = 'The inbox cannot be downgraded. To leave it as it is, as when migrations are replayed, run SET LOCAL idem.keep_newer = on before this file, in the same transaction.';
	END IF;
	-- Creating the tables again would hide that their data is lost.
	missing := (SELECT string_agg(m[1], ', ') FROM regexp_matches(tables, 'CREATE TABLE @schema@[.]([a-z_]+)', 'g') m
				WHERE format('%I.%s', target, m[1]) <> ALL (existing));
	IF installed IS NOT NULL AND missing IS NOT NULL THEN
		RAISE undefined_table USING MESSAGE = format('the inbox in schema "%s" has lost tables', target),
			DETAIL = format('Its functions exist, but these tables do not: %s. A tool that manages every schema may have dropped them, with their records and stored messages.', missing),
			HINT = 'Stop the consumers, exclude the schema from that tool, and restore a backup. To start again with an empty inbox, run uninstall.sql, or drop the schema if it holds nothing else, and then install. See docs/start/frameworks.md.';
	END IF;

	-- Lock what an update changes: the views, and for another minor version the tables.  That
	-- also waits for open claims, which versions list differently.  Calls take their
	-- locks in no fixed order, so wait only while holding nothing: if another relation
	-- is busy, release all and wait for that.  Writers start with idem_record, whose lock
	-- leaves readers alone, since they start with idem_consumer.  In 1.1, writers do too.
	changes_tables := (string_to_array(installed, '.'))[1:2] <> (string_to_array(file_version, '.'))[1:2];
	deadline := clock_timestamp() + nullif(caller_timeout, '0')::interval;
	WHILE installed <> file_version LOOP
		holding := false;
		BEGIN
			FOR o IN SELECT oid::regclass, relname, relkind, relowner::regrole FROM pg_class
					 WHERE relnamespace = quote_ident(target)::regnamespace AND oid::regclass::text = ANY (existing)
					   AND (relkind = 'v' OR relkind = 'r' AND changes_tables)
					   AND NOT (relname = 'idem_record' AND starts_with(installed, '1.1.'))
					 ORDER BY oid <> busy, relname <> 'idem_record', relname <> 'idem_consumer', oid LOOP
				busy := o.oid;
				-- A holder that is itself waiting may run its deadlock check at any moment.
				IF holding AND EXISTS (
					SELECT FROM pg_locks held JOIN pg_locks awaited USING (pid) JOIN pg_database db ON db.oid = held.database
					WHERE held.relation = busy AND db.datname = current_database() AND held.granted AND NOT awaited.granted)
				THEN
					RAISE lock_not_available USING MESSAGE = format('could not obtain lock on relation %s', o.oid);
				END IF;
				-- LOCK on a view would also lock its tables.
				EXECUTE format(CASE WHEN o.relkind = 'v' THEN 'ALTER VIEW %s OWNER TO %s'
									WHEN o.relname = 'idem_record' THEN 'LOCK TABLE %s IN EXCLUSIVE MODE'
									ELSE 'LOCK TABLE %s' END, o.oid, o.relowner);
				holding := true;
				PERFORM set_config('lock_timeout', '50ms', true);
			END LOOP;
			PERFORM set_config('lock_timeout', caller_timeout, true);
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT holding OR clock_timestamp() >= deadline THEN
				RAISE;
			END IF;
		END;
	END LOOP;

	previous := ARRAY(SELECT ctid FROM pg_proc
					  WHERE pronamespace = quote_ident(target)::regnamespace
						AND pg_get_userbyid(proowner) = current_user AND strpos(obj_description(oid, 'pg_proc'), mark) > 0);

	script := concat(CASE WHEN installed IS NULL THEN tables END, functions);
	-- Replacing a view would wait for pg_dump, and its readers would wait behind that.  So
	-- a rerun leaves out the views that exist; each ends at the first line that ends with ";".
	IF installed = file_version THEN
		script := regexp_replace(script, format('CREATE OR REPLACE VIEW @schema@[.](%s) AS([^;]|;[^%2$s])*;%2$s', (
			SELECT string_agg(relname, '|') FROM pg_class WHERE relkind = 'v' AND oid::regclass::text = ANY (existing)
		), chr(10)), '', 'g');
	END IF;
	-- Plans are cached, and one made while a table was small would go on scanning it.
	-- Without jit = off, the penalty on the remaining scans would have them compiled.
	script := replace(script, '@definer@', 'SECURITY DEFINER @settings@');
	script := replace(script, '@settings@', 'SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off');
	script := replace(script, '@tables@', ARRAY(
		SELECT m[2] FROM regexp_matches(tables || functions, 'CREATE TABLE (IF NOT EXISTS |)@schema@[.]([a-z_]+)', 'g') m)::text);
	script := replace(script, '@id@', '@schema@._idem_id(pg_typeof(message_id), concat(message_id), message_id IS NULL)');
	script := replace(replace(script, '@bs@', chr(92)), '@qm@', chr(63));
	script := replace(script, '@version@', file_version);
	script := replace(script, '@ledger@', 'idem.s' || to_hex(hashtext(target)));
	-- IF NOT EXISTS is noisy, and Citus would advise distributing the tables, which is wrong.
	PERFORM set_config('client_min_messages', 'error', true);
	EXECUTE replace(script, '@schema@', quote_ident(target));
	PERFORM set_config('client_min_messages', caller_messages, true);

	EXECUTE format('SELECT encode(%I.idem_fingerprint(%L::jsonb), ''hex'')', target,
				   jsonb_build_object('a', '[1.50, -2, true, null, {}]'::jsonb, 'b"' || chr(92), 'x: y')) INTO fingerprint;
	IF fingerprint IS DISTINCT FROM 'dd44f4b9fdec73b4678e9f23f38da1d7' THEN
		RAISE data_corrupted USING MESSAGE = 'idem_fingerprint() gives a wrong result',
			HINT = 'Run this file unchanged, and without parameter substitution.';
	END IF;

	-- The script has just written our functions, unlike a user's overloads of them.
	SELECT jsonb_object_agg(to_regprocedure(format('%I.%s', target, signature))::text, comment) INTO comments
	FROM (VALUES
@comments@
	) c(signature, comment) WHERE to_regprocedure(format('%I.%s', target, signature)) IS NOT NULL;
	FOR o IN EXECUTE format($$%s AND kind = 'ROUTINE'
		AND written_by = (SELECT xmin FROM pg_proc WHERE oid = %L::regprocedure)$$,
		objects, format('%I.idem_version()', target)) LOOP
		EXECUTE format('COMMENT ON ROUTINE %s IS %L', o.identity,
					   coalesce((comments ->> o.identity) || ' (' || mark || ')', 'internal: ' || mark));
	END LOOP;

	-- Undo default privileges on new objects; grants on the others are deliberate.
	-- A function restored without its privileges has no ACL, and is open to PUBLIC.
	FOR o IN EXECUTE objects LOOP
		CONTINUE WHEN o.identity = ANY (existing) AND o.acl IS NOT NULL;
		FOR grantee IN SELECT 'PUBLIC' UNION
			SELECT a.grantee::regrole::text FROM aclexplode(o.acl) a WHERE a.grantee NOT IN (0, o.owner) LOOP
			EXECUTE format('REVOKE ALL ON %s %s FROM %s', o.kind, o.identity, grantee);
		END LOOP;
	END LOOP;
	-- A new object that continues the job of an old one is granted to the same roles.
	FOR o IN EXECUTE format($$
		SELECT command FROM %I._idem_missing_grants()
		WHERE name IN (SELECT name FROM (%s) object WHERE identity <> ALL (%L::text[]))$$,
		target, objects, existing) LOOP
		EXECUTE o.command;
	END LOOP;
	-- Functions that were not replaced belong to an earlier version.  Their grants have passed to their successors.
	script := (SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc WHERE ctid = ANY (previous));
	IF script IS NOT NULL THEN
		EXECUTE 'DROP ROUTINE ' || script;
	END IF;
	EXECUTE format('GRANT EXECUTE ON FUNCTION %1$I.idem_fingerprint(bytea), %1$I.idem_fingerprint(text),
		%1$I.idem_fingerprint(jsonb), %1$I.idem_fingerprint(json), %1$I.idem_cloudevent_id(jsonb),
		%1$I.idem_short_id(text), %1$I.idem_cause(text), %1$I.idem_error_text(text),
		%1$I.idem_body_text(bytea, jsonb), %1$I.idem_text(bytea) TO PUBLIC', target);
	-- The steps of idem_setup() run with their caller's rights.
	FOR o IN EXECUTE objects || ' AND starts_with(name, ''_idem_setup_'')' LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', o.identity);
	END LOOP;
	IF format('%I.idem_health()', target) = ANY (existing) IS NOT TRUE THEN
		EXECUTE format('GRANT EXECUTE ON FUNCTION %I.idem_health() TO pg_monitor', target);
	END IF;
	IF installed IS NULL THEN
		EXECUTE format('INSERT INTO %I.idem_setting DEFAULT VALUES', target);
		EXECUTE format('GRANT SELECT ON %1$I.idem_attention, %1$I.idem_causes, %1$I.idem_backlog,
			%1$I.idem_failing_consumers, %1$I.idem_lines, %1$I.idem_keyed_letters, %1$I.idem_ordering_keys,
			%1$I.idem_streams TO pg_monitor', target);
	ELSIF changes_tables THEN
		-- A subscriber gets this from its publisher.
		EXECUTE format('SELECT %1$I._idem_adopt_all_letters() WHERE %1$I._idem_subscription() IS NULL', target);
		EXECUTE format('SELECT %1$I._idem_regroup() WHERE %1$I._idem_subscription() IS NULL', target);
	END IF;
	PERFORM set_config('search_path', caller_path, true);
END
$install$;
