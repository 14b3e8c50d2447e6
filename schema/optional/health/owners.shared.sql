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
