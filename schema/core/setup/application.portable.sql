---- Who has the kind "application"; idem_grant() explains how that is stored
--
-- The fast paths call these functions, so every name is schema-qualified.

-- This is much cheaper than a query, but also counts a privilege on the whole table.  With a RETURN
-- body, it would depend on idem_setup().
CREATE OR REPLACE FUNCTION @schema@._idem_has_application_privileges(role name) RETURNS bool LANGUAGE sql STABLE AS $$
	SELECT (pg_catalog.has_column_privilege(role, '@schema@.idem_consumer'::pg_catalog.regclass, 'owner', 'REFERENCES') AND
			pg_catalog.has_function_privilege(role,
				'@schema@.idem_setup(pg_catalog.text[], pg_catalog.name, pg_catalog.bool)'::pg_catalog.regprocedure,
				'EXECUTE')) IS TRUE
$$;

-- Whether the caller has that kind.
CREATE OR REPLACE FUNCTION @schema@._idem_acts_for_all() RETURNS bool LANGUAGE plpgsql STABLE AS $$
DECLARE
	caller pg_catalog.name := @schema@._idem_caller();
BEGIN
	IF pg_catalog.has_table_privilege(caller, '@schema@.idem_consumer'::pg_catalog.regclass, 'REFERENCES') THEN
		PERFORM FROM pg_catalog.pg_attribute c, pg_catalog.aclexplode(c.attacl) a
		WHERE c.attrelid OPERATOR(pg_catalog.=) '@schema@.idem_consumer'::pg_catalog.regclass
		  AND c.attname OPERATOR(pg_catalog.=) 'owner' AND a.privilege_type OPERATOR(pg_catalog.=) 'REFERENCES'
		  AND (a.grantee OPERATOR(pg_catalog.=) 0 OR pg_catalog.pg_has_role(caller, a.grantee, 'USAGE'));
		IF NOT FOUND THEN
			RETURN false;
		END IF;
	END IF;
	RETURN @schema@._idem_has_application_privileges(caller);
END $$;
