-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.15'" to load this file. \quit

-- make joins the files in update/1.15 into this script; see update/assemble.awk.

--
-- A user's function with one of the new names could capture calls, because
-- PostgreSQL prefers an exact argument type.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	conflicts pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	WITH routine AS (
		SELECT p.oid::regprocedure::text AS signature, p.proname, d.objid IS NOT NULL AS member
		FROM pg_extension e
			 JOIN pg_proc p ON p.pronamespace = e.extnamespace
			 LEFT JOIN pg_depend d
			   ON (d.classid, d.objid, d.refobjid, d.deptype) = (p.tableoid, p.oid, e.oid, 'e')
		WHERE e.extname = 'idem_inbox'
	)
	SELECT string_agg(signature, ', ' ORDER BY signature) INTO conflicts
	FROM routine
	WHERE proname = ANY ('{idem_inbox_private._idem_count_digits, idem_grant, idem_setup, idem_inbox_private._idem_is_valid_setting, idem_inbox_private._idem_stored_settings, idem_inbox_private._idem_setting_findings, idem_inbox_private._idem_ignored_retention, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.15: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- This update changes no table's definition, and no view that a claim, a delivery or a
-- relay reads.  Their calls can therefore begin on the functions of 1.14, and end on
-- those of 1.15.
--

--
-- Lock the relations in "modes", or else all tables and views, before changing
-- anything.  Other sessions take their locks in no fixed order, so locking one at
-- a time could deadlock, and a claim might be the victim.  Instead, wait (subject
-- to lock_timeout) only while holding nothing.  If another relation is then busy,
-- release all and wait for that.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
	modes pg_catalog.jsonb := '{"idem_attention": "ACCESS EXCLUSIVE"}';
	busy pg_catalog.oid := 0;
	holding pg_catalog.bool;
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	LOOP
		holding := false;
		BEGIN
			FOR member IN
				SELECT c.oid::regclass, c.relkind, c.relowner::regrole,
					   coalesce(modes ->> c.relname, 'ACCESS EXCLUSIVE') AS mode
				FROM pg_class c
					 JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
					 JOIN pg_extension e ON e.oid = d.refobjid
				WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
				  AND c.relkind IN ('r', 'v') AND (modes = '{}' OR modes ? c.relname)
				ORDER BY c.oid <> busy, c.relkind DESC, c.oid
			LOOP
				busy := member.oid;

				-- A holder that is itself waiting may run its deadlock check
				-- at any moment, so do not wait for it even briefly.
				IF holding AND EXISTS (
					SELECT FROM pg_locks held
						 JOIN pg_locks awaited USING (pid)
						 JOIN pg_database db ON db.oid = held.database
					WHERE held.relation = busy AND db.datname = current_database()
					  AND held.granted AND NOT awaited.granted)
				THEN
					RAISE lock_not_available;
				END IF;

				-- LOCK on a view would also lock the catalogs that it reads.
				EXECUTE format(CASE member.relkind
								   WHEN 'v' THEN 'ALTER VIEW %s OWNER TO %s'
								   ELSE 'LOCK TABLE %s IN %3$s MODE'
							   END, member.oid, member.relowner, member.mode);
				holding := true;
				SET LOCAL lock_timeout = '50ms';
			END LOOP;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT holding THEN
				RAISE;
			END IF;
		END;
	END LOOP;
	PERFORM set_config('lock_timeout', timeout, true),
			set_config('search_path', script_path, true);
END
$$;

--
-- JSON is measured in linear time.
--
CREATE FUNCTION idem_inbox_private._idem_count_digits(value jsonb) RETURNS bigint
	AS 'MODULE_PATHNAME', 'idem_count_digits' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE OR REPLACE FUNCTION idem_inbox_private._idem_long_digits(value jsonb) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	RETURN idem_inbox_private._idem_count_digits(value);
END
$$;

--
-- The functions and views of schema/shared, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
---- The size of JSON as text
--
-- A number such as 1e131071 takes 16 bytes in jsonb, and 131 kB as text, which is the only form
-- in which clients and dumps get it.  PostgreSQL cannot cancel the printing, and needs twice the
-- text's size for it.  Each edition provides _idem_long_digits().

-- About the size of a value as a client gets it.  128 bytes cannot print as more than a megabyte.
-- The condition avoids decompressing the value once more.
CREATE OR REPLACE FUNCTION @private@._idem_printed_bytes(value jsonb) RETURNS bigint
LANGUAGE sql STABLE
RETURN @private@._idem_json_bytes(value) +
	CASE WHEN pg_column_size(value) > 128 OR pg_column_compression(value) IS NOT NULL
		 THEN @private@._idem_long_digits(value) ELSE 0 END;

-- Whether a message of this size is taken only while no smaller one is due.  Printing it can outlast
-- a client's timeout or exceed its limits, and then the same take would fail again and again.
CREATE OR REPLACE FUNCTION @private@._idem_is_huge(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 2 * @private@._idem_max_batch_bytes();

-- Whether a take must park a message of this size.  A row cannot exceed 1 GB, in which a body counts
-- twice.  The error would roll the take back, and so the next take would meet the same message.
-- JSON of this size is refused too, for which src/base/json_size.c has the same limit.
CREATE OR REPLACE FUNCTION @private@._idem_is_unreadable(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 1000000000;

CREATE OR REPLACE FUNCTION @private@._idem_unreadable_reason() RETURNS text
LANGUAGE sql IMMUTABLE RETURN 'the numbers in its JSON print as a gigabyte or more, so it cannot be read';

---- Granting access
--
-- Each edition lists its objects in _idem_members().  A name that an edition lacks is ignored.

CREATE OR REPLACE FUNCTION @schema@.idem_grant(role name, kind text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, get_retention, version}';
	consumer text[] := lookups || '{
		deliver, done, defer, take,
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register, set_schedule,
		fail, receive, retry_next, retry_take, claim_retry, postpone, claim_in_order, set_key, has_due,
		send, send_text, unsent, unsent_next, unsent_ready, unsent_take, unsent_fail, sent,
		enqueue, enqueue_text, unsent_lease, unsent_renew, unsent_release, unsent_report, unsent_age}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, causes, backlog, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows,
		failing_consumers, lines, keyed_letters, ordering_keys}';
	operator text[] := monitor || lookups || '{
		register, set_schedule, unregister, require_claim, resolve, forget, forget_many, rewind,
		replay, settle, settle_cause, dismiss_line, undo_dismissal, correct, erase, import, import_position,
		set_retention, set_min_retention, maintain, pack, stats_reset, check, filter_rows, filter_denies,
		inbox, dead_letters, dismissals, letter, outbox, quarantine, resolution, consumer, setting}';
	test text[] := '{reset, age, maintain}';
	-- PUBLIC has these, unless a hardening script has revoked them.
	pure text[] := '{cause, error_text, body_text, text, clock, fingerprint, cloudevent_id, short_id, message_id%}';
	helpers regprocedure[];

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test
								 WHEN 'application' THEN consumer || operator || '{setup}'
								 WHEN 'backup' THEN '{}' WHEN 'replication' THEN '{}' END;
	home regnamespace := @home@;
	owner regrole := @owner@;
	granted text;
BEGIN
	IF NOT pg_has_role(owner::oid, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as role %s, which owns the inbox.', owner);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF patterns IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use application, consumer, operator, monitor, backup, replication or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	IF has_schema_privilege(home, 'USAGE WITH GRANT OPTION') THEN
		EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', home, role);
	ELSIF NOT has_schema_privilege(role, home, 'USAGE') THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('permission denied to grant USAGE on schema %s', home),
			HINT = 'Have the schema''s owner grant it first.';
	END IF;
	FOR granted IN
		SELECT format('%s ON %s', m.privilege, m.object) FROM @private@._idem_members() m
		WHERE substr(m.name, 6) LIKE ANY (patterns)
		   OR kind IN ('application', 'backup', 'replication') AND m.is_stored
	LOOP
		EXECUTE format('GRANT %s TO %I', granted, role);
	END LOOP;

	-- Together with EXECUTE on idem_setup(), this is the right to act for every consumer.  A privilege
	-- follows its role through dumps and renames, and this one allows nothing else, because the column
	-- is not unique.  ON ALL TABLES and default privileges never grant on a column.  A script that copies
	-- grants from information_schema does, which is why the column's privilege is not enough.
	IF kind = 'application' THEN
		EXECUTE format('GRANT REFERENCES (owner) ON %s.idem_consumer TO %I', home, role);
	END IF;

	IF kind IN ('application', 'consumer', 'monitor', 'operator') THEN
		helpers := ARRAY(SELECT m.id FROM @private@._idem_members() m
						 WHERE m.privilege = 'EXECUTE' AND substr(m.name, 6) LIKE ANY (pure));
	END IF;
	IF kind IN ('application', 'monitor', 'operator') AND '@edition@' = 'extension' THEN
		helpers := helpers || ARRAY[to_regprocedure(format('%1$s.text(%1$s.idem_message_id)', home)),
									to_regprocedure('@private@._idem_stall()'),
									to_regprocedure('@private@._idem_health_maintenance(text, text, bool, text)')];
	END IF;
	FOR granted IN SELECT helper FROM unnest(helpers) helper WHERE NOT has_function_privilege(role, helper, 'EXECUTE') LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', granted, role);
	END LOOP;
END $$;

-- Newer objects that a role lacks although it has their predecessor.  An update grants
-- those that it creates.  A dump of an older version cannot, so idem_health() reports them.
CREATE OR REPLACE FUNCTION @private@._idem_missing_grants()
RETURNS TABLE (grantee text, name text, command text) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	WITH RECURSIVE member AS (
		SELECT * FROM @private@._idem_members()
	), held AS (
		SELECT m.name, a.grantee, a.is_grantable FROM member m, aclexplode(m.acl) a
		WHERE a.privilege_type = m.privilege AND a.grantee <> m.owner
	), successor (older, newer) AS (
		SELECT 'idem_' || s.older, 'idem_' || unnest(s.newer::text[]) FROM (VALUES
			('dead', '{fail, retry_next, claim_retry}'), ('fail', '{receive}'),
			('retry_next', '{retry_take, postpone}'), ('register', '{set_schedule}'),
			('claim_retry', '{claim_in_order}'), ('receive', '{set_key}'),
			('claim_in_order', '{deliver, done}'), ('set_key', '{defer}'), ('retry_take', '{take}'),
			('send', '{send_text, enqueue}'), ('send_text', '{enqueue_text}'), ('unsent', '{unsent_ready}'),
			('unsent_next', '{unsent_take}'), ('sent', '{unsent_fail}'),
			('unsent_take', '{unsent_lease, unsent_renew, unsent_release, unsent_report, unsent_age}'),
			('unsent_lease', '{has_due}'),
			('resolve', '{settle, replay}'), ('settle', '{settle_cause, correct}'),
			('settle_cause', '{undo_dismissal, dismiss_line}'), ('dead_letters', '{dismissals}'),
			('health_privileges', '{health_retries, health_citus}'),
			('attention', '{causes, backlog, failing_consumers, lines, keyed_letters, ordering_keys}'),
			('set_retention', '{set_min_retention}'),
			('status', '{get_retention}'), ('load_problem', '{load_warning}'), ('quarantine', '{letter}')) s(older, newer)
	), reader AS (
		-- A backup role can read these, unlike an operator, and needs every table.
		SELECT h.grantee FROM held h
		WHERE h.name IN ('idem_consumer', 'idem_quarantine', 'idem_resolution', '@oldest_table@')
		GROUP BY h.grantee HAVING count(DISTINCT h.name) = 4
	), needed AS (
		SELECT * FROM held
		UNION
		SELECT m.name, r.grantee, false FROM member m, reader r WHERE m.is_stored
		UNION
		SELECT s.newer, n.grantee, n.is_grantable
		FROM needed n JOIN successor s ON s.older = n.name
	)
	SELECT role.name, m.name,
		   format('GRANT %s ON %s TO %s%s;', m.privilege, m.object, role.name,
				  CASE WHEN bool_or(n.is_grantable) THEN ' WITH GRANT OPTION' END)
	FROM needed n JOIN member m ON m.name = n.name,
		 coalesce(nullif(n.grantee, 0)::regrole::text, 'PUBLIC') role(name)
	WHERE NOT CASE m.privilege WHEN 'EXECUTE' THEN has_function_privilege(n.grantee, m.id, 'EXECUTE')
							   ELSE has_table_privilege(n.grantee, m.id, 'SELECT') END
	GROUP BY role.name, m.name, m.privilege, m.object;
END $$;

---- Setting up the inbox for one application
--
-- This runs with the caller's rights, and a role that repeats it cannot call private
-- functions.  So it handles both editions' guards itself, and only the owner's call notes them.

CREATE OR REPLACE FUNCTION @schema@.idem_setup(
	consumers text[], role name DEFAULT NULL, guards bool DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	extension_guards CONSTANT text[] :=
		'{idem_inbox.lone_claim=error, idem_inbox.auto_register=off, idem_inbox.require_finish=on}';
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	is_owner bool := pg_has_role(inbox_owner::oid, 'USAGE');
	is_portable bool := NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox' AND extnamespace = home);
	this_function regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	-- The roles to which idem_grant() has given the kind "application".
	acting_for_all oid[] := ARRAY(
		SELECT a.grantee FROM pg_attribute c, aclexplode(c.attacl) a
		WHERE c.attrelid = format('%s.idem_consumer', home)::regclass AND c.attname = 'owner'
		  AND a.privilege_type = 'REFERENCES' AND has_function_privilege(a.grantee, this_function, 'EXECUTE'));
	this_database record;
	application oid;
	was_set_up bool;
	acts_for_all bool;
	has_consumers bool;
	is_in_use bool;
	is_guarded bool;
	setting text;
	consumer text;
	holder name;
	other_consumers text[];
BEGIN
	SELECT oid, datname, datdba INTO this_database FROM pg_database WHERE datname = current_database();
	-- A caller that would be refused for the database's owner registers for the role through which it
	-- acts for all.  If logins rotate, that is their group.
	IF role IS NULL AND NOT is_owner AND
	   NOT (pg_has_role(this_database.datdba, 'USAGE') AND has_function_privilege(this_database.datdba, this_function, 'EXECUTE'))
	THEN
		role := (SELECT rolname FROM pg_roles WHERE oid = ANY (acting_for_all) AND pg_has_role(oid, 'USAGE')
				 ORDER BY rolname <> current_user, rolname LIMIT 1);
	END IF;
	-- Not pg_database_owner, which would lock the application out of a database that changes hands.
	role := coalesce(role, pg_get_userbyid(this_database.datdba));
	application := (SELECT oid FROM pg_roles WHERE rolname = role);
	IF consumers IS NULL OR EXISTS (SELECT FROM unnest(consumers) name WHERE name IS NULL) THEN
		RAISE null_value_not_allowed USING MESSAGE = 'consumers must not be null or contain nulls';
	ELSIF application IS NULL THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role),
			HINT = 'Create the application''s role first.';
	END IF;

	-- Several instances of an application may migrate at once.  The portable installer takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;

	was_set_up := has_function_privilege(application, this_function, 'EXECUTE');
	IF is_owner THEN
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', this_function, role);
		-- GRANT replaces the latest version of a catalog row.  If another call has committed since
		-- our snapshot, queries now see both ours and the version that the other call has replaced.
		-- The casts prevent an index scan, which returns only one of them if they share a page.
		IF (SELECT count(*) FROM pg_proc WHERE oid::int8 = this_function::oid::int8) > 1 THEN
			RAISE serialization_failure USING MESSAGE = 'the inbox was set up concurrently',
				HINT = 'Repeat the transaction, or use READ COMMITTED.';
		END IF;
		EXECUTE format('SELECT %s.idem_grant(%L::name, kind) FROM unnest(%L::text[]) kind',
					   home, role, '{consumer, operator, backup}');
	ELSIF NOT (was_set_up AND pg_has_role(application, 'USAGE')) THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied to set up the inbox for role "%s"', role),
			HINT = format('If the inbox serves one application, have role %s run SELECT %s.idem_grant(%L, ''application''); '
						  'and omit "role". Otherwise, pass the application''s role as "role", '
						  'or call it as role %1$s, which owns the inbox.', inbox_owner, home, current_user);
	END IF;

	-- An application that may claim, but has not yet, would be refused by the guards too.
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	is_in_use := has_consumers OR EXISTS (
		SELECT FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.pronamespace = home AND p.proname ~ '^idem_(claim|deliver|begin|receive|send|enqueue)'
		  AND a.grantee NOT IN (p.proowner, application) AND a.grantee <> ALL (acting_for_all));
	IF is_portable THEN
		EXECUTE format('SELECT bool_and(require_finish AND NOT auto_register) FROM %s.idem_setting', home) INTO is_guarded;
	ELSE
		is_guarded := (SELECT setconfig @> extension_guards FROM pg_db_role_setting
					   WHERE setdatabase = this_database.oid AND setrole = 0);
	END IF;

	IF is_guarded OR guards IS FALSE THEN
		NULL;
	ELSIF guards IS NULL AND is_in_use THEN
		RAISE WARNING 'the guards were not turned on, because the inbox is already in use'
		USING DETAIL = 'They would apply to every application in this database.',
			  HINT = 'Once each application registers its consumers and completes its claims, pass guards => true. To do without them, pass guards => false.';
	ELSIF is_portable THEN
		IF NOT is_owner THEN
			RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
				HINT = format('Call it as role %s, which owns the inbox, or pass guards => false.', inbox_owner);
		ELSIF is_guarded IS NOT NULL THEN
			EXECUTE format('UPDATE %s.idem_setting SET auto_register = false, require_finish = true WHERE only_row', home);
		ELSIF has_consumers THEN
			RAISE object_not_in_prerequisite_state USING MESSAGE = 'the table idem_setting is empty',
				DETAIL = 'A new row would have the default retention, which could expire records too early.',
				HINT = 'Call idem_set_retention() first.';
		ELSE
			-- A database that was built from a schema dump has no row.
			EXECUTE format('INSERT INTO %s.idem_setting (auto_register, require_finish) VALUES (false, true)', home);
		END IF;
	ELSE
		IF NOT pg_has_role(this_database.datdba, 'USAGE') THEN
			RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
				HINT = format('Call it as role %s, which owns the database, or pass guards => false.',
							  this_database.datdba::regrole);
		END IF;
		-- This loads the library.  Only a superuser may store a parameter that is not yet defined.
		EXECUTE format('SELECT %s.idem_version()', home);
		FOREACH setting IN ARRAY extension_guards LOOP
			EXECUTE format('ALTER DATABASE %I SET %s', this_database.datname, setting);
			-- A test suite goes on using the connection that has migrated.
			PERFORM set_config(split_part(setting, '=', 1), split_part(setting, '=', 2), false);
		END LOOP;
	END IF;
	IF is_owner AND NOT is_portable THEN
		PERFORM idem_inbox_private._idem_note_guards(guards IS FALSE);
	END IF;

	acts_for_all := EXISTS (SELECT FROM unnest(acting_for_all) r WHERE pg_has_role(application, r, 'USAGE'));
	FOREACH consumer IN ARRAY consumers LOOP
		EXECUTE format('SELECT owner FROM %s.idem_consumer WHERE name = %L', home, consumer) INTO holder;
		IF to_regrole(quote_ident(holder)) IS NOT NULL THEN
			CONTINUE WHEN acts_for_all OR pg_has_role(role, holder, 'USAGE');
			-- A consumer moves only if its owner keeps access.  The inbox's owner acts for all.
			IF NOT pg_has_role(holder, application, 'USAGE') AND NOT pg_has_role(holder, inbox_owner::oid, 'USAGE') THEN
				RAISE insufficient_privilege USING MESSAGE = format('consumer "%s" belongs to role "%s"', consumer, holder),
					HINT = format('If both roles serve one application, have role %1$s run SELECT %2$s.idem_grant(%4$L, ''application''); '
								  'and repeat this call. To replace the old role instead, hand the consumer over: as role %1$s, '
								  'run SELECT %2$s.idem_register(%3$L, owner => %4$L); and repeat this call. '
								  'Only another application should choose another name.', inbox_owner, home, consumer, role);
			END IF;
		END IF;
		EXECUTE format('SELECT %s.idem_register(%L::text, NULL::interval, NULL::interval, %L::name, NULL::bool)',
					   home, consumer, role);
	END LOOP;

	IF NOT was_set_up THEN
		EXECUTE format('SELECT array_agg(name ORDER BY name) FROM %s.idem_consumer
						WHERE pg_has_role(%L::name, to_regrole(quote_ident(owner))::oid, ''USAGE'') IS NOT TRUE', home, role)
		INTO other_consumers;
		IF other_consumers IS NOT NULL THEN
			RAISE NOTICE 'role "%" can now read the stored messages of other roles'' consumers, and change their retention', role
			USING DETAIL = format('Those are %s%s.', to_json(other_consumers[1]),
								  ' and ' || nullif(cardinality(other_consumers) - 1, 0)::text || ' more'),
				  HINT = 'If applications share this inbox, give each its access with idem_grant() instead.';
		END IF;
	END IF;
END $$;

---- The health of the consumers' owners

-- One finding for each role that owns consumers but does not exist.  Owners are stored by name.
-- repairer: who may act for such a consumer in this edition.
CREATE OR REPLACE FUNCTION @private@._idem_health_owners(
	repairer text, OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := @home@;
	setup_function regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
	-- The roles to which idem_grant() has given the kind "application".
	acting_for_all oid[] := ARRAY(
		SELECT a.grantee FROM pg_attribute c, aclexplode(c.attacl) a
		WHERE c.attrelid = format('%s.idem_consumer', home)::regclass AND c.attname = 'owner'
		  AND a.privilege_type = 'REFERENCES' AND has_function_privilege(a.grantee, setup_function, 'EXECUTE'));
	locked_out text := 'the application';
BEGIN
	-- Reading another role's table could run that role's code.  The check "retries" reports it.
	IF EXISTS (SELECT FROM pg_class
			   WHERE oid = ANY (@private@._idem_tables()) AND relname = 'idem_consumer'
				 AND NOT pg_has_role(relowner, @owner@::oid, 'USAGE')) THEN
		RETURN;
	END IF;

	-- Those roles need no owner.  But they may be only operators, or make dumps, and the application may
	-- be the renamed role itself.  So a caller that was set up without that kind is still told.
	IF cardinality(acting_for_all) > 0 THEN
		IF NOT has_function_privilege(caller, setup_function, 'EXECUTE') OR
		   EXISTS (SELECT FROM unnest(acting_for_all || @owner@::oid) r WHERE pg_has_role(caller, r, 'USAGE')) THEN
			RETURN;
		END IF;
		locked_out := format('role %I', caller);
	END IF;

	RETURN QUERY
	SELECT 'warning',
		   format('Role %I does not exist, so %s cannot act for its consumer %s%s.',
				  c.owner, locked_out, to_json(min(c.name)), ' and ' || nullif(count(*) - 1, 0)::text || ' more'),
		   format('SELECT %s.idem_register(name, owner => ''NEW_OWNER'') FROM %s.idem_consumer WHERE owner = %L; '
				  '-- as %s; replace NEW_OWNER with a role that the application belongs to',
				  home, home, c.owner, repairer)
	FROM @private@.idem_consumer c
	WHERE to_regrole(quote_ident(c.owner)) IS NULL
	GROUP BY c.owner;
END $$;
$script$;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	-- A table stands for its view in the private schema.
	script := replace(script, '@private@.idem_', '@private@._idem_');
	script := replace(script, '@private@', 'idem_inbox_private');
	script := replace(script, '@citus@', 'idem_inbox_citus');
	script := replace(script, '@edition@', 'extension');
	script := replace(script, '@settings@',
		'SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off');
	script := replace(script, '@index_order@', 'SET enable_sort = off SET enable_bitmapscan = off');
	script := replace(script, '@refuse_foreign_triggers@', 'idem_inbox_private._idem_require_usable()');
	script := replace(script, '@id_type@', '@schema@.idem_id COLLATE "C"');
	script := replace(script, '@attention_after@', '@schema@.idem_attention_after()');
	script := replace(script, '@oldest_table@', 'idem_generation_1');
	script := replace(script, '@letter_table@',
		$$(SELECT oid::regclass FROM pg_class WHERE relname = 'idem_letter' AND relnamespace = @home@)$$);
	script := replace(script, '@lists_payloads@', '@reads_payloads@');
	script := replace(script, '@reads_payloads@',
		$$(SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
		   WHERE relname = 'idem_quarantine' AND relnamespace = @home@)$$);
	script := replace(script, '@home@',
		$$(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@owner@',
		$$(SELECT extowner::regrole FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@unfinished@', (
		SELECT string_agg(format('SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
								  FROM @schema@.idem_%s WHERE completed_at IS NULL', suffix), ' UNION ALL ')
		FROM unnest('{record,generation_1,generation_2,generation_3}'::text[]) suffix));
	-- Only an update finds these objects in place; anybody else's must not be adopted.
	IF NOT EXISTS (SELECT FROM pg_depend
				   WHERE classid = 'pg_class'::regclass AND deptype = 'e'
					 AND objid = to_regclass(home || '.idem_attention')) THEN
		script := replace(script, 'CREATE OR REPLACE', 'CREATE');
	END IF;
	EXECUTE replace(script, '@schema@', home::text);
	IF to_regclass('idem_inbox_private._idem_attention') IS NULL THEN
		EXECUTE format('CREATE VIEW idem_inbox_private._idem_attention AS
						SELECT consumer, state, since, due_at, entry FROM %s.idem_attention', home);
	END IF;

	-- Default privileges do not apply to private objects.
	FOR private IN
		SELECT o.name, concat_ws(', ', 'PUBLIC', (
			SELECT string_agg(a.grantee::regrole::text, ', ') FROM aclexplode(o.acl) a
			WHERE a.grantee NOT IN (0, o.owner))) AS grantees
		FROM (SELECT 'SCHEMA ' || nspname, oid, nspowner, nspacl FROM pg_namespace
			  UNION ALL
			  SELECT 'FUNCTION ' || oid::regprocedure, pronamespace, proowner, proacl FROM pg_proc
			  UNION ALL
			  SELECT oid::regclass::text, relnamespace, relowner, relacl FROM pg_class
			 ) o(name, namespace, owner, acl)
		WHERE o.namespace = 'idem_inbox_private'::regnamespace
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s', private.name, private.grantees);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$shared$;

COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns on the guards if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';

--
-- The kind "application"
--

--
-- An invalid idem_inbox.retention no longer ends an override, and idem_health()
-- reports every setting that the library refuses.
--
CREATE OR REPLACE FUNCTION idem_set_retention(retention interval) RETURNS void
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

--
-- Settings for a database or a role that the library refuses, for the check "retention".
--
-- Until the library is loaded, ALTER DATABASE and ALTER ROLE accept any name and value.
--
CREATE FUNCTION idem_inbox_private._idem_is_valid_setting(name text, value text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_is_valid_setting' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_is_valid_setting(text, text) FROM PUBLIC;

-- The inbox's settings that a session of this database can get from pg_db_role_setting.
CREATE FUNCTION idem_inbox_private._idem_stored_settings()
	RETURNS TABLE (setrole oid, setdatabase oid, name text, value text,
				   is_valid bool, is_retention bool, reaches_maintenance bool)
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	SELECT s.setrole, s.setdatabase, m[1], m[2],
		   idem_inbox_private._idem_is_valid_setting(m[1], m[2]),
		   lower(m[1] COLLATE "C") = 'idem_inbox.retention',
		   s.setrole = 0 OR has_function_privilege(s.setrole, e.extnamespace::regnamespace || '.idem_maintain()', 'EXECUTE')
	FROM pg_extension e, pg_database d, pg_db_role_setting s,
		 unnest(s.setconfig) item, regexp_matches(item, '^(idem_inbox[.][^=]*)=(.*)', 'i') m
	WHERE e.extname = 'idem_inbox' AND d.datname = current_database() AND s.setdatabase IN (0, d.oid)
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_stored_settings() FROM PUBLIC;

-- While an invalid retention keeps records, a reset would delete them.  The caller then
-- passes the end of the statement that sets a safe value, from the word DATABASE on.
CREATE FUNCTION idem_inbox_private._idem_setting_findings(keep_retention text)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	entry record;
	alter_role text;
	in_database text;
BEGIN
	status := 'warning';
	FOR entry IN
		SELECT s.*, guard.when_on,
			   -- Without preloading, these two are not defined.
			   CASE WHEN lower_name IN ('idem_inbox.max_consumers', 'idem_inbox.max_failing') THEN 'postmaster'
					ELSE p.context END AS context
		FROM idem_inbox_private._idem_stored_settings() s
			 CROSS JOIN lower(s.name COLLATE "C") lower_name
			 LEFT JOIN pg_settings p ON p.name = lower_name
			 LEFT JOIN (VALUES ('idem_inbox.lone_claim', 'error'), ('idem_inbox.auto_register', 'off'),
							   ('idem_inbox.require_finish', 'on'), ('idem_inbox.require_complete', 'on')) guard(name, when_on)
				ON guard.name = lower_name
		WHERE NOT s.is_valid
	LOOP
		detail := format('The setting %s = %L is not valid, and is ignored.', entry.name, entry.value);
		alter_role := 'ALTER ROLE ' || COALESCE(NULLIF(entry.setrole, 0)::regrole::text, 'ALL');
		in_database := CASE WHEN entry.setdatabase <> 0 THEN ' IN DATABASE ' || quote_ident(current_database()) END;
		IF entry.context IN ('sighup', 'postmaster') THEN
			detail := format('The setting %s = %L is ignored, because it can be set only for the whole server.',
							 entry.name, entry.value);
			-- Once the library is loaded, PostgreSQL refuses to RESET such a setting too.
			hint := format('UPDATE pg_catalog.pg_db_role_setting SET setconfig = NULLIF(array_remove(setconfig, %L), ''{}'') '
						   'WHERE setrole = %s AND setdatabase = %s; -- if the value is meant, put it into postgresql.conf',
						   entry.name || '=' || entry.value, entry.setrole, entry.setdatabase);
		ELSIF entry.is_retention AND entry.reaches_maintenance AND keep_retention IS NOT NULL THEN
			hint := format('%s IN %s', alter_role, keep_retention);
		ELSIF entry.when_on IS NOT NULL THEN
			-- A reset would end the warning, and leave the guard off.
			hint := format('%s%s SET %I = %L; -- turns this guard on for new sessions; if it is meant to be off, set that instead',
						   alter_role, in_database, entry.name, entry.when_on);
		ELSE
			hint := format('%s%s RESET %I; -- %s', alter_role, in_database, entry.name,
						   CASE WHEN entry.is_retention AND entry.setdatabase = 0
								THEN 'first follow the hints of idem_health() in the other databases, where it may keep records'
								WHEN entry.is_retention OR entry.context IS NULL
								THEN 'if it was meant as a retention, call idem_set_retention()'
								ELSE 'or set a valid value' END);
		END IF;
		RETURN NEXT;
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_setting_findings(text) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_ignored_retention() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_show_ignored_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_ignored_retention() FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	-- The worker connects as the bootstrap superuser, whose OID is fixed.
	worker_role CONSTANT regrole := 10;
	caller CONSTANT name := COALESCE(NULLIF(current_setting('role'), 'none'), session_user);
	-- The setting can be slightly longer than idem_set_retention() allows.
	storable CONSTANT interval := '68 years';
	retention interval;
	source text;
	configured interval;
	minimum interval;
	of_session interval;	-- the setting, even if it is below the minimum
	last_applied interval;
	ignored text;			-- the value because of which that is still in force
	longest interval;
	of_worker interval;
	safe interval;
	safe_seconds int8;
	entry record;
	store text;
	set_clause text;
	lengthen_setting text;
	shorter text[];			-- the settings that undercut the stored value
	scopes text[];			-- how the statement that lengthens each one begins
BEGIN
	EXECUTE format('SELECT retention, retention_source, configured_retention, min_retention
					FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source, configured, minimum;
	-- A restore can bring a shorter value than the minimum.
	IF configured < minimum THEN
		configured := minimum;
	END IF;
	of_session := (SELECT justify_hours(make_interval(secs => setting::int)) FROM pg_settings WHERE name = 'idem_inbox.retention');

	-- The rule of is_held() in consumer/database_retention.c, also for the roles that can run maintenance.
	EXECUTE format('SELECT justify_hours(max(retention)) FROM %s.idem_ring', home) INTO last_applied;
	IF last_applied > retention THEN
		ignored := COALESCE(idem_inbox_private._idem_ignored_retention(),
							(SELECT min(s.value) FROM idem_inbox_private._idem_stored_settings() s
							 WHERE s.is_retention AND s.reaches_maintenance AND NOT s.is_valid));
	END IF;
	IF ignored IS NOT NULL THEN
		retention := last_applied;
	END IF;
	longest := retention;
	status := 'warning';

	-- Maintenance may run as another role, or in a newer session.  Of a role's
	-- settings, the one for this database comes first and wins.
	FOR entry IN
		SELECT DISTINCT ON (s.setrole) s.setrole, s.value,
			   round(amount[1]::numeric * extract(epoch FROM ('1' || COALESCE(amount[2], 's'))::interval)) AS seconds
		FROM idem_inbox_private._idem_stored_settings() s,
			 regexp_match(s.value, '^ *[+]?([0-9]+[.]?[0-9]*) *(us|ms|s|min|h|d)? *$') amount
		WHERE s.is_retention AND s.reaches_maintenance AND s.is_valid
		ORDER BY s.setrole, s.setdatabase DESC
	LOOP
		-- The value is in a rare notation, such as hexadecimal.
		CONTINUE WHEN entry.seconds IS NULL;
		longest := GREATEST(longest, justify_hours(make_interval(secs => entry.seconds)));
		-- A role's settings apply only to the sessions that log in as that role.
		IF make_interval(secs => entry.seconds) < COALESCE(configured, minimum) AND
		   (entry.setrole IN (0, worker_role) OR (SELECT rolcanlogin FROM pg_roles WHERE oid = entry.setrole)) THEN
			shorter := shorter || format('%s for %s', entry.value,
										 COALESCE('role ' || NULLIF(entry.setrole, 0)::regrole, 'this database'));
			scopes := scopes || concat('ALTER ', 'ROLE ' || NULLIF(entry.setrole, 0)::regrole || ' IN ');
		END IF;
		IF entry.setrole = worker_role THEN
			of_worker := GREATEST(justify_hours(make_interval(secs => entry.seconds)), minimum);
		END IF;
	END LOOP;

	safe := LEAST(GREATEST(longest, configured), storable);
	IF safe < '1 hour' THEN
		safe := '14 days';
	END IF;
	store := format('SELECT %s.idem_set_retention(%L);', home, safe);
	-- A year counts as 360 days in a retention, but as 365.25 in an epoch.
	safe_seconds := floor(extract(epoch FROM safe - extract(year FROM safe) * interval '5.25 days'));
	set_clause := format('DATABASE %I SET idem_inbox.retention = %L;', current_database(),
						 CASE WHEN safe_seconds % 86400 = 0 THEN safe_seconds / 86400 || 'd' ELSE safe_seconds || 's' END);
	IF retention < safe AND source IN ('configuration file', 'command line', 'global', 'database') THEN
		lengthen_setting := 'ALTER ' || set_clause;
	END IF;

	RETURN QUERY SELECT * FROM idem_inbox_private._idem_setting_findings(CASE WHEN ignored IS NOT NULL THEN set_clause END);

	detail := format('The retention is %s (source: %s).%s', retention, CASE WHEN ignored IS NULL THEN source ELSE 'earlier override' END,
					 ' The minimum is ' || minimum || '.');
	IF ignored IS NOT NULL THEN
		detail := detail || format(' Records are kept as long as under an earlier idem_inbox.retention, '
								   'because its value %L is not in effect.', ignored);
		hint := store || ' -- or correct the setting, with a short unit as in ''90d''; removing it ends the protection';
	ELSIF source = 'stored' THEN
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := store;
	ELSIF retention < '1 hour' THEN
		detail := detail || ' That is under an hour; a number without a unit means seconds.';
		hint := CASE
			WHEN source = 'idem_set_retention' THEN store || ' -- or your longest redelivery delay'
			WHEN lengthen_setting IS NULL THEN '-- Lengthen idem_inbox.retention where this role or session sets it.'
			ELSE concat_ws(' ', lengthen_setting, store, '-- or your longest redelivery delay, in both')
		END;
	ELSIF LEAST(longest, storable) > configured THEN
		detail := detail || format(' idem_inbox.retention is set to %s, but idem_set_retention() has stored only %s, '
								   'which applies if a dump, a failover or pg_upgrade loses the setting.', longest, configured);
		hint := store || ' -- unless the setting is temporary';
	ELSE
		status := 'ok';
		hint := NULL;
	END IF;
	RETURN NEXT;

	status := 'warning';
	IF of_session < COALESCE(configured, minimum) AND source IN ('configuration file', 'command line') THEN
		shorter := shorter || format('%s for the server', of_session);
		scopes := scopes || 'ALTER '::text;
	END IF;
	IF shorter IS NOT NULL THEN
		detail := format(CASE WHEN minimum = COALESCE(configured, minimum)
							  THEN 'Only the minimum keeps records for %s, because idem_inbox.retention is %s.'
							  ELSE 'idem_set_retention() has stored %s, but records can expire earlier, because idem_inbox.retention is %s.' END,
						 COALESCE(configured, minimum), array_to_string(shorter, ' and '));
		hint := concat_ws(' ', (SELECT string_agg(scope || set_clause, ' ') FROM unnest(scopes) scope), store,
						  '-- unless the shorter value is meant; then store that');
		RETURN NEXT;
	END IF;

	IF of_worker IS NOT NULL AND (LEAST(of_worker, storable) IS DISTINCT FROM configured OR lengthen_setting IS NOT NULL) AND
	   (current_setting('idem_inbox.max_consumers', true) IS NOT NULL OR current_setting('idem_inbox.autostart', true) = 'on') AND
	   current_setting('idem_inbox.worker')::bool THEN
		detail := format('The worker applies a retention of %s, from a setting of role %s that other roles do not see.',
						 of_worker, worker_role);
		hint := concat_ws(' ', CASE WHEN of_worker < safe THEN format('ALTER ROLE %s IN %s', worker_role, set_clause) END,
						  lengthen_setting, store);
		RETURN NEXT;
	END IF;

	IF (SELECT bool_and(has_table_privilege(reader, 'pg_file_settings', 'SELECT') AND
						has_function_privilege(reader, 'pg_show_all_file_settings()', 'EXECUTE'))
		FROM unnest(ARRAY[caller, current_user]) reader) THEN
		RETURN QUERY
			SELECT 'warning', format('The setting %s = %L is not valid, and is ignored.', f.name, f.setting),
				   format('-- Correct line %s of %s, and reload.', f.sourceline, f.sourcefile)
			FROM pg_file_settings f
			WHERE f.name = 'idem_inbox.retention' AND f.error IS NOT NULL;
		IF FOUND THEN
			RETURN;
		END IF;
	END IF;

	-- Other roles must not learn what the files contain, or where they are.
	IF ignored IS NULL AND
	   NOT idem_inbox_private._idem_is_valid_setting('idem_inbox.retention', idem_inbox_private._idem_ignored_retention()) AND
	   NOT EXISTS (SELECT FROM idem_inbox_private._idem_stored_settings() s WHERE s.is_retention AND NOT s.is_valid) THEN
		detail := 'The setting idem_inbox.retention of the server or of this session is not valid, and is ignored.';
		hint := '-- Remove it, and reload or reconnect. First follow the hints of idem_health() in the other databases, '
				'where it may keep records. If it was meant as a retention, call idem_set_retention().';
		RETURN NEXT;
	END IF;
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';

COMMENT ON FUNCTION idem_invalidate() IS
'internal: a trigger that invalidates what backends have cached of this table';
COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
'advanced: creates a consumer or changes its policy; NULL leaves a value unchanged. owner: the role whose members may act for it. renew: whether a duplicate restarts the retention. Errors: 42501 unless the caller belongs to both the old and the new owner, 42704 for an unknown role';
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'advanced: for operators, waits for open claims, then removes a consumer; its records are hidden, and expire as usual. unfinished: also forget its unfinished records. Errors: 42704 for an unknown consumer, 55000 if it has unfinished records or unsent messages';
COMMENT ON FUNCTION idem_replace_ring() IS
'internal: a trigger that replaces the existing row with an inserted one';
COMMENT ON FUNCTION idem_text_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_filter_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_clock() IS
'internal: the current time, for the view idem_inbox';
COMMENT ON FUNCTION idem_records_handler() IS
'internal: the foreign-data wrapper behind the view idem_inbox';
COMMENT ON FUNCTION idem_filter_rows() IS
'internal: the size of history''s filters in bytes, as generation 2, which is ready if there are any; the other generations are off';
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'internal: for generation 2, whether the filters say that history has no record of the message; false for 1 and 3, and without history. Error: 22023 for another generation';
COMMENT ON FUNCTION idem_check() IS
'advanced: reads all of history and reports missing or damaged rows, and records that a lookup would not find; no row means that all is well';
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'core: claims a message for a consumer in the transaction that does the work; do that work only if the outcome is claimed. fingerprint: see idem_fingerprint(). max_wait: how long to wait for another transaction that holds the message. Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer if auto_register is off, 42501 for another owner''s consumer, 25006 when read-only, 40001 if the transaction must be retried';
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'advanced: claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'advanced: claims a batch as idem_claim() would, and returns a row for each element, in the order given. It locks in key order, so overlapping batches of one consumer do not deadlock. max_wait covers the whole call. Errors: 22004 for a NULL id, 2202E for multidimensional arrays or different lengths, else as idem_claim()';
COMMENT ON FUNCTION idem_claims() IS
'advanced: the claims of this transaction in the order in which they were made; two_phase: by idem_begin()';
COMMENT ON FUNCTION idem_require_claim() IS
'advanced: a row or statement trigger that refuses a write in a transaction that holds no claim of the consumers named as arguments (none: of any consumer), nor has taken over or completed one of their messages; catches work on a second connection. Error: 55000';
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'advanced: withdraws a claim of this transaction, so that the message is processed when redelivered; false if there is no such claim. Roll its work back to a savepoint first';
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'core: completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 for the wrong attempt, otherwise as idem_claim()';
COMMENT ON FUNCTION idem_finish(jsonb) IS
'advanced: completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 42501 for a result with a claim of another role''s consumer';
COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
'advanced: starts a two-phase record for a side effect outside the database, and returns the outcome and the attempt number, which is the fencing token of further calls. Call it in FROM, because (idem_begin(...)).* calls it twice. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'advanced: restarts the lease of an attempt, and returns its end. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'advanced: returns the next attempt number to exactly one caller once a lease has expired, and otherwise NULL. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_takeover_next(text, int4, interval) IS
'advanced: takes over the oldest records whose leases have expired, skipping locked ones. claimed_by describes the previous holder';
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'advanced: ends an attempt whose side effect certainly did not happen, so that the message can be claimed again; false if none is in progress. Errors: 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'advanced: whether a completed record of the message has committed; use it before idem_claim(), never instead of it. Works on a hot standby';
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'advanced: the record of a message, or no row. state: completed, in_progress, needs_reconciliation or abandoned. Works on a hot standby';
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'advanced: the result stored with a completed record, or NULL. Works on a hot standby';
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'advanced: adds a completed record from another inbox; false if the message already has one. The retention counts from the import. Errors: 22008 if received_at is infinite, else as idem_claim()';
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'advanced: for operators, forgets a record, so that its message is processed again; false if there is none';
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'advanced: for operators, forgets a consumer''s completed records by time or by id, lists them in idem_resolution, and counts them. two_phase: include two-phase records. dry_run: only count. Error: 22004 if both received_from and message_ids are NULL';
COMMENT ON FUNCTION idem_fingerprint(jsonb) IS
'core: a 16-byte digest of a payload that ignores key order, whitespace and number formatting';
COMMENT ON FUNCTION idem_fingerprint(text) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(bytea) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(json) IS
'core: the fingerprint of the payload converted to jsonb';
COMMENT ON FUNCTION idem_cloudevent_id(jsonb) IS
'advanced: the message id of a CloudEvent: source and id as a JSON array, which together identify the event (CloudEvents 1.0, "id"). Error: 22023 if either is missing or empty';
COMMENT ON FUNCTION idem_short_id(text) IS
'advanced: the id unchanged or, if it exceeds 1024 bytes, its SHA-256 digest; apply it exactly once in every call';
COMMENT ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) IS
'core: stores an outgoing message under this transaction''s claim, stream position or completed attempt, and returns the id to publish it with after the commit. message_id, consumer: choose among several claims. Errors: 55000 without a claim, 21000 with several, 23505 if a message with the same id_name is unsent, 54000 for a body above 16 MB or headers above 1 MB';
COMMENT ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) IS
'advanced: as idem_send(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) IS
'advanced: stores an outgoing message without a claim, and returns its id; those with the same ordering_key leave in order';
COMMENT ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) IS
'advanced: as idem_enqueue(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'superseded: use idem_unsent_ready(). Returns the unsent messages of a claim, but ignores parking, relays and streams';
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'advanced: the committed, unsent messages of a claim in order, up to the first that is parked or left to a relay; for a stream position, those of earlier positions come first';
COMMENT ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) IS
'advanced: leases due messages, at most one of each queue; commit, publish them in any order, then call idem_sent() or idem_unsent_report()';
COMMENT ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) IS
'advanced: extends the leases of these tries, and returns the ids that the caller still holds';
COMMENT ON FUNCTION idem_unsent_release(text, uuid[], int4[]) IS
'advanced: gives leases back without counting a failure, and returns how many';
COMMENT ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) IS
'advanced: ends a lease with a failure, and schedules the next try or parks the message; false if the try is no longer current';
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'advanced: deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
COMMENT ON FUNCTION idem_unsent_age(text) IS
'advanced: the age of a sender''s oldest unsent message; zero if it has none, and NULL if it is not registered';
COMMENT ON FUNCTION idem_has_due(text, bool, interval, text[], text[], bool) IS
'advanced: whether a take would find a stored message, or a lease an outgoing one; locked and leased messages do not count';
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'advanced: takes a consumer''s due messages in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'advanced: records why a message could not be published, and parks it if retry is false; false if the id is unknown';
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'superseded: use idem_unsent_take(). Locks a consumer''s oldest unsent messages until the commit, and ignores failures and streams';
COMMENT ON FUNCTION idem_separate_decisions() IS
'internal: a trigger that moves a loaded decision by a microsecond if its key is taken, since versions before 1.3 had no key';
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'advanced: stores a message as parked, so that its copies are duplicates and idem_attention lists it; false if it already has a record. Errors: 22004 without a reason, else as idem_claim()';
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'advanced: dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'superseded: use idem_settle(). Applies complete, abandon, forget or dismiss to whichever entries a message has in idem_attention; true if anything changed';
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'advanced: after a rollback: stores a message as a dead letter that idem_retry_take() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'superseded: use idem_retry_take(). Takes due dead letters without a lease, and so does not notice a process that died';
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'advanced: claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'advanced: for operators, acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt';
COMMENT ON FUNCTION idem_claim_position(text, int8, text, int8, interval) IS
'advanced: claims a position of an ordered stream in the transaction that does the work: claimed above the stored position, otherwise duplicate. after: the position that the caller saw before this one; out_of_order unless the stream has reached it. max_wait and errors: as idem_claim()';
COMMENT ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) IS
'advanced: idem_claim_position() for pipelines: returns claimed or raises an error. Errors: ID001 duplicate (acknowledge), ID002 busy, ID006 out of order (retry later), 55000 instead of ID001 if this transaction has moved the stream (redeliver)';
COMMENT ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) IS
'advanced: claims strictly ascending positions of one stream with a single write, and returns the outcome of each. after: the position before the first. Errors: 22023 if they do not ascend, 2202E for a multidimensional array, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) IS
'advanced: dead-letters a position that always fails. claimed: the stream moves past it, and idem_attention lists it as stream@position; duplicate, out_of_order: nothing changes. Errors: 22004 without a reason, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_position(text, text) IS
'advanced: the last claimed position of a stream, or NULL; resume reading after it. Works on a hot standby';
COMMENT ON FUNCTION idem_import_position(text, int8, text) IS
'advanced: for a migration, marks this position and all earlier ones as processed, without a claim. False if the stream has already reached it; never moves a stream back';
COMMENT ON FUNCTION idem_rewind(text, int8, text) IS
'advanced: for operators, lets this position and all later ones be claimed again; 0 removes the stream. False if the stream has not reached the position. Recorded in idem_resolution';
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL cause, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_undo_dismissal(text, timestamptz) IS
'advanced: for operators, reopens the letters of one row of idem_dismissals, records that in idem_resolution, and returns how many. Errors: 22004 for a NULL time, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) IS
'advanced: for operators, replaces the body or the headers of an open letter, keeps the original, and records that in idem_resolution; false if no letter is open. Errors: 0A000 for a stream position or a two-phase attempt, 22004 if both are NULL';
COMMENT ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) IS
'advanced: as idem_claim(), but out_of_order instead of claimed while the key has an open letter; then call idem_receive() and idem_set_key(). Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_set_key(anycompatible, text, text) IS
'advanced: in the transaction of idem_receive() or idem_fail(): puts the letter last in its key''s line, unless it has a place; false if no letter is open. Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 without a key, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) IS
'advanced: stores a message for the retry loop, due after the interval; false if it has been processed. The first claim that commits deletes it. Errors: 22004 without a body, 54000 for a body above 16 MB or headers above 1 MB, 55000 after a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_take(text, int4, interval, int4) IS
'advanced: takes a consumer''s due dead letters under a lease; commit, process each after idem_claim_retry(), and report a failure with idem_fail(). max_unreported: how many rows may have was_reported false';
COMMENT ON FUNCTION idem_postpone(anycompatible, text, interval) IS
'advanced: makes the next try of an open letter due after the delay; false if it is parked or not open';
COMMENT ON FUNCTION idem_set_schedule(text, interval, interval, interval) IS
'advanced: sets when a consumer''s dead letters and unsent messages are retried; NULL is the default, 10 seconds, 10 minutes and 6 hours. Errors: 22023 for an impossible schedule, else as idem_claim()';
COMMENT ON FUNCTION idem_deliver(anycompatible, text, bytea, text, text, text, interval, text) IS
'core: claims or stores a message. If it returns claimed, run the handler and call idem_done(); '
'in any case, commit and acknowledge. origin: new, redelivered or stored. fingerprint: bytes, json '
'or none. Errors: 42601 for a bad option, 55000 while another delivery is unfinished, else as idem_claim()';
COMMENT ON FUNCTION idem_done() IS
'core: says that the handler has finished, which lets a claim of idem_deliver() commit. '
'Error: 25000 unless this transaction holds an unfinished delivery';
COMMENT ON FUNCTION idem_defer(anycompatible, text, bytea, text, text, text, text, text, text) IS
'core: after a rollback, stores a failed message for idem_take(), or parks it; returns stored, '
'parked or duplicate. code: the error''s SQLSTATE. Errors: as idem_deliver()';
COMMENT ON FUNCTION idem_take(text, interval, bool) IS
'core: takes at most one stored message that is due; commit, then pass it to idem_deliver() with '
'the origin stored. suspects: false in all but one loop of a process. Error: 42601 for a bad time_limit';
COMMENT ON FUNCTION idem_text(bytea) IS
'advanced: any bytes as a key or a reason: their text if they are UTF-8, otherwise the escape format';
COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns on the guards if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';
COMMENT ON FUNCTION idem_note_consumer() IS
'internal: a trigger that applies a change of idem_consumer to idem_manifest';
COMMENT ON FUNCTION idem_note_load() IS
'internal: a trigger that makes open sessions notice loaded rows';
COMMENT ON FUNCTION idem_load_problem() IS
'advanced: the first contradiction between idem_manifest and idem_consumer, for which a consumer is refused with 55000; NULL if there is none';
COMMENT ON FUNCTION idem_load_warning() IS
'internal: for idem_health(), a sign that idem_consumer was not loaded, or NULL';
COMMENT ON FUNCTION idem_accept_load() IS
'advanced: continues with the loaded data as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. Also replaces damaged filters. False if there was nothing to accept. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';
COMMENT ON FUNCTION idem_maintain() IS
'advanced: takes one maintenance step without waiting, and returns the last thing it did, or else waiting or nothing. Schedule it where no background worker runs. Error: 25006 when read-only';
COMMENT ON FUNCTION idem_pack() IS
'advanced: packs every completed record now, except those that open transactions hold, and returns how many; the portable edition packs nothing';
COMMENT ON FUNCTION idem_next_step() IS
'internal: for the view idem_generation, the next step (pack, vacuum or expire), how long until it is due and, if it waits for snapshots, the transaction that they must see';
COMMENT ON FUNCTION idem_autostart_worker(bool) IS
'core: for a superuser, has the background worker maintain this database on a server that does not preload the library. Error: 42501 for any other role';
COMMENT ON FUNCTION idem_stats_rows() IS
'internal: the counters behind the view idem_stats, by the consumer''s number';
COMMENT ON FUNCTION idem_stream_stats_rows() IS
'internal: the counters behind the view idem_stream_stats';
COMMENT ON FUNCTION idem_failing_rows() IS
'internal: the list behind the view idem_failing';
COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
'advanced: how often and when claims of a message were rolled back since it last succeeded; see idem_failing. Errors: 55000 unless the library is preloaded, else as idem_claim()';
COMMENT ON FUNCTION idem_stats_reset(text) IS
'advanced: resets the counters and failures of a consumer or, with NULL, of the whole database. Errors: 42501 for another owner''s consumer, or for NULL unless the caller owns the extension, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least; in the extension, the setting idem_inbox.retention overrides it';
COMMENT ON FUNCTION idem_get_retention(text) IS
'advanced: how long a consumer''s records are kept at least';
COMMENT ON PROCEDURE idem_erase(text, anycompatiblearray, bool) IS
'advanced: for operators, deletes the records, results, dead letters, mismatches and decisions of these messages, which can then be processed again; with everything, those of all the consumer''s messages, and its stream positions. idem_resolution gets only the number of records. Errors: 22023 unless exactly one of message_ids and everything is given, 42704 for an unknown consumer, 55000 for unfinished attempts or unsent messages and on a subscriber, else as idem_claim()';
COMMENT ON FUNCTION idem_health_maintenance() IS
'internal: for idem_health(), whether maintenance runs and makes progress';
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';
COMMENT ON FUNCTION idem_health_ring() IS
'internal: for idem_health(), tables that are missing or in conflict after a load, or on a subscriber';
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';
COMMENT ON FUNCTION idem_version() IS
'advanced: the version of the library or of the portable edition; extversion in pg_extension is that of the extension''s SQL objects';
COMMENT ON FUNCTION idem_health_version() IS
'internal: for idem_health(), whether the SQL objects match the library';
COMMENT ON FUNCTION idem_index_rows() IS
'internal: for idem_health(), the indexes that should exist, and the statements that create them';
COMMENT ON FUNCTION idem_health_indexes() IS
'internal: for idem_health(), missing, invalid and redefined indexes';
COMMENT ON FUNCTION idem_health_triggers() IS
'internal: for idem_health(), triggers that are missing or disabled, or that pg_restore --disable-triggers has reset, harmful foreign keys, and guards that a copy has lost';
COMMENT ON FUNCTION idem_health_publications() IS
'internal: for idem_health(), publications that contain only part of the inbox, or a table without a replica identity';
COMMENT ON FUNCTION idem_health_privileges() IS
'internal: for idem_health(), roles that may write the tables directly or lack a newer object, missing owners of consumers, and row security';
COMMENT ON FUNCTION idem_health_casts() IS
'internal: for idem_health(), implicit casts that conflict with the operators on idem_id';
COMMENT ON FUNCTION idem_health_persistence() IS
'internal: for idem_health(), unlogged tables and sequences, added columns, and access methods other than heap';
COMMENT ON FUNCTION idem_health() IS
'core: checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
COMMENT ON FUNCTION idem_health_citus() IS
'internal: for idem_health(), an inbox that is not set up for Citus, and tables of it that Citus manages';

--
-- Every function's comment begins with its rank: core, advanced, superseded or internal.
-- The private functions and those of the id types get theirs here; the update runs this too.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	routine record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR routine IN
		SELECT p.oid::regprocedure AS signature, comment
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid),
			 coalesce(obj_description(p.oid, 'pg_proc'), 'part of idem_inbox') comment
		WHERE e.extname = 'idem_inbox' AND p.proname ~ '^(_idem_|idem_message_id|text$)'
		  AND NOT starts_with(comment, 'internal: ')
	LOOP
		EXECUTE format('COMMENT ON ROUTINE %s IS %L', routine.signature, 'internal: ' || routine.comment);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Privileges on new relations that depend on the database.  This must follow
-- all DDL; the update runs it too.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	outside pg_catalog.text;
	this_transaction pg_catalog.xid;
	new_relations pg_catalog.oid[];
	new_functions pg_catalog.oid[];
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;
	SELECT array_agg(objid) FILTER (WHERE classid = 'pg_class'::regclass),
		   array_agg(objid) FILTER (WHERE classid = 'pg_proc'::regclass)
	INTO new_relations, new_functions
	FROM pg_depend
	WHERE (refclassid, refobjid, deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
	  AND xmin = this_transaction;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_class c
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE c.oid = ANY (new_relations)
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT' AND c.relnamespace = inbox.home
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for private functions, or those that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.oid = ANY (new_functions)
		  AND (p.pronamespace <> inbox.home OR p.prosecdef AND NOT starts_with(p.proname, 'idem_health_'))
		  AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_class c
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE c.oid = ANY (new_relations)
		  AND c.relkind IN ('r', 'v', 'f', 'S') AND c.relnamespace = inbox.home
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could use an older object may use the new ones that succeed it.
	FOR command IN
		SELECT g.command FROM idem_inbox_private._idem_missing_grants() g
			 JOIN idem_inbox_private._idem_members() m USING (name)
		WHERE m.id = ANY (new_relations || new_functions)
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- idem_generation and idem_health_maintenance() call these, and the dump of an older version
	-- has no grant on them.  pg_monitor keeps them if a hardening script revokes them from PUBLIC.
	GRANT EXECUTE ON FUNCTION idem_inbox_private._idem_stall, idem_inbox_private._idem_health_maintenance
		TO PUBLIC, pg_monitor;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

--
-- Warn about what the extension cannot decide for the user.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	finding record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	SELECT string_agg(DISTINCT a.grantee::regrole::text, ', ') AS roles INTO finding
	FROM pg_default_acl def, aclexplode(def.defaclacl) a
	WHERE def.defaclrole = quote_ident(current_user)::regrole AND def.defaclobjtype = 'f'
	  AND def.defaclnamespace IN (0, home::oid) AND a.grantee NOT IN (0, def.defaclrole);
	IF finding.roles IS NOT NULL THEN
		RAISE WARNING 'default privileges grant EXECUTE on functions of extension "idem_inbox" to %', finding.roles
		USING DETAIL = 'These roles may be able to register consumers, claim messages and run maintenance.',
			  HINT = 'Revoke EXECUTE on the idem_* functions from roles that do not consume messages.';
	END IF;

	-- pg_write_all_data applies to every table and needs no warning here.  Missing
	-- grants and owners are not about write access.
	FOR finding IN EXECUTE format($q$
		SELECT * FROM %s.idem_health_privileges()
		WHERE hint !~ '^(REVOKE pg_write_all_data|GRANT|SELECT)'$q$, home)
	LOOP
		RAISE WARNING 'a role has write access to the data of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Consumers need no table privileges. Unless this is intended, run: ' || finding.hint;
	END LOOP;

	FOR finding IN EXECUTE format('SELECT * FROM %s.idem_health_casts()', home) LOOP
		RAISE WARNING 'an implicit cast conflicts with the operators of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Create the extension in a schema outside the search_path. For an inbox that is in use, idem_health() shows how to move only the operators.';
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;
