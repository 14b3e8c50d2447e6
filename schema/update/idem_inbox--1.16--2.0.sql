-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '2.0'" to load this file. \quit

-- make joins the files in update/2.0 into this script; see update/assemble.awk.

--
-- The files of idem_inbox_compat are gone, so a dump that names it could not be restored.
--
DO $$
BEGIN
	IF EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname OPERATOR(pg_catalog.=) 'idem_inbox_compat') THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'extension "idem_inbox_compat" is no longer supported',
			HINT = 'Change the programs that use schema idem_compat, run DROP EXTENSION idem_inbox_compat, and repeat the update.';
	END IF;
END
$$;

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
	WHERE proname = ANY ('{idem_inbox_private._idem_retention, idem_inbox_private._idem_min_retention, idem_inbox_private._idem_retention_setting_rows, idem_inbox_private._idem_retention_settings, idem_inbox_private._idem_replace_stated_retention, idem_inbox_private._idem_replace_min_retention, idem_inbox_private._idem_store_retention, idem_inbox_private._idem_setting_findings, idem_inbox_private._idem_require_own_code, idem_inbox_private._idem_require_own_tables, idem_inbox_private._idem_hazards, idem_inbox_private._idem_is_preloaded, idem_inbox_private._idem_last_error_cause, idem_inbox_private._idem_pause_finding, idem_inbox_private._idem_worker_is_declined, idem_inbox_private._idem_describe_last_run, idem_inbox_private._idem_remove_additions, idem_inbox_private._idem_explain_absence, idem_inbox_private._idem_overdue_finding, idem_inbox_private._idem_unused_space_finding, idem_inbox_private._idem_writer_findings, idem_set_min_retention, idem_grant, idem_setup, idem_reset, idem_age, idem_health, idem_use_citus, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 2.0: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Lock the relations in "modes", or else all tables and views, before changing
-- anything.  Other sessions take their locks in no fixed order, so locking one at
-- a time could deadlock, and a claim might be the victim.  Instead, wait (subject
-- to lock_timeout) only while holding nothing.  If another relation is then busy,
-- release all and wait for that.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
	modes pg_catalog.jsonb := '{"idem_generation": "ACCESS EXCLUSIVE", "idem_consumer": "SHARE UPDATE EXCLUSIVE", "idem_manifest": "SHARE UPDATE EXCLUSIVE", "idem_resolution": "SHARE UPDATE EXCLUSIVE", "idem_ring": "SHARE UPDATE EXCLUSIVE", "idem_causes": "ACCESS EXCLUSIVE"}';
	busy pg_catalog.oid := 0;
	holding pg_catalog.bool;
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	LOOP
		holding := false;
		BEGIN
			FOR member IN
				SELECT c.oid::regclass, c.relkind, c.relowner::regrole,
					   coalesce(modes ->> c.relname, 'ACCESS EXCLUSIVE') AS mode
				FROM pg_class c
					 JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
					 JOIN pg_extension e ON e.oid = d.refobjid
				WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
				  AND c.relkind IN ('r', 'v') AND (modes = '{}' OR modes ? c.relname)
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
								   ELSE 'LOCK TABLE %s IN %3$s MODE'
							   END, member.oid, member.relowner, member.mode);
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

--
-- An owner that is no longer a superuser can have changed any function.  So an update
-- calls only those that it has just replaced, and writes no table.
--
CREATE OR REPLACE FUNCTION idem_inbox_private._idem_members()
	RETURNS TABLE (id oid, name text, privilege text, object text, owner oid, acl aclitem[],
				   is_stored bool)
	LANGUAGE sql STABLE
AS $$
	SELECT d.objid, COALESCE(p.proname, c.relname)::text,
		   CASE WHEN c.oid IS NULL THEN 'EXECUTE' ELSE 'SELECT' END,
		   COALESCE('ROUTINE ' || p.oid::regprocedure, c.oid::regclass::text),
		   COALESCE(p.proowner, c.relowner), COALESCE(p.proacl, c.relacl), c.oid = ANY (e.extconfig)
	FROM pg_extension e
		 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
		 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
	WHERE e.extname = 'idem_inbox' AND starts_with(COALESCE(p.proname, c.relname), 'idem_')
$$;


--
-- The tables get only comments, which make no consumer wait.  This step must follow
-- update/every/05_locks.sql, because a comment locks its table.
--

COMMENT ON TABLE idem_consumer IS
'consumers, numbered, with their policies; edit with idem_register() or plain SQL';
COMMENT ON COLUMN idem_consumer.retention IS
'how long records are kept if longer than the database''s retention';
COMMENT ON COLUMN idem_consumer.lease IS
'lease of a two-phase attempt that names none; NULL: the setting idem_inbox.lease';
COMMENT ON COLUMN idem_consumer.owner IS
'the role whose members may act for this consumer, by name';
COMMENT ON COLUMN idem_consumer.renew IS
'whether a record''s retention restarts when a duplicate is delivered';
COMMENT ON COLUMN idem_consumer.created_at IS
'infinity: idem_unregister() is about to delete the consumer';
COMMENT ON COLUMN idem_consumer.tracked_since IS
'when version 1.1 or later first stored this row';
COMMENT ON COLUMN idem_consumer.first_delay IS
'with longest_delay and give_up_after, the schedule of idem_set_schedule(); NULL: the default';

COMMENT ON TABLE idem_manifest IS
'the name, id and retention of each consumer, and the retention of the inbox; shows whether a load agrees with idem_consumer. Written by the extension';
COMMENT ON COLUMN idem_manifest.kind IS
'state, or removed for a consumer that is gone but has left rows; min_retention; misdating, for a system clock that was behind; other kinds are ignored';
COMMENT ON COLUMN idem_manifest.stamp IS
'unused; older dumps have this column';
COMMENT ON COLUMN idem_manifest.row_count IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.hops IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.adopted IS
'unused; dumps of version 1.1 have this column';

COMMENT ON TABLE idem_resolution IS
'operators'' decisions, such as replays, dismissals and corrections, by whom and when; kept for twice the retention';
COMMENT ON COLUMN idem_resolution.entry IS
'what was decided on: letter, mismatch, unsent, attempt or consumer; effect marks the key of an effect whose message was deleted';

COMMENT ON TABLE idem_ring IS
'the state of maintenance, one row; every change of history updates it';
COMMENT ON COLUMN idem_ring.counted_at IS
'when maintenance last ran';
COMMENT ON COLUMN idem_ring.skipped IS
'how far the inbox''s clock is behind the system clock';
COMMENT ON COLUMN idem_ring.turned_at IS
'moments at which time had been skipped, and in turned_skipped how much by then';
COMMENT ON COLUMN idem_ring.current_age IS
'time counted since the inbox was last empty; no record counts as older';
COMMENT ON COLUMN idem_ring.previous_age IS
'time counted since history was last vacuumed and settled entries trimmed';
COMMENT ON COLUMN idem_ring.packing_table IS
'the table that is being packed: 1 to 3 for a generation, 4 for idem_kept, 5 for idem_record';
COMMENT ON COLUMN idem_ring.packing_block IS
'the block of that table at which packing continues';
COMMENT ON COLUMN idem_ring.vacuum_after IS
'the first transaction whose deleted rows have yet to be vacuumed';
COMMENT ON COLUMN idem_ring.due_in IS
'time from the last run to the next step; negative while that is overdue';
COMMENT ON COLUMN idem_ring.configured_retention IS
'what idem_set_retention() stored';
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only idem_set_retention() shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
COMMENT ON COLUMN idem_ring.last_segment_id IS
'the highest id that a segment or group has had';
COMMENT ON COLUMN idem_ring.packed_records IS
'how many records history had when this row was written; a subscriber compares it with its own';

--
-- The retention is the longest one that anything states.  No data changes: since version 1.1 each
-- step has stored what it applied, and the next one stores a longer idem_inbox.retention.
--
DROP FUNCTION idem_inbox_private._idem_ignored_retention(), idem_inbox_private._idem_held_retention(),
	idem_inbox_private._idem_retention_in_force(), idem_inbox_private._idem_retention_overrides(),
	idem_inbox_private._idem_retention_advice(record), idem_inbox_private._idem_retention_summary(record, record),
	idem_inbox_private._idem_shorter_retention_finding(record, record),
	idem_inbox_private._idem_worker_retention_finding(record, record),
	idem_inbox_private._idem_invalid_retention_findings(record), idem_inbox_private._idem_stored_settings(),
	idem_inbox_private._idem_setting_findings(text), idem_inbox_private._idem_describe_retention();

CREATE FUNCTION idem_inbox_private._idem_retention() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_show_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_min_retention() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_show_min_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_min_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_setting_rows(OUT retention interval, OUT role oid, OUT database oid)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'idem_retention_setting_rows' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_setting_rows() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_settings()
	RETURNS TABLE (retention interval, description text, removal text) LANGUAGE plpgsql
AS $$
DECLARE
	stored record;
	own record;
	source text;
BEGIN
	FOR stored IN SELECT * FROM idem_inbox_private._idem_retention_setting_rows() LOOP
		IF stored.role IS NULL THEN
			SELECT s.source, s.sourcefile, s.sourceline INTO own FROM pg_settings s WHERE s.name = 'idem_inbox.retention';
			source := COALESCE('in line ' || own.sourceline || ' of ' || own.sourcefile, format('(source: %s)', own.source));
			removal := CASE
				WHEN own.source = 'session' THEN 'RESET idem_inbox.retention;'
				WHEN own.sourcefile LIKE '%/postgresql.auto.conf' THEN
					E'ALTER SYSTEM RESET idem_inbox.retention;\nSELECT pg_reload_conf();'
				WHEN own.source = 'configuration file' THEN 'SELECT pg_reload_conf(); -- after you have removed that line'
				ELSE '-- Remove that option of the connection, or of the server''s command line.' END;
		ELSIF stored.role = 0 AND stored.database <> 0 THEN
			source := format('for database %I', current_database());
			removal := format('ALTER DATABASE %I RESET idem_inbox.retention;', current_database());
		ELSE
			source := 'for ' || COALESCE('role ' || NULLIF(stored.role, 0)::regrole, 'all roles');
			removal := 'ALTER ROLE ' || COALESCE(NULLIF(stored.role, 0)::regrole::text, 'ALL');
			IF stored.database <> 0 THEN
				source := format('%s in database %I', source, current_database());
				removal := format('%s IN DATABASE %I', removal, current_database());
			END IF;
			removal := removal || ' RESET idem_inbox.retention;';
		END IF;
		retention := stored.retention;
		description := format('The obsolete setting idem_inbox.retention is %s %s.', retention, source);
		RETURN NEXT;
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_settings() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_replace_stated_retention(retention interval) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_replace_stated_retention' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_replace_stated_retention(interval) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_replace_min_retention(minimum interval) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_replace_min_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_replace_min_retention(interval) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_store_retention(retention interval) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format($q$
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring SET configured_retention = $1, retention = CASE WHEN retention > $1 THEN $1 ELSE retention END
		WHERE only_row$q$,
		(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox'))
	USING retention;
	-- An inserted row replaces the state.
	PERFORM idem_inbox_private._idem_check_not_rewritten('{idem_ring}');
	PERFORM idem_inbox_private._idem_replace_stated_retention(retention);
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_store_retention(interval) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_setting_findings()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	entry record;
	alter_role text;
	in_database text;
BEGIN
	status := 'warning';
	FOR entry IN
		SELECT s.setrole, s.setdatabase, m[1] AS name, m[2] AS value, lower_name,
			   -- Without preloading, these two are not defined.
			   CASE WHEN lower_name IN ('idem_inbox.max_consumers', 'idem_inbox.max_failing') THEN 'postmaster'
					ELSE p.context END AS context
		FROM pg_db_role_setting s
			 CROSS JOIN unnest(s.setconfig) item
			 CROSS JOIN regexp_matches(item, '^(idem_inbox[.][^=]*)=(.*)', 'i') m
			 CROSS JOIN lower(m[1] COLLATE "C") lower_name
			 LEFT JOIN pg_settings p ON p.name = lower_name
		WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		  AND NOT idem_inbox_private._idem_is_valid_setting(m[1], m[2])
	LOOP
		detail := format('The setting %s = %L is not valid, and is ignored.', entry.name, entry.value);
		alter_role := 'ALTER ROLE ' || COALESCE(NULLIF(entry.setrole, 0)::regrole::text, 'ALL');
		in_database := CASE WHEN entry.setdatabase <> 0 THEN ' IN DATABASE ' || quote_ident(current_database()) END;
		IF entry.context IN ('sighup', 'postmaster') THEN
			detail := format('The setting %s = %L is ignored, because it can be set only for the whole server.',
							 entry.name, entry.value);
			-- Once the library is loaded, PostgreSQL refuses to RESET such a setting too.
			hint := format('UPDATE pg_catalog.pg_db_role_setting SET setconfig = NULLIF(array_remove(setconfig, %L), ''{}'') '
						   'WHERE setrole = %s AND setdatabase = %s; -- if the value is meant, put it into postgresql.conf',
						   entry.name || '=' || entry.value, entry.setrole, entry.setdatabase);
		ELSIF entry.lower_name = 'idem_inbox.auto_register' THEN
			-- A reset would end the warning, and leave the guard off.
			hint := format('%s%s SET %I = %L; -- turns this guard on for new sessions; if it is meant to be off, set that instead',
						   alter_role, in_database, entry.name, 'off');
		ELSE
			hint := format('%s%s RESET %I; -- %s', alter_role, in_database, entry.name,
						   CASE WHEN entry.lower_name = 'idem_inbox.retention' OR entry.context IS NULL
								THEN 'if it was meant as a retention, call idem_set_retention()'
								ELSE 'or set a valid value' END);
		END IF;
		RETURN NEXT;
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_setting_findings() FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_store_min_retention(minimum interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	before interval := idem_inbox_private._idem_retention();
BEGIN
	PERFORM idem_inbox_private._idem_replace_min_retention(minimum);
	-- A load can have brought a minimum that no step has stored yet.  Its removal must shorten nothing.
	IF minimum >= before OR idem_inbox_private._idem_retention() < before THEN
		PERFORM idem_inbox_private._idem_store_retention(GREATEST(minimum, before));
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION idem_set_retention(retention interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	previous interval;
	longer record;
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	-- This also locks idem_ring.
	previous := idem_inbox_private._idem_check_new_retention(retention);
	PERFORM idem_inbox_private._idem_store_retention(retention);
	PERFORM idem_inbox_private._idem_log_shortening(previous);

	SELECT string_agg(s.description, ' ') AS sources, string_agg(s.removal, E'\n') AS removals INTO longer
	FROM idem_inbox_private._idem_retention_settings() s WHERE s.retention > idem_set_retention.retention;
	IF longer.sources IS NOT NULL THEN
		RAISE WARNING 'a setting keeps the retention at %', idem_inbox_private._idem_retention()
		USING DETAIL = longer.sources,
			  HINT = E'Have a superuser remove it, and then repeat this call:\n' || longer.removals;
	END IF;
END
$$;
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least, from 1 hour to 68 years';

CREATE OR REPLACE VIEW idem_generation AS
	WITH ring AS (
		SELECT pg_catalog.max(r.due_in) AS due_in,
			   pg_catalog.max(r.opened_at) AS opened_at,
			   -- idem_set_retention() can create the row before maintenance has run.
			   pg_catalog.max(r.counted_at)
				   FILTER (WHERE r.retention IS NOT NULL OR r.configured_retention IS NULL) AS counted_at,
			   idem_inbox_private._idem_retention() AS retention,
			   pg_catalog.max(r.configured_retention) AS configured_retention,
			   idem_inbox_private._idem_min_retention() AS min_retention,
			   pg_catalog.max(r.paused) AS paused,
			   pg_catalog.max(r.packed_records) AS packed_records
		FROM idem_ring r
	), subscription AS (
		SELECT s.subname
		FROM pg_catalog.pg_extension e
			 JOIN pg_catalog.pg_subscription_rel r ON r.srrelid OPERATOR(pg_catalog.=) ANY (e.extconfig)
			 JOIN pg_catalog.pg_class c
			   ON c.oid OPERATOR(pg_catalog.=) r.srrelid AND c.relkind OPERATOR(pg_catalog.=) 'r'
			 JOIN pg_catalog.pg_subscription s ON s.oid OPERATOR(pg_catalog.=) r.srsubid
			 JOIN pg_catalog.pg_database d ON d.oid OPERATOR(pg_catalog.=) s.subdbid
		WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
		  AND d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()
		ORDER BY s.subname
		LIMIT 1
	), pause AS (
		SELECT COALESCE((SELECT pg_catalog.format('the tables belong to subscription %I', s.subname)
						 FROM subscription s), ring.paused) COLLATE pg_catalog."default" AS reason
		FROM ring
	), member AS (
		SELECT 'idem_record'::pg_catalog.regclass AS name, 'current' AS role,
			   (SELECT pg_catalog.max(s.packed_at) FROM idem_segments s) AS last_packed_at,
			   NULL::pg_catalog.interval AS age,
			   pg_catalog.pg_stat_get_live_tuples('idem_record'::pg_catalog.regclass) AS records,
			   pg_catalog.pg_total_relation_size('idem_record') AS bytes
		UNION ALL
		SELECT 'idem_history_block', 'previous', pg_catalog.max(s.packed_at), pg_catalog.max(s.max_age),
			   pg_catalog.sum(s.records)::pg_catalog.int8,
			   pg_catalog.pg_total_relation_size('idem_history_block') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_filter') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_segment')
		FROM idem_segments s
		HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0
		UNION ALL
		SELECT old.name, 'draining', NULL, NULL,
			   pg_catalog.pg_stat_get_live_tuples(old.name), pg_catalog.pg_total_relation_size(old.name)
		FROM (VALUES ('idem_generation_1'::pg_catalog.regclass), ('idem_generation_2'),
					 ('idem_generation_3'), ('idem_kept')) old(name)
		WHERE pg_catalog.pg_relation_size(old.name) OPERATOR(pg_catalog.>) 0
	), holder AS (
		-- A transaction id, in any database, holds back every snapshot and standby
		-- that has seen it running.  So those come last, as they may be innocent.
		SELECT pg_catalog.format('transaction of pid %s, open for %s', a.pid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.xact_start)) AS name,
			   pg_catalog.format('SELECT application_name, state, xact_start, query FROM pg_stat_activity WHERE pid = %s; '
								 '-- the vacuum follows when this transaction has ended', a.pid) AS hint,
			   pg_catalog.age(x.id) AS age, x.rank, a.xact_start AS since, a.pid
		FROM pg_catalog.pg_stat_activity a,
			 LATERAL (VALUES (a.backend_xid, 1), (a.backend_xmin, 3)) x(id, rank)
		WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (x.rank OPERATOR(pg_catalog.=) 1 OR a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
		  AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_vacuum v WHERE v.pid OPERATOR(pg_catalog.=) a.pid)
		UNION ALL
		SELECT pg_catalog.format('prepared transaction %L, open for %s', p.gid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) p.prepared)),
			   pg_catalog.format('ROLLBACK PREPARED %L; -- %sor COMMIT PREPARED, as its coordinator decided', p.gid,
								 CASE WHEN p.database OPERATOR(pg_catalog.<>) pg_catalog.current_database() THEN 'in its own database; ' END),
			   pg_catalog.age(p.transaction), 1, p.prepared, NULL
		FROM pg_catalog.pg_prepared_xacts p
		UNION ALL
		SELECT pg_catalog.format('replication slot %s', s.slot_name COLLATE pg_catalog."default"),
			   CASE WHEN NOT s.active THEN
				   pg_catalog.format('SELECT pg_drop_replication_slot(%L); -- only if its standby is gone for good',
									 s.slot_name COLLATE pg_catalog."default") END,
			   pg_catalog.age(s.xmin), 2, NULL, NULL
		FROM pg_catalog.pg_replication_slots s
		UNION ALL
		SELECT pg_catalog.format('standby of WAL sender %s', r.pid), NULL, pg_catalog.age(a.backend_xmin), 2, NULL, NULL
		FROM pg_catalog.pg_stat_replication r JOIN pg_catalog.pg_stat_activity a ON a.pid OPERATOR(pg_catalog.=) r.pid
		WHERE a.datid IS NULL
	), vacuumed AS (
		SELECT c.oid, c.xmax
		FROM pg_catalog.pg_class c
		WHERE c.oid OPERATOR(pg_catalog.=) ANY (ARRAY(
			SELECT pg_catalog.unnest(ARRAY[i.indrelid, i.indexrelid]) FROM pg_catalog.pg_index i
			WHERE i.indrelid OPERATOR(pg_catalog.=) 'idem_record'::pg_catalog.regclass))
	), vacuum_holder AS (
		-- Who has locked idem_record or an index against a vacuum, or changed its row in pg_class.
		SELECT h.name, h.hint
		FROM pg_catalog.pg_locks l JOIN holder h ON h.pid OPERATOR(pg_catalog.=) l.pid
		WHERE l.granted AND l.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (l.transactionid IS NOT NULL AND l.transactionid OPERATOR(pg_catalog.=) ANY (SELECT v.xmax FROM vacuumed v) OR
			   l.mode OPERATOR(pg_catalog.=) 'ShareUpdateExclusiveLock' AND
			   l.relation OPERATOR(pg_catalog.=) ANY (SELECT v.oid FROM vacuumed v) AND
			   l.database OPERATOR(pg_catalog.=) (SELECT d.oid FROM pg_catalog.pg_database d
												  WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()))
	)
	SELECT m.name AS relation,
		   m.role,
		   CASE m.role WHEN 'current' THEN COALESCE(m.last_packed_at, ring.opened_at) END AS opened_at,
		   CASE m.role WHEN 'previous' THEN m.last_packed_at END AS sealed_at,
		   CASE m.role WHEN 'current' THEN ring.counted_at OPERATOR(pg_catalog.-)
										   LEAST(ring.counted_at, COALESCE(m.last_packed_at, ring.opened_at))
					   ELSE m.age END AS age,
		   m.records AS rows_estimate,
		   m.bytes,
		   n.step AS next_step,
		   CASE wait.kind
			   WHEN 'pause' THEN pg_catalog.format('paused: %s', pause.reason)
			   WHEN 'lock' THEN s.blocker
			   WHEN 'age' THEN pg_catalog.format('age: due in %s', pg_catalog.date_trunc('second', n.due_in))
			   WHEN 'transaction' THEN COALESCE(held.name, pg_catalog.format('transactions older than %s', n.older_than))
			   WHEN 'maintenance' THEN 'the next maintenance run'
		   END AS waits_for,
		   CASE m.role WHEN 'current' THEN ring.counted_at END AS maintained_at,
		   m.name AS "table",
		   ring.retention,
		   CASE WHEN ring.retention OPERATOR(pg_catalog.=) ring.configured_retention THEN 'idem_set_retention'
				WHEN ring.retention OPERATOR(pg_catalog.=) ring.min_retention THEN 'idem_set_min_retention'
				WHEN ring.retention OPERATOR(pg_catalog.=) '14 days' AND ring.configured_retention IS NULL THEN 'default'
				ELSE 'stored' END AS retention_source,
		   pause.reason AS paused,
		   (SELECT s.subname FROM subscription s) AS subscription,
		   CASE WHEN n.step IS NOT NULL THEN GREATEST(OPERATOR(pg_catalog.-) ring.due_in, '0') END AS overdue,
		   CASE WHEN EXISTS (SELECT FROM subscription) THEN ring.packed_records END AS publisher_records,
		   s.last_error,
		   ring.configured_retention,
		   ring.min_retention,
		   wait.kind AS wait_kind,
		   CASE wait.kind
			   WHEN 'lock' THEN s.remedy
			   WHEN 'transaction' THEN COALESCE(held.hint, 'SELECT pid, application_name, client_addr FROM pg_stat_replication; '
														   '-- the vacuum follows when the oldest query on the standby has ended')
		   END AS wait_hint
	FROM member m
		 CROSS JOIN ring
		 CROSS JOIN pause
		 LEFT JOIN idem_next_step() n ON m.role OPERATOR(pg_catalog.=) 'current'
		 LEFT JOIN idem_inbox_private._idem_stall() s ON m.role OPERATOR(pg_catalog.=) 'current'
		 LEFT JOIN LATERAL (
			 (SELECT h.name, h.hint FROM holder h
			  WHERE n.older_than IS NOT NULL AND h.age OPERATOR(pg_catalog.>=) pg_catalog.age(n.older_than::pg_catalog.xid)
			  ORDER BY h.rank, h.age DESC, h.since LIMIT 1)
			 UNION ALL
			 (SELECT h.name, h.hint FROM vacuum_holder h
			  WHERE n.older_than IS NULL AND n.step OPERATOR(pg_catalog.=) 'vacuum' LIMIT 1)
		 ) held ON true
		 CROSS JOIN LATERAL (VALUES (CASE
			 WHEN n.step IS NULL THEN NULL
			 WHEN pause.reason IS NOT NULL THEN 'pause'
			 WHEN s.blocker IS NOT NULL AND (s.is_certain OR s.last_error IS NOT NULL) THEN 'lock'
			 WHEN n.due_in OPERATOR(pg_catalog.>) '0'::pg_catalog.interval THEN 'age'
			 WHEN n.older_than IS NOT NULL OR held.name IS NOT NULL THEN 'transaction'
			 ELSE 'maintenance' END)) wait(kind);
COMMENT ON VIEW idem_generation IS
'where records are stored, with estimated rows and bytes. role: current (recent and unfinished records; this row also shows the next maintenance step and what it waits for), previous (packed history; age is that of its oldest record) or draining (a table of an older version that maintenance is emptying)';
COMMENT ON COLUMN idem_generation.overdue IS
'how long the next step has been waiting, or a backlog has lasted';
COMMENT ON COLUMN idem_generation."table" IS
'the same as relation, under its name in the first release';
COMMENT ON COLUMN idem_generation.retention IS
'the retention that maintenance applies';
COMMENT ON COLUMN idem_generation.retention_source IS
'default, idem_set_retention, idem_set_min_retention, or stored if a restore or the obsolete idem_inbox.retention has lengthened it';
COMMENT ON COLUMN idem_generation.paused IS
'why maintenance stands still until an operator acts; normally NULL';
COMMENT ON COLUMN idem_generation.subscription IS
'the subscription that writes the extension''s tables, if any';
COMMENT ON COLUMN idem_generation.publisher_records IS
'on a subscriber, how many packed records the publisher has';
COMMENT ON COLUMN idem_generation.last_error IS
'why the background worker could not maintain the database at its last visit; normally NULL';
COMMENT ON COLUMN idem_generation.configured_retention IS
'what idem_set_retention() has stored, if anything';
COMMENT ON COLUMN idem_generation.min_retention IS
'what idem_set_min_retention() has stored, if anything';
COMMENT ON COLUMN idem_generation.wait_kind IS
'waits_for as a code: age, transaction, lock, pause or maintenance';
COMMENT ON COLUMN idem_generation.wait_hint IS
'for a transaction or a lock, SQL for a superuser to review and run';

CREATE OR REPLACE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	store CONSTANT text := 'SELECT %s.idem_set_retention(%L); -- %s';
	inbox record;
BEGIN
	PERFORM idem_inbox_private._idem_require_own_tables('{}');
	EXECUTE format('SELECT * FROM %s.idem_generation LIMIT 1', home) INTO inbox;

	status := 'warning';
	detail := format('The retention is %s (source: %s).%s', inbox.retention, inbox.retention_source,
					 ' The minimum is ' || inbox.min_retention || '.');
	IF inbox.retention < '1 hour' THEN
		detail := detail || ' That is under an hour.';
		hint := format(store, home, '14 days', 'or your longest redelivery delay');
	ELSIF inbox.retention_source = 'stored' AND inbox.configured_retention IS NOT NULL THEN
		detail := detail || format(' idem_set_retention() has stored %s, but a restore or a setting has lengthened that.',
								   inbox.configured_retention) ||
			COALESCE((SELECT string_agg(' ' || s.description, '') FROM idem_inbox_private._idem_retention_settings() s
					  WHERE s.retention >= inbox.retention), '');
		hint := format(store, home, LEAST(inbox.retention, '68 years'), 'or pass the shorter value, if that is meant');
	ELSE
		status := 'ok';
	END IF;
	RETURN NEXT;
	-- A shorter value does no harm, so only the one that this session has is reported.
	RETURN QUERY SELECT 'warning', s.description || ' It is ignored, because only idem_set_retention() shortens the retention.', s.removal
				 FROM idem_inbox_private._idem_retention_settings() s
					  JOIN pg_settings own ON own.name = 'idem_inbox.retention' AND own.source <> 'default'
				 WHERE s.retention < inbox.retention AND extract(epoch FROM s.retention)::int8::text = own.setting;
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_setting_findings();
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention and its source, and settings that are ignored';



--
-- The functions that act as the owner refuse what another role controls.
--
CREATE FUNCTION idem_inbox_private._idem_require_own_code() RETURNS void
	AS 'MODULE_PATHNAME', 'idem_require_own_code' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_require_own_tables(written regclass[]) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_require_own_tables' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_hazards(role oid)
	RETURNS TABLE (object text, reason text, statement text)
	AS 'MODULE_PATHNAME', 'idem_hazards' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_lock_min_retention() RETURNS interval LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	-- The lock is the one that maintenance takes.
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	PERFORM idem_inbox_private._idem_require_own_tables(ARRAY[home || '.idem_ring', home || '.idem_manifest']::regclass[]);
	RETURN idem_inbox_private._idem_min_retention();
END
$$;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_reset_state() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	PERFORM idem_inbox_private._idem_require_own_tables(ARRAY(SELECT idem_inbox_private._idem_message_tables()));
	EXECUTE format('SELECT %s.idem_stats_reset(NULL::text)', home);
END
$$;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_age_state(age interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	PERFORM idem_inbox_private._idem_require_own_tables(
		ARRAY[home || '.idem_ring', home || '.idem_consumer']::regclass[] ||
		ARRAY(SELECT idem_inbox_private._idem_message_tables()));
	EXECUTE format($q$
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

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_stall(
	OUT blocker text, OUT description text, OUT remedy text, OUT is_certain bool, OUT last_error text
) RETURNS record
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	SELECT b.*, idem_inbox_private._idem_last_error() INTO blocker, description, remedy, is_certain, last_error
	FROM idem_inbox_private._idem_blocker() b;
END
$$;

CREATE OR REPLACE FUNCTION idem_health_citus()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_health_citus();
END
$$;
COMMENT ON FUNCTION idem_health_citus() IS
'internal: for idem_health(), an inbox that is not set up for Citus, and tables of it that Citus manages';

CREATE OR REPLACE FUNCTION idem_health_persistence()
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

CREATE OR REPLACE FUNCTION idem_health_privileges()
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

CREATE OR REPLACE FUNCTION idem_health_publications()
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

CREATE OR REPLACE FUNCTION idem_health_retries()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_health_retries();
END
$$;
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';






--
-- require_finish is on by default, so no copy of a database loses it.
--
CREATE OR REPLACE FUNCTION idem_health_triggers()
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

CREATE OR REPLACE FUNCTION idem_autostart_worker(enabled bool DEFAULT true) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	IF enabled IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'enabled must not be null';
	ELSIF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to start or stop the background worker',
			HINT = format('Call it as a superuser, or have a scheduler call %s.idem_maintain() every minute.', home);
	END IF;

	-- This loads the library, which defines the settings.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- Several instances of an application may migrate at once.  idem_setup() takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;
	EXECUTE format('ALTER DATABASE %I SET idem_inbox.autostart = %s', current_database(),
				   CASE WHEN enabled THEN 'on' ELSE 'off' END);
	PERFORM set_config('idem_inbox.autostart', enabled::text, false);

	IF idem_inbox_private._idem_is_preloaded() THEN
		IF NOT enabled AND current_setting('idem_inbox.worker')::bool THEN
			RAISE WARNING 'the background worker goes on, because the library is preloaded'
			USING HINT = 'To stop it in all databases, turn idem_inbox.worker off and reload the configuration.';
		END IF;
	ELSIF enabled AND current_setting('idem_inbox.worker')::bool THEN
		IF NOT idem_inbox_private._idem_request_launcher() THEN
			RAISE WARNING 'no background worker slot is free'
			USING DETAIL = 'The claims of new sessions will try again. Until then, no record expires.',
				  HINT = 'The launcher and its worker need one slot of max_worker_processes each.';
		END IF;
	END IF;

	IF enabled AND NOT current_setting('idem_inbox.worker')::bool THEN
		RAISE WARNING 'the background worker is turned off'
		USING HINT = 'Turn idem_inbox.worker on and reload the configuration.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem_autostart_worker(bool) IS
'core: for a superuser, with false keeps the background worker out of this database on a server that does not preload the library, and with true lets it in again. Error: 42501 for any other role';

DROP FUNCTION idem_inbox_private._idem_guard_findings(), idem_inbox_private._idem_note_guards(bool),
	idem_inbox_private._idem_database_stamp();

DROP FUNCTION idem_inbox_private._idem_mark_happened(int, text);

--
-- Each finding about maintenance is a function, and the worker's error has a code.
--
CREATE FUNCTION idem_inbox_private._idem_is_preloaded() RETURNS bool LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM pg_settings WHERE name = 'idem_inbox.max_consumers')
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_is_preloaded() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_last_error_cause() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_last_error_cause' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_last_error_cause() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_pause_finding(inbox record, home regnamespace)
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql
AS $$
BEGIN
	IF inbox.paused IS NULL THEN
		RETURN;
	ELSIF inbox.subscription IS NULL THEN
		hint := format('SELECT %s.idem_maintain(); -- once the failed restore is repaired', home);
	ELSE
		SELECT format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', s.subname)
		INTO hint
		FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
		WHERE d.datname = current_database() AND s.subname = inbox.subscription AND NOT s.subenabled;
	END IF;
	status := CASE WHEN hint IS NULL THEN 'ok' ELSE 'warning' END;
	detail := format('Maintenance is paused: %s.', rtrim(inbox.paused, '.'));
	RETURN NEXT;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_pause_finding(record, regnamespace) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_worker_is_declined() RETURNS bool LANGUAGE sql STABLE AS $$
	SELECT NOT idem_inbox_private._idem_is_preloaded() AND NOT current_setting('idem_inbox.autostart')::bool
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_worker_is_declined() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_describe_last_run(maintained_at timestamptz, last_error text)
	RETURNS text LANGUAGE sql STABLE
AS $$
	SELECT concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', maintained_at) || '.', 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN idem_inbox_private._idem_worker_is_declined() THEN
				'With idem_inbox.autostart off, a scheduler must call idem_maintain().'
			WHEN NOT current_setting('idem_inbox.worker')::bool THEN
				'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END,
		'The worker''s last error: ' || rtrim(last_error, '.') || '.')
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_describe_last_run(timestamptz, text) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_remove_additions(cause text, last_error text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	RETURN (
		SELECT string_agg(command, E'\n' ORDER BY command)
		FROM (SELECT hint FROM idem_inbox_private._idem_foreign_key_findings() WHERE cause = 'foreign_key'
			  UNION ALL
			  SELECT format('ALTER TABLE %s DISABLE TRIGGER %I; -- the error comes from its function', tgrelid::regclass, tgname)
			  FROM pg_trigger
			  WHERE tgrelid = ANY (idem_inbox_private._idem_tables()) AND NOT tgisinternal AND tgenabled IN ('O', 'A')
				AND strpos(last_error, tgfoid::regprocedure::text) > 0) addition(command));
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_remove_additions(text, text) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_explain_absence(
	last_error text, home regnamespace, OUT explanation text, OUT hint text
) LANGUAGE plpgsql AS $$
DECLARE
	preloaded CONSTANT bool := idem_inbox_private._idem_is_preloaded();
	cause CONSTANT text := idem_inbox_private._idem_last_error_cause();
	has_launcher CONSTANT bool :=
		EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher');
	take_step text := format('SELECT %s.idem_maintain();', home);
	repair text;
BEGIN
	IF idem_inbox_private._idem_worker_is_declined() THEN
		hint := take_step || CASE WHEN pg_is_in_recovery() THEN ''
								  ELSE format(' -- and schedule that, or call %s.idem_autostart_worker()', home) END;
		RETURN;
	ELSIF NOT current_setting('idem_inbox.worker')::bool THEN
		hint := E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();\n' || take_step;
		RETURN;
	ELSIF pg_is_in_recovery() THEN
		hint := take_step;
		RETURN;
	END IF;

	IF (SELECT datistemplate FROM pg_database WHERE datname = current_database()) THEN
		explanation := 'The worker does not visit templates.';
		repair := format('ALTER DATABASE %I IS_TEMPLATE false; -- unless it is meant to be one', current_database());
	ELSIF NOT (SELECT datallowconn FROM pg_database WHERE datname = current_database()) THEN
		repair := format('ALTER DATABASE %I ALLOW_CONNECTIONS true;', current_database());
	ELSIF cause = 'no_slot' OR preloaded AND NOT has_launcher THEN
		explanation := 'The launcher and its worker need one slot of max_worker_processes each.';
		repair := format('ALTER SYSTEM SET max_worker_processes = %s; -- then restart the server',
						 current_setting('max_worker_processes')::int4 + 2);
	ELSIF cause = 'read_only' THEN
		-- The worker connects as the bootstrap superuser, whose OID is fixed.
		take_step := format('BEGIN READ WRITE; ALTER ROLE %s IN DATABASE %I SET default_transaction_read_only = off; %s COMMIT; '
							'-- unless the database must stay unchanged', 10::regrole, current_database(), take_step);
	ELSIF last_error IS NOT NULL THEN
		repair := idem_inbox_private._idem_remove_additions(cause, last_error);
		IF repair IS NULL THEN
			take_step := take_step || ' -- once the cause of the error is removed; the server''s log has its details';
		END IF;
	END IF;
	IF NOT preloaded AND NOT has_launcher THEN
		explanation := concat_ws(' ', explanation,
			'The launcher is not running. A writing call starts it, if a slot of max_worker_processes is free.');
		repair := concat_ws(E'\n', repair, format('SELECT %s.idem_autostart_worker(); '
			'-- if no slot is free, add two to max_worker_processes, and restart the server', home));
	END IF;
	hint := concat_ws(E'\n', repair, take_step);
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_explain_absence(text, regnamespace) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_overdue_finding(inbox record, home regnamespace)
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql
AS $$
DECLARE
	overdue CONSTANT interval := justify_hours(date_trunc('second', inbox.overdue));
BEGIN
	status := 'warning';
	-- Only a vacuum waits for old snapshots, which is no reason to end a backup or a report.
	IF inbox.wait_kind = 'transaction' THEN
		detail := format('A vacuum is %s overdue and waits for: %s. Claims and expiry go on, but idem_record grows.',
						 overdue, inbox.waits_for);
		hint := inbox.wait_hint;
		RETURN NEXT;
	ELSIF inbox.next_step = 'pack' THEN
		detail := format('Maintenance runs, but has had a backlog for %s, so records can outlive their retention.', overdue);
		hint := format('DO %L; -- have a scheduled job do the same, or raise maintenance_work_mem',
					   format($q$BEGIN WHILE %s.idem_maintain() NOT IN ('nothing', 'waiting') LOOP COMMIT; END LOOP; END$q$, home));
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_overdue_finding(record, regnamespace) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_unused_space_finding(inbox record, home regnamespace)
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql
AS $$
DECLARE
	table_spare int8;
	index_spare int8;
BEGIN
	-- A standby has no count of rows, and what a backlog fills is not spare.
	IF pg_is_in_recovery() OR inbox.next_step <> 'expire' THEN
		RETURN;
	END IF;

	-- A row takes at most about 2 kB of the table, and as much of its index.  A vacuum counts
	-- the index's entries, whereas for the table it assumes rows on the pages that it skips.
	SELECT pg_relation_size(c.oid) - used, pg_indexes_size(c.oid) - used INTO table_spare, index_spare
	FROM pg_class c
		 JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary
		 JOIN pg_class pkey ON pkey.oid = i.indexrelid,
		 int8(2048 * (pkey.reltuples + pg_stat_get_ins_since_vacuum(c.oid))) used
	WHERE c.relnamespace = home AND c.relname = 'idem_record';
	status := 'warning';
	IF table_spare > pg_size_bytes('128 MB') THEN
		detail := format('Table idem_record has at least %s of unused space from a backlog, which maintenance cannot return while claims overlap.',
						 pg_size_pretty(table_spare));
		-- VACUUM FULL cannot run in a transaction, so its timeout would stay on a pooled connection.
		hint := format('BEGIN; SET LOCAL lock_timeout = ''2s''; CLUSTER %s.idem_record USING idem_record_pkey; COMMIT; '
					   '-- claims wait while it copies the remaining rows', home);
		RETURN NEXT;
	ELSIF index_spare > pg_size_bytes('64 MB') THEN
		detail := format('The indexes of idem_record have at least %s of unused space from a backlog, which each vacuum reads.',
						 pg_size_pretty(index_spare));
		hint := format('REINDEX TABLE CONCURRENTLY %s.idem_record;', home);
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_unused_space_finding(record, regnamespace) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_writer_findings()
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE sql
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
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_writer_findings() FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_health_maintenance(
	blocker text, remedy text, is_certain bool, last_error text
) RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	blocked CONSTANT text := 'Maintenance is blocked, so no record expires. ' || blocker;
	naptime CONSTANT interval := current_setting('idem_inbox.naptime');
	tolerance CONSTANT interval := 10 * naptime;
	inbox record;
	is_late bool;			-- no step has run for too long
	is_overdue bool;		-- steps run, but one has been due for too long
	last_run text;
BEGIN
	BEGIN
		EXECUTE format($q$SELECT * FROM %s.idem_generation WHERE role = 'current'$q$, home) INTO inbox;
	EXCEPTION WHEN lock_not_available THEN
		IF is_certain IS NOT TRUE THEN
			RAISE;
		END IF;
		RETURN QUERY SELECT 'warning', blocked, remedy;
		RETURN;
	END;
	-- The worker's error is no reason to warn while a scheduler does the job.
	is_late := inbox.maintained_at IS NULL OR
		inbox.maintained_at < clock_timestamp() - CASE WHEN last_error IS NULL THEN tolerance ELSE 2 * naptime END;
	is_overdue := (inbox.overdue > tolerance) IS TRUE;
	last_run := concat_ws(' ', idem_inbox_private._idem_describe_last_run(inbox.maintained_at, last_error),
						  CASE WHEN is_certain THEN blocker END);

	RETURN QUERY SELECT * FROM idem_inbox_private._idem_pause_finding(inbox, home);
	IF FOUND THEN
		RETURN;
	-- A step that is blocked after it has locked idem_ring still records that it ran.
	ELSIF blocker IS NOT NULL AND (is_late OR is_certain AND (last_error IS NOT NULL OR is_overdue)) THEN
		RETURN QUERY SELECT 'warning', blocked, remedy;
	ELSIF is_late THEN
		RETURN QUERY SELECT 'warning', concat_ws(' ', last_run, a.explanation), a.hint
					 FROM idem_inbox_private._idem_explain_absence(last_error, home) a;
	ELSIF is_overdue THEN
		RETURN QUERY SELECT * FROM idem_inbox_private._idem_overdue_finding(inbox, home);
	END IF;

	IF NOT FOUND THEN
		RETURN QUERY SELECT 'ok', concat_ws(' ', last_run, CASE WHEN NOT idem_inbox_private._idem_is_preloaded() THEN
			'The counters and the alert IdemInboxMessageFails need the library in shared_preload_libraries.' END), NULL::text;
		RETURN QUERY SELECT * FROM idem_inbox_private._idem_unused_space_finding(inbox, home);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION idem_health_maintenance()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_tables('{}');
	RETURN QUERY SELECT h.*
	FROM idem_inbox_private._idem_stall() s,
		 idem_inbox_private._idem_health_maintenance(s.description, s.remedy, s.is_certain, s.last_error) h;
END
$$;
COMMENT ON FUNCTION idem_health_maintenance() IS
'internal: for idem_health(), whether maintenance runs and makes progress';


--
-- Four superseded functions and two internal ones are now stubs in the library, which needs no DDL.
-- These are the private functions that only they needed, or scripts that pass a cause of version 1.4.
--
DROP FUNCTION idem_inbox_private._idem_retry_next(int, int), idem_inbox_private._idem_leads_key(int, text, uuid),
	idem_inbox_private._idem_older_cause(text), idem_inbox_private._idem_had_cause(text, text),
	idem_inbox_private._idem_replay_older_cause(int, text, text, timestamptz);





--
-- The shared functions and views, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
---- Taking letters for a retry

-- Counts a try of each locked letter and schedules the next, so that a crash needs no
-- repair.  A try after retry_until is the last.
--
-- The fifth unreported try in a row is parked in advance, and a report takes that back.
-- The processes of those five are then presumed dead, and no longer pending.
--
-- The letters are given by TID.  For an array of ids, a plan made while the table was
-- small could read all of the consumer's letters.
CREATE OR REPLACE FUNCTION @private@._idem_start_tries(
	letters tid[], moment timestamptz, schedule @private@.idem_consumer, lease interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	parks_after CONSTANT int := 4;
BEGIN
	UPDATE @private@.idem_letter
	SET failures = failures + 1, last_at = moment,
		delay = @private@._idem_next_delay(schedule, delay),
		retry_until = coalesce(retry_until, moment + schedule.give_up_after),
		due_at = CASE WHEN retry_until <= moment OR unreported >= parks_after THEN NULL
					  ELSE moment + greatest(lease, @private@._idem_jitter(
						  @private@._idem_next_delay(schedule, delay), delay IS NULL)) END,
		leased_until = moment + lease,
		unreported = coalesce(unreported, 0) + 1,
		pending = CASE WHEN unreported >= parks_after THEN 0 ELSE coalesce(pending, 0) + 1 END,
		-- While an earlier try is pending, it has failed or may yet claim older content.
		received = CASE WHEN pending > 0 THEN NULL ELSE received END,
		stale = CASE WHEN pending > 0 THEN stale END,
		offered = CASE WHEN pending > 0 AND stale THEN offered ELSE fingerprint END
	WHERE ctid = ANY (letters);
END $$;

-- Parks a locked letter that no take could return.
CREATE OR REPLACE FUNCTION @private@._idem_park_unreadable(letter tid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter
	SET reason = @private@._idem_unreadable_reason(), cause = @private@._idem_cause(@private@._idem_unreadable_reason()),
		received = NULL, delay = NULL, due_at = NULL, leased_until = NULL, unreported = NULL
	WHERE ctid = letter;
END $$;

-- Whether any of the first due letters is not huge.
CREATE OR REPLACE FUNCTION @private@._idem_has_smaller_letter(c int, moment timestamptz, among bigint)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (
		SELECT FROM (SELECT headers, payload FROM @private@.idem_letter
					 WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL AND held IS NOT TRUE
					 ORDER BY due_at, first_at LIMIT among) due
		WHERE NOT @private@._idem_is_huge(@private@._idem_printed_bytes(headers) + @private@._idem_printed_bytes(payload)));
END $$;

-- Takes due letters, as many as have 16 MB together but at least one.  It waits for no letter.
--
-- They come in the order in which they were first stored.  Jitter shuffles their due times,
-- and no index can serve both orders.  So this sorts only the 100 that have been due longest,
-- in addition to those wanted.  A replay gives all its letters the same due time, and the
-- index keeps those in order however many they are.
--
-- Old letters that keep failing could then starve a newer one.  So a letter that became
-- due more than the longest delay after another does not overtake it.
--
-- Left to itself, PostgreSQL would plan the queries with a limit or an array on every call.
CREATE OR REPLACE FUNCTION @private@._idem_take_letters(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan @index_order@ AS $$
DECLARE
	moment timestamptz;
	schedule @private@.idem_consumer;
	letter record;
	candidates refcursor;
	earliest timestamptz;
	overtakes_until timestamptz;
	only_reported bool;
	has_taken bool := false;
	has_skipped bool := false;
	has_smaller bool;
	started timestamptz;
	taken tid[];
	size bigint;
	bytes bigint := 0;
BEGIN
	IF how_many IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many must not be null',
			HINT = 'Omit it for the default.';
	ELSIF how_many <= 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'how_many must be positive',
			HINT = 'Omit it for the default.';
	END IF;
	-- Most takes need neither call.  The orders are theirs, and choose the indexes.
	IF (SELECT true FROM @private@.idem_wakeup WHERE consumer_id = c ORDER BY vacant DESC, noted_at DESC LIMIT 1) OR
	   (SELECT true FROM @private@.idem_quarantine WHERE consumer_id = c AND fingerprint = '' ORDER BY last_at LIMIT 1) THEN
		PERFORM @private@._idem_adopt_some_letters(c, 100);
		PERFORM @private@._idem_wake_lines(c, how_many + bigint '100');
	END IF;
	moment := clock_timestamp();

	-- After a crash, unreported letters may fill the list of due ones.  If they exceed
	-- max_unreported, a second round looks behind them.
	FOREACH only_reported IN ARRAY ARRAY[false, true] LOOP
		SELECT due_at INTO earliest FROM @private@.idem_letter
		WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL
		  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
		ORDER BY due_at LIMIT 1;
		EXIT WHEN NOT FOUND;
		schedule := @private@._idem_schedule(c);
		overtakes_until := earliest + schedule.longest_delay;

		-- Each FETCH locks one letter.  A FOR loop would read ahead, and lock too many.
		OPEN candidates NO SCROLL FOR
		SELECT locked.* FROM (
			SELECT * FROM (
				SELECT due_at > overtakes_until AS is_late, first_at, w.message_id AS id FROM @private@.idem_letter w
				WHERE consumer_id = c AND due_at BETWEEN earliest AND moment AND settled_at IS NULL
				  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
				ORDER BY due_at, first_at LIMIT how_many + bigint '100') oldest
			ORDER BY is_late, first_at) due, LATERAL (
			SELECT l.ctid AS location, l.message_id, l.due_at, l.settled_at, l.held, l.leased_until,
				   l.retry_until, l.failures, l.reason, l.body, l.headers, l.payload
			FROM @private@.idem_letter l
			WHERE l.consumer_id = c AND l.message_id = due.id AND l.superseded = 0
			FOR UPDATE SKIP LOCKED) locked;
		taken := '{}';
		started := clock_timestamp();	-- after any wait for the table
		WHILE cardinality(taken) < how_many LOOP
			FETCH candidates INTO letter;
			EXIT WHEN NOT FOUND;
			-- Another process may have been faster.
			CONTINUE WHEN (letter.due_at <= moment AND letter.settled_at IS NULL) IS NOT TRUE OR letter.held;

			was_reported := letter.leased_until IS NULL;
			IF NOT was_reported AND max_unreported = 0 THEN
				has_skipped := true;
				CONTINUE;
			END IF;
			size := @private@._idem_json_bytes(letter.headers) + @private@._idem_json_bytes(letter.payload);
			-- Smaller JSON prints as a megabyte at most.
			IF size > 128 THEN
				size := @private@._idem_printed_bytes(letter.headers) + @private@._idem_printed_bytes(letter.payload);
				IF @private@._idem_is_unreadable(size) THEN
					PERFORM @private@._idem_park_unreadable(letter.location);
					CONTINUE;
				ELSIF @private@._idem_is_huge(size) THEN
					has_smaller := coalesce(has_smaller, @private@._idem_has_smaller_letter(c, moment, how_many + bigint '100'));
					CONTINUE WHEN has_smaller;
				END IF;
			END IF;
			bytes := bytes + size + coalesce(octet_length(letter.body), 0);
			EXIT WHEN has_taken AND bytes > @private@._idem_max_batch_bytes();

			IF NOT was_reported THEN
				max_unreported := max_unreported - 1;
				UPDATE @private@.idem_letter stored SET (reason, cause) = (
					SELECT l.error, l.cause FROM @private@._idem_letters l
					WHERE l.consumer_id = c AND l.message_id = letter.message_id AND l.superseded = 0)
				WHERE stored.ctid = letter.location
				RETURNING stored.ctid, stored.reason INTO letter.location, letter.reason;
			END IF;

			has_taken := true;
			taken := taken || letter.location;
			is_last := (letter.retry_until <= started) IS TRUE;
			message_id := letter.message_id;
			body := letter.body;
			headers := letter.headers;
			payload := letter.payload;
			failures := letter.failures;
			reason := letter.reason;
			RETURN NEXT;
		END LOOP;
		CLOSE candidates;

		PERFORM @private@._idem_start_tries(taken, started, schedule, lease);
		how_many := how_many - cardinality(taken);
		EXIT WHEN how_many = 0 OR bytes > @private@._idem_max_batch_bytes() OR NOT has_skipped;
	END LOOP;
END $$;

-- idem_retry_take()
CREATE OR REPLACE FUNCTION @private@._idem_retry_take(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql AS $$
BEGIN
	IF lease IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null',
			HINT = 'Omit it for the default.';
	ELSIF lease < '0' OR max_unreported < 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'lease and max_unreported must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	RETURN QUERY SELECT * FROM @private@._idem_take_letters(
		c, how_many, @private@._idem_exact(lease), max_unreported);
END $$;

-- idem_postpone().  Its caller is alive, so it also reports a leased try.
CREATE OR REPLACE FUNCTION @private@._idem_postpone(c int, id text, wait interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
	has_next_try bool;
BEGIN
	IF wait IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'delay must not be null';
	ELSIF wait < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'delay must not be negative',
			HINT = 'Pass ''0'' to make the letter due now.';
	END IF;
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF letter.due_at IS NULL AND letter.leased_until IS NULL THEN
		RETURN false;
	END IF;

	has_next_try := letter.due_at IS NOT NULL OR letter.last_at < letter.retry_until;
	UPDATE @private@.idem_letter
	SET due_at = CASE WHEN has_next_try THEN clock_timestamp() + @private@._idem_exact(wait) END,
		pending = greatest(pending - (leased_until IS NOT NULL)::int, 0),
		leased_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN has_next_try;
END $$;

---- Storing and taking messages for idem_deliver(), idem_defer() and idem_take()
--
-- Each edition provides _idem_fail_text(), _idem_receive_text() and _idem_dead_text().
-- They are the public functions with an id of type text, and act as the calling role.

-- A key as the packages store it; NULL for none.
CREATE OR REPLACE FUNCTION @private@._idem_stored_key(key text) RETURNS text
LANGUAGE plpgsql STABLE AS $$
DECLARE
	bytes bytea := convert_to(key,
		CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END);
BEGIN
	IF octet_length(bytes) > 1024 OR octet_length(key) > 1024 THEN
		RETURN 'sha256:' || encode(sha256(bytes), 'hex');
	END IF;
	RETURN CASE WHEN octet_length(key) > 0 THEN key END;
END $$;

-- Doubles the backslashes of the JSON escapes that jsonb would refuse, which keeps them as
-- text: a zero byte, half a surrogate pair, or a character that the database's encoding lacks.
CREATE OR REPLACE FUNCTION @private@._idem_storable_json(given text) RETURNS text
LANGUAGE plpgsql STABLE SET standard_conforming_strings = on AS $$
DECLARE
	pair CONSTANT text := '\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}';
	code text;
	other text;
	pieces text[] := '{}';
BEGIN
	-- The loop is too slow for headers that are too large to store anyway.
	IF getdatabaseencoding() = 'UTF8' OR octet_length(given) > @private@._idem_max_headers_bytes() THEN
		-- The first group skips escaped backslashes and whole pairs.
		RETURN regexp_replace(given, '(\\\\|' || pair || ')|(\\)(u0000|ud[89a-f][0-9a-f]{2})', '\1\2\2\3', 'gi');
	END IF;

	-- Only a conversion can tell whether another encoding has a character.
	FOR code, other IN
		SELECT m[1], m[2] FROM regexp_matches(given, '(' || pair || '|\\u[0-9a-f]{4})|(\\.?|[^\\]+)', 'gi') m
	LOOP
		BEGIN
			PERFORM ('"' || code || '"')::jsonb;
		EXCEPTION WHEN data_exception OR feature_not_supported THEN
			code := replace(code, '\', '\\');
		END;
		pieces := array_append(pieces, coalesce(code, other));
	END LOOP;
	RETURN array_to_string(pieces, '');
END $$;

-- Any text as headers that can be stored, or NULL for none.  What is not a JSON object
-- becomes the header "unparsed".  A publisher must not set the inbox's own headers.
CREATE OR REPLACE FUNCTION @private@._idem_stored_headers(headers text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SET standard_conforming_strings = on AS $$
DECLARE
	given text COLLATE "C" := headers;
	parsed jsonb;
BEGIN
	BEGIN
		-- PHP and Go encode an empty map in these ways.
		IF given IN ('', '[]', 'null') THEN
			RETURN NULL;
		END IF;
		-- Most headers have nothing to repair or to drop.
		IF starts_with(given, '{') AND strpos(given, '\') = 0 AND strpos(given, '$idem_') = 0 THEN
			parsed := nullif(given::jsonb, '{}');
		ELSE
			SELECT jsonb_object_agg(key, value) INTO parsed
			FROM jsonb_each(@private@._idem_storable_json(given)::jsonb)
			WHERE NOT starts_with(key, '$idem_');
		END IF;

		-- 1e100000 is long when printed.  Headers of 1000 bytes are safe to print.
		IF octet_length(given) > 1000 THEN
			IF @private@._idem_long_digits(parsed) > @private@._idem_max_body_bytes() THEN
				RETURN jsonb_build_object('unparsed', given);
			END IF;
		END IF;
		-- Deep nesting could exhaust the stack later.
		IF parsed IS NULL OR
		   NOT jsonb_path_exists(parsed, 'strict $.**{100}') AND
		   octet_length(parsed::text) <= @private@._idem_max_body_bytes() THEN
			RETURN parsed;
		END IF;
	EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
		NULL;
	END;
	RETURN jsonb_build_object('unparsed', given);
END $$;

-- Reports a failed try of a stored message; false if that is no longer open.
CREATE OR REPLACE FUNCTION @private@._idem_report_try(id text, consumer text, reason text, retry bool)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_fail_text(id, consumer, reason, NULL::bytea,
									 jsonb_build_object('$idem_existing', true), NULL::bytea, retry);
END $$;

-- The answer for a message that has an open letter.
CREATE OR REPLACE FUNCTION @private@._idem_stored_or_parked(c int, id text)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	PERFORM FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0
	  AND due_at IS NULL AND leased_until IS NULL AND settled_at IS NULL;
	RETURN CASE WHEN FOUND THEN 'parked' ELSE 'stored' END;
END $$;

-- Ends the try of a message that idem_take() has returned.  See _idem_store_delivery().
CREATE OR REPLACE FUNCTION @private@._idem_put_back(
	c int, consumer text, id text, outcome text, failure text, retry bool)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	IF id IS NULL OR outcome = 'processed' THEN
		RETURN 'duplicate';
	ELSIF outcome = 'duplicate' THEN
		-- This is no error, because a take's message can be processed or erased meanwhile.
		IF NOT EXISTS (SELECT FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id) THEN
			RAISE WARNING 'message "%" is not stored for consumer "%"', id, consumer USING
				DETAIL = 'It is treated as a duplicate, so its handler does not run.',
				HINT = 'Pass the origin stored only for a message that idem_take() has returned.';
		END IF;
		RETURN 'duplicate';
	ELSIF outcome = 'failed' THEN
		IF NOT @private@._idem_report_try(id, consumer, failure, retry) THEN
			RETURN 'duplicate';
		END IF;
	ELSE
		-- An earlier message of its key has come back since it was taken.
		PERFORM @private@._idem_postpone(c, id, interval '1 s');
	END IF;
	RETURN @private@._idem_stored_or_parked(c, id);
END $$;

-- Parks a message that is too large for a retry, with its body as the payload.  That can
-- have hundreds of megabytes, and a custom plan would copy it for each use of a parameter.
CREATE OR REPLACE FUNCTION @private@._idem_park_large(id text, consumer text, reason text, body bytea)
RETURNS bool LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	-- As a step of its own, the conversion frees its intermediate copies.
	payload jsonb := @private@._idem_as_payload(body);
BEGIN
	RETURN @private@._idem_dead_text(id, consumer, reason, payload);
END $$;

-- Stores a message that has come from the broker.  See _idem_store_delivery().
CREATE OR REPLACE FUNCTION @private@._idem_store_incoming(
	c int, consumer text, id text, unusable_id bytea, body bytea, headers jsonb, key text,
	delivered bytea, outcome text, failure text, retry bool)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	is_large bool := octet_length(body) > @private@._idem_max_body_bytes() OR
					 @private@._idem_json_bytes(headers) > @private@._idem_max_headers_bytes();
	stored_id text := id;
	explanation text;
	is_open bool;
BEGIN
	IF is_large OR id IS NULL THEN
		IF outcome = 'untried' AND id IS NOT NULL THEN
			RETURN NULL;
		END IF;
		stored_id := 'substitute:' || gen_random_uuid()::text;
		explanation := concat_ws(': ',
			format('id "%s"', coalesce(id, encode(substr(unusable_id, 1, 1100), 'escape'))),
			CASE WHEN id IS NULL THEN 'it is missing or invalid' END,
			CASE WHEN is_large THEN 'the message is too large' END, failure);
		IF is_large THEN
			is_open := @private@._idem_park_large(stored_id, consumer, explanation, body);
		ELSE
			is_open := @private@._idem_fail_text(stored_id, consumer, explanation, body, headers, delivered, false);
		END IF;
	ELSIF failure IS NOT NULL THEN
		is_open := @private@._idem_fail_text(id, consumer, failure, body, headers, delivered, retry);
	ELSE
		-- The delay lets a process store all its redeliveries before one of them kills it again.
		is_open := @private@._idem_receive_text(id, consumer, body, headers, delivered,
			CASE outcome WHEN 'untried' THEN interval '3 s' ELSE interval '0' END);
	END IF;
	IF is_open AND key <> '' THEN
		PERFORM @private@._idem_set_key(c, stored_id, @private@._idem_stored_key(key));
	END IF;

	IF outcome = 'mismatch' THEN
		RETURN 'mismatch';
	ELSIF failure IS NULL THEN
		-- idem_receive() does not say whether it has found other content.
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = stored_id AND fingerprint = delivered AND dismissed_at IS NULL;
		IF FOUND THEN
			RETURN 'mismatch';
		END IF;
	END IF;
	RETURN CASE WHEN is_open THEN @private@._idem_stored_or_parked(c, stored_id) ELSE 'duplicate' END;
END $$;

-- Stores a message that was not processed, and returns the answer of idem_deliver() or
-- idem_defer().  Returns NULL if it is untried and too large to store, and so must be claimed.
-- The library calls this before an update too, so its signature must not change.
--
-- id: NULL if the message has no usable id; unusable_id then has its bytes, if any.
-- delivered: the fingerprint.
-- outcome: that of the claim, or "untried" without a claim, or "failed" for idem_defer().
--   It is "processed" if this transaction has completed a claim of the message, which
--   idem_fail() would take for the failed try.
-- reason, code: the arguments of idem_defer().
CREATE OR REPLACE FUNCTION @private@._idem_store_delivery(
	c int, consumer text, id text, unusable_id bytea, body bytea, headers text, key text,
	delivered bytea, origin text, outcome text, reason text, code text)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	-- NULL if the message has not failed.
	failure text := CASE WHEN outcome = 'failed' THEN coalesce(nullif(reason, ''), 'no reason was given')
						 WHEN outcome NOT IN ('untried', 'processed', 'out_of_order', 'busy') THEN outcome END;
	-- Bad data and limits would fail again.  So would a handler that has ended its
	-- transaction, and each retry would repeat what it wrote afterwards.
	retry bool := (code LIKE ANY ('{22___,54___,25000,2D000}')) IS NOT TRUE;
BEGIN
	IF origin = 'stored' THEN
		RETURN @private@._idem_put_back(c, consumer, id, outcome, failure, retry);
	END IF;
	RETURN @private@._idem_store_incoming(c, consumer, id, unusable_id, body,
		@private@._idem_stored_headers(headers), key, delivered, outcome, failure, retry);
END $$;

-- idem_take().  A replay can make a letter due that no handler may run, because it lacks
-- its body or its own id.  Those are parked again, a limited number in each call.
CREATE OR REPLACE FUNCTION @private@._idem_take_delivery(c int, consumer text, time_limit interval, suspects bool)
RETURNS TABLE (message_id text, body bytea, headers text, failures int) LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	FOR turn IN 1 .. 100 LOOP
		SELECT * INTO letter FROM @private@._idem_take_letters(
			c, 1, @private@._idem_exact(time_limit + '5 s'), suspects::int);
		EXIT WHEN NOT FOUND;
		IF letter.body IS NOT NULL AND NOT starts_with(letter.message_id, 'substitute:') THEN
			-- idem_deliver() warns if it sees this, because a crash would undo the count of tries.
			ignored := set_config('idem.taken', 'yes', true);
			message_id := letter.message_id;
			body := letter.body;
			headers := coalesce(letter.headers::text, '{}');
			failures := letter.failures;
			RETURN NEXT;
			RETURN;
		END IF;
		PERFORM @private@._idem_report_try(letter.message_id, consumer, letter.reason, false);
	END LOOP;
END $$;

---- Storing a message that only a relay publishes: one with an ordering key, or without a claim

-- The header that holds an outgoing message's properties.
CREATE OR REPLACE FUNCTION @private@._idem_properties_header() RETURNS text
LANGUAGE sql IMMUTABLE RETURN chr(36) || 'idem_send';

-- Only a message for an effect has an idempotency key.  idem_outbox_route indexes this.
CREATE OR REPLACE FUNCTION @private@._idem_is_effect(headers jsonb) RETURNS bool
LANGUAGE sql IMMUTABLE
RETURN (jsonb_typeof(headers -> @private@._idem_properties_header() -> 'idempotency_key') = 'string') IS TRUE;

-- A time in microseconds, raised above previous and the transaction's other places.
CREATE OR REPLACE FUNCTION @private@._idem_next_place(moment timestamptz, previous bigint)
RETURNS bigint LANGUAGE sql
RETURN set_config('idem.last_place', greatest(
	(1000000 * extract(epoch FROM moment))::bigint, previous + 1,
	nullif(current_setting('idem.last_place', true), '')::bigint + 1)::text, true)::bigint;

-- claim: NULL for idem_enqueue().  key: NULL to use the one in the headers, if there is any.
CREATE OR REPLACE FUNCTION @private@._idem_enqueue(
	c int, new_id uuid, moment timestamptz, claim text,
	destination text, body bytea, headers jsonb, key text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	header CONSTANT text := @private@._idem_properties_header();
	properties jsonb := coalesce(headers -> header, '{}');
	place bigint;
BEGIN
	IF jsonb_typeof(properties) <> 'object' OR
	   jsonb_typeof(properties -> 'ordering_key') NOT IN ('string', 'null') THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('header "%s" must be an object, and its ordering_key a string', header),
			HINT = 'Cast a numeric key to text.';
	ELSIF key IS NULL THEN
		key := properties ->> 'ordering_key';
	ELSE
		properties := jsonb_set(properties, '{ordering_key}', to_jsonb(key));
		headers := jsonb_set(coalesce(headers, '{}'), ARRAY[header], properties);
	END IF;
	IF octet_length(key) NOT BETWEEN 1 AND 1024 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'ordering key must have 1 to 1024 bytes',
			DETAIL = format('It has %s bytes.', octet_length(key)),
			HINT = 'Pass NULL for no key, or shorten it with idem_short_id().';
	END IF;

	IF key IS NOT NULL THEN
		place := @private@._idem_next_place(moment, NULL::bigint);
	END IF;
	INSERT INTO @private@.idem_outbox (
		stored_at, id, consumer_id, message_id, destination, headers, body, ordering_key, place, due_at)
	VALUES (moment, new_id, c, coalesce(claim, new_id::text), destination, headers, body, key, place, moment);
END $$;

-- Puts a keyed message last at the commit, when its transaction holds all of its row locks:
--
--     A: send "paid" (place 1)                               UPDATE order 7   COMMIT (place 3)
--     B:        send "packed" (place 2)   UPDATE order 7   COMMIT
--
-- Most messages are still last by then, and need no update.  Places come from the clock, because
-- logical replication would not carry a sequence.  The key's last place covers a clock that
-- steps back, but reading it would make SERIALIZABLE senders conflict.
CREATE OR REPLACE FUNCTION @private@._idem_assign_place() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ @index_order@ AS $$
DECLARE
	isolation text := current_setting('transaction_isolation');
	previous bigint;
	assigned bigint;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @refuse_foreign_triggers@;
	IF isolation <> 'serializable' THEN
		SELECT place INTO previous FROM @private@.idem_outbox
		WHERE consumer_id = NEW.consumer_id AND ordering_key = NEW.ordering_key
		  AND place >= NEW.place AND id <> NEW.id
		ORDER BY place DESC LIMIT 1;
		-- At other levels, the snapshot could be too old to show a later message.
		IF NOT FOUND AND isolation = 'read committed' THEN
			RETURN NULL;
		END IF;
	END IF;
	assigned := @private@._idem_next_place(clock_timestamp(), previous);

	-- Unlike an index, the TID takes no predicate lock.  It is stale if the row has changed.
	UPDATE @private@.idem_outbox SET place = assigned WHERE ctid = NEW.ctid;
	IF NOT FOUND THEN
		UPDATE @private@.idem_outbox SET place = assigned WHERE id = NEW.id AND place = NEW.place;
	END IF;
	RETURN NULL;
END $$;

-- It fires only for the place that _idem_enqueue() has just given, so a restored row keeps its own.
DO $$
DECLARE
	outbox regclass := format('%s.idem_outbox', @home@);
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = outbox AND tgname = 'idem_assign_place') THEN
		EXECUTE format($trigger$
			CREATE CONSTRAINT TRIGGER idem_assign_place AFTER INSERT ON %s
			INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.place::text = current_setting('idem.last_place', true))
			EXECUTE FUNCTION @private@._idem_assign_place()$trigger$, outbox);
	END IF;
END $$;

---- Operators' decisions on a letter

-- Restarts the schedule of a letter; false unless it is open and can be retried.
-- since: NULL, or the earliest first_at that is meant.
--
-- All letters of a statement get the same due time, so they return in their first order.
-- A running try keeps its lease, and a held letter still waits for its turn.
CREATE OR REPLACE FUNCTION @private@._idem_replay_letter(c int, id text, since timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	is_replayed bool;
	letter record;
BEGIN
	UPDATE @private@.idem_letter
	SET due_at = greatest(statement_timestamp(), leased_until),
		delay = NULL, retry_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND kind = 'message' AND num_nonnulls(body, payload) > 0 AND (first_at < since) IS NOT TRUE
	  AND (received IS NULL OR NOT (
			SELECT is_waiting FROM @private@._idem_letters
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	is_replayed := FOUND;

	SELECT key, place INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND held AND (first_at < since) IS NOT TRUE;
	IF FOUND THEN
		RETURN @private@._idem_repair_line(c, letter.key, letter.place) OR is_replayed;
	END IF;
	RETURN is_replayed;
END $$;

-- Closes a letter without processing it; false unless it is open.  Copies of a letter
-- that is 'dismissed' are duplicates, and the next copy of one that is 'forgotten' is claimed.
-- moment: NULL for now.  Letters that are dismissed together share it, and are found by it.
CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed_at(
	c int, id text, outcome text, moment timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter record;
BEGIN
	IF outcome = 'dismissed' THEN
		PERFORM @private@._idem_dismiss_record(c, id, (
			SELECT fingerprint FROM @private@.idem_letter
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	ELSE
		PERFORM @private@._idem_change_mark(c, id, 'forget');
		PERFORM @private@._idem_change_mark(c, id, 'clear');
	END IF;

	moment := coalesce(moment, clock_timestamp());
	FOR letter IN
		UPDATE @private@.idem_letter
		SET settled_at = moment, settled_as = outcome, received = NULL
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		RETURNING key, place, held
	LOOP
		IF NOT letter.held THEN
			-- If the line looks empty, the note is only for a letter that may be joining.  As a
			-- vacancy, it would compete with the notes that do release one.
			PERFORM @private@._idem_note_line(c, letter.key, letter.place,
				@private@._idem_last_place(c, letter.key) IS NOT NULL);
		END IF;
	END LOOP;
	RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed(c int, id text, outcome text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_close_unprocessed_at(c, id, outcome, NULL::timestamptz);
END $$;

-- For idem_unregister(); false if no letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_all_letters(c int)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	id text COLLATE "C";
BEGIN
	FOR id IN
		SELECT DISTINCT message_id FROM @private@.idem_letter
		WHERE consumer_id = c AND settled_at IS NULL ORDER BY message_id
	LOOP
		PERFORM @private@._idem_close_unprocessed(c, id, 'dismissed');
	END LOOP;
	DELETE FROM @private@.idem_wakeup WHERE consumer_id = c;
	RETURN id IS NOT NULL;
END $$;

-- Reopens a dismissed letter with the due time and the schedule that it had.  False if the
-- letter was not dismissed, or if its message has been claimed since.  For one with a key, the
-- caller must then call _idem_rejoin_line().
CREATE OR REPLACE FUNCTION @private@._idem_undismiss(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	untried CONSTANT text := 'the message was received, but no retry loop has processed it';
	letter @private@.idem_letter;
BEGIN
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_as = 'dismissed';
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	IF letter.kind <> 'position' THEN
		IF @private@._idem_adopt_record(c, id, letter.settled_at) IS NULL THEN
			RETURN false;
		END IF;
	END IF;

	UPDATE @private@.idem_letter
	SET settled_at = NULL, settled_as = NULL,
		-- A try that was running had nothing left to report, so its silence is no crash.
		leased_until = CASE WHEN leased_until <= settled_at THEN leased_until END,
		unreported = CASE WHEN leased_until <= settled_at THEN unreported END,
		-- The dismissal had to clear this, or the commit would have deleted the letter.
		received = CASE WHEN reason = untried AND due_at IS NOT NULL
						 AND num_nonnulls(payload, stale, corrected) = 0 THEN true END,
		-- An older version may have worked out the stored cause.
		cause = @private@._idem_cause(reason)
	WHERE consumer_id = c AND message_id = id AND settled_at = letter.settled_at;
	IF NOT FOUND THEN
		-- The error takes the mark back.
		RAISE serialization_failure USING MESSAGE = 'the dead letter was changed concurrently';
	END IF;
	RETURN true;
END $$;

-- Restored letters return to their places.  The note covers what other transactions are doing meanwhile.
CREATE OR REPLACE FUNCTION @private@._idem_rejoin_line(c int, line text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @private@._idem_arrange_line(c, line, bigint '0', true);
	PERFORM @private@._idem_note_line(c, line, bigint '0', true);
END $$;

-- Undoes the dismissal of one letter, and leaves it parked.
CREATE OR REPLACE FUNCTION @private@._idem_restore_letter(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT @private@._idem_undismiss(c, id) THEN
		RETURN false;
	END IF;
	UPDATE @private@.idem_letter
	SET due_at = NULL, delay = NULL, leased_until = NULL, unreported = NULL, received = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	PERFORM @private@._idem_rejoin_line(c, key) FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND key IS NOT NULL;
	RETURN true;
END $$;

-- Keeps a marked record from admitting the broker's copy, which would lack a correction.
-- Completing it and marking it again does that, as with a dismissal that is undone.
CREATE OR REPLACE FUNCTION @private@._idem_refuse_copies(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_dismiss_record(c, id, NULL::bytea) THEN
		PERFORM @private@._idem_adopt_record(c, id, timestamptz 'infinity');
	END IF;
END $$;

-- idem_settle() for a letter; false if the action finds nothing to do.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letter(c int, id text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	open_kind text;
	is_corrected bool;
BEGIN
	PERFORM @private@._idem_adopt_letter(c, id);
	IF action = 'restore' THEN
		RETURN @private@._idem_restore_letter(c, id);
	END IF;

	SELECT kind, corrected INTO open_kind, is_corrected FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF open_kind = 'position' AND action <> 'dismiss' THEN
		RAISE feature_not_supported USING
			MESSAGE = format('cannot %s a single stream position', action),
			HINT = 'Publish the message again or use idem_rewind(), then settle it with ''dismiss''.';
	ELSIF open_kind = 'attempt' AND action = 'replay' THEN
		RAISE feature_not_supported USING MESSAGE = 'cannot replay a two-phase attempt',
			HINT = 'If its side effect certainly did not happen, '
				   'use ''forget'' and publish the message again.';
	END IF;

	IF action = 'dismiss' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'dismissed');
	ELSIF action = 'forget' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'forgotten');
	END IF;

	-- A replay also admits the broker's next copy, for consumers without a retry loop.
	-- That copy would lack a correction.
	IF is_corrected THEN
		RETURN @private@._idem_replay_letter(c, id, NULL::timestamptz);
	END IF;
	IF NOT @private@._idem_change_mark(c, id, 'forget') THEN
		RETURN false;
	END IF;
	-- A correction may have committed while that waited for the record.
	PERFORM FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND corrected;
	IF FOUND THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;
	PERFORM @private@._idem_replay_letter(c, id, NULL::timestamptz);
	RETURN true;
END $$;

-- idem_correct().  A NULL argument keeps that part.  False unless the letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_correct(
	c int, id text, new_body bytea, new_headers jsonb)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
BEGIN
	IF new_body IS NULL AND new_headers IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'body and headers must not both be null',
			HINT = 'Pass what is to change; NULL keeps the other.';
	END IF;
	PERFORM @private@._idem_adopt_letter(c, id);

	-- The record comes before the letter's lock.  A letter that is stored after this check
	-- is left alone, because its record may still admit a copy.
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF num_nonnulls(new_body, letter.body, letter.payload) > 0 THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;

	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF letter.kind <> 'message' THEN
		RAISE feature_not_supported USING
			MESSAGE = 'cannot correct a two-phase attempt or a stream position',
			DETAIL = 'Such a letter is never retried.',
			HINT = 'Publish the corrected message instead.';
	END IF;

	IF num_nonnulls(letter.body, letter.payload, letter.headers) > 0 THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;
	-- A runner stores these with the headers, but they are other parts of the message.
	IF jsonb_typeof(new_headers) = 'object' THEN
		SELECT coalesce(jsonb_object_agg(part, letter.headers -> part), '{}') || new_headers INTO new_headers
		FROM unnest(ARRAY['$idem_properties', '$idem_key', '$idem_no_id']) part
		WHERE letter.headers -> part IS NOT NULL;
	END IF;
	-- Without a fingerprint, a late copy of the original is a duplicate and no mismatch.
	UPDATE @private@.idem_letter
	SET body = coalesce(new_body, body), headers = coalesce(new_headers, headers),
		payload = CASE WHEN new_body IS NULL THEN payload END,
		fingerprint = CASE WHEN new_body IS NULL THEN fingerprint END,
		received = NULL, corrected = num_nonnulls(new_body, body, payload) > 0
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_dismiss_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_quarantine SET dismissed_at = clock_timestamp()
	WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL;
	RETURN FOUND;
END $$;

---- Operators' decisions on unsent messages
--
-- These lock in the order of the ids, as idem_sent() does, so that no two calls deadlock.

-- The id of the two-phase record under which the runners perform a message's effect.
CREATE OR REPLACE FUNCTION @private@._idem_effect_record(id uuid, headers jsonb) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN 'effect:' || coalesce(headers -> @private@._idem_properties_header() ->> 'idempotency_key', id::text);

-- Deletes them, and returns how many there were.
--
-- An effect's key is logged, so that it can be imported after a restore.  Completing its record
-- instead would keep a deliberate reprocessing from performing the effect.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	gone record;
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE;
	WITH deleted AS (
		DELETE FROM @private@.idem_outbox WHERE id = ANY (ids)
		RETURNING consumer_id, ordering_key, stream, message_id::text, held,
				  CASE WHEN @private@._idem_is_effect(headers) THEN @private@._idem_effect_record(id, headers) END AS effect)
	SELECT count(*) AS messages, array_agg(consumer_id) AS consumers, array_agg(ordering_key) AS keys,
		   array_agg(stream) AS streams, array_agg(message_id) AS claims, array_agg(held) AS held,
		   array_agg(effect) AS effects
	INTO gone FROM deleted;

	-- A key that is too long for a message id has no record, so no runner performs its effect.
	PERFORM @private@._idem_log_effect(c, effect)
	FROM unnest(gone.consumers, gone.effects) m(c, effect) WHERE octet_length(effect) <= 1024;
	PERFORM @private@._idem_wake_queues(gone.consumers, gone.keys, gone.streams, gone.claims, false);

	-- A queue's timer may have been among them.
	PERFORM @private@._idem_start_timer(c, key, stream, min(claim))
	FROM unnest(gone.consumers, gone.keys, gone.streams, gone.claims, gone.held) m(c, key, stream, claim, held)
	WHERE held GROUP BY c, key, stream, coalesce(key, stream, claim);
	RETURN gone.messages;
END $$;

-- Restarts their schedule, and returns how many there were.
--
-- It deletes those that version 1 has marked as happened.  But if the operator has forgotten
-- the effect's record since, the effect is meant to be performed again.
CREATE OR REPLACE FUNCTION @private@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	mark CONSTANT text[] := ARRAY[@private@._idem_properties_header(), 'happened'];
	happened uuid[];
	reopened uuid[];
	wanted uuid;
	replayed bigint := 0;
BEGIN
	-- This can wait for a record, so it comes before any message is locked.
	WITH marked AS (
		SELECT id, @private@._idem_is_reopened(consumer_id, @private@._idem_effect_record(id, headers)) AS is_reopened
		FROM @private@.idem_outbox WHERE id = ANY (ids) AND headers #>> mark = id::text)
	SELECT array_agg(id) FILTER (WHERE NOT is_reopened), array_agg(id) FILTER (WHERE is_reopened)
	INTO happened, reopened FROM marked;

	FOR wanted IN SELECT DISTINCT unnest(ids) ORDER BY 1 LOOP
		UPDATE @private@.idem_outbox
		SET due_at = clock_timestamp(), parked = NULL, held = NULL, delay = NULL, retry_until = NULL
		WHERE id = wanted;
		replayed := replayed + FOUND::int;
	END LOOP;

	IF reopened IS NOT NULL THEN
		UPDATE @private@.idem_outbox SET headers = headers #- mark WHERE id = ANY (reopened);
	END IF;
	IF happened IS NOT NULL THEN
		PERFORM @private@._idem_dismiss_unsent(happened);
	END IF;
	RETURN replayed;
END $$;

-- What idem_attention lists under a claim.
CREATE OR REPLACE FUNCTION @private@._idem_listed_unsent(c int, claim text)
RETURNS TABLE (id uuid, stored_at timestamptz, has_failed bool) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT m.id, m.stored_at, m.error IS NOT NULL FROM @private@._idem_sent_under(c, claim) m
	WHERE m.parked OR clock_timestamp() - m.stored_at >= @private@._idem_attention_after() AND (
		m.ordering_key IS NULL OR
		m.id = (SELECT f.id FROM @private@._idem_front(c, m.ordering_key, NULL::text, NULL::text, 1) f));
END $$;

-- Deletes all of those; false if there are none.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	listed uuid[];
	untried bigint;
BEGIN
	-- A sweeper counts a try for all that it takes, so only an error shows that there was one.
	SELECT array_agg(id), count(*) FILTER (WHERE NOT has_failed) INTO listed, untried
	FROM @private@._idem_listed_unsent(c, claim);
	IF @private@._idem_dismiss_unsent(listed) = 0 THEN
		RETURN false;
	END IF;
	IF untried > 0 THEN
		RAISE WARNING 'deleted % untried outgoing %', untried,
			CASE untried WHEN 1 THEN 'message' ELSE 'messages' END
			USING HINT = 'The action ''skip'' deletes only the message whose error is shown.';
	END IF;
	RETURN true;
END $$;

-- Deletes the one whose error idem_attention shows; false if it shows none.
CREATE OR REPLACE FUNCTION @private@._idem_skip_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_dismiss_unsent(ARRAY(
		SELECT id FROM @private@._idem_listed_unsent(c, claim)
		WHERE has_failed ORDER BY stored_at LIMIT 1)) > 0;
END $$;

-- The messages that are performed under a record.  An unmarked effect goes by its message's id.
CREATE OR REPLACE FUNCTION @private@._idem_effect_messages(c int, record_id text)
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	key text := substring(record_id COLLATE "C" FROM '^effect:(.*)');
	own_id uuid := substring(key COLLATE "C" FROM '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$');
BEGIN
	IF key IS NULL THEN
		RETURN '{}';
	END IF;
	-- If the planner saw the consumer, it could choose idem_outbox_age while the table is empty.
	RETURN ARRAY(
		WITH candidate AS MATERIALIZED (
			SELECT id, consumer_id, headers FROM @private@.idem_outbox
			WHERE hashtext(headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key']) = hashtext(key)
			  AND headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key'] IS NOT NULL
			UNION ALL
			SELECT id, consumer_id, headers FROM @private@.idem_outbox WHERE id = own_id)
		SELECT id FROM candidate WHERE consumer_id = c AND record_id = @private@._idem_effect_record(id, headers));
END $$;

-- Deletes or replays the outgoing message of an effect, once the caller has settled its record.
-- The runners lock that record first too.
CREATE OR REPLACE FUNCTION @private@._idem_settle_effect(c int, record_id text, has_happened bool)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	ids uuid[] := @private@._idem_effect_messages(c, record_id);
BEGIN
	IF has_happened THEN
		PERFORM @private@._idem_dismiss_unsent(ids);
	ELSE
		PERFORM @private@._idem_replay_unsent(ids);
		-- The settled attempt's error must not pass for the answer to the next one.
		UPDATE @private@.idem_outbox SET error = NULL, cause = NULL WHERE id = ANY (ids);
	END IF;
END $$;

---- Settling an entry, a cause, a line or all of a consumer's failures

-- Checks the arguments of idem_settle().  Returns the number in an attempt's entry.
CREATE OR REPLACE FUNCTION @private@._idem_check_entry(entry text, action text) RETURNS int
LANGUAGE plpgsql AS $$
DECLARE
	attempt int := substring(entry COLLATE "C" FROM '^attempt ([1-9][0-9]{0,8})$');
	actions text[] := CASE
		WHEN entry = 'letter' THEN '{replay,forget,dismiss,restore}'
		WHEN entry = 'unsent' THEN '{replay,skip,dismiss,discard}'
		WHEN entry COLLATE "C" ~ '^mismatch ([0-9a-f]{2})+$' THEN '{dismiss,forget}'
		WHEN attempt IS NOT NULL THEN '{complete,abandon,done,redo}' END;
BEGIN
	IF entry IS NULL OR action IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry and action must not be null';
	ELSIF actions IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Pass the column entry of idem_attention.';
	ELSIF action <> ALL (actions) THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized action "%s" for entry "%s"', action, entry),
			HINT = format('Use one of %s.', array_to_string(actions, ', '));
	END IF;
	RETURN attempt;
END $$;

-- idem_settle() for any entry but an attempt's.  The caller forgets a mismatch's record.
CREATE OR REPLACE FUNCTION @private@._idem_settle(c int, id text, entry text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF entry = 'letter' THEN
		RETURN @private@._idem_settle_letter(c, id, action);
	ELSIF entry <> 'unsent' THEN
		RETURN @private@._idem_dismiss_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'));
	ELSIF action = 'dismiss' THEN
		RETURN @private@._idem_dismiss_listed_unsent(c, id);
	ELSIF action = 'skip' THEN
		RETURN @private@._idem_skip_unsent(c, id);
	ELSIF action = 'discard' THEN
		RETURN @private@._idem_dismiss_unsent(ARRAY(
			SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
	END IF;
	RETURN @private@._idem_replay_unsent(ARRAY(
		SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
END $$;

-- idem_replay().  ids: NULL for all.
CREATE OR REPLACE FUNCTION @private@._idem_replay(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted text COLLATE "C";
	unsent uuid[];
	replayed bigint := 0;
BEGIN
	IF ids IS NULL THEN
		PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
		ids := ARRAY(SELECT message_id::text FROM @private@.idem_letter
					 WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL);
		unsent := ARRAY(SELECT id FROM @private@.idem_outbox
						WHERE consumer_id = c AND (stored_at < since) IS NOT TRUE);
	ELSE
		PERFORM @private@._idem_adopt_letter(c, named) FROM unnest(ids) named;
		unsent := ARRAY(
			SELECT m.id FROM unnest(ids) named, @private@._idem_sent_under(c, named) m
			WHERE (m.stored_at < since) IS NOT TRUE);
	END IF;

	-- Key order keeps overlapping calls from deadlocking.
	FOR wanted IN SELECT DISTINCT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		replayed := replayed + @private@._idem_replay_letter(c, wanted, since)::int;
	END LOOP;
	RETURN replayed + @private@._idem_replay_unsent(unsent);
END $$;

-- Replays or dismisses the open letters of a cause, and returns how many.  It skips
-- those that are being retried, because a handler may take a minute.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letters(
	c int, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	moment timestamptz;
	settled bigint := 0;
BEGIN
	PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
	FOR letter IN
		SELECT message_id::text AS id, kind FROM @private@._idem_letters
		WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL AND NOT is_waiting
		  AND cause = wanted AND (first_at > until) IS NOT TRUE
		ORDER BY message_id
	LOOP
		IF action = 'dismiss' AND letter.kind <> 'position' THEN
			CONTINUE WHEN NOT @private@._idem_try_lock_record(c, letter.id);
		END IF;
		PERFORM FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 FOR UPDATE SKIP LOCKED;
		CONTINUE WHEN NOT FOUND;
		-- A retry may have failed in another way since the loop began.
		PERFORM FROM @private@._idem_letters
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 AND cause = wanted;
		CONTINUE WHEN NOT FOUND;

		IF action = 'dismiss' THEN
			moment := coalesce(moment, clock_timestamp());
			settled := settled + @private@._idem_close_unprocessed_at(c, letter.id, 'dismissed', moment)::int;
		ELSE
			settled := settled + @private@._idem_replay_letter(c, letter.id, NULL::timestamptz)::int;
		END IF;
	END LOOP;
	RETURN settled;
END $$;

-- idem_settle_cause().  until: NULL, or the latest time of first storing that is meant.
CREATE OR REPLACE FUNCTION @private@._idem_settle_cause(
	c int, entry text, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	unsent uuid[];
BEGIN
	IF num_nulls(entry, wanted, action) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry, cause and action must not be null',
			HINT = 'Pass the columns entry and cause of idem_causes.';
	ELSIF entry NOT IN ('letter', 'unsent') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Use letter or unsent.';
	ELSIF action NOT IN ('replay', 'dismiss') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s"', action),
			HINT = 'Use replay or dismiss.';
	END IF;

	IF entry = 'letter' THEN
		RETURN @private@._idem_settle_letters(c, wanted, action, until);
	END IF;
	unsent := ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND coalesce(cause, @private@._idem_cause(error)) = wanted
		  AND (stored_at > until) IS NOT TRUE);
	RETURN CASE action WHEN 'dismiss' THEN @private@._idem_dismiss_unsent(unsent)
					   ELSE @private@._idem_replay_unsent(unsent) END;
END $$;

-- idem_dismiss_line().  until: NULL, or the latest time of first storing that is meant.
-- It waits for a running try, because that letter would go on blocking the key if it failed.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_line(c int, line text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	ids text[] := ARRAY(
		SELECT message_id::text FROM @private@.idem_letter
		WHERE consumer_id = c AND key = line AND settled_at IS NULL AND (first_at > until) IS NOT TRUE
		ORDER BY held, place);
	id text COLLATE "C";
	moment timestamptz := clock_timestamp();
	dismissed bigint := 0;
BEGIN
	IF line IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'key must not be null',
			HINT = 'Pass the columns consumer and key of idem_lines.';
	END IF;
	-- The other decisions lock in this order too.
	FOR id IN SELECT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		dismissed := dismissed + @private@._idem_close_unprocessed_at(c, id, 'dismissed', moment)::int;
	END LOOP;
	RETURN dismissed;
END $$;

-- idem_undo_dismissal().  Each letter is parked, or due when it was before.
CREATE OR REPLACE FUNCTION @private@._idem_undo_dismissal(c int, dismissed_at timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	lines text[] := '{}';
	restored bigint := 0;
BEGIN
	IF dismissed_at IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'dismissed_at must not be null',
			HINT = 'Pass the columns consumer and dismissed_at of idem_dismissals.';
	END IF;
	FOR letter IN
		SELECT message_id::text, key FROM @private@.idem_letter
		WHERE consumer_id = c AND superseded = 0 AND settled_as = 'dismissed' AND settled_at = dismissed_at
		ORDER BY message_id
	LOOP
		CONTINUE WHEN NOT @private@._idem_undismiss(c, letter.message_id);
		restored := restored + 1;
		lines := array_append(lines, letter.key);
	END LOOP;

	-- Once for each line, because arranging reads past all that this transaction has changed.
	PERFORM @private@._idem_rejoin_line(c, line)
	FROM (SELECT DISTINCT unnest(lines) COLLATE "C") restored_lines(line) WHERE line IS NOT NULL;
	RETURN restored;
END $$;

-- For idem_erase().  A decision on a cause is recorded as "messages: 3, cause: ...", and the
-- cause can quote a message.  Nothing says which messages it covered, and they may have failed
-- differently or expired since.  So a cause stays only if a remaining message has it too.
CREATE OR REPLACE FUNCTION @private@._idem_erase_causes(c int, consumer_name text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	summary CONSTANT text := '^messages: [0-9]+, cause: (.*)';
BEGIN
	-- Without the locks, two erasures would each see the other's message remain.
	PERFORM FROM @private@.idem_resolution
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary ORDER BY resolved_at FOR UPDATE;

	UPDATE @private@.idem_resolution SET message_id = split_part(message_id, ',', 1)
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary
	  AND substring(message_id FROM summary) IN (
		SELECT substring(message_id FROM summary) FROM @private@.idem_resolution
		EXCEPT SELECT cause FROM @private@.idem_letter WHERE consumer_id = c
		EXCEPT SELECT cause FROM @private@.idem_outbox WHERE consumer_id = c);
END $$;

---- Failures by cause
--
-- The rules above idem_attention hold for this view too, and its letters are those of that view.

-- A FULL JOIN is never a nested loop.  With statistics that say there is no consumer, as after an
-- ANALYZE during their registration, an inner join would read all failures for each consumer.
-- A condition on the consumer turns it into an ordinary join, which can use the indexes.
CREATE OR REPLACE VIEW @schema@.idem_causes AS
SELECT consumer, entry, cause, count(*) AS messages,
	   count(*) FILTER (WHERE is_parked) AS parked,
	   count(*) FILTER (WHERE due_at <= clock_timestamp()) AS due,
	   min(since) AS first_at, max(since) AS last_at
FROM (
	SELECT c.name, text 'letter', cause, first_at, is_parked, due_at, l.consumer_id = c.consumer_id
	FROM (
		SELECT consumer_id, cause, first_at, state = 'parked' AS is_parked, due_at
		FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0 AND NOT is_waiting
		UNION ALL
		-- Letters of versions before 1.3
		SELECT consumer_id, @schema@.idem_cause(delivered_to ->> 'reason'), first_at, true, NULL
		FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint = ''
	) l FULL JOIN @schema@.idem_consumer c ON l.consumer_id = c.consumer_id
	UNION ALL
	SELECT c.name, 'unsent', coalesce(o.cause, @schema@.idem_cause(o.error)), o.stored_at,
		   o.parked IS TRUE, CASE WHEN o.held IS NULL THEN o.due_at END, o.consumer_id = c.consumer_id
	FROM (SELECT consumer_id, cause, error, stored_at, parked, held, due_at
		  FROM @schema@.idem_outbox WHERE error IS NOT NULL
	) o FULL JOIN @schema@.idem_consumer c ON o.consumer_id = c.consumer_id
) failures (consumer, entry, cause, since, is_parked, due_at, is_matched)
GROUP BY consumer, entry, cause HAVING bool_or(is_matched);
COMMENT ON VIEW @schema@.idem_causes IS
'open dead letters and unsent messages that have failed, grouped by consumer and masked error; '
'see idem_settle_cause()';

---- The minimum retention
--
-- Each edition stores it with _idem_store_min_retention().  Its _idem_lock_min_retention() returns
-- the highest one of any row, and makes other changes of the retention wait.

-- Between two transactions, maintenance could run without any minimum.
CREATE OR REPLACE FUNCTION @private@._idem_lowering_hint(minimum interval) RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
	RETURN format('To lower the minimum, run: BEGIN; SELECT %1$s.idem_set_min_retention(NULL); '
				  'SELECT %1$s.idem_set_min_retention(%2$L); COMMIT;', @home@, minimum);
END $$;

-- Checks the argument of idem_set_retention(), and returns the retention that is in force until then.
CREATE OR REPLACE FUNCTION @private@._idem_check_new_retention(retention interval) RETURNS interval
LANGUAGE plpgsql AS $$
DECLARE
	minimum interval;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''. In a test, make records older with idem_age().';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_retention');
	minimum := @private@._idem_lock_min_retention();
	IF retention < minimum THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('a retention of %s is below the minimum of %s', retention, minimum),
			DETAIL = 'Maintenance would remove older records, and those messages would be processed again if they are redelivered.',
			HINT = @private@._idem_lowering_hint(retention);
	END IF;
	RETURN @private@._idem_retention();
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_log_shortening(previous interval) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_retention() < previous THEN
		RAISE LOG 'idem_set_retention() shortens the retention from % to %', previous, @private@._idem_retention()
		USING DETAIL = format('Older records of database "%s" will be deleted.', current_database());
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_min_retention(retention interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous interval;
BEGIN
	PERFORM @private@._idem_require_own_code();
	IF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the minimum retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''.';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_min_retention');
	previous := @private@._idem_lock_min_retention();
	IF retention IS NOT DISTINCT FROM previous THEN
		RETURN;
	ELSIF retention < previous THEN
		RAISE NOTICE 'the minimum retention stays at %', previous USING HINT = @private@._idem_lowering_hint(retention);
		RETURN;
	END IF;

	PERFORM @private@._idem_store_min_retention(retention);
	IF retention IS NULL THEN
		RAISE LOG 'idem_set_min_retention() removes the minimum retention of %', previous
		USING DETAIL = format('Role "%s" has called it in database "%s".', session_user, current_database());
		RAISE WARNING 'the minimum of % is removed, and the retention is now %', previous, @private@._idem_retention()
		USING DETAIL = 'Maintenance removes older records.',
			  HINT = 'To keep a minimum, call idem_set_min_retention() again in the same transaction.';
	END IF;
END $$;

---- Granting access
--
-- Each edition lists its objects in _idem_members().  A name that an edition lacks is ignored.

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
	pure text[] := '{cause, error_text, body_text, text, clock, fingerprint, cloudevent_id, short_id, message_id%}';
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

---- Setting up the inbox for one application
--
-- idem_setup() and its steps run with the caller's rights.  A role that repeats the call cannot use the
-- private schema, and older dumps grant it none of the steps.  So PUBLIC may execute them, only
-- idem_setup() calls them, and its body is bound at installation, which needs no USAGE on their schema.

-- The roles to which idem_grant() has given the kind "application".
CREATE OR REPLACE FUNCTION @private@._idem_setup_applications() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
BEGIN
	RETURN ARRAY(
		SELECT a.grantee FROM pg_attribute c, aclexplode(c.attacl) a
		WHERE c.attrelid = format('%s.idem_consumer', home)::regclass AND c.attname = 'owner' AND a.privilege_type = 'REFERENCES'
		  AND has_function_privilege(a.grantee, format('%s.idem_setup(text[], name, bool)', home), 'EXECUTE'));
END $$;

-- The role that gets the access.
CREATE OR REPLACE FUNCTION @private@._idem_setup_role(named name, applications oid[]) RETURNS name
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	database_owner pg_roles;
	owner_is_set_up bool;
	chosen name := named;
BEGIN
	SELECT r.* INTO database_owner FROM pg_database d JOIN pg_roles r ON r.oid = d.datdba WHERE d.datname = current_database();
	owner_is_set_up := has_function_privilege(
		database_owner.oid, format('%s.idem_setup(text[], name, bool)', @home@::regnamespace), 'EXECUTE');

	IF chosen IS NOT NULL THEN
		RETURN chosen;
	ELSIF NOT pg_has_role(@owner@::oid, 'USAGE') THEN
		-- A caller that would be refused for the database's owner registers for the role through which it
		-- acts for all.  If logins rotate, that is their group.
		IF NOT (owner_is_set_up AND pg_has_role(database_owner.oid, 'USAGE')) THEN
			SELECT rolname INTO chosen FROM pg_roles WHERE oid = ANY (applications) AND pg_has_role(oid, 'USAGE')
			ORDER BY rolname <> current_user, rolname LIMIT 1;
		END IF;
	ELSIF database_owner.rolcreaterole AND pg_has_role(database_owner.oid, 'MEMBER') AND NOT owner_is_set_up THEN
		-- That is a provider's group of administrators, to which all of the server's users may belong.
		SELECT rolname INTO chosen FROM pg_roles WHERE rolname = current_user AND NOT rolsuper;
	END IF;
	-- Not pg_database_owner, which would lock the application out of a database that changes hands.
	RETURN coalesce(chosen, database_owner.rolname);
END $$;

-- Checks the arguments and the caller, and waits for other calls.
CREATE OR REPLACE FUNCTION @private@._idem_setup_begin(consumers text[], role name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	consumer text;
BEGIN
	-- idem_register() would refuse it too, but only after each query had copied it.
	FOREACH consumer IN ARRAY coalesce(consumers, '{}') LOOP
		IF octet_length(consumer) > 1024 THEN
			RAISE invalid_parameter_value USING MESSAGE = 'consumer is too long', DETAIL = 'A name can have 1024 bytes.';
		END IF;
	END LOOP;
	IF consumers IS NULL OR EXISTS (SELECT FROM unnest(consumers) name WHERE name IS NULL) THEN
		RAISE null_value_not_allowed USING MESSAGE = 'consumers must not be null or contain nulls';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role),
			HINT = 'Create the application''s role first.';
	END IF;

	-- Several instances of an application may migrate at once.  The portable installer takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;

	IF NOT pg_has_role(inbox_owner::oid, 'USAGE') AND NOT (
		pg_has_role(role, 'USAGE') AND has_function_privilege(role, format('%s.idem_setup(text[], name, bool)', home), 'EXECUTE'))
	THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied to set up the inbox for role "%s"', role),
			HINT = format('If the inbox serves one application, have role %s run SELECT %s.idem_grant(%L, ''application''); '
						  'and omit "role". Otherwise, pass the application''s role as "role", '
						  'or call it as role %1$s, which owns the inbox.', inbox_owner, home, current_user);
	END IF;
END $$;

-- Whether the guards are to be turned on now.  A repeated call ends an opt-out of require_finish only if it asks to.
CREATE OR REPLACE FUNCTION @private@._idem_setup_needs_guard(role name, guards bool, applications oid[]) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	is_guarded bool;
	is_waived bool;
	has_consumers bool;
BEGIN
	IF '@edition@' = 'portable' THEN
		EXECUTE format('SELECT NOT bool_or(auto_register), bool_or(is_waived) FROM %s.idem_setting', home) INTO is_guarded, is_waived;
	ELSE
		is_waived := NOT nullif(current_setting('idem_inbox.require_finish', true), '')::bool;
		SELECT 'idem_inbox.auto_register=off' = ANY (s.setconfig) INTO is_guarded
		FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase
		WHERE d.datname = current_database() AND s.setrole = 0;
	END IF;
	IF is_guarded OR guards IS NOT NULL THEN
		RETURN (is_guarded IS NOT TRUE OR is_waived IS TRUE) AND guards IS TRUE;
	END IF;

	-- An application that may claim, but has not yet, would be refused too.
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	IF has_consumers OR EXISTS (
		SELECT FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.pronamespace = home AND p.proname ~ '^idem_(claim|deliver|begin|receive|send|enqueue)'
		  AND a.grantee <> ALL (applications || p.proowner || quote_ident(role)::regrole::oid))
	THEN
		RAISE WARNING 'the guards were left as they are, because the inbox is already in use'
		USING DETAIL = 'Refusing unregistered consumers would affect every application in this database.',
			  HINT = 'Once each application registers its consumers, pass guards => true. To leave them as they are, pass guards => false.';
		RETURN false;
	END IF;
	RETURN true;
END $$;

-- Turns auto_register off, and require_finish on again if it is off.
CREATE OR REPLACE FUNCTION @private@._idem_setup_guard() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	owned text := CASE '@edition@' WHEN 'portable' THEN 'inbox' ELSE 'database' END;
	owner regrole := CASE owned WHEN 'inbox' THEN @owner@::oid
					 ELSE (SELECT datdba FROM pg_database WHERE datname = current_database()) END;
	updated bigint;
	has_consumers bool;
BEGIN
	IF NOT pg_has_role(owner::oid, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
			HINT = format('Call it as role %s, which owns the %s, or pass guards => false.', owner, owned);
	ELSIF '@edition@' = 'extension' THEN
		-- This loads the library.  Only a superuser may store a parameter that is not yet defined.
		EXECUTE format('SELECT %s.idem_version()', home);
		EXECUTE format('ALTER DATABASE %I SET idem_inbox.auto_register = off', current_database());
		-- A test suite goes on using the connection that has migrated.
		PERFORM set_config('idem_inbox.auto_register', 'off', false);
		IF NOT current_setting('idem_inbox.require_finish')::bool THEN
			EXECUTE format('ALTER DATABASE %I SET idem_inbox.require_finish = on', current_database());
			PERFORM set_config('idem_inbox.require_finish', 'on', false);
		END IF;
		RETURN;
	END IF;

	EXECUTE format('UPDATE %s.idem_setting SET auto_register = false, require_finish = true WHERE only_row', home);
	GET DIAGNOSTICS updated = ROW_COUNT;
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	IF updated = 0 AND has_consumers THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'the table idem_setting is empty',
			DETAIL = 'A new row would have the default retention, which could expire records too early.',
			HINT = 'Call idem_set_retention() first.';
	ELSIF updated = 0 THEN
		-- A database that was built from a schema dump has no row.
		EXECUTE format('INSERT INTO %s.idem_setting (auto_register) VALUES (false)', home);
	END IF;
END $$;

-- Grants the access, if the caller owns the inbox.  Returns whether the role had none before.
CREATE OR REPLACE FUNCTION @private@._idem_setup_grant(role name) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	setup regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	is_new bool := NOT has_function_privilege(role, setup, 'EXECUTE');
BEGIN
	IF NOT pg_has_role(@owner@::oid, 'USAGE') THEN
		RETURN false;
	END IF;
	EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', setup, role);
	-- GRANT replaces the latest version of a catalog row.  If another call has committed since
	-- our snapshot, queries now see both ours and the version that the other call has replaced.
	-- The casts prevent an index scan, which returns only one of them if they share a page.
	IF (SELECT count(*) FROM pg_proc WHERE oid::int8 = setup::oid::int8) > 1 THEN
		RAISE serialization_failure USING MESSAGE = 'the inbox was set up concurrently',
			HINT = 'Repeat the transaction, or use READ COMMITTED.';
	END IF;
	EXECUTE format('SELECT %s.idem_grant(%L::name, kind) FROM unnest(%L::text[]) kind', home, role, '{consumer, operator, backup}');
	RETURN is_new;
END $$;

-- Registers the consumers, and points out the others to a new role.  For a consumer that exists,
-- idem_register() changes the owner.  The names are parameters, or an error would repeat a huge one.
CREATE OR REPLACE FUNCTION @private@._idem_setup_consumers(consumers text[], role name, applications oid[], is_new bool)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	acts_for_all bool := EXISTS (SELECT FROM unnest(applications) r WHERE pg_has_role(role, r, 'USAGE'));
	consumer text;
	holder name;
	others text[];
	parameter CONSTANT text := '$' || '1';	-- in two parts, or a migration tool would take it for its own
BEGIN
	FOREACH consumer IN ARRAY consumers LOOP
		EXECUTE format('SELECT owner FROM %s.idem_consumer WHERE name = %s', home, parameter) INTO holder USING consumer;
		IF to_regrole(quote_ident(holder)) IS NOT NULL THEN
			CONTINUE WHEN acts_for_all OR pg_has_role(role, holder, 'USAGE');
			-- A consumer moves only if its owner keeps access.  The inbox's owner acts for all.
			IF NOT pg_has_role(holder, role, 'USAGE') AND NOT pg_has_role(holder, inbox_owner::oid, 'USAGE') THEN
				RAISE insufficient_privilege USING MESSAGE = format('consumer "%s" belongs to role "%s"', consumer, holder),
					HINT = format('If both roles serve one application, have role %1$s run SELECT %2$s.idem_grant(%4$L, ''application''); '
								  'and repeat this call. To replace the old role instead, hand the consumer over: as role %1$s, '
								  'run SELECT %2$s.idem_register(%3$L, owner => %4$L); and repeat this call. '
								  'Only another application should choose another name.', inbox_owner, home, consumer, role);
			END IF;
		END IF;
		EXECUTE format('SELECT %s.idem_register(%s, NULL::interval, NULL::interval, %L::name, NULL::bool)', home, parameter, role)
		USING consumer;
	END LOOP;

	IF is_new THEN
		EXECUTE format('SELECT array_agg(name ORDER BY name) FROM %s.idem_consumer
						WHERE pg_has_role(%L::name, to_regrole(quote_ident(owner))::oid, ''USAGE'') IS NOT TRUE', home, role)
		INTO others;
	END IF;
	IF others IS NOT NULL THEN
		RAISE NOTICE 'role "%" can now read the stored messages of other roles'' consumers, and change their retention', role
		USING DETAIL = format('Those are %s%s.', to_json(others[1]), ' and ' || nullif(cardinality(others) - 1, 0)::text || ' more'),
			  HINT = 'If applications share this inbox, give each its access with idem_grant() instead.';
	END IF;
END $$;

-- Such a body has no variables, so each statement chooses the role again.
CREATE OR REPLACE FUNCTION @schema@.idem_setup(
	consumers text[], role name DEFAULT NULL, guards bool DEFAULT NULL)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT @private@._idem_setup_begin(consumers, chosen)
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen;

	SELECT @private@._idem_setup_guard()
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen
	WHERE @private@._idem_setup_needs_guard(chosen, guards, applications);

	SELECT @private@._idem_setup_consumers(consumers, chosen, applications, is_new)
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen,
		 @private@._idem_setup_grant(chosen) is_new;
END;

---- For users' test suites
--
-- Each edition adjusts its own state in _idem_reset_state() and _idem_age_state().

-- The tables that hold data about messages, in the order in which a retry locks their rows.
CREATE OR REPLACE FUNCTION @private@._idem_message_tables() RETURNS SETOF regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY SELECT oid::regclass FROM pg_class
	WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
	  AND relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest', 'idem_setting')
	ORDER BY array_position('{idem_record, idem_letter}', relname) NULLS LAST, oid;
END $$;

-- Runs commands that change whole tables.  No order suits every running consumer, so they
-- start again after a deadlock.  That cannot help if the caller's own locks are the cause.
CREATE OR REPLACE FUNCTION @private@._idem_change_tables(commands text[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	command text;
BEGIN
	FOR tries_left IN REVERSE 4 .. 0 LOOP
		BEGIN
			FOREACH command IN ARRAY commands LOOP
				EXECUTE command;
			END LOOP;
			RETURN;
		EXCEPTION WHEN deadlock_detected THEN
			IF tries_left = 0 THEN
				RAISE;
			END IF;
			PERFORM pg_sleep(0.5);	-- lets the other transaction take the released rows
		END;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_reset() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_check_writable('idem_reset');
	PERFORM @private@._idem_reset_state();
	-- TRUNCATE would wait for every idle transaction that has read the inbox.  Some
	-- services refuse a DELETE or UPDATE without a WHERE clause.
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('DELETE FROM %s WHERE true', relation) FROM @private@._idem_message_tables() relation));
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_age(age interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	seconds numeric;
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_check_writable('idem_age');
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;
	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	seconds := extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400;

	PERFORM @private@._idem_age_state(make_interval(secs => seconds));
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('UPDATE %s SET %s WHERE true', relation,
					  string_agg(format('%1$I = %1$I - interval ''%2$s seconds''', attname, seconds), ', '))
		FROM @private@._idem_message_tables() WITH ORDINALITY t(relation, place)
			 JOIN pg_attribute ON attrelid = relation
		WHERE atttypid = 'timestamptz'::regtype AND attgenerated = ''
		GROUP BY relation, place ORDER BY place) ||
		format('UPDATE %s.idem_consumer SET created_at = created_at - interval ''%s seconds'' WHERE true',
			   @home@::regnamespace, seconds));
END $$;

---- Health checks that read only the system catalogs
--
-- A check returns one row per finding.  Each edition lists its tables in _idem_tables().

CREATE OR REPLACE FUNCTION @private@._idem_health_persistence(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'error', format('%I is unlogged and would be reset by a crash.', relname),
		   format('ALTER %s %s SET LOGGED;',
				  CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass)
	FROM pg_class WHERE oid = ANY (@private@._idem_tables()) AND relpersistence <> 'p'
$$;

-- For a publication FOR ALL TABLES, the clause of ALTER PUBLICATION that takes the inbox out of
-- its EXCEPT list; otherwise NULL.  The clause replaces everything, so it repeats the rest.
CREATE OR REPLACE FUNCTION @private@._idem_publish_all_tables(publication oid)
RETURNS text LANGUAGE sql STABLE AS $$
	SELECT concat('SET ALL TABLES',
		(SELECT ' EXCEPT (TABLE ' || string_agg('ONLY ' || prrelid::regclass, ', ' ORDER BY prrelid) || ')'
		 FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid <> ALL (@private@._idem_tables())),
		CASE WHEN to_jsonb(p) @> '{"puballsequences": true}' THEN ', ALL SEQUENCES' END)		-- since PostgreSQL 19
	FROM pg_publication p WHERE p.oid = publication AND p.puballtables
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_publishing(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH member AS (
		SELECT p.oid AS pubid, p.pubname, c.oid::regclass::text AS relation, c.relname, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   -- The tables that are listed for FOR ALL TABLES are those after EXCEPT.
			   CASE WHEN p.puballtables THEN r.oid IS NULL
					ELSE n.oid IS NOT NULL OR r.oid IS NOT NULL END AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_class c CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relkind = 'r'
	), publication AS (
		SELECT pubid, pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubid, pubname, all_operations
		-- The outbox alone is for change data capture, not for a copy of the inbox.
		HAVING bool_or(published AND relname <> 'idem_outbox')
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I %s; -- then refresh its subscriptions', pubname,
				  coalesce(@private@._idem_publish_all_tables(pubid), 'ADD TABLE ' || missing))
	FROM publication WHERE missing IS NOT NULL
	UNION ALL
	SELECT 'warning',
		   format('Publication %I has a row filter or column list on %s.', pubname, filtered),
		   format('BEGIN; ALTER PUBLICATION %1$I DROP TABLE %2$s; '
				  'ALTER PUBLICATION %1$I ADD TABLE %2$s; COMMIT; '
				  '-- then copy the inbox to its subscribers again', pubname, filtered)
	FROM publication WHERE filtered IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I does not publish all operations.', pubname),
		   format('ALTER PUBLICATION %I SET (publish = %L); '
				  '-- then copy the inbox to its subscribers again',
				  pubname, 'insert, update, delete, truncate')
	FROM publication WHERE NOT all_operations
	UNION ALL
	SELECT DISTINCT 'error', format('%s is published but has no replica identity.', relation),
		   format('ALTER TABLE %s REPLICA IDENTITY %s;', relation,
				  CASE WHEN has_key THEN 'DEFAULT' ELSE 'FULL' END)
	FROM member WHERE published AND (relreplident = 'n' OR (relreplident = 'd' AND NOT has_key))
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_grants(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'warning',
		   format('Role %s lacks %s, as after restoring a dump of an older version.',
				  grantee, string_agg(name, ', ' ORDER BY name)),
		   string_agg(command, chr(10) ORDER BY name)
	FROM @private@._idem_missing_grants()
	WHERE name <> 'idem_set_min_retention'		-- no running application needs it
	GROUP BY grantee
$$;

-- Triggers that are missing, or do not fire when they should.  Each edition lists its own in
-- _idem_triggers(), with "enabled" as in pg_trigger.  A definition is a format for the table's
-- name and the inbox's schema.
CREATE OR REPLACE FUNCTION @private@._idem_trigger_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := @home@;
BEGIN
	RETURN QUERY
	WITH expected(relation, name, enabled, definition) AS (
		SELECT * FROM @private@._idem_triggers()
		UNION ALL
		VALUES ('idem_letter', 'idem_delete_received', 'O',
				'CONSTRAINT TRIGGER idem_delete_received AFTER UPDATE OF settled_at ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.received AND NEW.settled_at IS NOT NULL) EXECUTE FUNCTION %3$s._idem_delete_received()'),
			   ('idem_outbox', 'idem_assign_place', 'O',
				'CONSTRAINT TRIGGER idem_assign_place AFTER INSERT ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.place::text = current_setting(''idem.last_place'', true)) EXECUTE FUNCTION %3$s._idem_assign_place()')
	)
	SELECT 'warning',
		   format('Trigger %I on %I %s.', e.name, e.relation,
				  CASE t.tgenabled WHEN 'D' THEN 'is disabled'
								   WHEN 'O' THEN 'does not fire during replication'
								   WHEN 'R' THEN 'fires only during replication'
								   ELSE 'is missing' END),
		   concat_ws(' ',
			   CASE WHEN t.oid IS NULL THEN format('CREATE ' || e.definition || ';', c.oid::regclass, home, '@private@') END,
			   CASE WHEN t.oid IS NOT NULL OR e.enabled <> 'O' THEN
				   format('ALTER TABLE %s %s TRIGGER %I;', c.oid::regclass,
						  CASE e.enabled WHEN 'O' THEN 'ENABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, e.name)
			   END)
	FROM expected e
		 JOIN pg_class c ON c.relname = e.relation AND c.relnamespace = home
		 LEFT JOIN pg_trigger t ON t.tgrelid = c.oid AND t.tgname = e.name
	WHERE t.oid IS NULL OR t.tgenabled::text NOT IN (e.enabled, 'A');
END $$;

-- Foreign keys that reference rows which the inbox deletes by itself.  A key that gives way
-- to the deletion is harmless, unless the row goes long before its message does, as when
-- the extension packs a record.  Only an operator deletes a consumer or a stream.
CREATE OR REPLACE FUNCTION @private@._idem_foreign_key_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH reference AS (
		SELECT k.conname, k.conrelid::regclass AS referencing, c.relname,
			   '@edition@' = 'extension' AND c.relname ~ '^idem_(record|generation|kept|history)' AS is_packed,
			   k.confdeltype = 'c' OR k.confdeltype = 'n' AND NOT EXISTS (
				   SELECT FROM pg_attribute
				   WHERE attrelid = k.conrelid AND attnum = ANY (coalesce(k.confdelsetcols, k.conkey)) AND attnotnull) AS gives_way
		FROM pg_constraint k JOIN pg_class c ON c.oid = k.confrelid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relname NOT IN ('idem_consumer', 'idem_stream')
		  AND k.conparentid = 0
	)
	SELECT 'warning',
		   format('Foreign key %I of table %s references %I, so %s.', conname, referencing, relname,
				  CASE WHEN gives_way THEN 'packing fails, and then no record expires'
					   WHEN relname = 'idem_outbox' THEN 'sent messages cannot be deleted, and are sent again'
					   ELSE 'it can stop records from expiring' END),
		   format('ALTER TABLE %s DROP CONSTRAINT %I;', referencing, conname)
	FROM reference WHERE is_packed OR NOT gives_way
$$;

---- The health of the failure path

-- Raises the error that a consumer would get for dead-lettering, retrying or sweeping.
-- The caller rolls back.
--
-- The statements match no row, because a transaction that has written waits for
-- synchronous standbys.  Only what a user has added to a table needs a real row.
CREATE OR REPLACE FUNCTION @private@._idem_try_failure_path() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	nobody CONSTANT int := 0;
	relation regclass;
	c int;
	id uuid := gen_random_uuid();
BEGIN
	FOREACH relation IN ARRAY
		ARRAY['@private@.idem_letter', '@private@.idem_quarantine', '@private@.idem_outbox',
			  '@private@.idem_wakeup']::regclass[]
	LOOP
		EXECUTE format('INSERT INTO %s (consumer_id) SELECT 0 WHERE false', relation);
		EXECUTE format('UPDATE %s SET consumer_id = 0 WHERE false', relation);
		EXECUTE format('DELETE FROM %s WHERE false', relation);
	END LOOP;
	PERFORM @private@._idem_retry_take(nobody, 1, interval '0', NULL::int);
	PERFORM @private@._idem_take(nobody, 1, interval '0', interval '0', bigint '1');

	IF EXISTS (SELECT FROM pg_trigger
			   WHERE tgrelid = @letter_table@ AND tgname <> 'idem_delete_received') OR
	   EXISTS (SELECT FROM pg_constraint
			   WHERE conrelid = @letter_table@ AND contype IN ('c', 'u', 'x')) OR
	   EXISTS (SELECT FROM pg_attribute ours JOIN pg_attribute added USING (attrelid)
			   WHERE attrelid = @letter_table@ AND ours.attname = 'cause'
				 AND added.attnum > ours.attnum AND added.attnotnull)
	THEN
		SELECT coalesce(min(consumer_id), nobody) INTO c FROM @private@.idem_consumer;
		PERFORM @private@._idem_store_letter(c, id::text, 'message', jsonb '{"reason": "health check"}',
			bytea '{}', NULL::jsonb, NULL::bytea, true, true);
		PERFORM @private@._idem_close_letter(c, id::text, NULL::bytea, true);
	END IF;
END $$;

-- One finding if the failure path is refused, whatever the cause.
CREATE OR REPLACE FUNCTION @private@._idem_health_refusal(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	remedy text;
BEGIN
	PERFORM @private@._idem_require_usable();
	IF current_setting('transaction_read_only') = 'off' THEN
		PERFORM @private@._idem_try_failure_path();
	END IF;
	RAISE SQLSTATE 'ID001';
EXCEPTION
	-- A conflict with another transaction says nothing about the inbox.
	WHEN SQLSTATE 'ID001' OR serialization_failure OR deadlock_detected THEN
		RETURN;
	WHEN lock_not_available THEN
		RAISE;
	WHEN OTHERS THEN
		GET STACKED DIAGNOSTICS remedy = PG_EXCEPTION_HINT;
		status := 'error';
		detail := format('Consumers cannot store or retry failed messages: %s.', SQLERRM);
		SELECT string_agg(format('ALTER TABLE %s OWNER TO %s;', oid::regclass, @owner@), chr(10)
						  ORDER BY relname)
		INTO hint FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
		  AND NOT pg_has_role(relowner, @owner@::oid, 'USAGE');
		hint := coalesce(hint, '-- ' || translate(
			coalesce(nullif(remedy, ''), 'Undo the change that causes this error.'),
			chr(10) || chr(13), '  '));
		RETURN NEXT;
END $$;

-- A sentence that names what keeps many old row versions of idem_letter or idem_outbox from being
-- removed, or NULL.  Every take reads past them.  The age is in transactions, because the owner of
-- the portable edition may not see when another role's transaction began.
CREATE OR REPLACE FUNCTION @private@._idem_describe_old_snapshot() RETURNS text
LANGUAGE sql AS $$
	SELECT format('Taking %s is slowed by an old snapshot: %s is %s transactions behind.',
				  slowed, holder, behind)
	FROM (
		-- Readers in other databases hold nothing back here, and neither does VACUUM.
		SELECT format('process %s of role %I', pid, usename),
			   greatest(age(backend_xmin), age(backend_xid)),
			   age(backend_xid) >= coalesce(age(backend_xmin), 0)
		FROM pg_stat_activity
		WHERE (datname = current_database() OR datname IS NULL OR backend_xid IS NOT NULL)
		  AND usename IS NOT NULL AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
		UNION ALL
		SELECT format('prepared transaction %s', to_json(gid)), age(transaction), true
		FROM pg_prepared_xacts
		UNION ALL
		SELECT format('replication slot %I', slot_name), age(xmin), false FROM pg_replication_slots
	) snapshots (holder, behind, is_writer), (
		SELECT string_agg(CASE relname WHEN 'idem_letter' THEN 'letters' ELSE 'outgoing messages' END,
						  ' and ' ORDER BY relname)
		FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relname IN ('idem_letter', 'idem_outbox')
		  AND pg_stat_get_dead_tuples(oid) >= 10000
	) bloat (slowed)
	WHERE behind >= 1000 AND slowed IS NOT NULL
	-- Every snapshot is as old as the oldest open writer, so that is the one to name.
	ORDER BY behind DESC, is_writer IS NOT TRUE LIMIT 1
$$;

-- For each consumer, the lines in which every letter is held: how many have no note, and
-- since when the others have been waiting for a take.  STABLE gives it a single snapshot.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_lines()
RETURNS TABLE (consumer text, stuck bigint, since timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT c.name::text, count(*) FILTER (WHERE least(line.noted_at, every_line.noted_at) IS NULL),
		   min(greatest(line.noted_at, every_line.noted_at))
	FROM @private@.idem_consumer c,
		 LATERAL (SELECT max(noted_at) AS noted_at FROM @private@.idem_wakeup
				  WHERE consumer_id = c.consumer_id AND key IS NULL) every_line,
		 -- Grouping, unlike a join, stays fast whatever the statistics say.
		 LATERAL (SELECT coalesce(max(noted_at) FILTER (WHERE vacant), min(noted_at)) AS noted_at
				  FROM (SELECT key, noted_at, vacant FROM @private@.idem_wakeup WHERE consumer_id = c.consumer_id
						UNION ALL
						SELECT key, NULL, NULL FROM @private@._idem_sleeping_lines(c.consumer_id) key) keys
				  GROUP BY key HAVING bool_or(noted_at IS NULL)) line
	GROUP BY c.name;
END $$;

-- How many entries of idem_attention for unsent messages are being retried, and how many are parked.
-- The view itself would also group the untried ones, which can be far more.
CREATE OR REPLACE FUNCTION @private@._idem_count_failed_unsent(OUT retrying bigint, OUT parked bigint)
LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	attention_after interval := @private@._idem_attention_after();
BEGIN
	SELECT count(*) FILTER (WHERE is_parked IS NULL), count(is_parked) INTO retrying, parked
	FROM (SELECT bool_or(m.parked) AS is_parked FROM @private@.idem_outbox m
		  WHERE m.parked OR (failures > 0 AND held IS NULL AND moment - stored_at >= attention_after)
		  GROUP BY consumer_id, message_id) claims;
END $$;

-- The queues whose first message is held, and which have no timer to wake it.  That takes both
-- a lost wake-up and the loss of the queue's last message, as after a manual DELETE.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_queues() RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (
		SELECT count(*)
		FROM (SELECT consumer_id, ordering_key, stream, min(message_id::text) AS claim
			  FROM @private@.idem_outbox WHERE held
			  GROUP BY consumer_id, ordering_key, stream, coalesce(ordering_key, stream, message_id::text)
			  HAVING min(due_at) = 'infinity') q,
			 @private@._idem_front(q.consumer_id, q.ordering_key, q.stream, q.claim, 1) first
		WHERE first.held);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_retries(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET enable_seqscan = on SET jit = off AS $$
DECLARE
	overdue timestamptz := clock_timestamp() - interval '10 minutes';
	entries record;
	unsent record;
	lines record;
	stalled text;
	sleeping_queues bigint;
	failing text;
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_health_refusal();
	IF FOUND THEN
		RETURN;
	END IF;

	-- An effect that is overdue counts below, as an outgoing message.
	SELECT count(*) FILTER (WHERE entry = 'letter' AND state = 'retrying') AS retrying,
		   count(*) FILTER (WHERE state = 'parked') AS parked,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ')) AS unknown,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ') AND state = 'retrying') AS repeating,
		   array_agg(DISTINCT consumer) FILTER (
			   WHERE entry = 'letter' AND state = 'retrying' AND coalesce(due_at, since) < overdue) AS stalled
	INTO entries FROM @private@.idem_attention WHERE entry <> 'unsent';
	SELECT * INTO unsent FROM @private@._idem_count_failed_unsent();

	SELECT array_agg(consumer) FILTER (WHERE since < overdue) AS stalled, sum(stuck) AS stuck
	INTO lines FROM @private@._idem_count_sleeping_lines();

	status := 'ok';
	detail := format('Messages to be retried: %s. Parked: %s.',
					 entries.retrying + unsent.retrying, entries.parked + unsent.parked);

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled FROM @private@.idem_consumer
	WHERE name = ANY (entries.stalled) OR name = ANY (lines.stalled);
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Retries have been due for over ten minutes for: %s.', detail, stalled);
		hint := format('SELECT * FROM %s.idem_backlog; '
					   '-- then start the application''s retry loop', @home@);
	END IF;
	IF lines.stuck > 0 THEN
		status := 'warning';
		detail := format('%s Keys whose first letter is held and will not be woken: %s.', detail, lines.stuck);
		hint := concat_ws(chr(10), format(
			'SELECT %1$s.idem_replay(consumer, array_agg(message_id::text)) FROM %1$s.idem_lines '
			'WHERE held GROUP BY consumer;', @home@), hint);
	END IF;

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled
	FROM @private@._idem_senders JOIN @private@.idem_consumer USING (consumer_id) WHERE due_at < overdue;
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Outgoing messages have been due for over ten minutes for: %s.', detail, stalled);
		hint := concat_ws(chr(10), hint, format(
			'SELECT consumer, unsent, unsent_due_at FROM %s.idem_backlog; '
			'-- then start the process that sends them, or find out why it is behind; '
			'only a runner or relay performs effects', @home@));
	END IF;
	sleeping_queues := @private@._idem_count_sleeping_queues();
	IF sleeping_queues > 0 THEN
		status := 'warning';
		detail := format('%s Outgoing queues whose first message is held and will not be woken: %s.',
						 detail, sleeping_queues);
		hint := concat_ws(chr(10), format(
			'UPDATE %s.idem_outbox SET due_at = now() WHERE held AND due_at = ''infinity'';', @home@), hint);
	END IF;

	-- These leave the status alone.  The inbox is working, and a readiness check that
	-- failed now would stop the very processes that retry.
	IF entries.unknown > 0 THEN
		detail := format('%s Side effects with an unknown outcome: %s, of which runners will repeat %s; '
						 'see idem_attention.', detail, entries.unknown, entries.repeating);
	END IF;
	SELECT 'Failures keep growing for: ' || string_agg(DISTINCT consumer, ', ' ORDER BY consumer) ||
		   '; see idem_failing_consumers.'
	INTO failing FROM @private@._idem_failing_consumers;
	detail := concat_ws(' ', detail, failing, @private@._idem_describe_old_snapshot());
	RETURN NEXT;
END $$;

---- idem_health()
--
-- It returns one row per check, even if the inbox is locked or too damaged for some of them
-- to run.  A check is a function that returns a row for each finding: idem_health_NAME() in
-- the extension, where it needs the caller's privileges, and _idem_health_NAME() in the
-- portable edition, which makes this function SECURITY DEFINER.

CREATE OR REPLACE FUNCTION @schema@.idem_health()
RETURNS TABLE ("check" text, status text, detail text, hint text)
LANGUAGE plpgsql ROWS 10
SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' SET jit = off AS $$
DECLARE
	edition CONSTANT text := '@edition@';
	home regnamespace := @home@;
	only_in text;
	no_finding text;
	check_call text;
	is_refused bool;
BEGIN
	FOR "check", only_in, no_finding IN VALUES
		('maintenance', NULL, 'Maintenance is up to date.'),
		('retention', NULL, NULL),
		('indexes', NULL, 'All indexes are present and valid.'),
		('triggers', NULL, 'All triggers are present and enabled.'),
		('ring', 'extension', 'No restore is incomplete or in conflict.'),
		('version', 'extension', NULL),
		('publications', NULL, 'No publication contains only part of the inbox.'),
		('privileges', NULL, 'Only the owner, superusers and members of pg_write_all_data may write to the tables.'),
		('casts', 'extension', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'extension', 'All tables and sequences are logged.'),
		('persistence', 'portable', 'All tables are logged.'),
		('retries', NULL, NULL),
		('citus', NULL, 'Citus has no nodes.')
	LOOP
		CONTINUE WHEN only_in <> edition;
		CONTINUE WHEN "check" = 'citus' AND to_regclass('pg_catalog.pg_dist_partition') IS NULL;
		check_call := format('%s.%sidem_health_%s()', home, CASE edition WHEN 'portable' THEN '_' END, "check");
		-- Grants made for an older version lack these functions.
		CONTINUE WHEN edition = 'extension' AND "check" IN ('retries', 'citus') AND
			NOT has_function_privilege(check_call, 'EXECUTE');
		BEGIN
			EXECUTE format($query$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning' ELSE 'ok' END,
					   coalesce(string_agg(detail, chr(10) ORDER BY status, detail), %L),
					   string_agg(hint, chr(10) ORDER BY status, detail)
				FROM %s$query$, no_finding, check_call)
			INTO status, detail, hint;
		EXCEPTION
			WHEN serialization_failure THEN
				RAISE;		-- the caller has to repeat its transaction
			WHEN lock_not_available OR deadlock_detected THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				-- Another role's object makes the checks fail that would use it.
				is_refused := false;
				IF edition = 'extension' AND SQLSTATE = '42501' THEN
					IF has_function_privilege(home || '.idem_health_triggers()', 'EXECUTE') THEN
						EXECUTE format('SELECT bool_or(status = ''error'') FROM %s.idem_health_triggers()', home) INTO is_refused;
					END IF;
					IF is_refused IS NOT TRUE THEN
						RAISE insufficient_privilege USING MESSAGE = SQLERRM,
							HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
					END IF;
				END IF;
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := CASE WHEN is_refused THEN '-- Follow the hint of the check "triggers".'
						ELSE format('SELECT * FROM %s; -- shows the full error', check_call) END;
		END;
		RETURN NEXT;
	END LOOP;
END $$;

---- Citus: one inbox on the coordinator
--
-- Citus does not know that a transaction has written to an ordinary table, such as the
-- inbox's.  If the work is on a single node, it commits that node first and the record
-- afterwards, so a crash in between repeats the work.  After any write to a table that
-- it manages on the coordinator, it uses two-phase commit instead.
--
-- The table idem_citus is such a table.  It stays empty, because a DELETE that finds
-- nothing counts as a write.  Citus shows it on every node, also on those that are added
-- later, so it tells them that the inbox is elsewhere.  For that reason it cannot belong
-- to the extension: Citus would expect CREATE EXTENSION to make it.
--
-- Each edition prepares for the table in _idem_prepare_for_citus(), and has its writes
-- call _idem_join_citus().  Only PL/pgSQL may name objects of Citus, which can be missing.

CREATE OR REPLACE FUNCTION @private@._idem_has_citus() RETURNS bool LANGUAGE sql STABLE
RETURN to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL;

-- Whether Citus has distributed a table, or manages it in another way.
CREATE OR REPLACE FUNCTION @private@._idem_is_citus_table(relation regclass) RETURNS bool
LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN false;
	END IF;
	RETURN EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid::oid = relation::oid);
END $$;

-- The table idem_citus, or NULL.  We delete from it as the inbox's owner, so it does not
-- count if another role controls it.
CREATE OR REPLACE FUNCTION @private@._idem_citus_table() RETURNS regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE c.relname = 'idem_citus' AND n.oid = to_regnamespace('@citus@')
			  AND pg_has_role(c.relowner, current_user, 'USAGE')
			  AND (pg_has_role(n.nspowner, current_user, 'USAGE') OR n.oid = @home@::regnamespace));
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_require_coordinator() RETURNS void
LANGUAGE plpgsql STABLE AS $$
BEGIN
	-- A query that Citus has sent to a shard runs in a transaction of its own.
	IF (SELECT groupid FROM pg_dist_local_group) <> 0 OR
	   starts_with(current_setting('application_name'), 'citus_internal') THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox can be used only on the Citus coordinator',
			HINT = 'Connect to the coordinator, and call the function in a statement that '
				   'reads no distributed table.';
	END IF;
END $$;

-- Makes the inbox's writes in this transaction atomic with its writes on other nodes.
CREATE OR REPLACE FUNCTION @private@._idem_join_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
	relation regclass;
BEGIN
	IF current_setting('idem.joined_citus', true) = 'yes' THEN
		RETURN;
	END IF;
	PERFORM @private@._idem_require_own_code();
	IF NOT @private@._idem_has_citus() THEN
		RETURN;
	END IF;
	relation := @private@._idem_citus_table();
	IF relation IS NULL THEN
		RETURN;
	END IF;

	PERFORM @private@._idem_require_coordinator();
	IF NOT @private@._idem_is_citus_table(relation) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('Citus does not manage table %s', relation),
			DETAIL = 'A dump does not include that, and a crash could repeat a message.',
			HINT = 'Call idem_use_citus() again.';
	ELSIF current_setting('citus.enable_local_execution', true) = 'off' THEN
		-- Citus would connect to this server, and might commit that connection first.
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox requires citus.enable_local_execution',
			HINT = 'Reset that setting.';
	END IF;
	DELETE FROM @citus@.idem_citus WHERE true;

	-- The other nodes commit as soon as this one has, so its commit must not get lost.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	PERFORM set_config('idem.joined_citus', 'yes', true);
END $$;

-- The triggers by which an inbox per node refuses work that lacks a claim on its own node.
CREATE OR REPLACE FUNCTION @private@._idem_shard_triggers()
RETURNS TABLE (name name, relation regclass) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT t.tgname, t.tgrelid::regclass
	FROM pg_trigger t JOIN pg_dist_partition d ON d.logicalrelid::oid = t.tgrelid
	WHERE t.tgfoid = to_regproc(format('%s.idem_require_claim', @home@)) AND t.tgenabled <> 'D'
	  AND (d.partmethod <> 'n' OR d.colocationid <> 0);		-- not a table of the coordinator
END $$;

-- In a database with Citus, refuses a claim that might not commit with its work.  Returns
-- whether the cluster is set up for an inbox, which it need not be while it has no nodes.
CREATE OR REPLACE FUNCTION @private@._idem_require_citus_setup() RETURNS bool
LANGUAGE plpgsql STABLE SECURITY DEFINER @settings@ AS $$
BEGIN
	PERFORM @private@._idem_require_own_code();
	IF NOT EXISTS (SELECT FROM pg_dist_node) THEN
		RETURN false;
	ELSIF @private@._idem_citus_table() IS NULL AND NOT EXISTS (SELECT FROM @private@._idem_shard_triggers()) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox is not set up for Citus',
			DETAIL = 'A crash, or a claim on another node, could repeat a message.',
			HINT = format('As the inbox''s owner, run SELECT %s.idem_use_citus() on the coordinator.', @home@);
	END IF;
	RETURN true;
END $$;

-- What is unsafe whether or not idem_use_citus() has been called.
CREATE OR REPLACE FUNCTION @private@._idem_health_distributed(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT 'error', format('Table %s is managed by Citus, but must be an ordinary table.', relation),
		   CASE WHEN EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass
							 AND objid = relation::oid AND deptype = 'e')
				THEN '-- Citus cannot undo that for an extension, and new dumps are incomplete; '
					 'restore the inbox and the work from an earlier backup.'
				WHEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND attidentity <> '')
				THEN '-- Citus cannot undo that for this table; '
					 'restore the inbox and the work from an earlier backup.'
				ELSE format('SELECT undistribute_table(%L); '
							'-- then run idem_inbox.sql again, and repeat your grants', relation) END
	FROM unnest(@private@._idem_tables()) relation WHERE @private@._idem_is_citus_table(relation);
END $$;

-- What keeps an inbox on the coordinator from working.
CREATE OR REPLACE FUNCTION @private@._idem_citus_obstacles(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT * FROM @private@._idem_health_distributed()
	UNION ALL
	SELECT 'error',
		   format('Trigger %I on %s requires claims on the workers.', t.name, t.relation),
		   format('DO %L; -- after carrying the workers'' inboxes to the coordinator',
				  format('BEGIN SET LOCAL citus.enable_unsafe_triggers = on; '
						 'DROP TRIGGER %I ON %s; END', t.name, t.relation))
	FROM @private@._idem_shard_triggers() t;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_citus(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	relation regclass := @private@._idem_citus_table();
	set_up text := format('SELECT %s.idem_use_citus(); -- on the coordinator', @home@);
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN;
	ELSIF @private@._idem_is_citus_table(relation) THEN
		IF (SELECT groupid FROM pg_dist_local_group) <> 0 THEN
			RETURN QUERY SELECT 'warning', 'This server is a Citus worker, so the other checks '
				'say nothing about the inbox.', '-- Connect to the coordinator.';
			RETURN;
		END IF;
		RETURN QUERY SELECT 'ok', 'The inbox is on the coordinator.', NULL;
		RETURN QUERY SELECT * FROM @private@._idem_citus_obstacles();
		RETURN;
	END IF;

	RETURN QUERY SELECT * FROM @private@._idem_health_distributed();
	IF relation IS NOT NULL THEN
		RETURN QUERY SELECT 'error',
			format('Claims are refused, because Citus does not manage table %s.', relation), set_up;
	ELSIF EXISTS (SELECT FROM @private@._idem_shard_triggers()) THEN
		RETURN QUERY SELECT 'ok',
			'Each node has its own inbox, which does not follow a shard that is moved.', NULL;
	ELSIF EXISTS (SELECT FROM pg_dist_node) THEN
		RETURN QUERY SELECT 'error',
			'The inbox is not set up for Citus, so claims are refused.', set_up;
	END IF;
END $$;

-- A table that Citus does not manage comes from a dump, and may have gained triggers.
CREATE OR REPLACE FUNCTION @private@._idem_create_citus_table() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	grantee regrole;
BEGIN
	IF @private@._idem_citus_table() IS NOT NULL THEN
		DROP TABLE @citus@.idem_citus;
	END IF;
	-- With the key, a publication of all tables allows the DELETE.
	EXECUTE format('CREATE TABLE %s (unused bool PRIMARY KEY)', '@citus@.idem_citus');
	COMMENT ON TABLE @citus@.idem_citus IS 'always empty; see idem_use_citus()';

	-- Undo default privileges, and let every role's pg_dump read it.
	FOR grantee IN
		SELECT DISTINCT a.grantee FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.oid = @private@._idem_citus_table() AND a.grantee NOT IN (0, c.relowner)
	LOOP
		EXECUTE format('REVOKE ALL ON @citus@.idem_citus FROM %s', grantee);
	END LOOP;
	REVOKE ALL ON @citus@.idem_citus FROM PUBLIC;
	GRANT SELECT ON @citus@.idem_citus TO PUBLIC;

	PERFORM citus_add_local_table_to_metadata(@private@._idem_citus_table());
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_use_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	obstacle record;
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_check_writable('idem_use_citus');
	IF NOT @private@._idem_has_citus() THEN
		RAISE undefined_object USING MESSAGE = 'extension "citus" does not exist in this database',
			HINT = 'Without Citus, the inbox needs no such call.';
	END IF;
	PERFORM @private@._idem_require_coordinator();
	-- Several instances of an application may migrate at once.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext('idem_use_citus()'));

	FOR obstacle IN SELECT * FROM @private@._idem_citus_obstacles() LOOP
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot keep the inbox on the Citus coordinator',
			DETAIL = obstacle.detail, HINT = obstacle.hint;
	END LOOP;

	PERFORM @private@._idem_prepare_for_citus();
	IF NOT @private@._idem_is_citus_table(@private@._idem_citus_table()) THEN
		PERFORM @private@._idem_create_citus_table();
	END IF;
END $$;
$script$;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	-- A table stands for its view in the private schema.
	script := replace(script, '@private@.idem_', '@private@._idem_');
	script := replace(script, '@private@', 'idem_inbox_private');
	script := replace(script, '@citus@', 'idem_inbox_citus');
	script := replace(script, '@edition@', 'extension');
	script := replace(script, '@settings@',
		'SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off');
	script := replace(script, '@index_order@', 'SET enable_sort = off SET enable_bitmapscan = off');
	script := replace(script, '@refuse_foreign_triggers@', 'idem_inbox_private._idem_require_usable()');
	script := replace(script, '@id_type@', '@schema@.idem_id COLLATE "C"');
	script := replace(script, '@attention_after@', '@schema@.idem_attention_after()');
	script := replace(script, '@oldest_table@', 'idem_generation_1');
	script := replace(script, '@letter_table@',
		$$(SELECT oid::regclass FROM pg_class WHERE relname = 'idem_letter' AND relnamespace = @home@)$$);
	script := replace(script, '@lists_payloads@', '@reads_payloads@');
	script := replace(script, '@reads_payloads@',
		$$(SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
		   WHERE relname = 'idem_quarantine' AND relnamespace = @home@)$$);
	script := replace(script, '@home@',
		$$(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@owner@',
		$$(SELECT extowner::regrole FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@unfinished@', (
		SELECT string_agg(format('SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
								  FROM @schema@.idem_%s WHERE completed_at IS NULL', suffix), ' UNION ALL ')
		FROM unnest('{record,generation_1,generation_2,generation_3}'::text[]) suffix));
	-- Only an update finds these objects in place; anybody else's must not be adopted.
	IF NOT EXISTS (SELECT FROM pg_depend
				   WHERE classid = 'pg_class'::regclass AND deptype = 'e'
					 AND objid = to_regclass(home || '.idem_attention')) THEN
		script := replace(script, 'CREATE OR REPLACE', 'CREATE');
	END IF;
	EXECUTE replace(script, '@schema@', home::text);
	IF to_regclass('idem_inbox_private._idem_attention') IS NULL THEN
		EXECUTE format('CREATE VIEW idem_inbox_private._idem_attention AS
						SELECT consumer, state, since, due_at, entry FROM %s.idem_attention', home);
	END IF;

	-- Default privileges do not apply to private objects.
	FOR private IN
		SELECT o.name, concat_ws(', ', 'PUBLIC', (
			SELECT string_agg(a.grantee::regrole::text, ', ') FROM aclexplode(o.acl) a
			WHERE a.grantee NOT IN (0, o.owner))) AS grantees
		FROM (SELECT 'SCHEMA ' || nspname, oid, nspowner, nspacl FROM pg_namespace
			  UNION ALL
			  SELECT 'FUNCTION ' || oid::regprocedure, pronamespace, proowner, proacl FROM pg_proc
			  UNION ALL
			  SELECT oid::regclass::text, relnamespace, relowner, relacl FROM pg_class
			 ) o(name, namespace, owner, acl)
		WHERE o.namespace = 'idem_inbox_private'::regnamespace
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s', private.name, private.grantees);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$shared$;

COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns off auto_register if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';

--
-- An undo keeps the letters' schedules, and idem_causes does not depend on statistics.
--




COMMENT ON FUNCTION idem_invalidate() IS
'internal: a trigger that invalidates what backends have cached of this table';
COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
'advanced: creates a consumer or changes its policy; NULL leaves a value unchanged. owner: the role whose members may act for it. renew: whether a duplicate restarts the retention. Errors: 42501 unless the caller belongs to both the old and the new owner, 42704 for an unknown role';
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'advanced: for operators, waits for open claims, then removes a consumer; its records are hidden, and expire as usual. unfinished: also forget its unfinished records. Errors: 42704 for an unknown consumer, 55000 if it has unfinished records or unsent messages';
COMMENT ON FUNCTION idem_replace_ring() IS
'internal: a trigger that replaces the existing row with an inserted one';
COMMENT ON FUNCTION idem_text_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_filter_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_clock() IS
'internal: the current time, for the view idem_inbox';
COMMENT ON FUNCTION idem_records_handler() IS
'internal: the foreign-data wrapper behind the view idem_inbox';
COMMENT ON FUNCTION idem_check() IS
'advanced: reads all of history and reports missing or damaged rows, and records that a lookup would not find; no row means that all is well';
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'core: claims a message for a consumer in the transaction that does the work; do that work only if the outcome is claimed. fingerprint: see idem_fingerprint(). max_wait: how long to wait for another transaction that holds the message. Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer if auto_register is off, 42501 for another owner''s consumer, 25006 when read-only, 40001 if the transaction must be retried';
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'advanced: claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'advanced: claims a batch as idem_claim() would, and returns a row for each element, in the order given. It locks in key order, so overlapping batches of one consumer do not deadlock. max_wait covers the whole call. Errors: 22004 for a NULL id, 2202E for multidimensional arrays or different lengths, else as idem_claim()';
COMMENT ON FUNCTION idem_claims() IS
'advanced: the claims of this transaction in the order in which they were made; two_phase: by idem_begin()';
COMMENT ON FUNCTION idem_require_claim() IS
'advanced: a row or statement trigger that refuses a write in a transaction that holds no claim of the consumers named as arguments (none: of any consumer), nor has taken over or completed one of their messages; catches work on a second connection. Error: 55000';
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'advanced: withdraws a claim of this transaction, so that the message is processed when redelivered; false if there is no such claim. Roll its work back to a savepoint first';
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'core: completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 for the wrong attempt, otherwise as idem_claim()';
COMMENT ON FUNCTION idem_finish(jsonb) IS
'advanced: completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 42501 for a result with a claim of another role''s consumer';
COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
'advanced: starts a two-phase record for a side effect outside the database, and returns the outcome and the attempt number, which is the fencing token of further calls. Call it in FROM, because (idem_begin(...)).* calls it twice. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'advanced: restarts the lease of an attempt, and returns its end. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'advanced: returns the next attempt number to exactly one caller once a lease has expired, and otherwise NULL. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_takeover_next(text, int4, interval) IS
'advanced: takes over the oldest records whose leases have expired, skipping locked ones. claimed_by describes the previous holder';
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'advanced: ends an attempt whose side effect certainly did not happen, so that the message can be claimed again; false if none is in progress. Errors: 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'advanced: whether a completed record of the message has committed; use it before idem_claim(), never instead of it. Works on a hot standby';
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'advanced: the record of a message, or no row. state: completed, in_progress, needs_reconciliation or abandoned. Works on a hot standby';
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'advanced: the result stored with a completed record, or NULL. Works on a hot standby';
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'advanced: adds a completed record from another inbox; false if the message already has one. The retention counts from the import. Errors: 22008 if received_at is infinite, else as idem_claim()';
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'advanced: for operators, forgets a record, so that its message is processed again; false if there is none';
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'advanced: for operators, forgets a consumer''s completed records by time or by id, lists them in idem_resolution, and counts them. two_phase: include two-phase records. dry_run: only count. Error: 22004 if both received_from and message_ids are NULL';
COMMENT ON FUNCTION idem_fingerprint(jsonb) IS
'core: a 16-byte digest of a payload that ignores key order, whitespace and number formatting';
COMMENT ON FUNCTION idem_fingerprint(text) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(bytea) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(json) IS
'core: the fingerprint of the payload converted to jsonb';
COMMENT ON FUNCTION idem_cloudevent_id(jsonb) IS
'advanced: the message id of a CloudEvent: source and id as a JSON array, which together identify the event (CloudEvents 1.0, "id"). Error: 22023 if either is missing or empty';
COMMENT ON FUNCTION idem_short_id(text) IS
'advanced: the id unchanged or, if it exceeds 1024 bytes, its SHA-256 digest; apply it exactly once in every call';
COMMENT ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) IS
'core: stores an outgoing message under this transaction''s claim, stream position or completed attempt, and returns the id to publish it with after the commit. message_id, consumer: choose among several claims. Errors: 55000 without a claim, 21000 with several, 23505 if a message with the same id_name is unsent, 54000 for a body above 16 MB or headers above 1 MB';
COMMENT ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) IS
'advanced: as idem_send(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) IS
'advanced: stores an outgoing message without a claim, and returns its id; those with the same ordering_key leave in order';
COMMENT ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) IS
'advanced: as idem_enqueue(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'advanced: the committed, unsent messages of a claim in order, up to the first that is parked or left to a relay; for a stream position, those of earlier positions come first';
COMMENT ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) IS
'advanced: leases due messages, at most one of each queue; commit, publish them in any order, then call idem_sent() or idem_unsent_report()';
COMMENT ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) IS
'advanced: extends the leases of these tries, and returns the ids that the caller still holds';
COMMENT ON FUNCTION idem_unsent_release(text, uuid[], int4[]) IS
'advanced: gives leases back without counting a failure, and returns how many';
COMMENT ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) IS
'advanced: ends a lease with a failure, and schedules the next try or parks the message; false if the try is no longer current';
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'advanced: deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
COMMENT ON FUNCTION idem_unsent_age(text) IS
'advanced: the age of a sender''s oldest unsent message; zero if it has none, and NULL if it is not registered';
COMMENT ON FUNCTION idem_has_due(text, bool, interval, text[], text[], bool) IS
'advanced: whether a take would find a stored message, or a lease an outgoing one; locked and leased messages do not count';
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'advanced: takes a consumer''s due messages in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'advanced: records why a message could not be published, and parks it if retry is false; false if the id is unknown';
COMMENT ON FUNCTION idem_separate_decisions() IS
'internal: a trigger that moves a loaded decision by a microsecond if its key is taken, since versions before 1.3 had no key';
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'advanced: stores a message as parked, so that its copies are duplicates and idem_attention lists it; false if it already has a record. Errors: 22004 without a reason, else as idem_claim()';
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'advanced: dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'advanced: after a rollback: stores a message as a dead letter that idem_retry_take() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'advanced: claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_claim_position(text, int8, text, int8, interval) IS
'advanced: claims a position of an ordered stream in the transaction that does the work: claimed above the stored position, otherwise duplicate. after: the position that the caller saw before this one; out_of_order unless the stream has reached it. max_wait and errors: as idem_claim()';
COMMENT ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) IS
'advanced: idem_claim_position() for pipelines: returns claimed or raises an error. Errors: ID001 duplicate (acknowledge), ID002 busy, ID006 out of order (retry later), 55000 instead of ID001 if this transaction has moved the stream (redeliver)';
COMMENT ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) IS
'advanced: claims strictly ascending positions of one stream with a single write, and returns the outcome of each. after: the position before the first. Errors: 22023 if they do not ascend, 2202E for a multidimensional array, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) IS
'advanced: dead-letters a position that always fails. claimed: the stream moves past it, and idem_attention lists it as stream@position; duplicate, out_of_order: nothing changes. Errors: 22004 without a reason, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_position(text, text) IS
'advanced: the last claimed position of a stream, or NULL; resume reading after it. Works on a hot standby';
COMMENT ON FUNCTION idem_import_position(text, int8, text) IS
'advanced: for a migration, marks this position and all earlier ones as processed, without a claim. False if the stream has already reached it; never moves a stream back';
COMMENT ON FUNCTION idem_rewind(text, int8, text) IS
'advanced: for operators, lets this position and all later ones be claimed again; 0 removes the stream. False if the stream has not reached the position. Recorded in idem_resolution';
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL cause, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_undo_dismissal(text, timestamptz) IS
'advanced: for operators, reopens the letters of one row of idem_dismissals, records that in idem_resolution, and returns how many. Errors: 22004 for a NULL time, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) IS
'advanced: for operators, replaces the body or the headers of an open letter, keeps the original, and records that in idem_resolution; false if no letter is open. Errors: 0A000 for a stream position or a two-phase attempt, 22004 if both are NULL';
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'advanced: for operators, acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt';
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 without a key, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) IS
'advanced: as idem_claim(), but out_of_order instead of claimed while the key has an open letter; then call idem_receive() and idem_set_key(). Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_set_key(anycompatible, text, text) IS
'advanced: in the transaction of idem_receive() or idem_fail(): puts the letter last in its key''s line, unless it has a place; false if no letter is open. Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) IS
'advanced: stores a message for the retry loop, due after the interval; false if it has been processed. The first claim that commits deletes it. Errors: 22004 without a body, 54000 for a body above 16 MB or headers above 1 MB, 55000 after a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_take(text, int4, interval, int4) IS
'advanced: takes a consumer''s due dead letters under a lease; commit, process each after idem_claim_retry(), and report a failure with idem_fail(). max_unreported: how many rows may have was_reported false';
COMMENT ON FUNCTION idem_postpone(anycompatible, text, interval) IS
'advanced: makes the next try of an open letter due after the delay; false if it is parked or not open';
COMMENT ON FUNCTION idem_set_schedule(text, interval, interval, interval) IS
'advanced: sets when a consumer''s dead letters and unsent messages are retried; NULL is the default, 10 seconds, 10 minutes and 6 hours. Errors: 22023 for an impossible schedule, else as idem_claim()';
COMMENT ON FUNCTION idem_deliver(anycompatible, text, bytea, text, text, text, interval, text) IS
'core: claims or stores a message. If it returns claimed, run the handler and call idem_done(); '
'in any case, commit and acknowledge. origin: new, redelivered or stored. fingerprint: bytes, json '
'or none. Errors: 42601 for a bad option, 55000 while another delivery is unfinished, else as idem_claim()';
COMMENT ON FUNCTION idem_done() IS
'core: says that the handler has finished, which lets a claim of idem_deliver() commit. '
'Error: 25000 unless this transaction holds an unfinished delivery';
COMMENT ON FUNCTION idem_defer(anycompatible, text, bytea, text, text, text, text, text, text) IS
'core: after a rollback, stores a failed message for idem_take(), or parks it; returns stored, '
'parked or duplicate. code: the error''s SQLSTATE. Errors: as idem_deliver()';
COMMENT ON FUNCTION idem_take(text, interval, bool) IS
'core: takes at most one stored message that is due; commit, then pass it to idem_deliver() with '
'the origin stored. suspects: false in all but one loop of a process. Error: 42601 for a bad time_limit';
COMMENT ON FUNCTION idem_text(bytea) IS
'advanced: any bytes as a key or a reason: their text if they are UTF-8, otherwise the escape format';
COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns off auto_register if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'internal: removed, and raises 0A000; use idem_retry_take()';
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'internal: removed, and raises 0A000; use idem_unsent_ready()';
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'internal: removed, and raises 0A000; use idem_unsent_take()';
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'internal: removed, and raises 0A000; use idem_settle()';
COMMENT ON FUNCTION idem_filter_rows() IS
'internal: removed, and raises 0A000; use the view idem_segments';
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'internal: removed, and raises 0A000; use idem_seen()';
COMMENT ON FUNCTION idem_note_consumer() IS
'internal: a trigger that applies a change of idem_consumer to idem_manifest';
COMMENT ON FUNCTION idem_note_load() IS
'internal: a trigger that makes open sessions notice loaded rows';
COMMENT ON FUNCTION idem_load_problem() IS
'advanced: the first contradiction between idem_manifest and idem_consumer, for which a consumer is refused with 55000; NULL if there is none';
COMMENT ON FUNCTION idem_load_warning() IS
'internal: for idem_health(), a sign that idem_consumer was not loaded, or NULL';
COMMENT ON FUNCTION idem_accept_load() IS
'advanced: continues with the loaded data as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. Also replaces damaged filters. False if there was nothing to accept. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';
COMMENT ON FUNCTION idem_maintain() IS
'advanced: takes one maintenance step without waiting, and returns the last thing it did, or else waiting or nothing. Schedule it where no background worker runs. Error: 25006 when read-only';
COMMENT ON FUNCTION idem_pack() IS
'advanced: packs every completed record now, except those that open transactions hold, and returns how many; the portable edition packs nothing';
COMMENT ON FUNCTION idem_next_step() IS
'internal: for the view idem_generation, the next step (pack, vacuum or expire), how long until it is due and, if it waits for snapshots, the transaction that they must see';
COMMENT ON FUNCTION idem_autostart_worker(bool) IS
'core: for a superuser, with false keeps the background worker out of this database on a server that does not preload the library, and with true lets it in again. Error: 42501 for any other role';
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least, from 1 hour to 68 years';
COMMENT ON FUNCTION idem_get_retention(text) IS
'advanced: how long a consumer''s records are kept at least';
COMMENT ON FUNCTION idem_stats_rows() IS
'internal: the counters behind the view idem_stats, by the consumer''s number';
COMMENT ON FUNCTION idem_stream_stats_rows() IS
'internal: the counters behind the view idem_stream_stats';
COMMENT ON FUNCTION idem_failing_rows() IS
'internal: the list behind the view idem_failing';
COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
'advanced: how often and when claims of a message were rolled back since it last succeeded; see idem_failing. Errors: 55000 unless the library is preloaded, else as idem_claim()';
COMMENT ON FUNCTION idem_stats_reset(text) IS
'advanced: resets the counters and failures of a consumer or, with NULL, of the whole database. Errors: 42501 for another owner''s consumer, or for NULL unless the caller owns the extension, 42704 for an unknown consumer';
COMMENT ON PROCEDURE idem_erase(text, anycompatiblearray, bool) IS
'advanced: for operators, deletes the records, results, dead letters, mismatches and decisions of these messages, which can then be processed again; with everything, those of all the consumer''s messages, and its stream positions. idem_resolution gets only the number of records. Errors: 22023 unless exactly one of message_ids and everything is given, 42704 for an unknown consumer, 55000 for unfinished attempts or unsent messages and on a subscriber, else as idem_claim()';
COMMENT ON FUNCTION idem_health_maintenance() IS
'internal: for idem_health(), whether maintenance runs and makes progress';
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention and its source, and settings that are ignored';
COMMENT ON FUNCTION idem_health_ring() IS
'internal: for idem_health(), tables that are missing or in conflict after a load, or on a subscriber';
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';
COMMENT ON FUNCTION idem_version() IS
'advanced: the version of the library or of the portable edition; extversion in pg_extension is that of the extension''s SQL objects';
COMMENT ON FUNCTION idem_health_version() IS
'internal: for idem_health(), whether the SQL objects match the library';
COMMENT ON FUNCTION idem_index_rows() IS
'internal: for idem_health(), the indexes that should exist, and the statements that create them';
COMMENT ON FUNCTION idem_health_indexes() IS
'internal: for idem_health(), missing, invalid and redefined indexes';
COMMENT ON FUNCTION idem_health_triggers() IS
'internal: for idem_health(), code that another role controls, triggers that are missing or disabled, or that pg_restore --disable-triggers has reset, and harmful foreign keys';
COMMENT ON FUNCTION idem_health_publications() IS
'internal: for idem_health(), publications that contain only part of the inbox, or a table without a replica identity';
COMMENT ON FUNCTION idem_health_privileges() IS
'internal: for idem_health(), roles that may write the tables directly or lack a newer object, missing owners of consumers, and row security';
COMMENT ON FUNCTION idem_health_casts() IS
'internal: for idem_health(), implicit casts that conflict with the operators on idem_id';
COMMENT ON FUNCTION idem_health_persistence() IS
'internal: for idem_health(), unlogged tables and sequences, added columns, and access methods other than heap';
COMMENT ON FUNCTION idem_health() IS
'core: checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
COMMENT ON FUNCTION idem_health_citus() IS
'internal: for idem_health(), an inbox that is not set up for Citus, and tables of it that Citus manages';

--
-- Every function's comment begins with its rank: core, advanced, superseded or internal.
-- The private functions and those of the id types get theirs here; the update runs this too.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	routine record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR routine IN
		SELECT p.oid::regprocedure AS signature, comment
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid),
			 coalesce(obj_description(p.oid, 'pg_proc'), 'part of idem_inbox') comment
		WHERE e.extname = 'idem_inbox' AND p.proname ~ '^(_idem_|idem_message_id|text$)'
		  AND NOT starts_with(comment, 'internal: ')
	LOOP
		EXECUTE format('COMMENT ON ROUTINE %s IS %L', routine.signature, 'internal: ' || routine.comment);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Privileges on new relations that depend on the database.  This must follow
-- all DDL; the update runs it too.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	outside pg_catalog.text;
	this_transaction pg_catalog.xid;
	new_relations pg_catalog.oid[];
	new_functions pg_catalog.oid[];
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;
	SELECT array_agg(objid) FILTER (WHERE classid = 'pg_class'::regclass),
		   array_agg(objid) FILTER (WHERE classid = 'pg_proc'::regclass)
	INTO new_relations, new_functions
	FROM pg_depend
	WHERE (refclassid, refobjid, deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
	  AND xmin = this_transaction;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_class c
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE c.oid = ANY (new_relations)
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT' AND c.relnamespace = inbox.home
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for private functions, or those that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.oid = ANY (new_functions)
		  AND (p.pronamespace <> inbox.home OR p.prosecdef AND NOT starts_with(p.proname, 'idem_health_'))
		  AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_class c
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE c.oid = ANY (new_relations)
		  AND c.relkind IN ('r', 'v', 'f', 'S') AND c.relnamespace = inbox.home
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could use an older object may use the new ones that succeed it.
	FOR command IN
		SELECT g.command FROM idem_inbox_private._idem_missing_grants() g
			 JOIN idem_inbox_private._idem_members() m USING (name)
		WHERE m.id = ANY (new_relations || new_functions)
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- idem_generation calls these with its reader's privileges, and the dump of an older version
	-- has no grant on them.  pg_monitor keeps them if a hardening script revokes them from PUBLIC.
	GRANT EXECUTE ON FUNCTION idem_inbox_private._idem_stall, idem_inbox_private._idem_min_retention,
		idem_inbox_private._idem_retention TO PUBLIC, pg_monitor;

	-- See setup/setup.shared.sql.
	GRANT EXECUTE ON FUNCTION idem_inbox_private._idem_setup_applications, idem_inbox_private._idem_setup_role,
		idem_inbox_private._idem_setup_begin, idem_inbox_private._idem_setup_needs_guard, idem_inbox_private._idem_setup_guard,
		idem_inbox_private._idem_setup_grant, idem_inbox_private._idem_setup_consumers TO PUBLIC;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

--
-- Give what this update and earlier ones have created to the owner of the inbox's tables.
-- That role need not be the one that updates, nor remain a superuser, and the older
-- functions call the newer ones with its privileges.  This must follow all other DDL.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	member record;
	set_acl pg_catalog.text;
	actual_acl pg_catalog.aclitem[];
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	-- Not extowner, which pg_upgrade changes.  Superusers run the private functions, so a lesser
	-- role gets nothing unless it can replace those already; a script may have given it only tables.
	SELECT e.oid, r.oid::regrole AS owner, r.rolsuper INTO inbox
	FROM pg_extension e
		 JOIN pg_class c ON (c.relnamespace, c.relname) = (e.extnamespace, 'idem_consumer')
		 JOIN pg_roles r ON r.oid = c.relowner
	WHERE e.extname = 'idem_inbox' AND (r.rolsuper OR EXISTS (
		SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
		WHERE p.oid = 'idem_inbox_private._idem_tables()'::regprocedure AND p.proowner = r.oid AND n.nspowner = r.oid));

	FOR member IN
		SELECT o.*, (pg_identify_object(o.catalog, o.oid, 0)).identity, i.initprivs
		FROM (SELECT tableoid::regclass, oid, proowner, 'ROUTINE', 'proacl', 'EXECUTE' FROM pg_proc
			  UNION ALL
			  SELECT tableoid, oid, nspowner, 'SCHEMA', 'nspacl', 'USAGE' FROM pg_namespace
			  UNION ALL
			  -- A relation changes hands under a lock, for which working consumers must not wait.
			  -- But a demoted owner's functions already fail on the relations that it lacks.
			  SELECT tableoid, oid, relowner, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, 'relacl', 'SELECT'
			  FROM pg_class
			  WHERE NOT inbox.rolsuper OR oid IN (
				  SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
			 ) o(catalog, oid, owner, kind, acl_column, privilege)
			 JOIN pg_depend d ON (d.classid, d.objid, d.refobjid, d.deptype) = (o.catalog, o.oid, inbox.oid, 'e')
			 -- Any other role may have put its own code into an object, which must not gain privileges.
			 JOIN pg_roles r ON r.oid = o.owner AND r.rolsuper
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (o.catalog, o.oid, 0)
		WHERE o.owner <> inbox.owner
		ORDER BY o.kind DESC, o.oid		-- a column's sequence can only follow its table
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', member.kind, member.identity, inbox.owner);
		CONTINUE WHEN member.initprivs IS NULL;

		-- The previous owner may be an application that is a superuser only during updates, and a grant
		-- to an owner leaves no trace.  So if it has such grants on other objects, it keeps the use of
		-- this one, unless that is private or would now act on the data with the new owner's privileges.
		IF EXISTS (SELECT FROM idem_inbox_private._idem_members() m, aclexplode(m.acl) a
				   WHERE a.grantee = member.owner AND a.grantee <> m.owner AND a.privilege_type = member.privilege) AND
		   EXISTS (SELECT FROM idem_inbox_private._idem_members() m LEFT JOIN pg_proc p ON (p.oid, m.privilege) = (m.id, 'EXECUTE')
				   WHERE (m.id, m.privilege) = (member.oid, member.privilege)
					 AND (p.prosecdef IS NOT TRUE OR starts_with(m.name, 'idem_health_')))
		THEN
			EXECUTE format('GRANT %s ON %s %s TO %s', member.privilege, member.kind, member.identity, member.owner::regrole);
		END IF;

		-- pg_dump writes whatever differs from pg_init_privs, which still names the previous owner.
		-- A GRANT by this script records the whole ACL there, so the users' grants are set aside
		-- meanwhile.  An UPDATE of pg_init_privs would miss its entries in pg_shdepend.
		set_acl := format('UPDATE %s SET %I = $1 WHERE oid = $2', member.catalog, member.acl_column);
		EXECUTE format('SELECT %I FROM %s WHERE oid = $1', member.acl_column, member.catalog) INTO actual_acl USING member.oid;
		EXECUTE set_acl USING makeaclitem(inbox.owner, inbox.owner, member.privilege, false) || ARRAY(
			SELECT makeaclitem(grantee, inbox.owner, privilege_type, is_grantable)
			FROM aclexplode(member.initprivs) WHERE grantee NOT IN (grantor, inbox.owner)), member.oid;
		EXECUTE format('GRANT ALL ON %s %s TO %s', member.kind, member.identity, inbox.owner);
		EXECUTE set_acl USING actual_acl, member.oid;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Warn about what the extension cannot decide for the user.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	finding record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	SELECT string_agg(DISTINCT a.grantee::regrole::text, ', ') AS roles INTO finding
	FROM pg_default_acl def, aclexplode(def.defaclacl) a
	WHERE def.defaclrole = quote_ident(current_user)::regrole AND def.defaclobjtype = 'f'
	  AND def.defaclnamespace IN (0, home::oid) AND a.grantee NOT IN (0, def.defaclrole);
	IF finding.roles IS NOT NULL THEN
		RAISE WARNING 'default privileges grant EXECUTE on functions of extension "idem_inbox" to %', finding.roles
		USING DETAIL = 'These roles may be able to register consumers, claim messages and run maintenance.',
			  HINT = 'Revoke EXECUTE on the idem_* functions from roles that do not consume messages.';
	END IF;

	-- The checks below would run a lesser owner's code in this superuser's transaction.
	IF EXISTS (SELECT FROM idem_inbox_private._idem_members() m JOIN pg_roles r ON r.oid = m.owner WHERE NOT r.rolsuper) THEN
		PERFORM set_config('search_path', script_path, true);
		RETURN;
	END IF;

	FOR finding IN SELECT * FROM idem_inbox_private._idem_writer_findings() LOOP
		RAISE WARNING 'a role has write access to the data of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Consumers need no table privileges. Unless this is intended, run: ' || finding.hint;
	END LOOP;

	FOR finding IN EXECUTE format('SELECT * FROM %s.idem_health_casts()', home) LOOP
		RAISE WARNING 'an implicit cast conflicts with the operators of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Create the extension in a schema outside the search_path. For an inbox that is in use, idem_health() shows how to move only the operators.';
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;
