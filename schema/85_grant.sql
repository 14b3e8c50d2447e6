--
-- Granting access by the kind of role
--
CREATE FUNCTION idem_grant(role name, kind text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, version}';
	consumer text[] := lookups || '{
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register,
		fail, retry_next, claim_retry,
		send, send_text, unsent, unsent_next, unsent_ready, unsent_take, unsent_fail, sent}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows}';
	operator text[] := monitor || lookups || '{
		register, unregister, require_claim, resolve, forget, forget_many, rewind, replay, settle, erase,
		import, import_position, set_retention, maintain, pack, stats_reset,
		check, filter_rows, filter_denies,
		inbox, dead_letters, letter, outbox, quarantine, resolution, consumer}';
	test text[] := '{reset, age, maintain}';

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test
								 WHEN 'backup' THEN '{}' WHEN 'replication' THEN '{}' END;
	inbox pg_extension := (SELECT e FROM pg_extension e WHERE extname = 'idem_inbox');
	privilege text;
BEGIN
	IF NOT pg_has_role(inbox.extowner, 'USAGE') THEN
		RAISE insufficient_privilege USING
			MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as %s, which owns the extension.', inbox.extowner::regrole);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF patterns IS NULL THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use consumer, operator, monitor, backup, replication or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', inbox.extnamespace::regnamespace, role);
	FOR privilege IN
		SELECT COALESCE('EXECUTE ON ROUTINE ' || p.oid::regprocedure, 'SELECT ON ' || c.oid::regclass)
		FROM pg_depend d
			 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
		WHERE (d.refclassid, d.refobjid, d.deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
		  AND (substring(COALESCE(p.proname, c.relname) FROM '^idem_(.*)') LIKE ANY (patterns)
			   OR kind IN ('backup', 'replication') AND c.oid = ANY (inbox.extconfig))
	LOOP
		EXECUTE format('GRANT %s TO %I', privilege, role);
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_grant(name, text) IS
'for the extension''s owner: grants a role what a consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema';
REVOKE ALL ON FUNCTION idem_grant(name, text) FROM PUBLIC;
