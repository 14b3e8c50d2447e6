-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.16'" to load this file. \quit

-- make joins the files in update/1.16 into this script; see update/assemble.awk.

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
	WHERE proname = ANY ('{idem_setup, idem_health, idem_inbox_private._idem_held_retention, idem_inbox_private._idem_retention_in_force, idem_inbox_private._idem_retention_overrides, idem_inbox_private._idem_retention_advice, idem_inbox_private._idem_retention_summary, idem_inbox_private._idem_shorter_retention_finding, idem_inbox_private._idem_worker_retention_finding, idem_inbox_private._idem_invalid_retention_findings, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.16: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- This update changes only functions, so it needs no table or view to itself.  A call can
-- begin on the functions of 1.15, and end on those of 1.16.  Naming one weak lock keeps
-- the next step from locking everything.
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
	modes pg_catalog.jsonb := '{"idem_consumer": "ACCESS SHARE"}';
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
-- The shared functions and views, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
---- Setting up the inbox for one application
--
-- This runs with the caller's rights, and a role that repeats it cannot call private functions.
-- So each step is a labelled block, both editions' guards are here, and only the owner's call notes them.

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

	-- What one step decides for the later ones
	application oid;
	was_set_up bool;
	has_consumers bool;
	is_guarded bool;		-- NULL if nothing is stored about the guards
	needs_guards bool := true;
BEGIN
	SELECT oid, datname, datdba INTO this_database FROM pg_database WHERE datname = current_database();

	<<choose_role>>
	BEGIN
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
	END choose_role;

	<<check_arguments>>
	BEGIN
		IF consumers IS NULL OR EXISTS (SELECT FROM unnest(consumers) name WHERE name IS NULL) THEN
			RAISE null_value_not_allowed USING MESSAGE = 'consumers must not be null or contain nulls';
		ELSIF application IS NULL THEN
			RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role),
				HINT = 'Create the application''s role first.';
		END IF;
	END check_arguments;

	-- Several instances of an application may migrate at once.  The portable installer takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;

	<<grant_access>>
	BEGIN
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
	END grant_access;

	<<decide_on_guards>>
	DECLARE
		is_in_use bool;
	BEGIN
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
			needs_guards := false;
		ELSIF guards IS NULL AND is_in_use THEN
			needs_guards := false;
			RAISE WARNING 'the guards were not turned on, because the inbox is already in use'
			USING DETAIL = 'They would apply to every application in this database.',
				  HINT = 'Once each application registers its consumers and completes its claims, pass guards => true. To do without them, pass guards => false.';
		END IF;
	END decide_on_guards;

	<<guard_portable_edition>>
	BEGIN
		EXIT guard_portable_edition WHEN NOT needs_guards OR NOT is_portable;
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
	END guard_portable_edition;

	<<guard_extension>>
	DECLARE
		setting text;
	BEGIN
		EXIT guard_extension WHEN NOT needs_guards OR is_portable;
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
	END guard_extension;

	-- With this note, idem_health() can tell when a copy of the database has lost the guards.
	IF is_owner AND NOT is_portable THEN
		PERFORM idem_inbox_private._idem_note_guards(guards IS FALSE);
	END IF;

	-- For a consumer that exists, idem_register() changes the owner.
	<<register_consumers>>
	DECLARE
		acts_for_all CONSTANT bool := EXISTS (SELECT FROM unnest(acting_for_all) r WHERE pg_has_role(application, r, 'USAGE'));
		consumer text;
		holder name;
	BEGIN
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
	END register_consumers;

	<<mention_other_consumers>>
	DECLARE
		other_consumers text[];
	BEGIN
		EXIT mention_other_consumers WHEN was_set_up;
		EXECUTE format('SELECT array_agg(name ORDER BY name) FROM %s.idem_consumer
						WHERE pg_has_role(%L::name, to_regrole(quote_ident(owner))::oid, ''USAGE'') IS NOT TRUE', home, role)
		INTO other_consumers;
		IF other_consumers IS NOT NULL THEN
			RAISE NOTICE 'role "%" can now read the stored messages of other roles'' consumers, and change their retention', role
			USING DETAIL = format('Those are %s%s.', to_json(other_consumers[1]),
								  ' and ' || nullif(cardinality(other_consumers) - 1, 0)::text || ' more'),
				  HINT = 'If applications share this inbox, give each its access with idem_grant() instead.';
		END IF;
	END mention_other_consumers;
END $$;

---- idem_health()
--
-- It returns one row per check, even if the inbox is locked or too damaged for some of them
-- to run.  A check is a function that returns a row for each finding: idem_health_NAME() in
-- the extension, where it needs the caller's privileges, and _idem_health_NAME() in the
-- portable edition, which makes this function SECURITY DEFINER.

CREATE OR REPLACE FUNCTION @schema@.idem_health()
RETURNS TABLE ("check" text, status text, detail text, hint text)
LANGUAGE plpgsql ROWS 10
SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' SET jit = off AS $$
DECLARE
	edition CONSTANT text := '@edition@';
	home regnamespace := @home@;
	only_in text;
	no_finding text;
	check_call text;
BEGIN
	FOR "check", only_in, no_finding IN VALUES
		('maintenance', NULL, 'Maintenance is up to date.'),
		('retention', NULL, NULL),
		('indexes', NULL, 'All indexes are present and valid.'),
		('triggers', NULL, 'All triggers are present and enabled.'),
		('ring', 'extension', 'No restore is incomplete or in conflict.'),
		('version', 'extension', NULL),
		('publications', NULL, 'No publication contains only part of the inbox.'),
		('privileges', NULL, 'Only the owner, superusers and members of pg_write_all_data may write to the tables.'),
		('casts', 'extension', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'extension', 'All tables and sequences are logged.'),
		('persistence', 'portable', 'All tables are logged.'),
		('retries', NULL, NULL),
		('citus', NULL, 'Citus has no nodes.')
	LOOP
		CONTINUE WHEN only_in <> edition;
		CONTINUE WHEN "check" = 'citus' AND to_regclass('pg_catalog.pg_dist_partition') IS NULL;
		check_call := format('%s.%sidem_health_%s()', home, CASE edition WHEN 'portable' THEN '_' END, "check");
		-- Grants made for an older version lack these functions.
		CONTINUE WHEN edition = 'extension' AND "check" IN ('retries', 'citus') AND
			NOT has_function_privilege(check_call, 'EXECUTE');
		BEGIN
			EXECUTE format($query$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning' ELSE 'ok' END,
					   coalesce(string_agg(detail, chr(10) ORDER BY status, detail), %L),
					   string_agg(hint, chr(10) ORDER BY status, detail)
				FROM %s$query$, no_finding, check_call)
			INTO status, detail, hint;
		EXCEPTION
			WHEN serialization_failure THEN
				RAISE;		-- the caller has to repeat its transaction
			WHEN lock_not_available OR deadlock_detected THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				IF edition = 'extension' AND SQLSTATE = '42501' THEN
					RAISE insufficient_privilege USING MESSAGE = SQLERRM,
						HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
				END IF;
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := format('SELECT * FROM %s; -- shows the full error', check_call);
		END;
		RETURN NEXT;
	END LOOP;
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
-- The steps of idem_setup() have names.
--

--
-- The findings of the checks "maintenance" and "retention" have names.
--
CREATE OR REPLACE FUNCTION idem_inbox_private._idem_health_maintenance(
	blocker text, remedy text, is_certain bool, last_error text
) RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	maintain CONSTANT text := format('SELECT %s.idem_maintain();', home);
	blocked_detail CONSTANT text := 'Maintenance is blocked, so no record expires. ' || blocker;

	-- _idem_stall() has loaded the library, which defines these settings.
	naptime CONSTANT interval := current_setting('idem_inbox.naptime');
	worker_on CONSTANT bool := current_setting('idem_inbox.worker');
	preloaded CONSTANT bool := current_setting('idem_inbox.max_consumers', true) IS NOT NULL;
	autostarts CONSTANT bool := NOT preloaded AND current_setting('idem_inbox.autostart', true) IS NOT DISTINCT FROM 'on';

	ring record;
	is_late bool;			-- no step has run for too long
	is_overdue bool;		-- steps run, but one has been due for too long
	last_run text;
BEGIN
	<<read_state>>
	DECLARE
		tolerance CONSTANT interval := 10 * naptime;
	BEGIN
		EXECUTE format($q$
			SELECT max(maintained_at) AS maintained_at, max(paused) AS paused,
				   max(subscription) AS subscription, max(waits_for) AS waits_for,
				   max(overdue) AS overdue, max(next_step) AS next_step
			FROM %s.idem_generation$q$, home) INTO ring;
		-- The worker's error is no reason to warn while a scheduler does the job.
		is_late := ring.maintained_at IS NULL OR
			ring.maintained_at < clock_timestamp() - CASE WHEN last_error IS NULL THEN tolerance ELSE 2 * naptime END;
		is_overdue := (ring.overdue > tolerance) IS TRUE;
	EXCEPTION WHEN lock_not_available THEN
		IF is_certain IS NOT TRUE THEN
			RAISE;
		END IF;
		RETURN QUERY SELECT 'warning', blocked_detail, remedy;
		RETURN;
	END read_state;

	<<paused>>
	BEGIN
		EXIT paused WHEN ring.paused IS NULL;
		IF ring.subscription IS NULL THEN
			hint := maintain || ' -- once the failed restore is repaired';
		ELSE
			SELECT format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', s.subname)
			INTO hint
			FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
			WHERE d.datname = current_database() AND s.subname = ring.subscription
			  AND NOT s.subenabled;
		END IF;
		RETURN QUERY SELECT CASE WHEN hint IS NULL THEN 'ok' ELSE 'warning' END,
							format('Maintenance is paused: %s.', rtrim(ring.paused, '.')), hint;
		RETURN;
	END paused;

	-- A step that is blocked after it has locked idem_ring still records that it ran.
	<<blocked>>
	BEGIN
		IF blocker IS NOT NULL AND (is_late OR is_certain AND (last_error IS NOT NULL OR is_overdue)) THEN
			RETURN QUERY SELECT 'warning', blocked_detail, remedy;
			RETURN;
		END IF;
	END blocked;

	last_run := concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', ring.maintained_at) || '.',
				 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN NOT preloaded AND NOT autostarts THEN
				'Without idem_inbox in shared_preload_libraries, a scheduler must call idem_maintain(), '
				'unless a superuser calls idem_autostart_worker().'
			WHEN NOT worker_on THEN 'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END,
		'The worker''s last error: ' || rtrim(last_error, '.') || '.',
		CASE WHEN is_certain THEN blocker END);

	-- The hint removes the reason why the worker stays away, and then takes a step.
	<<late>>
	DECLARE
		-- As in src/worker/worker_internal.h
		error_no_slot CONSTANT text := 'no background worker slot is free';
		error_read_only CONSTANT text := 'default_transaction_read_only is on for the server, the database or the bootstrap superuser';

		has_launcher bool;
		explanation text;
		repair text;
		take_step text := maintain;
	BEGIN
		EXIT late WHEN NOT is_late;
		has_launcher := EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher');
		IF (preloaded OR autostarts) AND NOT worker_on THEN
			repair := E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();';
		ELSIF pg_is_in_recovery() THEN
			NULL;		-- only the primary has a worker
		ELSIF NOT preloaded AND NOT autostarts THEN
			take_step := format('%s -- and schedule that, or call %s.idem_autostart_worker()', maintain, home);
		ELSIF (SELECT datistemplate FROM pg_database WHERE datname = current_database()) THEN
			explanation := 'The worker does not visit templates.';
			repair := format('ALTER DATABASE %I IS_TEMPLATE false; -- unless it is meant to be one', current_database());
		ELSIF NOT (SELECT datallowconn FROM pg_database WHERE datname = current_database()) THEN
			repair := format('ALTER DATABASE %I ALLOW_CONNECTIONS true;', current_database());
		ELSIF last_error = error_no_slot OR preloaded AND NOT has_launcher THEN
			explanation := 'The launcher and its worker need one slot of max_worker_processes each.';
			repair := format('ALTER SYSTEM SET max_worker_processes = %s; -- then restart the server',
							 current_setting('max_worker_processes')::int4 + 2);
		ELSIF last_error = error_read_only THEN
			-- The worker connects as the bootstrap superuser, whose OID is fixed.
			take_step := format('BEGIN READ WRITE; ALTER ROLE %s IN DATABASE %I SET default_transaction_read_only = off; %s COMMIT; '
								'-- unless the database must stay unchanged', 10::regrole, current_database(), maintain);
		ELSIF last_error IS NOT NULL THEN
			-- What somebody has added to the tables, if the error names it.
			repair := (
				SELECT string_agg(command, E'\n' ORDER BY command)
				FROM (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I; -- the error names it', conrelid::regclass, conname), confrelid
					  FROM pg_constraint WHERE contype = 'f' AND strpos(last_error, '"' || conname || '"') > 0
					  UNION ALL
					  SELECT format('ALTER TABLE %s DISABLE TRIGGER %I; -- the error comes from its function',
									tgrelid::regclass, tgname), tgrelid
					  FROM pg_trigger
					  WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND strpos(last_error, tgfoid::regprocedure::text) > 0
					 ) addition(command, relation)
					 JOIN pg_extension e ON e.extname = 'idem_inbox' AND relation = ANY (e.extconfig));
			IF repair IS NULL THEN
				take_step := maintain || ' -- once the cause of the error is removed; the server''s log has its details';
			END IF;
		END IF;
		IF autostarts AND NOT has_launcher AND NOT pg_is_in_recovery() THEN
			explanation := concat_ws(' ', explanation,
				'The launcher is not running. A writing call starts it, if a slot of max_worker_processes is free.');
			repair := concat_ws(E'\n', repair, format('SELECT %s.idem_autostart_worker(); '
				'-- if no slot is free, add two to max_worker_processes, and restart the server', home));
		END IF;
		RETURN QUERY SELECT 'warning', concat_ws(' ', last_run, explanation), concat_ws(E'\n', repair, take_step);
		RETURN;
	END late;

	-- Only a vacuum waits for old snapshots, which is no reason to end a backup or a report.
	<<overdue_vacuum>>
	DECLARE
		-- How idem_generation.waits_for begins; see maintenance/generation_view.extension.sql.
		for_session CONSTANT text := 'transaction of pid ';
		for_prepared CONSTANT text := 'prepared transaction ';
		for_slot CONSTANT text := 'replication slot ';
		for_standby CONSTANT text := 'standby of WAL sender ';
		for_unknown CONSTANT text := 'transactions older than ';
	BEGIN
		EXIT overdue_vacuum WHEN NOT is_overdue OR
			(ring.waits_for ^@ ANY (ARRAY[for_session, for_prepared, for_slot, for_standby, for_unknown])) IS NOT TRUE;
		detail := format('A vacuum is %s overdue and waits for: %s. Claims and expiry go on, but idem_record grows.',
						 justify_hours(date_trunc('second', ring.overdue)), ring.waits_for);
		hint := COALESCE(
			'SELECT application_name, state, xact_start, query FROM pg_stat_activity WHERE pid = ' ||
				substring(ring.waits_for FROM '^' || for_session || '([0-9]+)') ||
				'; -- the vacuum follows when this transaction has ended',
			(SELECT format('ROLLBACK PREPARED %L; -- %sor COMMIT PREPARED, as its coordinator decided', gid,
						   CASE WHEN database <> current_database() THEN 'in its own database; ' END)
			 FROM pg_prepared_xacts
			 WHERE starts_with(ring.waits_for, format('%s%L,', for_prepared, gid))
			 LIMIT 1),
			(SELECT format('SELECT pg_drop_replication_slot(%L); -- only if its standby is gone for good', slot_name)
			 FROM pg_replication_slots
			 WHERE ring.waits_for = for_slot || slot_name AND NOT active),
			'SELECT pid, application_name, client_addr FROM pg_stat_replication; '
			'-- the vacuum follows when the oldest query on the standby has ended');
		RETURN QUERY SELECT 'warning', detail, hint;
		RETURN;
	END overdue_vacuum;

	<<backlog>>
	BEGIN
		EXIT backlog WHEN NOT is_overdue OR ring.next_step IS DISTINCT FROM 'pack';
		detail := format('Maintenance runs, but has had a backlog for %s, so records can outlive their retention.',
						 justify_hours(date_trunc('second', ring.overdue)));
		hint := format('DO %L; -- have a scheduled job do the same, or raise maintenance_work_mem',
					   format($q$BEGIN WHILE %s.idem_maintain() NOT IN ('nothing', 'waiting') LOOP COMMIT; END LOOP; END$q$, home));
		RETURN QUERY SELECT 'warning', detail, hint;
		RETURN;
	END backlog;

	-- Maintenance is healthy.  Only the next finding is an additional row.
	RETURN QUERY SELECT 'ok', concat_ws(' ', last_run, CASE WHEN NOT preloaded THEN
		'The counters and the alert IdemInboxMessageFails need the library in shared_preload_libraries.' END), NULL::text;

	<<unused_space>>
	DECLARE
		table_spare int8;
		index_spare int8;
	BEGIN
		-- A standby has no count of rows, and what a backlog fills is not spare.
		EXIT unused_space WHEN pg_is_in_recovery() OR ring.next_step <> 'expire';

		-- A row takes at most about 2 kB of the table, and as much of its index.  A vacuum counts
		-- the index's entries, whereas for the table it assumes rows on the pages that it skips.
		SELECT pg_relation_size(c.oid) - used, pg_indexes_size(c.oid) - used INTO table_spare, index_spare
		FROM pg_class c
			 JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary
			 JOIN pg_class pkey ON pkey.oid = i.indexrelid,
			 int8(2048 * (pkey.reltuples + pg_stat_get_ins_since_vacuum(c.oid))) used
		WHERE c.relnamespace = home AND c.relname = 'idem_record';
		IF table_spare > pg_size_bytes('128 MB') THEN
			detail := format('Table idem_record has at least %s of unused space from a backlog, which maintenance cannot return while claims overlap.',
							 pg_size_pretty(table_spare));
			-- VACUUM FULL cannot run in a transaction, so its timeout would stay on a pooled connection.
			hint := format('BEGIN; SET LOCAL lock_timeout = ''2s''; CLUSTER %s.idem_record USING idem_record_pkey; COMMIT; '
						   '-- claims wait while it copies the remaining rows', home);
			RETURN QUERY SELECT 'warning', detail, hint;
		ELSIF index_spare > pg_size_bytes('64 MB') THEN
			detail := format('The indexes of idem_record have at least %s of unused space from a backlog, which each vacuum reads.',
							 pg_size_pretty(index_spare));
			RETURN QUERY SELECT 'warning', detail, format('REINDEX TABLE CONCURRENTLY %s.idem_record;', home);
		END IF;
	END unused_space;
END
$$;

CREATE FUNCTION idem_inbox_private._idem_held_retention() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_show_held_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_held_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_in_force(
	OUT retention interval, OUT source text, OUT configured interval, OUT minimum interval, OUT ignored text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	held interval;
BEGIN
	EXECUTE format('SELECT retention, retention_source, configured_retention, min_retention
					FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source, configured, minimum;
	-- A restore can bring a shorter value than the minimum.
	IF configured < minimum THEN
		configured := minimum;
	END IF;

	-- The library sees only this session's settings, but maintenance may run as another role.
	held := idem_inbox_private._idem_held_retention();
	IF held IS NOT NULL THEN
		ignored := COALESCE(idem_inbox_private._idem_ignored_retention(),
							(SELECT min(s.value) FROM idem_inbox_private._idem_stored_settings() s
							 WHERE s.is_retention AND s.reaches_maintenance AND NOT s.is_valid));
	END IF;
	IF ignored IS NOT NULL THEN
		retention := held;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_in_force() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_overrides()
	RETURNS TABLE (setrole oid, value text, retention interval, is_of_worker bool)
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	-- The worker connects as the bootstrap superuser, whose OID is fixed.
	SELECT setrole, value, justify_hours(make_interval(secs => seconds)), setrole = 10
	FROM (
		-- Of a role's settings, the one for this database comes first and wins.
		SELECT DISTINCT ON (s.setrole) s.setrole, s.value,
			   round(amount[1]::numeric * extract(epoch FROM ('1' || COALESCE(amount[2], 's'))::interval)) AS seconds
		FROM idem_inbox_private._idem_stored_settings() s,
			 regexp_match(s.value, '^ *[+]?([0-9]+[.]?[0-9]*) *(us|ms|s|min|h|d)? *$') amount
		WHERE s.is_retention AND s.reaches_maintenance AND s.is_valid
		ORDER BY s.setrole, s.setdatabase DESC) winner
	WHERE seconds IS NOT NULL
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_overrides() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_advice(
	in_force record,
	OUT longest interval,		-- of the retention in force and the overrides
	OUT storable interval,		-- the limit of idem_set_retention(), which the setting can slightly exceed
	OUT safe interval,			-- the value that every hint names
	OUT store text,				-- the call that stores it
	OUT set_clause text,		-- the end of a statement that sets it, from the word DATABASE on
	OUT lengthen_setting text)	-- that whole statement, if this session's setting needs it
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	seconds int8;
BEGIN
	longest := GREATEST(in_force.retention, (SELECT max(o.retention) FROM idem_inbox_private._idem_retention_overrides() o));
	storable := '68 years';
	safe := LEAST(GREATEST(longest, in_force.configured), storable);
	IF safe < '1 hour' THEN
		safe := '14 days';
	END IF;
	store := format('SELECT %s.idem_set_retention(%L);', home, safe);

	-- A year counts as 360 days in a retention, but as 365.25 in an epoch.
	seconds := floor(extract(epoch FROM safe - extract(year FROM safe) * interval '5.25 days'));
	set_clause := format('DATABASE %I SET idem_inbox.retention = %L;', current_database(),
						 CASE WHEN seconds % 86400 = 0 THEN seconds / 86400 || 'd' ELSE seconds || 's' END);
	IF in_force.retention < safe AND in_force.source IN ('configuration file', 'command line', 'global', 'database') THEN
		lengthen_setting := 'ALTER ' || set_clause;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_advice(record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_summary(
	in_force record, advice record, OUT status text, OUT detail text, OUT hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	status := 'warning';
	detail := format('The retention is %s (source: %s).%s', in_force.retention,
					 CASE WHEN in_force.ignored IS NULL THEN in_force.source ELSE 'earlier override' END,
					 ' The minimum is ' || in_force.minimum || '.');
	IF in_force.ignored IS NOT NULL THEN
		detail := detail || format(' Records are kept as long as under an earlier idem_inbox.retention, '
								   'because its value %L is not in effect.', in_force.ignored);
		hint := advice.store || ' -- or correct the setting, with a short unit as in ''90d''; removing it ends the protection';
	ELSIF in_force.source = 'stored' THEN
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := advice.store;
	ELSIF in_force.retention < '1 hour' THEN
		detail := detail || ' That is under an hour; a number without a unit means seconds.';
		hint := CASE
			WHEN in_force.source = 'idem_set_retention' THEN advice.store || ' -- or your longest redelivery delay'
			WHEN advice.lengthen_setting IS NULL THEN '-- Lengthen idem_inbox.retention where this role or session sets it.'
			ELSE concat_ws(' ', advice.lengthen_setting, advice.store, '-- or your longest redelivery delay, in both')
		END;
	ELSIF LEAST(advice.longest, advice.storable) > in_force.configured THEN
		detail := detail || format(' idem_inbox.retention is set to %s, but idem_set_retention() has stored only %s, '
								   'which applies if a dump, a failover or pg_upgrade loses the setting.',
								   advice.longest, in_force.configured);
		hint := advice.store || ' -- unless the setting is temporary';
	ELSE
		status := 'ok';
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_summary(record, record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_shorter_retention_finding(in_force record, advice record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	stored CONSTANT interval := COALESCE(in_force.configured, in_force.minimum);
	-- Unlike in_force.retention, this can be below the minimum.
	of_session CONSTANT interval :=
		(SELECT justify_hours(make_interval(secs => setting::int)) FROM pg_settings WHERE name = 'idem_inbox.retention');
	shorter text[];
	lengthen text[];
BEGIN
	-- A role's settings apply only to the sessions that log in as that role.
	SELECT array_agg(format('%s for %s', o.value, COALESCE('role ' || r.oid::regrole, 'this database')) ORDER BY o.setrole),
		   array_agg(concat('ALTER ', 'ROLE ' || r.oid::regrole || ' IN ', advice.set_clause) ORDER BY o.setrole)
	INTO shorter, lengthen
	FROM idem_inbox_private._idem_retention_overrides() o LEFT JOIN pg_roles r ON r.oid = o.setrole
	WHERE o.retention < stored AND (o.setrole = 0 OR o.is_of_worker OR r.rolcanlogin);
	IF of_session < stored AND in_force.source IN ('configuration file', 'command line') THEN
		shorter := shorter || format('%s for the server', of_session);
		lengthen := lengthen || ('ALTER ' || advice.set_clause);
	END IF;
	IF shorter IS NULL THEN
		RETURN;
	END IF;

	status := 'warning';
	detail := format(CASE WHEN in_force.minimum = stored
						  THEN 'Only the minimum keeps records for %s, because idem_inbox.retention is %s.'
						  ELSE 'idem_set_retention() has stored %s, but records can expire earlier, because idem_inbox.retention is %s.' END,
					 stored, array_to_string(shorter, ' and '));
	hint := concat_ws(' ', array_to_string(lengthen, ' '), advice.store, '-- unless the shorter value is meant; then store that');
	RETURN NEXT;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_shorter_retention_finding(record, record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_worker_retention_finding(in_force record, advice record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	has_worker CONSTANT bool := current_setting('idem_inbox.worker')::bool AND
		(current_setting('idem_inbox.max_consumers', true) IS NOT NULL OR current_setting('idem_inbox.autostart', true) = 'on');
	worker_role regrole;
	of_worker interval;
BEGIN
	SELECT o.setrole, GREATEST(o.retention, in_force.minimum) INTO worker_role, of_worker
	FROM idem_inbox_private._idem_retention_overrides() o WHERE o.is_of_worker;
	IF FOUND AND has_worker AND
	   (LEAST(of_worker, advice.storable) IS DISTINCT FROM in_force.configured OR advice.lengthen_setting IS NOT NULL) THEN
		status := 'warning';
		detail := format('The worker applies a retention of %s, from a setting of role %s that other roles do not see.',
						 of_worker, worker_role);
		hint := concat_ws(' ', CASE WHEN of_worker < advice.safe THEN format('ALTER ROLE %s IN %s', worker_role, advice.set_clause) END,
						  advice.lengthen_setting, advice.store);
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_worker_retention_finding(record, record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_invalid_retention_findings(in_force record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	caller CONSTANT name := COALESCE(NULLIF(current_setting('role'), 'none'), session_user);
BEGIN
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
	IF in_force.ignored IS NULL AND
	   NOT idem_inbox_private._idem_is_valid_setting('idem_inbox.retention', idem_inbox_private._idem_ignored_retention()) AND
	   NOT EXISTS (SELECT FROM idem_inbox_private._idem_stored_settings() s WHERE s.is_retention AND NOT s.is_valid) THEN
		status := 'warning';
		detail := 'The setting idem_inbox.retention of the server or of this session is not valid, and is ignored.';
		hint := '-- Remove it, and reload or reconnect. First follow the hints of idem_health() in the other databases, '
				'where it may keep records. If it was meant as a retention, call idem_set_retention().';
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_invalid_retention_findings(record) FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	in_force CONSTANT record := idem_inbox_private._idem_retention_in_force();
	advice CONSTANT record := idem_inbox_private._idem_retention_advice(in_force);
BEGIN
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_setting_findings(
		CASE WHEN in_force.ignored IS NOT NULL THEN advice.set_clause END);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_retention_summary(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_shorter_retention_finding(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_worker_retention_finding(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_invalid_retention_findings(in_force);
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';

--
-- The check "privileges" names pg_write_all_data.
--

--
-- The hint of the check "retries" moves the views and functions along with the tables.
--
CREATE OR REPLACE FUNCTION idem_health_retries()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	-- The shared hint gives the tables back to the extension's owner.  If their role also has views
	-- or functions, as after pg_upgrade, those must follow, or they could no longer reach the tables.
	SELECT h.status, h.detail, h.hint || COALESCE(E'\n' || (
		SELECT string_agg(format(E'ALTER %s %s OWNER TO %s;\n', upper(o.type), o.identity, e.extowner::regrole), '' ORDER BY o.identity) ||
			   '-- If their previous owner uses the inbox itself, call idem_grant() for it afterwards. '
			   'Before you drop that role, read in the manual how to replace the extension''s owner.'
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_shdepend s ON (s.classid, s.objid, s.deptype) = (d.classid, d.objid, 'o')
			 JOIN pg_database db ON db.oid = s.dbid AND db.datname = current_database(),
			 pg_identify_object(d.classid, d.objid, 0) o
		WHERE starts_with(h.hint, 'ALTER TABLE ') AND e.extname = 'idem_inbox' AND NOT pg_has_role(s.refobjid, e.extowner, 'USAGE')
		  AND o.type IN ('function', 'procedure', 'view', 'foreign table', 'schema')), '')
	FROM idem_inbox_private._idem_health_retries() h
$$;
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';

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
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'advanced: after a rollback: stores a message as a dead letter that idem_retry_take() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'superseded: use idem_retry_take(). Takes due dead letters without a lease, and so does not notice a process that died';
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'advanced: claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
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
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'superseded: use idem_settle(). Applies complete, abandon, forget or dismiss to whichever entries a message has in idem_attention; true if anything changed';
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'advanced: for operators, acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt';
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 without a key, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) IS
'advanced: as idem_claim(), but out_of_order instead of claimed while the key has an open letter; then call idem_receive() and idem_set_key(). Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_set_key(anycompatible, text, text) IS
'advanced: in the transaction of idem_receive() or idem_fail(): puts the letter last in its key''s line, unless it has a place; false if no letter is open. Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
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
