---- Setting up the inbox for one application
--
-- idem_setup() and its steps run with the caller's rights.  A role that repeats the call cannot use the
-- private schema, and older dumps grant it none of the steps.  So PUBLIC may execute them, only
-- idem_setup() calls them, and its body is bound at installation, which needs no USAGE on their schema.

-- The roles to which idem_grant() has given the kind "application".
CREATE OR REPLACE FUNCTION @private@._idem_setup_applications() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
BEGIN
	RETURN ARRAY(
		SELECT a.grantee FROM pg_attribute c, aclexplode(c.attacl) a
		WHERE c.attrelid = format('%s.idem_consumer', home)::regclass AND c.attname = 'owner' AND a.privilege_type = 'REFERENCES'
		  AND has_function_privilege(a.grantee, format('%s.idem_setup(text[], name, bool)', home), 'EXECUTE'));
END $$;

-- The role that gets the access.
CREATE OR REPLACE FUNCTION @private@._idem_setup_role(named name, applications oid[]) RETURNS name
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	database_owner pg_roles;
	owner_is_set_up bool;
	chosen name := named;
BEGIN
	SELECT r.* INTO database_owner FROM pg_database d JOIN pg_roles r ON r.oid = d.datdba WHERE d.datname = current_database();
	owner_is_set_up := has_function_privilege(
		database_owner.oid, format('%s.idem_setup(text[], name, bool)', @home@::regnamespace), 'EXECUTE');

	IF chosen IS NOT NULL THEN
		RETURN chosen;
	ELSIF NOT pg_has_role(@owner@::oid, 'USAGE') THEN
		-- A caller that would be refused for the database's owner registers for the role through which it
		-- acts for all.  If logins rotate, that is their group.
		IF NOT (owner_is_set_up AND pg_has_role(database_owner.oid, 'USAGE')) THEN
			SELECT rolname INTO chosen FROM pg_roles WHERE oid = ANY (applications) AND pg_has_role(oid, 'USAGE')
			ORDER BY rolname <> current_user, rolname LIMIT 1;
		END IF;
	ELSIF database_owner.rolcreaterole AND pg_has_role(database_owner.oid, 'MEMBER') AND NOT owner_is_set_up THEN
		-- That is a provider's group of administrators, to which all of the server's users may belong.
		SELECT rolname INTO chosen FROM pg_roles WHERE rolname = current_user AND NOT rolsuper;
	END IF;
	-- Not pg_database_owner, which would lock the application out of a database that changes hands.
	RETURN coalesce(chosen, database_owner.rolname);
END $$;

-- Checks the arguments and the caller, and waits for other calls.
CREATE OR REPLACE FUNCTION @private@._idem_setup_begin(consumers text[], role name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	consumer text;
BEGIN
	-- idem_register() would refuse it too, but only after each query had copied it.
	FOREACH consumer IN ARRAY coalesce(consumers, '{}') LOOP
		IF octet_length(consumer) > 1024 THEN
			RAISE invalid_parameter_value USING MESSAGE = 'consumer is too long', DETAIL = 'A name can have 1024 bytes.';
		END IF;
	END LOOP;
	IF consumers IS NULL OR EXISTS (SELECT FROM unnest(consumers) name WHERE name IS NULL) THEN
		RAISE null_value_not_allowed USING MESSAGE = 'consumers must not be null or contain nulls';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role),
			HINT = 'Create the application''s role first.';
	END IF;

	-- Several instances of an application may migrate at once.  The portable installer takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;

	IF NOT pg_has_role(inbox_owner::oid, 'USAGE') AND NOT (
		pg_has_role(role, 'USAGE') AND has_function_privilege(role, format('%s.idem_setup(text[], name, bool)', home), 'EXECUTE'))
	THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied to set up the inbox for role "%s"', role),
			HINT = format('If the inbox serves one application, have role %s run SELECT %s.idem_grant(%L, ''application''); '
						  'and omit "role". Otherwise, pass the application''s role as "role", '
						  'or call it as role %1$s, which owns the inbox.', inbox_owner, home, current_user);
	END IF;
END $$;

-- Whether the guards are to be turned on now.  A repeated call ends an opt-out of require_finish only if it asks to.
CREATE OR REPLACE FUNCTION @private@._idem_setup_needs_guard(role name, guards bool, applications oid[]) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	is_guarded bool;
	is_waived bool;
	has_consumers bool;
BEGIN
	IF '@edition@' = 'portable' THEN
		EXECUTE format('SELECT NOT bool_or(auto_register), bool_or(is_waived) FROM %s.idem_setting', home) INTO is_guarded, is_waived;
	ELSE
		is_waived := NOT nullif(current_setting('idem_inbox.require_finish', true), '')::bool;
		EXECUTE format('SELECT NOT %s.idem_auto_register(NULL::bool)', home) INTO is_guarded;
	END IF;
	IF is_guarded OR guards IS NOT NULL THEN
		RETURN (is_guarded IS NOT TRUE OR is_waived IS TRUE) AND guards IS TRUE;
	END IF;

	-- An application that may claim, but has not yet, would be refused too.
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	IF has_consumers OR EXISTS (
		SELECT FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.pronamespace = home AND p.proname ~ '^idem_(claim|deliver|begin|receive|send|enqueue)'
		  AND a.grantee <> ALL (applications || p.proowner || quote_ident(role)::regrole::oid))
	THEN
		RAISE WARNING 'the guards were left as they are, because the inbox is already in use'
		USING DETAIL = 'Refusing unregistered consumers would affect every application in this database.',
			  HINT = 'Once each application registers its consumers, pass guards => true. To leave them as they are, pass guards => false.';
		RETURN false;
	END IF;
	RETURN true;
END $$;

-- Turns auto_register off, and require_finish on again if it is off.
CREATE OR REPLACE FUNCTION @private@._idem_setup_guard() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	owned text := CASE '@edition@' WHEN 'portable' THEN 'inbox' ELSE 'database' END;
	owner regrole := CASE owned WHEN 'inbox' THEN @owner@::oid
					 ELSE (SELECT datdba FROM pg_database WHERE datname = current_database()) END;
	updated bigint;
	has_consumers bool;
BEGIN
	IF NOT pg_has_role(owner::oid, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
			HINT = format('Call it as role %s, which owns the %s, or pass guards => false.', owner, owned);
	ELSIF '@edition@' = 'extension' THEN
		-- This also loads the library, which defines the setting.
		EXECUTE format('SELECT %s.idem_auto_register(false)', home);
		IF NOT current_setting('idem_inbox.require_finish')::bool THEN
			EXECUTE format('ALTER DATABASE %I SET idem_inbox.require_finish = on', current_database());
			PERFORM set_config('idem_inbox.require_finish', 'on', false);
		END IF;
		RETURN;
	END IF;

	EXECUTE format('UPDATE %s.idem_setting SET auto_register = false, require_finish = true WHERE only_row', home);
	GET DIAGNOSTICS updated = ROW_COUNT;
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	IF updated = 0 AND has_consumers THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'the table idem_setting is empty',
			DETAIL = 'A new row would have the default retention, which could expire records too early.',
			HINT = 'Call idem_set_retention() first.';
	ELSIF updated = 0 THEN
		-- A database that was built from a schema dump has no row.
		EXECUTE format('INSERT INTO %s.idem_setting (auto_register) VALUES (false)', home);
	END IF;
END $$;

-- Grants the access, if the caller owns the inbox.  Returns whether the role had none before.
CREATE OR REPLACE FUNCTION @private@._idem_setup_grant(role name) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	setup regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	is_new bool := NOT has_function_privilege(role, setup, 'EXECUTE');
BEGIN
	IF NOT pg_has_role(@owner@::oid, 'USAGE') THEN
		RETURN false;
	END IF;
	EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', setup, role);
	-- GRANT replaces the latest version of a catalog row.  If another call has committed since
	-- our snapshot, queries now see both ours and the version that the other call has replaced.
	-- The casts prevent an index scan, which returns only one of them if they share a page.
	IF (SELECT count(*) FROM pg_proc WHERE oid::int8 = setup::oid::int8) > 1 THEN
		RAISE serialization_failure USING MESSAGE = 'the inbox was set up concurrently',
			HINT = 'Repeat the transaction, or use READ COMMITTED.';
	END IF;
	EXECUTE format('SELECT %s.idem_grant(%L::name, kind) FROM unnest(%L::text[]) kind', home, role, '{consumer, operator, backup}');
	RETURN is_new;
END $$;

-- Registers the consumers, and points out the others to a new role.  For a consumer that exists,
-- idem_register() changes the owner.  The names are parameters, or an error would repeat a huge one.
CREATE OR REPLACE FUNCTION @private@._idem_setup_consumers(consumers text[], role name, applications oid[], is_new bool)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	acts_for_all bool := EXISTS (SELECT FROM unnest(applications) r WHERE pg_has_role(role, r, 'USAGE'));
	consumer text;
	holder name;
	others text[];
	parameter CONSTANT text := '$' || '1';	-- in two parts, or a migration tool would take it for its own
BEGIN
	FOREACH consumer IN ARRAY consumers LOOP
		EXECUTE format('SELECT owner FROM %s.idem_consumer WHERE name = %s', home, parameter) INTO holder USING consumer;
		IF to_regrole(quote_ident(holder)) IS NOT NULL THEN
			CONTINUE WHEN acts_for_all OR pg_has_role(role, holder, 'USAGE');
			-- A consumer moves only if its owner keeps access.  The inbox's owner acts for all.
			IF NOT pg_has_role(holder, role, 'USAGE') AND NOT pg_has_role(holder, inbox_owner::oid, 'USAGE') THEN
				RAISE insufficient_privilege USING MESSAGE = format('consumer "%s" belongs to role "%s"', consumer, holder),
					HINT = format('If both roles serve one application, have role %1$s run SELECT %2$s.idem_grant(%4$L, ''application''); '
								  'and repeat this call. To replace the old role instead, hand the consumer over: as role %1$s, '
								  'run SELECT %2$s.idem_register(%3$L, owner => %4$L); and repeat this call. '
								  'Only another application should choose another name.', inbox_owner, home, consumer, role);
			END IF;
		END IF;
		EXECUTE format('SELECT %s.idem_register(%s, NULL::interval, NULL::interval, %L::name, NULL::bool)', home, parameter, role)
		USING consumer;
	END LOOP;

	IF is_new THEN
		EXECUTE format('SELECT array_agg(name ORDER BY name) FROM %s.idem_consumer
						WHERE pg_has_role(%L::name, to_regrole(quote_ident(owner))::oid, ''USAGE'') IS NOT TRUE', home, role)
		INTO others;
	END IF;
	IF others IS NOT NULL THEN
		RAISE NOTICE 'role "%" can now read the stored messages of other roles'' consumers, and change their retention', role
		USING DETAIL = format('Those are %s%s.', to_json(others[1]), ' and ' || nullif(cardinality(others) - 1, 0)::text || ' more'),
			  HINT = 'If applications share this inbox, give each its access with idem_grant() instead.';
	END IF;
END $$;

-- Such a body has no variables, so each statement chooses the role again.
CREATE OR REPLACE FUNCTION @schema@.idem_setup(
	consumers text[], role name DEFAULT NULL, guards bool DEFAULT NULL)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT @private@._idem_setup_begin(consumers, chosen)
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen;

	SELECT @private@._idem_setup_guard()
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen
	WHERE @private@._idem_setup_needs_guard(chosen, guards, applications);

	SELECT @private@._idem_setup_consumers(consumers, chosen, applications, is_new)
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen,
		 @private@._idem_setup_grant(chosen) is_new;
END;
