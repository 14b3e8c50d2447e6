---- Granting access

CREATE OR REPLACE FUNCTION @schema@.idem_grant(role name, kind text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := '@schema@';
	owner oid := (SELECT relowner FROM pg_class WHERE (relnamespace, relname) = (home, 'idem_record'));
	lookups text[] := '{seen,status,result,position,version}';
	monitoring text[] := '{health,version,attention,streams}';
	stored text[] := ARRAY(SELECT substr(unnest('@tables@'::text[]), 6)) || '{consumer_consumer_id_seq}';
	names text[] := CASE kind
		WHEN 'consumer' THEN lookups || '{claim,claim_strict,claim_many,claim_position,claim_position_strict,
			claim_positions,begin,complete,finish,release,extend,takeover,takeover_next,abandon,dead,dead_attempt,
			dead_position,fail,retry_next,claim_retry,register,send,send_text,unsent,unsent_next,unsent_ready,
			unsent_take,unsent_fail,sent}'
		WHEN 'monitor' THEN monitoring
		WHEN 'operator' THEN monitoring || lookups || '{register,unregister,resolve,forget,forget_many,rewind,import,
			import_position,replay,settle,erase,set_retention,maintain,pack,
			inbox,dead_letters,letter,outbox,quarantine,resolution,consumer,setting}'
		WHEN 'test' THEN '{reset,age,maintain}'
		WHEN 'backup' THEN stored
		WHEN 'replication' THEN stored END;
	privilege text;
BEGIN
	IF NOT pg_has_role(owner, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as role %s, which owns the inbox.', owner::regrole);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF names IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use consumer, operator, monitor, backup, replication or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;
	IF has_schema_privilege(home, 'USAGE WITH GRANT OPTION') THEN
		EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', home, role);
	ELSIF NOT has_schema_privilege(role, home, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied to grant USAGE on schema %s', home),
			HINT = 'Have the schema''s owner grant it first.';
	END IF;
	names := ARRAY(SELECT 'idem_' || unnest(names));
	FOR privilege IN
		SELECT 'EXECUTE ON ROUTINE ' || oid::regprocedure FROM pg_proc
		WHERE (pronamespace, proowner) = (home, owner) AND proname = ANY (names)
		UNION ALL
		SELECT 'SELECT ON ' || oid::regclass FROM pg_class
		WHERE (relnamespace, relowner) = (home, owner) AND relname = ANY (names)
	LOOP
		EXECUTE format('GRANT %s TO %I', privilege, role);
	END LOOP;
END $$;
