--
-- Two releases call themselves 1.0.  The files 1*_early_*.sql convert the
-- earlier layout, which has no idem_kept, to that of idem_inbox--1.0.sql.
--
-- Some functions and views have to be dropped and created again.  This step
-- saves their privileges and detaches what users built on them.  The following
-- steps run only if it has created pg_temp.idem_saved_privilege.
--
DO $early$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	dependent record;
BEGIN
	IF EXISTS (
		SELECT FROM pg_catalog.pg_extension
		WHERE extname OPERATOR(pg_catalog.=) 'idem_inbox'
		  AND pg_catalog.to_regclass('idem_kept')::pg_catalog.oid
			  OPERATOR(pg_catalog.=) ANY (extconfig))
	THEN
		RETURN;
	END IF;

	-- Dependent objects follow a rename.
	ALTER FUNCTION idem_complete(jsonb) RENAME TO idem_finish;
	ALTER VIEW idem_generation RENAME COLUMN "table" TO relation;

	SET LOCAL search_path = pg_catalog, pg_temp;

	CREATE PROCEDURE pg_temp.idem_execute_outside_extension(command text)
		AS 'MODULE_PATHNAME' LANGUAGE C;

	-- The extension's routines and relations, and the relations' columns.
	CREATE TEMP VIEW idem_member AS
		SELECT o.*
		FROM (SELECT tableoid, oid, proname, ''::name, 'ROUTINE ' || oid::regprocedure,
					 proowner, COALESCE(proacl, acldefault('f', proowner))
			  FROM pg_proc
			  UNION ALL
			  SELECT tableoid, oid, relname, '', 'TABLE ' || oid::regclass,
					 relowner, COALESCE(relacl, acldefault('r', relowner))
			  FROM pg_class WHERE relpersistence <> 't'
			  UNION ALL
			  SELECT c.tableoid, c.oid, relname, attname,
					 'TABLE ' || c.oid::regclass, relowner, attacl
			  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
			  WHERE relpersistence <> 't' AND NOT attisdropped
			 ) o(classid, objid, name, attname, target, owner, acl)
			 JOIN pg_depend d USING (classid, objid)
			 JOIN pg_extension e ON e.oid = d.refobjid
		WHERE d.deptype = 'e' AND e.extname = 'idem_inbox';

	CREATE TEMP TABLE idem_saved_privilege AS
		SELECT * FROM pg_temp.idem_member
		WHERE name IN ('idem_claim', 'idem_claim_many', 'idem_begin',
					   'idem_complete', 'idem_seen', 'idem_status', 'idem_result',
					   'idem_extend', 'idem_takeover', 'idem_abandon',
					   'idem_resolve', 'idem_forget', 'idem_import',
					   'idem_register', 'idem_failing_rows',
					   'idem_inbox', 'idem_attention', 'idem_failing',
					   'idem_ring', 'idem_quarantine', 'idem_resolution');

	-- Dependent views and SQL functions get an empty body for now, so they
	-- keep their OID, privileges and own dependents.  Callers of a function
	-- whose result changes stay attached and make the update fail.
	CREATE TEMP TABLE idem_saved_dependent AS
		WITH dependency AS (
			SELECT d.classid, d.objid
			FROM pg_depend d
				 JOIN pg_temp.idem_saved_privilege s
				   ON (s.classid, s.objid) = (d.refclassid, d.refobjid)
			GROUP BY d.classid, d.objid
			HAVING NOT bool_or(s.name IN ('idem_begin', 'idem_failing_rows'))
		)
		SELECT head || 'SELECT ' || COALESCE(nulls, '') AS detach,
			   head || query AS attach,
			   format('%s SELECT %s FROM (%s) v', head, casts, query) AS attach_with_casts
		FROM dependency d
			 JOIN pg_rewrite r ON (r.tableoid, r.oid) = (d.classid, d.objid)
			 JOIN pg_class v ON v.oid = r.ev_class,
			 format('CREATE OR REPLACE VIEW %s %s AS ', v.oid::regclass,
					'WITH (' || array_to_string(v.reloptions, ', ') || ')') head,
			 rtrim(pg_get_viewdef(v.oid), ';') query,
			 LATERAL (
				SELECT string_agg(format('NULL::%s AS %I', type, attname), ', ' ORDER BY attnum),
					   string_agg(format('%2$I::%1$s AS %2$I', type, attname), ', ' ORDER BY attnum)
				FROM pg_attribute,
					 concat(format_type(atttypid, atttypmod),
							' COLLATE ' || NULLIF(attcollation, 0)::regcollation) type
				WHERE attrelid = v.oid) c(nulls, casts)
		WHERE v.relkind = 'v' AND r.ev_type = '1'
		  AND (v.tableoid, v.oid) NOT IN (SELECT classid, objid FROM pg_temp.idem_saved_privilege)
		UNION ALL
		SELECT format('CREATE OR REPLACE %s %s.%I(%s) %s LANGUAGE sql AS %L',
					  CASE p.prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END,
					  p.pronamespace::regnamespace, p.proname,
					  pg_get_function_arguments(p.oid),
					  'RETURNS ' || pg_get_function_result(p.oid), ''),
			   pg_get_functiondef(p.oid), NULL
		FROM dependency d JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		WHERE p.prosqlbody IS NOT NULL;

	FOR dependent IN SELECT * FROM pg_temp.idem_saved_dependent LOOP
		CALL pg_temp.idem_execute_outside_extension(dependent.detach);
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$early$;

