-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE" to load this file. \quit

-- This is only a step towards version 1.16, whose script adds the shared functions and views,
-- the functions' comments and the missing grants.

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
	WHERE proname = ANY ('{idem_error_text, idem_body_text, idem_cause, idem_grant, idem_reset, idem_age, idem_use_citus, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.8: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Lock all tables and views before changing any.  Other sessions take their locks in
-- no fixed order, so locking one at a time could deadlock.  Instead, wait (subject to
-- lock_timeout) only while holding nothing.  If another relation is then busy,
-- release all and wait for that.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
	busy pg_catalog.oid := 0;
	holding pg_catalog.bool;
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	LOOP
		holding := false;
		BEGIN
			FOR member IN
				SELECT c.oid::regclass, c.relkind, c.relowner::regrole
				FROM pg_class c
					 JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
					 JOIN pg_extension e ON e.oid = d.refobjid
				WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
				  AND c.relkind IN ('r', 'v')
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
								   ELSE 'LOCK TABLE %s'
							   END, member.oid, member.relowner);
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

-- The update from this version runs code of the database; see src/legacy/old_updates.c.
CREATE PROCEDURE idem_check_update() AS 'MODULE_PATHNAME' LANGUAGE C;
CALL idem_check_update();
DROP PROCEDURE idem_check_update();

CREATE OR REPLACE VIEW idem_inbox_private._idem_consumer AS
SELECT consumer_id, name, first_delay, longest_delay, give_up_after, owner FROM idem_consumer;

--
-- Claims look for a missing segment only if idem_ring.packed_records disagrees with the
-- segments.  Before 1.7, maintenance stored that sum even if one was missing.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	is_damaged pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	-- Claims are waiting, so read only one block of each segment.
	EXECUTE format($q$
		WITH RECURSIVE used(id) AS (
			SELECT min(segment_id) FROM %1$s.idem_history_block
			UNION ALL
			SELECT (SELECT min(segment_id) FROM %1$s.idem_history_block WHERE segment_id > used.id)
			FROM used WHERE used.id IS NOT NULL
		)
		SELECT EXISTS (SELECT id FROM used WHERE id IS NOT NULL
					   EXCEPT SELECT segment_id FROM %1$s.idem_history_segment)$q$, home)
	INTO is_damaged;

	IF is_damaged THEN
		-- Assigning to "current" fires the trigger that makes open sessions check again.
		EXECUTE format('UPDATE %s.idem_ring SET packed_records = NULL, current = current WHERE only_row', home);
		RAISE WARNING 'a segment of the inbox''s history is missing, so claims will be refused'
		USING DETAIL = 'Its messages would be processed again if they were redelivered.',
			  HINT = format('Restore the inbox from a complete backup, or accept the loss with SELECT %s.idem_accept_load().', home);
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

CREATE OR REPLACE FUNCTION idem_text(bytes bytea) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C STABLE STRICT PARALLEL UNSAFE;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_age_state(age interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			due_in = CASE WHEN packing_table IS NULL THEN due_in ELSE due_in - $1 END,
			turned_at = ARRAY(
				SELECT t - $1
				FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])
		WHERE only_row$q$, home)
	USING age;
END
$$;

CREATE OR REPLACE FUNCTION idem_health_privileges()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH writer AS (
		SELECT COALESCE(quote_ident(r.rolname), 'PUBLIC') AS grantee,
			   CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind,
			   string_agg(DISTINCT a.privilege_type, ', ') AS privileges,
			   string_agg(DISTINCT c.oid::regclass::text, ', ') AS relations
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig),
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
	SELECT * FROM idem_inbox_private._idem_health_owners('a superuser')
$$;
