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
	WHERE proname = ANY ('{idem_inbox_private._idem_log_effect, idem_error_text, idem_body_text, idem_cause, idem_grant, idem_setup, idem_reset, idem_age, idem_health, idem_use_citus, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.9: %s', conflicts),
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

ALTER TABLE idem_resolution ADD entry text;

COMMENT ON TABLE idem_resolution IS
'operators'' decisions, such as replays, dismissals and corrections, by whom and when; kept for twice idem_inbox.retention';
COMMENT ON COLUMN idem_resolution.entry IS
'what was decided on: letter, mismatch, unsent, attempt or consumer; effect marks the key of an effect whose message was deleted';

CREATE FUNCTION idem_inbox_private._idem_log_effect(c int4, record_id text) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_log_effect' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE OR REPLACE FUNCTION idem_health_ring()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	incomplete bool;
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT 'error', 'The inbox is only partly restored: ' || problem || '. ' || hint, $1
		FROM %s.idem_load_problem() WHERE problem IS NOT NULL$q$, home)
	USING format('SELECT %s.idem_accept_load(); -- only if the restore cannot be repeated: messages may be processed twice', home);

	-- Grants made for version 1.1 lack this function.
	IF NOT FOUND AND has_function_privilege(home || '.idem_load_warning()', 'EXECUTE') THEN
		RETURN QUERY EXECUTE format($q$
			SELECT 'warning', 'A restore may have failed: ' || warning || '.', $1
			FROM %s.idem_load_warning() warning WHERE warning IS NOT NULL$q$, home)
		USING format('SELECT %s.idem_accept_load(); -- only if the restore cannot be repeated', home);
	END IF;

	RETURN QUERY
		SELECT 'warning',
			   format('Subscription %I copies part of the inbox, but not %s.', min(s.subname),
					  string_agg(c.relname, ', ' ORDER BY c.relname) FILTER (WHERE r.srrelid IS NULL)),
			   format('ALTER SUBSCRIPTION %I REFRESH PUBLICATION; -- after adding them on the publisher',
					  min(s.subname))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 LEFT JOIN (pg_subscription_rel r
						JOIN pg_subscription s ON s.oid = r.srsubid
						JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database())
			   ON r.srrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		HAVING count(r.srrelid) NOT IN (0, count(*));
	incomplete := FOUND;

	RETURN QUERY
		SELECT 'warning',
			   format('Subscription %I has not finished copying %s. Do not cut over yet.', s.subname,
					  string_agg(c.relname, ', ' ORDER BY c.relname)),
			   'SELECT * FROM pg_stat_subscription_stats; -- if the copy fails, see the log; '
			   'on the publisher, the role needs idem_grant(role, ''replication'')'
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 JOIN pg_subscription_rel r ON r.srrelid = c.oid AND r.srsubstate NOT IN ('s', 'r')
			 JOIN pg_subscription s ON s.oid = r.srsubid
			 JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
		WHERE e.extname = 'idem_inbox'
		GROUP BY s.subname;
	IF FOUND OR incomplete OR NOT EXISTS (SELECT FROM pg_subscription_rel) THEN
		RETURN;
	END IF;

	-- Each step of the publisher replaces the state, but not what was packed here.  The
	-- segments cannot be counted if their table was rewritten after the snapshot.
	RETURN QUERY EXECUTE format($q$
		SELECT 'error',
			   format('This subscriber has %%s packed records, but its publisher has %%s. Maintenance may have run here before the subscription began.',
					  here, there),
			   '-- Do not cut over. Seed the subscriber again, with idem_inbox.worker off until it has subscribed.'
		FROM (SELECT COALESCE(max(rows_estimate) FILTER (WHERE role = 'previous'), 0), max(publisher_records)
			  FROM %s.idem_generation) packed(here, there)
		WHERE here <> there
		  AND (SELECT relfilenode = pg_relation_filenode(oid) FROM pg_class
			   WHERE relname = 'idem_history_segment' AND relnamespace = $1)$q$, home)
	USING home;
END
$$;
