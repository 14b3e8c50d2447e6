---- Granting access
--
-- Each edition lists its objects in _idem_members().  A name that an edition lacks is ignored.

-- After a restore without privileges, the portable edition's functions have no ACL, so PUBLIC may execute them.
-- Those that affect all consumers have no consumer's owner to check, and call this instead.
CREATE OR REPLACE FUNCTION @private@._idem_require_acl(function name) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM FROM pg_proc
	WHERE pronamespace = @home@::regnamespace AND proname = function AND prosecdef AND proacl IS NULL
	  AND NOT pg_has_role(coalesce(nullif(current_setting('role'), 'none')::name, session_user), proowner, 'USAGE');
	IF FOUND THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied for function %s', function),
			DETAIL = 'The inbox has lost its privileges, as after a restore without them.',
			HINT = format('Have role %s repeat its calls of idem_grant().', @owner@);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_grant(role name, kind text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.  The stubs of removed functions
	-- are granted too, so that their callers get the error that names the successor.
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
	pure text[] := '{cause, error_text, body_text, text, clock, fingerprint, cloudevent_id, short_id, message_id%, auto_register}';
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

	-- After a restore without privileges, not even this function has an ACL.  A GRANT would then store
	-- PUBLIC's access, as if that were deliberate.
	FOR granted IN
		SELECT oid::regprocedure FROM pg_proc
		WHERE pronamespace = home AND proname ~ '^(idem_|_idem_(?!setup_))' AND proowner = owner AND proacl IS NULL
		  AND substr(proname, 6) NOT LIKE ALL (pure)
		  AND (SELECT proacl IS NULL FROM pg_proc WHERE oid = format('%s.idem_grant(name, text)', home)::regprocedure)
	LOOP
		EXECUTE format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', granted);
	END LOOP;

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
									to_regprocedure('@private@._idem_stall()'), to_regprocedure('@private@._idem_retention()'),
									to_regprocedure('@private@._idem_min_retention()')];
	END IF;
	IF kind IN ('application', 'operator') THEN
		helpers := helpers || ARRAY(SELECT oid::regprocedure FROM pg_proc
									WHERE pronamespace = '@private@'::regnamespace AND starts_with(proname, '_idem_setup_'));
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
