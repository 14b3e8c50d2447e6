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
	WHERE proname = ANY ('{idem_inbox_private._idem_blocking_locks, idem_inbox_private._idem_triggers, idem_error_text, idem_body_text, idem_cause, idem_grant, idem_setup, idem_reset, idem_age, idem_health, idem_use_citus, idem_inbox_private._idem_last_error, idem_inbox_private._idem_stall, idem_inbox_private._idem_health_maintenance, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.11: %s', conflicts),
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

-- See schema/30_state.sql.
ALTER TABLE idem_ring SET (autovacuum_enabled = off, toast.autovacuum_enabled = on);

COMMENT ON TABLE idem_record IS
'recent and unfinished records; read the view idem_inbox';
COMMENT ON COLUMN idem_record.completed_at IS
'infinity if the attempt was abandoned or the record forgotten';
COMMENT ON COLUMN idem_record.lease_until IS
'for a finished record, when its retention begins, if it was imported or the system clock was behind';

CREATE FUNCTION idem_inbox_private._idem_blocking_locks()
	RETURNS TABLE (tables text, weakest_mode text, is_certain bool) LANGUAGE sql IMMUTABLE
AS $$
	VALUES ('^idem_ring$', 'RowShareLock', true),
		   ('^idem_(record|history|manifest|generation|kept)', 'ShareLock', true),
		   ('^idem_consumer$', 'AccessExclusiveLock', true),
		   ('^idem_history', 'RowShareLock', false)
$$;

CREATE FUNCTION idem_inbox_private._idem_triggers()
	RETURNS TABLE (relation text, name text, enabled text, definition text) LANGUAGE sql IMMUTABLE
AS $$
	SELECT 'idem_' || unnest(tables::text[]), name, enabled,
		   concat_ws(' ', 'TRIGGER', name, events, 'ON %1$s FOR EACH', level, 'EXECUTE FUNCTION %2$s.' || routine || '()')
	FROM (VALUES
		('{consumer, history_segment}', 'idem_invalidate', 'O',
		 'AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE', 'STATEMENT', 'idem_invalidate'),
		('{ring}', 'idem_invalidate', 'O',
		 'AFTER INSERT OR DELETE OR TRUNCATE OR UPDATE OF current, next_open, previous_sealed, look_in_kept',
		 'STATEMENT', 'idem_invalidate'),
		('{consumer, ring, history_segment}', 'idem_invalidate_row', 'R',
		 'AFTER INSERT OR UPDATE OR DELETE', 'ROW', 'idem_invalidate'),
		('{generation_1, generation_2, generation_3, kept}', 'idem_invalidate_row', 'R',
		 'AFTER INSERT', 'ROW WHEN (NEW.ctid OPERATOR(pg_catalog.<) ''(1,0)'')', 'idem_invalidate'),
		('{ring}', 'idem_replace_ring', 'A',
		 'BEFORE INSERT OR UPDATE OF current, next_open, previous_sealed, look_in_kept', 'ROW', 'idem_replace_ring'),
		('{resolution}', 'idem_separate_decisions', 'A', 'BEFORE INSERT', 'ROW', 'idem_separate_decisions'),
		('{consumer}', 'idem_note_consumer', 'A', 'AFTER UPDATE OR DELETE', 'ROW', 'idem_note_consumer'),
		('{consumer}', 'idem_note_truncate', 'A', 'AFTER TRUNCATE', 'STATEMENT', 'idem_note_consumer'),
		('{ring, manifest, consumer, generation_1, generation_2, generation_3, kept, stream}', 'idem_note_load', 'A',
		 'AFTER INSERT', 'STATEMENT', 'idem_note_load')) t(tables, name, enabled, events, level, routine)
$$;

CREATE FUNCTION idem_inbox_private._idem_last_error() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_last_error' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_last_error() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_stall(
	OUT blocker text, OUT description text, OUT remedy text, OUT is_certain bool, OUT last_error text
) RETURNS record
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT b.*, idem_inbox_private._idem_last_error() FROM idem_inbox_private._idem_blocker() b
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_stall() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_health_maintenance(
	blocker text, remedy text, is_certain bool, last_error text
) RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	blocked text := 'Maintenance is blocked, so no record expires. ' || blocker;
	maintain text := format('SELECT %s.idem_maintain();', home);

	-- _idem_stall() has loaded the library, which defines these settings.
	naptime interval := current_setting('idem_inbox.naptime');
	worker_on bool := current_setting('idem_inbox.worker');
	preloaded bool := current_setting('idem_inbox.max_consumers', true) IS NOT NULL;
	has_worker bool := preloaded AND worker_on AND NOT pg_is_in_recovery();
	tolerance interval := 10 * naptime;

	ring record;
	is_late bool;
	table_spare int8;
	index_spare int8;
BEGIN
	BEGIN
		EXECUTE format($q$
			SELECT max(maintained_at) AS maintained_at, max(paused) AS paused,
				   max(subscription) AS subscription, max(waits_for) AS waits_for,
				   max(overdue) AS overdue, max(next_step) AS next_step
			FROM %s.idem_generation$q$, home) INTO ring;
	EXCEPTION WHEN lock_not_available THEN
		IF is_certain IS NOT TRUE THEN
			RAISE;
		END IF;
		RETURN QUERY SELECT 'warning', blocked, remedy;
		RETURN;
	END;

	IF ring.paused IS NOT NULL THEN
		detail := format('Maintenance is paused: %s.', rtrim(ring.paused, '.'));
		IF ring.subscription IS NULL THEN
			hint := format('SELECT %s.idem_maintain(); -- once the failed restore is repaired', home);
		ELSE
			SELECT format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', s.subname)
			INTO hint
			FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
			WHERE d.datname = current_database() AND s.subname = ring.subscription
			  AND NOT s.subenabled;
		END IF;
		status := CASE WHEN hint IS NULL THEN 'ok' ELSE 'warning' END;
		RETURN NEXT;
		RETURN;
	END IF;

	-- The worker's error is no reason to warn while a scheduler does the job.
	is_late := ring.maintained_at IS NULL OR
		ring.maintained_at < clock_timestamp() - CASE WHEN last_error IS NULL THEN tolerance ELSE 2 * naptime END;

	status := 'ok';
	detail := concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', ring.maintained_at) || '.',
				 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN NOT preloaded THEN 'Without idem_inbox in shared_preload_libraries, a scheduler must call idem_maintain().'
			WHEN NOT worker_on THEN 'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END,
		'The worker''s last error: ' || rtrim(last_error, '.') || '.',
		CASE WHEN is_certain THEN blocker END);

	-- A step that is blocked after it has locked idem_ring still records that it ran.
	IF blocker IS NOT NULL AND (is_late OR is_certain AND (last_error IS NOT NULL OR ring.overdue > tolerance)) THEN
		status := 'warning';
		detail := blocked;
		hint := remedy;
	ELSIF is_late THEN
		status := 'warning';
		IF preloaded AND NOT worker_on THEN
			hint := E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();';
		ELSIF NOT has_worker THEN
			hint := NULL;
		ELSIF (SELECT datistemplate FROM pg_database WHERE datname = current_database()) THEN
			detail := detail || ' The worker does not visit templates.';
			hint := format('ALTER DATABASE %I IS_TEMPLATE false; -- unless it is meant to be one', current_database());
		ELSIF NOT (SELECT datallowconn FROM pg_database WHERE datname = current_database()) THEN
			hint := format('ALTER DATABASE %I ALLOW_CONNECTIONS true;', current_database());
		ELSIF last_error = 'no background worker slot is free' OR
			  NOT EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher') THEN
			detail := detail || ' The launcher and its worker need one slot of max_worker_processes each.';
			hint := format('ALTER SYSTEM SET max_worker_processes = %s; -- then restart the server',
						   current_setting('max_worker_processes')::int4 + 2);
		ELSIF starts_with(last_error, 'default_transaction_read_only') THEN
			-- The worker connects as the bootstrap superuser, whose OID is fixed.
			hint := format('BEGIN READ WRITE; ALTER ROLE %s IN DATABASE %I SET default_transaction_read_only = off; %s COMMIT; '
						   '-- unless the database must stay unchanged', 10::regrole, current_database(), maintain);
			maintain := NULL;
		ELSIF last_error IS NOT NULL THEN
			-- What somebody has added to the tables, if the error names it.
			hint := (
				SELECT string_agg(command, E'\n' ORDER BY command)
				FROM (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I; -- the error names it', conrelid::regclass, conname), confrelid
					  FROM pg_constraint WHERE contype = 'f' AND strpos(last_error, '"' || conname || '"') > 0
					  UNION ALL
					  SELECT format('ALTER TABLE %s DISABLE TRIGGER %I; -- the error comes from its function',
									tgrelid::regclass, tgname), tgrelid
					  FROM pg_trigger
					  WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND strpos(last_error, tgfoid::regprocedure::text) > 0
					 ) addition(command, relation)
					 JOIN pg_extension e ON e.extname = 'idem_inbox' AND relation = ANY (e.extconfig));
			IF hint IS NULL THEN
				maintain := maintain || ' -- once the cause of the error is removed; the server''s log has its details';
			END IF;
		END IF;
		hint := concat_ws(E'\n', hint, maintain);
	ELSIF ring.overdue > tolerance AND ring.waits_for ~ '^(prepared |transaction|replication |standby )' THEN
		-- Only a vacuum waits for these, which is no reason to end a backup or a report.
		status := 'warning';
		detail := format('A vacuum is %s overdue and waits for: %s. Claims and expiry go on, but idem_record grows.',
						 justify_hours(date_trunc('second', ring.overdue)), ring.waits_for);
		hint := COALESCE(
			'SELECT application_name, state, xact_start, query FROM pg_stat_activity WHERE pid = ' ||
				substring(ring.waits_for FROM '^transaction of pid ([0-9]+)') ||
				'; -- the vacuum follows when this transaction has ended',
			(SELECT format('ROLLBACK PREPARED %L; -- %sor COMMIT PREPARED, as its coordinator decided', gid,
						   CASE WHEN database <> current_database() THEN 'in its own database; ' END)
			 FROM pg_prepared_xacts
			 WHERE starts_with(ring.waits_for, format('prepared transaction %L,', gid))
			 LIMIT 1),
			(SELECT format('SELECT pg_drop_replication_slot(%L); -- only if its standby is gone for good', slot_name)
			 FROM pg_replication_slots
			 WHERE ring.waits_for = 'replication slot ' || slot_name AND NOT active),
			'SELECT pid, application_name, client_addr FROM pg_stat_replication; '
			'-- the vacuum follows when the oldest query on the standby has ended');
	ELSIF ring.overdue > tolerance AND ring.next_step = 'pack' THEN
		status := 'warning';
		detail := format('Maintenance runs, but has had a backlog for %s, so records can outlive their retention.',
						 justify_hours(date_trunc('second', ring.overdue)));
		hint := format('DO %L; -- have a scheduled job do the same, or raise maintenance_work_mem',
					   format($q$BEGIN WHILE %s.idem_maintain() NOT IN ('nothing', 'waiting') LOOP COMMIT; END LOOP; END$q$, home));
	END IF;
	RETURN NEXT;

	-- A standby has no count of rows, and what a backlog fills is not spare.
	IF status <> 'ok' OR pg_is_in_recovery() OR ring.next_step <> 'expire' THEN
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
REVOKE ALL ON FUNCTION idem_inbox_private._idem_health_maintenance(text, text, bool, text) FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_health_maintenance()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
	BEGIN ATOMIC SELECT h.status, h.detail, h.hint
		FROM idem_inbox_private._idem_stall() s,
			 idem_inbox_private._idem_health_maintenance(s.description, s.remedy, s.is_certain, s.last_error) h; END;
