--
-- The check "maintenance" of idem_health()
--
-- A function for each finding returns its row if it applies.  Its argument "inbox" is the
-- current row of idem_generation.
--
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

-- Whether idem_inbox.autostart is off for the worker, which connects as the bootstrap superuser.  This
-- session's value may be older, or its own role's, so it counts only if it is the whole server's.
CREATE FUNCTION idem_inbox_private._idem_worker_is_declined() RETURNS bool LANGUAGE sql AS $$
	SELECT NOT COALESCE(
		(SELECT value
		 FROM pg_db_role_setting s, unnest(s.setconfig) item, substring(item FROM '(?i)^idem_inbox[.]autostart=(.*)') value
		 WHERE s.setrole IN (0, 10) AND s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		   AND idem_inbox_private._idem_is_valid_setting('idem_inbox.autostart', value)
		 ORDER BY s.setrole DESC, s.setdatabase DESC LIMIT 1),
		(SELECT reset_val FROM pg_settings
		 WHERE name = 'idem_inbox.autostart' AND source NOT IN ('global', 'database', 'user', 'database user', 'client')),
		'on')::bool
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_worker_is_declined() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_describe_last_run(maintained_at timestamptz, last_error text)
	RETURNS text LANGUAGE sql
AS $$
	SELECT concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', maintained_at) || '.', 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN idem_inbox_private._idem_worker_is_declined() THEN
				'With idem_inbox.autostart off, the worker stays out of this database, so records expire only if a scheduler calls idem_maintain().'
			WHEN NOT current_setting('idem_inbox.worker')::bool THEN
				'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END,
		'The worker''s last error: ' || rtrim(last_error, '.') || '.')
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_describe_last_run(timestamptz, text) FROM PUBLIC;

-- The SQL that removes what somebody has added to the tables, if that makes the worker fail; or NULL.
-- PostgreSQL names a trigger's function in the error's context.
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

-- The added triggers that a step fires, and that would fail if the worker or a superuser takes it.  A deferred
-- one does so for certain.  One without a search_path may, which nobody has reported if a scheduler takes the steps.
CREATE FUNCTION idem_inbox_private._idem_explain_triggers(last_error text, OUT explanation text, OUT hint text)
	LANGUAGE sql
AS $$
	SELECT string_agg(format('Trigger %I on table %s %s.', t.tgname, t.tgrelid::regclass, CASE
			   WHEN t.tginitdeferred THEN 'is deferred, which fails in the worker and in a superuser''s idem_maintain()'
			   ELSE 'runs with the search path pg_catalog in the worker and in a superuser''s idem_maintain(), '
					'so it fails if its function uses unqualified names' END), ' ' ORDER BY t.oid),
		   string_agg(format('ALTER TABLE %s DISABLE TRIGGER %I; -- or create it again, without INITIALLY DEFERRED',
							 t.tgrelid::regclass, t.tgname), E'\n' ORDER BY t.oid) FILTER (WHERE t.tginitdeferred)
	FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid JOIN pg_proc p ON p.oid = t.tgfoid
	WHERE c.oid = ANY (idem_inbox_private._idem_tables()) AND NOT t.tgisinternal AND t.tgenabled IN ('O', 'A')
	  AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
					  WHERE d.classid = p.tableoid AND d.objid = p.oid AND d.deptype = 'e' AND e.extname = 'idem_inbox')
	  AND (c.relname ~ '^idem_(ring|manifest|history_)' OR
		   c.relname !~ '^idem_(consumer|outbox|stream|wakeup)' AND t.tgtype & 8 <> 0)		-- on DELETE
	  AND (t.tginitdeferred OR
		   NOT EXISTS (SELECT FROM unnest(p.proconfig) setting WHERE setting ^@ 'search_path=') AND
		   (last_error IS NULL OR strpos(last_error, p.oid::regprocedure::text) > 0))
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_explain_triggers(text) FROM PUBLIC;

-- Whether the worker is absent only for lack of traffic.  Without preloading, a writing call starts the
-- launcher, whose first round follows a naptime later.
--
-- late_from: when maintenance became late.
CREATE FUNCTION idem_inbox_private._idem_awaits_traffic(late_from timestamptz, naptime interval, home regnamespace)
	RETURNS bool LANGUAGE plpgsql
AS $$
DECLARE
	answered_by_now CONSTANT timestamptz := clock_timestamp() - 2 * naptime;
	has_had_traffic bool;
BEGIN
	IF idem_inbox_private._idem_is_preloaded() OR NOT current_setting('idem_inbox.worker')::bool OR
	   idem_inbox_private._idem_worker_is_declined() OR
	   (SELECT datistemplate OR NOT datallowconn FROM pg_database WHERE datname = current_database()) OR
	   EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher'
											  AND (backend_start > answered_by_now) IS NOT TRUE)
	THEN
		RETURN false;
	END IF;
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_record WHERE received_at BETWEEN $1 AND $2)', home)
	INTO has_had_traffic USING late_from, answered_by_now;
	RETURN NOT has_had_traffic;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_awaits_traffic(timestamptz, interval, regnamespace) FROM PUBLIC;

-- Why the worker stays away.  The hint removes that reason, and then takes a step.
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
		hint := take_step || ' -- unless the records must stay' ||
			CASE WHEN pg_is_in_recovery() THEN '' ELSE format('; schedule that, or call %s.idem_autostart_worker()', home) END;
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

-- For an inbox whose next step has been due for too long, although steps run.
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

-- The first finding that applies ends the check.  The arguments are columns of _idem_stall(), which
-- has loaded the library and so defined the settings.  Dumps of version 1 can name this signature.
CREATE FUNCTION idem_inbox_private._idem_health_maintenance(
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
	ELSIF is_late AND last_error IS NULL AND inbox.maintained_at IS NOT NULL AND
		  idem_inbox_private._idem_awaits_traffic(inbox.maintained_at + tolerance, naptime, home) THEN
		last_run := last_run || ' The inbox has been idle, and a writing call starts the worker.';
	ELSIF is_late THEN
		RETURN QUERY SELECT 'warning', concat_ws(' ', last_run, a.explanation, t.explanation), concat_ws(E'\n', t.hint, a.hint)
					 FROM idem_inbox_private._idem_explain_absence(last_error, home) a,
						  idem_inbox_private._idem_explain_triggers(last_error) t;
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
REVOKE ALL ON FUNCTION idem_inbox_private._idem_health_maintenance(text, text, bool, text) FROM PUBLIC;

CREATE FUNCTION idem_health_maintenance()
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
REVOKE ALL ON FUNCTION idem_health_maintenance() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_maintenance() TO pg_monitor;
