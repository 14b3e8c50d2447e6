--
-- The checks of idem_health() that examine the system catalogs.  extconfig
-- lists all of the extension's tables and sequences.  A check that is SECURITY
-- DEFINER calls one of catalog.shared.sql.
--
CREATE FUNCTION idem_index_rows(
	OUT relation regclass, OUT name text, OUT required bool, OUT statement text,
	OUT redefined bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C STABLE PARALLEL SAFE ROWS 20;
COMMENT ON FUNCTION idem_index_rows() IS
'internal: for idem_health(), the indexes that should exist, and the statements that create them';
REVOKE ALL ON FUNCTION idem_index_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_index_rows() TO pg_monitor;

CREATE FUNCTION idem_health_indexes()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT CASE WHEN x.required THEN 'error' ELSE 'warning' END,
			   'Index ' || x.name || CASE WHEN i.indexrelid IS NULL THEN ' is missing.'
										  WHEN x.redefined THEN ' has the wrong definition.'
										  ELSE ' is not valid.' END,
			   CASE WHEN i.indexrelid IS NULL THEN x.statement
					WHEN x.redefined THEN
						'BEGIN; ' ||
						COALESCE('ALTER TABLE ' || x.relation || ' DROP CONSTRAINT ' || quote_ident(k.conname),
								 'DROP INDEX ' || i.indexrelid::regclass) ||
						'; ' || x.statement || ' COMMIT;'
					ELSE 'REINDEX INDEX ' || i.indexrelid::regclass || ';' END
		FROM %s.idem_index_rows() x
			 LEFT JOIN pg_class c ON c.relname = x.name::name AND c.relnamespace = $1
			 LEFT JOIN pg_index i ON i.indexrelid = c.oid AND i.indrelid = x.relation
			 LEFT JOIN pg_constraint k ON k.conrelid = i.indrelid AND k.conindid = i.indexrelid
									  AND k.contype <> 'f'
		WHERE i.indisvalid IS NOT TRUE OR x.redefined$q$, home)
	USING home;

	RETURN QUERY
		SELECT 'warning',
			   format('Index %I is left over from a failed REINDEX CONCURRENTLY.', c.relname),
			   format('DROP INDEX CONCURRENTLY %s;', c.oid::regclass)
		FROM pg_extension e
			 JOIN pg_index i ON i.indrelid = ANY (e.extconfig)
			 JOIN pg_class c ON c.oid = i.indexrelid
		WHERE e.extname = 'idem_inbox' AND NOT i.indisvalid AND c.relname ~ '_cc(new|old)[0-9]*$'
		  AND NOT EXISTS (SELECT FROM pg_stat_progress_create_index p
						  WHERE p.datname = current_database() AND p.relid = i.indrelid);
END
$$;
COMMENT ON FUNCTION idem_health_indexes() IS
'internal: for idem_health(), missing, invalid and redefined indexes';
REVOKE ALL ON FUNCTION idem_health_indexes() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_indexes() TO pg_monitor;

CREATE FUNCTION idem_health_triggers()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	lender oid;
BEGIN
	-- The roles whose privileges are borrowed, which are normally the same.
	FOR lender IN
		SELECT role FROM pg_extension e JOIN pg_class c ON c.relname = 'idem_consumer' AND c.relnamespace = e.extnamespace,
			 unnest(ARRAY[e.extowner, c.relowner, quote_ident(current_user)::regrole::oid]) WITH ORDINALITY r(role, place)
		WHERE e.extname = 'idem_inbox' GROUP BY role ORDER BY min(place)
	LOOP
		-- Not in a private function, which may be one of these objects.
		RETURN QUERY
		SELECT 'error',
			   format('The %s %s%s. Maintenance and the calls that act as the owner refuse to use it.', min(h.object), h.reason,
					  ' (and ' || nullif(count(DISTINCT h.object) - 1, 0)::text || ' more)'),
			   string_agg(DISTINCT h.statement, chr(10))
		FROM idem_inbox_private._idem_hazards(lender) h GROUP BY h.reason;
		IF FOUND THEN
			RETURN;
		END IF;
	END LOOP;

	RETURN QUERY SELECT * FROM idem_inbox_private._idem_trigger_findings();
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_foreign_key_findings();
END
$$;
COMMENT ON FUNCTION idem_health_triggers() IS
'internal: for idem_health(), code that another role controls, triggers that are missing or disabled, or that pg_restore --disable-triggers has reset, and harmful foreign keys';
REVOKE ALL ON FUNCTION idem_health_triggers() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_triggers() TO pg_monitor;

CREATE FUNCTION idem_health_publications()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_health_publishing();
END
$$;
COMMENT ON FUNCTION idem_health_publications() IS
'internal: for idem_health(), publications that contain only part of the inbox, or a table without a replica identity';
REVOKE ALL ON FUNCTION idem_health_publications() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_publications() TO pg_monitor;

-- The roles that have been granted write access, also through the private views.  The installation warns of them too.
CREATE FUNCTION idem_inbox_private._idem_writer_findings()
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE sql
AS $$
	WITH writer AS (
		SELECT COALESCE(quote_ident(r.rolname), 'PUBLIC') AS grantee,
			   CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind,
			   string_agg(DISTINCT a.privilege_type, ', ') AS privileges,
			   string_agg(DISTINCT c.oid::regclass::text, ', ') AS relations
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) OR c.relnamespace = 'idem_inbox_private'::regnamespace,
			 LATERAL (SELECT c.relacl
					  UNION ALL
					  SELECT attacl FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped) acl(items),
			 aclexplode(acl.items) a
			 LEFT JOIN pg_roles r ON r.oid = a.grantee
		WHERE e.extname = 'idem_inbox' AND a.grantee <> c.relowner
		  AND a.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'TRIGGER', 'USAGE')
		GROUP BY 1, 2
	)
	SELECT 'warning', format('Role %s may write to %s.', grantee, relations),
		   format('REVOKE %s ON %s %s FROM %s CASCADE;', privileges, kind, relations, grantee)
	FROM writer
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_writer_findings() FROM PUBLIC;

CREATE FUNCTION idem_health_privileges()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	RETURN QUERY
	SELECT * FROM idem_inbox_private._idem_writer_findings()
	UNION ALL
	SELECT 'warning', format('Role %I may write to all tables through pg_write_all_data.', r.rolname),
		   format('REVOKE pg_write_all_data FROM %I;', r.rolname)
	FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member
	WHERE m.roleid = 'pg_write_all_data'::regrole AND NOT r.rolsuper
	UNION ALL
	SELECT 'warning',
		   format('Row security is enabled on %s, so pg_dump fails or omits rows unless its role bypasses it.',
				  string_agg(c.relname, ', ' ORDER BY c.relname)),
		   string_agg(format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY;', c.oid::regclass), E'\n' ORDER BY c.relname)
	FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
	WHERE e.extname = 'idem_inbox' AND c.relrowsecurity
	HAVING count(*) > 0
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_health_grants()
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_health_owners('a superuser');
END
$$;
COMMENT ON FUNCTION idem_health_privileges() IS
'internal: for idem_health(), roles that may write the tables directly or lack a newer object, missing owners of consumers, and row security';
REVOKE ALL ON FUNCTION idem_health_privileges() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_privileges() TO pg_monitor;

-- idem_id is a domain, so its operators are candidates for every string.  They
-- compete with the operator that an implicit cast would otherwise select.
CREATE FUNCTION idem_health_casts()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH path(role, setting) AS (
		SELECT 0::oid, 'public'
		UNION ALL
		SELECT to_regrole(quote_ident(session_user)), reset_val
		FROM pg_settings WHERE name = 'search_path'
		UNION ALL
		SELECT s.setrole, substring(item FROM '^search_path=(.*)')
		FROM pg_db_role_setting s, unnest(s.setconfig) item
		WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
	), searched AS (
		SELECT COALESCE(replace(m[1], '""', '"'), lower(m[2])) AS schema
		FROM path LEFT JOIN pg_roles r ON r.oid = path.role,
			 regexp_matches(path.setting, '"((?:[^"]|"")*)"|([^[:space:],"]+)', 'g') m
		-- A monitoring role runs none of the application's queries.
		WHERE r.oid IS NULL OR r.rolsuper OR NOT pg_has_role(r.oid, 'pg_monitor', 'USAGE')
	), conflict AS (
		SELECT format('%s to %s', c.castsource::regtype, c.casttarget::regtype) AS description, t.operand
		FROM pg_cast c,
			 (VALUES ('uuid'::regtype, '{uuid}'::regtype[]),
					 ('int8', '{int2,int4,int8,numeric,float4,float8}')) t(operand, comparable),
			 unnest('{text,varchar,bpchar}'::regtype[]) string
		WHERE c.castcontext = 'i'
		  AND (c.castsource = string AND c.casttarget = ANY (t.comparable) OR
			   c.castsource = t.operand AND c.casttarget = string)
	)
	SELECT 'warning',
		   format('With an implicit cast from %s, comparisons can fail with "operator is not unique" while schema %I is in the search_path.',
				  string_agg(DISTINCT c.description, ' or '), n.nspname),
		   E'CREATE SCHEMA IF NOT EXISTS idem_operators;\n' ||
		   string_agg(DISTINCT format('ALTER OPERATOR %s SET SCHEMA idem_operators;', o.oid::regoperator), E'\n')
	FROM pg_extension e
		 JOIN pg_type id ON id.typnamespace = e.extnamespace AND id.typname = 'idem_id'
		 JOIN pg_operator o ON o.oprname IN ('=', '<>') AND id.oid IN (o.oprleft, o.oprright)
		 JOIN pg_namespace n ON n.oid = o.oprnamespace
		 JOIN conflict c ON c.operand IN (o.oprleft, o.oprright)
	WHERE e.extname = 'idem_inbox' AND n.nspname IN (SELECT schema FROM searched)
	GROUP BY n.nspname
$$;
COMMENT ON FUNCTION idem_health_casts() IS
'internal: for idem_health(), implicit casts that conflict with the operators on idem_id';
REVOKE ALL ON FUNCTION idem_health_casts() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_casts() TO pg_monitor;

CREATE FUNCTION idem_health_persistence()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	RETURN QUERY
	SELECT * FROM idem_inbox_private._idem_health_persistence()
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_column_findings()
	UNION ALL
	SELECT 'error',
		   format('Table %I uses the access method %I, but the extension supports only heap.', c.relname, a.amname),
		   format('ALTER TABLE %s SET ACCESS METHOD heap;', c.oid::regclass)
	FROM pg_class c JOIN pg_am a ON a.oid = c.relam
	WHERE c.oid = ANY (idem_inbox_private._idem_tables()) AND c.relkind = 'r' AND a.amname <> 'heap';
END
$$;
COMMENT ON FUNCTION idem_health_persistence() IS
'internal: for idem_health(), unlogged tables and sequences, added columns, and access methods other than heap';
REVOKE ALL ON FUNCTION idem_health_persistence() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_persistence() TO pg_monitor;
