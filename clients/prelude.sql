DO $client$
-- The statement with which the Python, Node.js and .NET packages install the inbox. It chooses
-- the schema, waits for other installers, and runs the script unless there is nothing to do.
-- A package fills in the two placeholders below; the schema is an expression, and may be NULL.
--
-- As in idem_inbox.sql, nothing here may look like a parameter to a migration runner.
DECLARE
	target name := @target@;
	script CONSTANT text := $portable$@script@$portable$;
	caller_path CONSTANT text := current_setting('search_path');
	offered CONSTANT text := substring(script FROM 'file_version CONSTANT [^'']*''([0-9.]+)''');
	installed text;
	version_function regprocedure;
	found_in name[];
	is_ours bool;
	my_xid xid8;
	is_snapshot_current bool;
	error_detail text;
	error_hint text;
BEGIN
	-- Without a schema, any inbox counts: a second one would process its messages again.
	IF target IS NULL THEN
		SELECT nspname INTO target
		FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
		WHERE p.oid = to_regprocedure('idem_version()');
	END IF;
	IF target IS NULL THEN
		SELECT array_agg(nspname), bool_and(pg_get_userbyid(proowner) = current_user)
		INTO found_in, is_ours
		FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace
		WHERE proname = 'idem_version' AND pronargs = 0 AND nspname !~ '^pg_temp_';
		IF EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox') THEN
			RETURN;
		ELSIF cardinality(found_in) > 1 THEN
			RAISE invalid_schema_name USING
				MESSAGE = 'there are several inboxes, and none is on the search path',
				DETAIL = 'They are in the schemas ' || array_to_string(found_in, ', ') || '.',
				HINT = 'Pass the schema.';
		ELSIF NOT is_ours THEN
			-- An update would run the functions of that role with our privileges.
			RAISE WARNING USING
				MESSAGE = 'the inbox in schema ' || quote_ident(found_in[1]) || ' was not updated',
				DETAIL = 'It belongs to another role.', HINT = 'Pass the schema.';
			RETURN;
		END IF;
		target := coalesce(found_in[1], current_schema());
	END IF;
	IF target IS NULL THEN
		RAISE invalid_schema_name USING MESSAGE = 'no schema has been selected to create in',
			HINT = 'Pass the schema.';
	END IF;

	-- Every release of the script takes this lock too. Unlike a new lock on a table, it does not
	-- refresh the catalog caches, from which we learn what its previous holder has committed.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(target));
	LOCK pg_catalog.pg_depend IN ACCESS SHARE MODE;

	IF EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox'
			   AND extnamespace = to_regnamespace(quote_ident(target))) THEN
		RETURN;
	END IF;

	version_function := to_regprocedure(quote_ident(target) || '.idem_version()');
	IF version_function IS NOT NULL THEN
		-- Read the function instead of calling it, because it may belong to another role.
		installed := substring(pg_get_functiondef(version_function) FROM '''([0-9]+[.][0-9.]+)''');
		IF string_to_array(installed, '.')::int[] > string_to_array(offered, '.')::int[] THEN
			RAISE NOTICE USING MESSAGE = 'idem_inbox ' || installed || ' is installed, '
				|| 'which is newer than this package (' || offered || '), skipping';
			RETURN;
		END IF;

		-- Above READ COMMITTED, queries still see the catalog as it was before the wait, and the
		-- script must not act on that. Every installer rewrites idem_version(), so one has
		-- finished since our snapshot if we see no row for it, or a row that was replaced by a
		-- committed transaction. The sum widens xmax to the 64 bits that pg_xact_status() takes.
		my_xid := pg_current_xact_id();
		SELECT CASE WHEN xmax = 0 THEN true ELSE 'committed' IS DISTINCT FROM
			pg_xact_status((my_xid::text::bigint + age(my_xid::xid) - age(xmax))::text::xid8) END
		INTO is_snapshot_current FROM pg_proc WHERE oid = version_function;
		IF is_snapshot_current IS NOT TRUE THEN
			IF installed <> offered THEN
				RAISE serialization_failure USING
					MESSAGE = 'idem_inbox ' || installed || ' was installed concurrently',
					HINT = 'Repeat the transaction to update it.';
			END IF;
			RETURN;
		END IF;
	END IF;

	IF to_regnamespace(quote_ident(target)) IS NULL THEN
		EXECUTE 'CREATE SCHEMA ' || quote_ident(target);
	END IF;
	PERFORM set_config('search_path', quote_ident(target), true);
	BEGIN
		EXECUTE script;
	EXCEPTION WHEN OTHERS OR query_canceled THEN
		-- The error's context quotes the whole script, so raise it again without that.
		GET STACKED DIAGNOSTICS error_detail = PG_EXCEPTION_DETAIL, error_hint = PG_EXCEPTION_HINT;
		error_detail := coalesce(nullif(error_detail, ''),
			'The inbox in schema ' || quote_ident(target) || ' was not installed or updated.');
		IF error_hint = '' THEN
			RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = error_detail;
		END IF;
		RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, DETAIL = error_detail, HINT = error_hint;
	END;
	PERFORM set_config('search_path', caller_path, true);
END $client$
