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
	WHERE proname = ANY ('{idem_set_min_retention, idem_grant, idem_setup, idem_inbox_private._idem_request_launcher, idem_autostart_worker, idem_inbox_private._idem_lock_min_retention, idem_inbox_private._idem_store_min_retention, idem_inbox_private._idem_describe_retention, idem_inbox_private._idem_database_stamp, idem_inbox_private._idem_note_guards, idem_inbox_private._idem_guard_findings, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.14: %s', conflicts),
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

CREATE FUNCTION idem_inbox_private._idem_request_launcher() RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_request_launcher' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_request_launcher() FROM PUBLIC;

CREATE FUNCTION idem_autostart_worker(enabled bool DEFAULT true) RETURNS void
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

	IF current_setting('idem_inbox.max_consumers', true) IS NOT NULL THEN
		IF NOT enabled AND current_setting('idem_inbox.worker')::bool THEN
			RAISE WARNING 'the background worker goes on, because the library is preloaded'
			USING HINT = 'To stop it in all databases, turn idem_inbox.worker off and reload the configuration.';
		END IF;
	ELSIF enabled THEN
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
REVOKE ALL ON FUNCTION idem_autostart_worker(bool) FROM PUBLIC;

--
-- What this edition provides for the shared functions
--
-- The minimum is a row of idem_manifest, where no load replaces or rejects it.
--
CREATE FUNCTION idem_inbox_private._idem_lock_min_retention() RETURNS interval LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	minimum interval;
BEGIN
	-- The lock is the one that maintenance takes.
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	EXECUTE format($q$
		SELECT max(retention) FROM %s.idem_manifest WHERE relation = 'idem_record' AND kind = 'min_retention'$q$, home)
	INTO minimum;
	PERFORM idem_inbox_private._idem_check_not_rewritten('{idem_manifest}');
	RETURN minimum;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_lock_min_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_store_min_retention(minimum interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	longest interval;
BEGIN
	EXECUTE format($q$
		DELETE FROM %s.idem_manifest WHERE relation = 'idem_record' AND kind = 'min_retention'$q$, home);
	IF minimum IS NULL THEN
		RETURN;
	END IF;
	EXECUTE format($q$
		INSERT INTO %s.idem_manifest (stamp, kind, relation, retention) VALUES (1, 'min_retention', 'idem_record', $1)$q$, home)
	USING minimum;

	-- Loading the library defines the setting.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- Store it as the retention too, unless that would shorten anything.  The first stored value
	-- replaces the default and what maintenance has remembered, and outlives a longer setting.
	EXECUTE format($q$
		SELECT COALESCE(max(r.configured_retention), GREATEST(
			max(r.retention),
			(SELECT max(retention) FROM %1$s.idem_manifest WHERE relation = 'idem_ring'),
			(SELECT make_interval(secs => GREATEST(boot_val::int, setting::int))
			 FROM pg_settings WHERE name = 'idem_inbox.retention')))
		FROM %1$s.idem_ring r$q$, home)
	INTO longest;
	IF minimum >= longest THEN
		EXECUTE format('SELECT %s.idem_set_retention($1)', home) USING minimum;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_store_min_retention(interval) FROM PUBLIC;

-- This session's retention, and the settings that can give maintenance another one.
CREATE FUNCTION idem_inbox_private._idem_describe_retention(OUT description text, OUT caveat text)
LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	retention interval;
	source text;
	settings text;
BEGIN
	EXECUTE format('SELECT retention, retention_source FROM %s.idem_generation LIMIT 1', home) INTO retention, source;
	SELECT string_agg(format('%s for %s', substr(item, strpos(item, '=') + 1),
							 COALESCE('role ' || NULLIF(s.setrole, 0)::regrole, 'database ' || quote_ident(d.datname), 'all roles')),
					  ', ' ORDER BY s.setrole, s.setdatabase)
	INTO settings
	FROM pg_db_role_setting s LEFT JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) item
	WHERE (s.setdatabase = 0 OR d.datname = current_database()) AND starts_with(item, 'idem_inbox.retention=');

	description := retention;
	IF source NOT IN ('default', 'stored', 'idem_set_retention') THEN
		description := format('%s, from idem_inbox.retention (source: %s)', retention, source);
	ELSIF settings IS NULL THEN
		RETURN;
	END IF;
	caveat := concat('Its own session can have another idem_inbox.retention.', ' That setting is ' || settings || '.');
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_describe_retention() FROM PUBLIC;

CREATE OR REPLACE VIEW idem_generation AS
	WITH ring AS (
		SELECT pg_catalog.max(r.due_in) AS due_in,
			   pg_catalog.max(r.opened_at) AS opened_at,
			   -- idem_set_retention() can create the row before maintenance has run.
			   pg_catalog.max(r.counted_at)
				   FILTER (WHERE r.retention IS NOT NULL OR r.configured_retention IS NULL) AS counted_at,
			   pg_catalog.max(r.retention) AS retention,
			   pg_catalog.max(r.configured_retention) AS configured_retention,
			   (SELECT pg_catalog.max(f.retention) FROM idem_manifest f
				WHERE f.relation OPERATOR(pg_catalog.=) 'idem_record'
				  AND f.kind OPERATOR(pg_catalog.=) 'min_retention') AS min_retention,
			   pg_catalog.max(r.paused) AS paused,
			   pg_catalog.max(r.packed_records) AS packed_records
		FROM idem_ring r
	), retention AS (
		-- The rule of consumer/database_retention.c.
		SELECT GREATEST(c.retention, ring.min_retention) AS retention, c.source
		FROM ring, pg_catalog.pg_settings s, LATERAL (VALUES
			(pg_catalog.make_interval(secs => s.setting::pg_catalog.int4), s.source, false),
			(ring.configured_retention, 'idem_set_retention', true),
			(ring.min_retention, 'idem_set_min_retention', true),
			(GREATEST(ring.retention, (SELECT pg_catalog.max(f.retention) FROM idem_manifest f
									   WHERE f.relation OPERATOR(pg_catalog.=) 'idem_ring')), 'stored', true)
		) c(retention, source, is_stored)
		WHERE s.name OPERATOR(pg_catalog.=) 'idem_inbox.retention'
		  AND (NOT c.is_stored OR s.source OPERATOR(pg_catalog.=) 'default')
		  AND c.retention IS NOT NULL
		ORDER BY c.source OPERATOR(pg_catalog.<>) 'idem_set_retention', c.retention DESC, c.is_stored,
				 c.source OPERATOR(pg_catalog.=) 'stored'
		LIMIT 1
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
			   pg_catalog.age(x.id) AS age, x.rank, a.xact_start AS since, a.pid
		FROM pg_catalog.pg_stat_activity a,
			 LATERAL (VALUES (a.backend_xid, 1), (a.backend_xmin, 3)) x(id, rank)
		WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (x.rank OPERATOR(pg_catalog.=) 1 OR a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
		  AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_vacuum v WHERE v.pid OPERATOR(pg_catalog.=) a.pid)
		UNION ALL
		SELECT pg_catalog.format('prepared transaction %L, open for %s', p.gid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) p.prepared)),
			   pg_catalog.age(p.transaction), 1, p.prepared, NULL
		FROM pg_catalog.pg_prepared_xacts p
		UNION ALL
		SELECT pg_catalog.format('replication slot %s', s.slot_name COLLATE pg_catalog."default"), pg_catalog.age(s.xmin), 2, NULL, NULL
		FROM pg_catalog.pg_replication_slots s
		UNION ALL
		SELECT pg_catalog.format('standby of WAL sender %s', r.pid), pg_catalog.age(a.backend_xmin), 2, NULL, NULL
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
		SELECT h.name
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
		   CASE
			   WHEN n.step IS NOT NULL AND pause.reason IS NOT NULL THEN
				   pg_catalog.format('paused: %s', pause.reason)
			   WHEN s.blocker IS NOT NULL AND (s.is_certain OR s.last_error IS NOT NULL) THEN s.blocker
			   WHEN n.due_in OPERATOR(pg_catalog.>) '0'::pg_catalog.interval THEN
				   pg_catalog.format('age: due in %s', pg_catalog.date_trunc('second', n.due_in))
			   WHEN n.older_than IS NOT NULL THEN
				   COALESCE((SELECT h.name FROM holder h
							 WHERE h.age OPERATOR(pg_catalog.>=) pg_catalog.age(n.older_than::pg_catalog.xid)
							 ORDER BY h.rank, h.age DESC, h.since LIMIT 1),
							pg_catalog.format('transactions older than %s', n.older_than))
			   WHEN n.step OPERATOR(pg_catalog.=) 'vacuum' THEN
				   COALESCE((SELECT h.name FROM vacuum_holder h LIMIT 1), 'the next maintenance run')
			   WHEN n.step IS NOT NULL THEN 'the next maintenance run'
		   END AS waits_for,
		   CASE m.role WHEN 'current' THEN ring.counted_at END AS maintained_at,
		   m.name AS "table",
		   (SELECT pg_catalog.justify_hours(r.retention) FROM retention r) AS retention,
		   (SELECT r.source FROM retention r) AS retention_source,
		   pause.reason AS paused,
		   (SELECT s.subname FROM subscription s) AS subscription,
		   CASE WHEN n.step IS NOT NULL THEN GREATEST(OPERATOR(pg_catalog.-) ring.due_in, '0') END AS overdue,
		   CASE WHEN EXISTS (SELECT FROM subscription) THEN ring.packed_records END AS publisher_records,
		   s.last_error,
		   ring.configured_retention,
		   ring.min_retention
	FROM member m
		 CROSS JOIN ring
		 CROSS JOIN pause
		 LEFT JOIN idem_next_step() n ON m.role OPERATOR(pg_catalog.=) 'current'
		 LEFT JOIN idem_inbox_private._idem_stall() s ON m.role OPERATOR(pg_catalog.=) 'current';
COMMENT ON VIEW idem_generation IS
'where records are stored, with estimated rows and bytes. role: current (recent and unfinished records; this row also shows the next maintenance step and what it waits for), previous (packed history; age is that of its oldest record) or draining (a table of an older version that maintenance is emptying)';
COMMENT ON COLUMN idem_generation.overdue IS
'how long the next step has been waiting, or a backlog has lasted';
COMMENT ON COLUMN idem_generation."table" IS
'the same as relation, under its name in the first release';
COMMENT ON COLUMN idem_generation.retention IS
'the retention that maintenance applies with this session''s settings';
COMMENT ON COLUMN idem_generation.retention_source IS
'the source of idem_inbox.retention as in pg_settings, or else idem_set_retention or idem_set_min_retention, or stored if an earlier, longer setting is stored with the data';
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
'what idem_set_min_retention() has stored, if anything; it applies if the source has a shorter value';

--
-- Noticing that a copy of the database has lost the guards.
--
-- They are settings of the database, which a template or a plain dump leaves behind.  So a row of
-- idem_manifest, which every copy gets, says that they were on, and in which database.  Without
-- the latter, a copy would look like an original whose guards were reset on purpose.
--
CREATE FUNCTION idem_inbox_private._idem_database_stamp() RETURNS int8
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	SELECT system_identifier # oid::int8 FROM pg_control_system(), pg_database WHERE datname = current_database()
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_database_stamp() FROM PUBLIC;

-- Notes that the guards are on, or else that idem_setup() was told to do without them.
CREATE FUNCTION idem_inbox_private._idem_note_guards(is_declined bool) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	this_database int8 := idem_inbox_private._idem_database_stamp();
	choice text;
	is_noted bool;
BEGIN
	IF EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase
			   WHERE d.datname = current_database() AND s.setrole = 0
				 AND s.setconfig @> '{idem_inbox.lone_claim=error, idem_inbox.auto_register=off, idem_inbox.require_finish=on}') THEN
		choice := 'guards_on';
	ELSIF is_declined THEN
		choice := 'guards_off';
	ELSE
		RETURN;
	END IF;

	-- An INSERT makes every session look up its consumers again.
	EXECUTE format($q$SELECT bool_and(stamp = $1 AND kind = $2) FROM %s.idem_manifest WHERE relation = 'pg_database'$q$, home)
	INTO is_noted USING this_database, choice;
	IF is_noted IS NOT TRUE THEN
		EXECUTE format($q$
			DELETE FROM %1$s.idem_manifest WHERE relation = 'pg_database';
			INSERT INTO %1$s.idem_manifest (stamp, kind, relation) VALUES ($1, $2, 'pg_database')$q$, home)
		USING this_database, choice;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_note_guards(bool) FROM PUBLIC;

-- A copy has made its own choice if it has a note, or any of the settings.  Nobody claims on a subscriber.
CREATE FUNCTION idem_inbox_private._idem_guard_findings()
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql
AS $$
DECLARE
	inbox record;
	is_copy bool;
BEGIN
	SELECT extnamespace::regnamespace AS home, extowner::regrole AS owner, extconfig AS tables, d.oid AS database INTO inbox
	FROM pg_extension, pg_database d WHERE extname = 'idem_inbox' AND d.datname = current_database();
	EXECUTE format($q$
		SELECT bool_or(kind = 'guards_on') AND bool_and(stamp <> $1)
		FROM %s.idem_manifest WHERE relation = 'pg_database'$q$, inbox.home)
	INTO is_copy USING idem_inbox_private._idem_database_stamp();
	RETURN QUERY
	SELECT 'warning', 'The guards are off, although they were on in the database that this one was copied from.',
		   format('-- As role %s, repeat your call of %s.idem_setup() with guards => true, or with guards => false to do without them.',
				  inbox.owner, inbox.home)
	WHERE is_copy AND current_setting('idem_inbox.require_finish', true) IS DISTINCT FROM 'on'
	  AND NOT EXISTS (SELECT FROM pg_db_role_setting s, unnest(s.setconfig) setting
					  WHERE s.setdatabase = inbox.database AND s.setrole = 0
						AND setting ~* '^idem_inbox[.](lone_claim|auto_register|require_finish)=')
	  AND NOT EXISTS (SELECT FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid
					  WHERE s.subdbid = inbox.database AND r.srrelid = ANY (inbox.tables));
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_guard_findings() FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_health_triggers()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_trigger_findings()
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_foreign_key_findings()
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_guard_findings()
$$;

COMMENT ON TABLE idem_manifest IS
'the name, id and retention of each consumer, and the retention of the inbox; shows whether a load agrees with idem_consumer. Written by the extension';
COMMENT ON COLUMN idem_manifest.kind IS
'state, or removed for a consumer that is gone but has left rows; min_retention; guards_on or guards_off; other kinds are ignored';
COMMENT ON COLUMN idem_manifest.stamp IS
'for guards_on and guards_off, identifies the database in which the row was written';
COMMENT ON COLUMN idem_manifest.row_count IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.hops IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.adopted IS
'unused; dumps of version 1.1 have this column';
