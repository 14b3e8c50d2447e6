---- This edition's part of grants.shared.sql

-- The routines and relations on which roles can have grants.
CREATE OR REPLACE FUNCTION @schema@._idem_members()
RETURNS TABLE (id oid, name text, privilege text, object text, owner oid, acl aclitem[], is_stored bool)
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT m.id, m.name::text COLLATE "default", m.privilege, m.object, m.owner, m.acl, m.is_stored
	FROM (SELECT oid, proname, 'EXECUTE', 'ROUTINE ' || oid::regprocedure, proowner, proacl, false
		  FROM pg_proc WHERE pronamespace = '@schema@'::regnamespace
		  UNION ALL
		  SELECT oid, relname, 'SELECT', oid::regclass::text, relowner, relacl,
				 oid = ANY (@schema@._idem_tables()) OR relname = 'idem_consumer_consumer_id_seq'
		  FROM pg_class WHERE relnamespace = '@schema@'::regnamespace AND relkind IN ('r', 'v', 'S')
		 ) m(id, name, privilege, object, owner, acl, is_stored)
	WHERE starts_with(m.name, 'idem_') AND (m.owner = @owner@ OR m.is_stored);
END $$;
