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
	WHERE proname = ANY ('{idem_send, idem_unsent, idem_unsent_next, idem_sent, idem_records_handler, idem_pack, idem_note_consumer, idem_load_warning, idem_execute_outside_extension, idem_dead_attempt, idem_import_position, idem_set_retention, idem_reset, idem_age, idem_grant, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.2: %s', conflicts),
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

--
-- Messages that a handler sends, stored until they are published
--
-- The table is normally empty, so vacuum would truncate it on every visit.  That
-- takes an exclusive lock, which stalls senders and cancels queries on standbys.
CREATE TABLE idem_outbox (
	stored_at	timestamptz NOT NULL,
	id			uuid NOT NULL,
	consumer_id	int4 NOT NULL,
	message_id	idem_id COLLATE "C" NOT NULL,
	destination	text NOT NULL,
	headers		jsonb,
	body		bytea NOT NULL,
	CONSTRAINT idem_outbox_pkey PRIMARY KEY (id)
) USING heap WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
SELECT pg_catalog.pg_extension_config_dump('idem_outbox', '');

CREATE INDEX idem_outbox_claim ON idem_outbox (message_id, consumer_id, stored_at);

CREATE INDEX idem_outbox_age ON idem_outbox (consumer_id, stored_at);

CREATE FUNCTION idem_send(
	destination text, body bytea, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
REVOKE ALL ON FUNCTION idem_unsent(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_next(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
REVOKE ALL ON FUNCTION idem_unsent_next(text, int4, interval) FROM PUBLIC;

CREATE FUNCTION idem_sent(ids uuid[]) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_sent(uuid[]) FROM PUBLIC;

--
-- One table and packed history.  Nothing is copied here: maintenance drains the
-- old tables.  Their text and filter indexes go with the access methods.
--
DROP ACCESS METHOD idem_filter, idem_text CASCADE;

ALTER TABLE idem_ring
	ADD COLUMN packing_table int2,
	ADD COLUMN packing_block int8,
	ADD COLUMN vacuum_after xid8,
	ADD COLUMN due_in interval,
	SET (fillfactor = 10);
COMMENT ON COLUMN idem_ring.departures IS NULL;
COMMENT ON COLUMN idem_ring.search_phase IS NULL;
COMMENT ON COLUMN idem_ring.look_in_kept IS NULL;
COMMENT ON COLUMN idem_ring.filter_collects IS NULL;
COMMENT ON COLUMN idem_ring.kept_block IS NULL;
COMMENT ON COLUMN idem_ring.reader_round IS NULL;
COMMENT ON COLUMN idem_ring.readers IS NULL;

--
-- Recent and unfinished records
--
-- Column order keeps a plain claim of a UUID at 64 bytes: fixed-width columns
-- first, and the nullable ones cost nothing when NULL.  With at most eight
-- columns, the null bitmap stays inside the 24-byte tuple header.
--
-- Maintenance vacuums after it has deleted rows.  Vacuuming or analyzing rows
-- that will soon be packed would only write WAL, and truncation locks out claims.
CREATE TABLE idem_record (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_record_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap WITH (autovacuum_vacuum_insert_threshold = -1,
				   autovacuum_analyze_threshold = 2000000000, vacuum_truncate = off);
SELECT pg_catalog.pg_extension_config_dump('idem_record', '');

CREATE INDEX idem_record_unfinished ON idem_record
	(consumer_id, received_at) WHERE completed_at IS NULL;
--
-- Packed records; see docs/storage.md
--
-- pg_dump orders tables by name, so a restore brings a segment's blocks and
-- filter before the segment, and all of them before idem_record.
--
CREATE TABLE idem_history_block (
	segment_id		int8 NOT NULL,
	first_hash		int8 NOT NULL,
	last_hash		int8 NOT NULL,
	written_by		xid NOT NULL,
	committed_by	xid NOT NULL,
	data			bytea NOT NULL,
	CONSTRAINT idem_history_block_pkey PRIMARY KEY (segment_id, last_hash)
) USING heap WITH (toast_tuple_target = 8160, autovacuum_vacuum_insert_threshold = -1);
COMMENT ON TABLE idem_history_block IS
'packed records, about a page of them per row; read the view idem_inbox';
SELECT pg_catalog.pg_extension_config_dump('idem_history_block', '');

CREATE TABLE idem_history_filter (
	segment_id		int8 NOT NULL,
	part			int4 NOT NULL,
	checksum		int4 NOT NULL,
	bits			bytea NOT NULL,
	CONSTRAINT idem_history_filter_pkey PRIMARY KEY (segment_id, part)
) USING heap WITH (toast_tuple_target = 8160, autovacuum_vacuum_insert_threshold = -1);
COMMENT ON TABLE idem_history_filter IS
'the Bloom filters of segments and their groups';
SELECT pg_catalog.pg_extension_config_dump('idem_history_filter', '');

CREATE TABLE idem_history_segment (
	segment_id		int8 CONSTRAINT idem_history_segment_pkey PRIMARY KEY,
	parent_id		int8,
	records			int8,
	filter_keys		int8 NOT NULL,
	lowest_id		int8 NOT NULL,
	highest_id		int8 NOT NULL,
	packed_at		timestamptz NOT NULL,
	highest_consumer int8,
	oldest			int8,
	newest			int8,
	bytes			int8,
	consumer_ids	int4[],
	consumer_oldest	int8[]
) USING heap;
COMMENT ON TABLE idem_history_segment IS
'the segments of history and, without records, their groups; read the view idem_segments';
COMMENT ON COLUMN idem_history_segment.packed_at IS
'all other times of the segment are stored as microseconds from this one';
SELECT pg_catalog.pg_extension_config_dump('idem_history_segment', '');

CREATE TRIGGER idem_invalidate
	AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON idem_history_segment
	FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();
CREATE TRIGGER idem_invalidate_row
	AFTER INSERT OR UPDATE OR DELETE ON idem_history_segment
	FOR EACH ROW EXECUTE FUNCTION idem_invalidate();
ALTER TABLE idem_history_segment ENABLE REPLICA TRIGGER idem_invalidate_row;

CREATE VIEW idem_segments AS
	SELECT s.segment_id, s.parent_id AS group_id, s.packed_at, s.records, s.bytes,
		   pg_catalog.cardinality(s.consumer_ids) AS consumers,
		   c.elapsed OPERATOR(pg_catalog.-) (s.newest OPERATOR(pg_catalog.*) c.unit) AS min_age,
		   c.elapsed OPERATOR(pg_catalog.-) (s.oldest OPERATOR(pg_catalog.*) c.unit) AS max_age
	FROM idem_history_segment s
		 LEFT JOIN idem_ring r ON true,
		 LATERAL (VALUES (r.counted_at OPERATOR(pg_catalog.-) s.packed_at OPERATOR(pg_catalog.-) r.skipped,
						  '1 microsecond'::pg_catalog.interval)) c(elapsed, unit)
	WHERE s.records IS NOT NULL;
COMMENT ON VIEW idem_segments IS
'the segments of packed records: how many records and consumers each has, its size when it was written, the group it belongs to, and the ages of its records at the last maintenance run';
GRANT SELECT ON idem_segments TO pg_monitor;
--
-- Sessions must notice when a publisher of an older version starts to fill one
-- of its tables.  The rows of the first block are enough for that.
--
DO $$
DECLARE
	suffix pg_catalog.text;
BEGIN
	FOREACH suffix IN ARRAY ARRAY['generation_1', 'generation_2', 'generation_3', 'kept']
	LOOP
		EXECUTE pg_catalog.format('
			CREATE TRIGGER idem_invalidate_row AFTER INSERT ON idem_%1$s
				FOR EACH ROW WHEN (NEW.ctid OPERATOR(pg_catalog.<) ''(1,0)'')
				EXECUTE FUNCTION idem_invalidate();
			ALTER TABLE idem_%1$s ENABLE REPLICA TRIGGER idem_invalidate_row', suffix);
	END LOOP;
END
$$;
CREATE FUNCTION idem_records_handler() RETURNS fdw_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
REVOKE ALL ON FUNCTION idem_records_handler() FROM PUBLIC;
CREATE FOREIGN DATA WRAPPER idem_records HANDLER idem_records_handler;
CREATE SERVER idem_records FOREIGN DATA WRAPPER idem_records;
CREATE FOREIGN TABLE idem_all_records (
	received_at		timestamptz,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer		text COLLATE "C",
	attempt			int4,
	message_id		idem_id,
	fingerprint		bytea,
	detail			jsonb
) SERVER idem_records;
COMMENT ON FOREIGN TABLE idem_all_records IS
'the records in this database''s tables and history; read the view idem_inbox';
CREATE OR REPLACE VIEW idem_inbox AS
	SELECT r.message_id,
		   r.consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
			   WHEN r.completed_at IS NOT NULL THEN 'completed'
			   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
			   ELSE 'needs_reconciliation'
		   END AS state,
		   r.received_at,
		   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
		   r.attempt,
		   CASE WHEN r.completed_at IS NULL THEN r.lease_until END AS lease_until,
		   r.fingerprint,
		   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result
	FROM idem_all_records r;
CREATE FUNCTION idem_pack() RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_pack() FROM PUBLIC;
COMMENT ON SEQUENCE idem_departures IS
'unused; dumps of older versions set it';
COMMENT ON TABLE idem_generation_1 IS
'records of older versions, until maintenance has packed them';
COMMENT ON TABLE idem_generation_2 IS
'records of older versions, until maintenance has packed them';
COMMENT ON TABLE idem_generation_3 IS
'records of older versions, until maintenance has packed them';
COMMENT ON TABLE idem_kept IS
'records of older versions, until maintenance has packed them';
COMMENT ON VIEW idem_stats IS
'counters per consumer of this database, since the server''s start or idem_stats_reset(). Empty unless the library is in shared_preload_libraries. claimed: committed claims; rolled_back: claims that were not; duplicate to mismatch: answers given; waits, waited_ms: for other open transactions; completed, taken_over, abandoned: of two-phase records; expired: records that maintenance has deleted. A transaction counts when it ends, a prepared one when it is prepared. consumer NULL: all that found no place in idem_inbox.max_consumers, of all databases';

--
-- The manifest no longer counts rows; it only restates the consumers.
--
DROP INDEX IF EXISTS idem_consumer_load, idem_stream_load, idem_manifest_load;
SELECT pg_catalog.pg_extension_config_dump('idem_manifest', '');

-- Version 1.1 followed changes of idem_consumer only at the next maintenance.
-- Entries with stamp 0 came from a dump and are still to be checked.  Current
-- entries stay as they are, so that a publisher's changes keep matching them.
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';
	EXECUTE format($q$
		DELETE FROM %1$s.idem_manifest WHERE hops IS NOT NULL;
		DELETE FROM %1$s.idem_manifest m USING %1$s.idem_consumer c
		WHERE m.stamp <> 0 AND m.consumer_id = c.consumer_id
		  AND (m.name COLLATE "C", m.retention, m.renew) IS DISTINCT FROM (c.name, c.retention, c.renew);
		UPDATE %1$s.idem_manifest m SET kind = 'removed'
		WHERE m.stamp <> 0 AND m.name IS NOT NULL
		  AND NOT EXISTS (SELECT FROM %1$s.idem_consumer c WHERE c.consumer_id = m.consumer_id)$q$, home);
	PERFORM set_config('search_path', script_path, true);
END
$$;
CREATE INDEX idem_manifest_id ON idem_manifest (relation COLLATE "C", consumer_id);
CREATE INDEX idem_manifest_name ON idem_manifest (relation COLLATE "C", name COLLATE "C");
CREATE FUNCTION idem_note_consumer() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_note_consumer() FROM PUBLIC;
CREATE FUNCTION idem_load_warning() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_load_warning() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_warning() TO pg_monitor;

CREATE TRIGGER idem_note_consumer AFTER UPDATE OR DELETE ON idem_consumer
	FOR EACH ROW EXECUTE FUNCTION idem_note_consumer();
CREATE TRIGGER idem_note_truncate AFTER TRUNCATE ON idem_consumer
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_consumer();
ALTER TABLE idem_consumer
	ENABLE ALWAYS TRIGGER idem_note_consumer,
	ENABLE ALWAYS TRIGGER idem_note_truncate;

--
-- Pure functions are open to PUBLIC.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	pure record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR pure IN
		SELECT format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', p.oid::regprocedure) AS command,
			   cardinality(p.proacl) > 1 AS has_user_grants,
			   p.pronamespace::regnamespace AS home
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		WHERE e.extname = 'idem_inbox'
		  AND p.proname IN ('idem_fingerprint', 'idem_cloudevent_id', 'idem_short_id')
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF pure.has_user_grants THEN
			EXECUTE format('CALL %s.idem_execute_outside_extension($1)', pure.home) USING pure.command;
		ELSE
			EXECUTE pure.command;
		END IF;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);
CREATE FUNCTION idem_dead_attempt(
	message_id anycompatible, consumer text, attempt int4,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) FROM PUBLIC;
CREATE VIEW idem_dead_letters AS
	SELECT q.message_id, c.name AS consumer,
		   d.letter OPERATOR(pg_catalog.->>) 'reason' AS error,
		   CASE WHEN pg_catalog.has_table_privilege(q.tableoid, 'SELECT')
				THEN d.letter OPERATOR(pg_catalog.->) 'payload' END AS payload,
		   q.first_at AS since, q.dismissed_at AS settled_at
	FROM idem_quarantine q
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) q.consumer_id,
		 pg_catalog.jsonb_array_elements(COALESCE(q.delivered_to OPERATOR(pg_catalog.->) 'earlier', '[]')
										 OPERATOR(pg_catalog.||) q.delivered_to) d(letter)
	WHERE q.delivered_to OPERATOR(pg_catalog.?) 'reason';

CREATE FUNCTION idem_import_position(stream text, stream_position int8, consumer text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_import_position(text, int8, text) FROM PUBLIC;

ALTER TABLE idem_ring ADD COLUMN configured_retention interval;
CREATE OR REPLACE VIEW idem_generation AS
	WITH ring AS (
		SELECT pg_catalog.max(r.due_in) AS due_in,
			   pg_catalog.max(r.opened_at) AS opened_at,
			   -- idem_set_retention() can create the row before maintenance has run.
			   pg_catalog.max(r.counted_at)
				   FILTER (WHERE r.retention IS NOT NULL OR r.configured_retention IS NULL) AS counted_at,
			   pg_catalog.max(r.retention) AS retention,
			   pg_catalog.max(r.configured_retention) AS configured_retention,
			   pg_catalog.max(r.paused) AS paused
		FROM idem_ring r
	), retention AS (
		-- The rule of maintenance/retention.c.
		SELECT c.retention, c.source
		FROM ring, pg_catalog.pg_settings s, LATERAL (VALUES
			(pg_catalog.make_interval(secs => s.setting::pg_catalog.int4), s.source, false),
			(ring.configured_retention, 'idem_set_retention', true),
			(GREATEST(ring.retention, (SELECT pg_catalog.max(f.retention) FROM idem_manifest f
									   WHERE f.relation OPERATOR(pg_catalog.=) 'idem_ring')), 'stored', true)
		) c(retention, source, is_stored)
		WHERE s.name OPERATOR(pg_catalog.=) 'idem_inbox.retention'
		  AND (NOT c.is_stored OR s.source OPERATOR(pg_catalog.=) 'default')
		  AND c.retention IS NOT NULL
		ORDER BY c.source OPERATOR(pg_catalog.<>) 'idem_set_retention', c.retention DESC, c.is_stored
		LIMIT 1
	), subscription AS (
		SELECT s.subname
		FROM pg_catalog.pg_extension e
			 JOIN pg_catalog.pg_subscription_rel r ON r.srrelid OPERATOR(pg_catalog.=) ANY (e.extconfig)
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
		SELECT pg_catalog.format('transaction of pid %s, open for %s', a.pid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.xact_start)) AS name,
			   pg_catalog.age(COALESCE(a.backend_xid, a.backend_xmin)) AS age,
			   a.backend_xid IS NULL AS only_snapshot,
			   a.xact_start AS since
		FROM pg_catalog.pg_stat_activity a
		WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (a.backend_xid IS NOT NULL OR a.backend_xmin IS NOT NULL)
		  -- A standby's feedback belongs to no database.
		  AND (a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database() OR a.datid IS NULL)
		UNION ALL
		SELECT pg_catalog.format('prepared transaction %L, open for %s', p.gid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) p.prepared)),
			   pg_catalog.age(p.transaction), false, p.prepared
		FROM pg_catalog.pg_prepared_xacts p
		WHERE p.database OPERATOR(pg_catalog.=) pg_catalog.current_database()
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
			   WHEN n.due_in OPERATOR(pg_catalog.>) '0'::pg_catalog.interval THEN
				   pg_catalog.format('age: due in %s', pg_catalog.date_trunc('second', n.due_in))
			   WHEN n.older_than IS NOT NULL THEN
				   COALESCE((SELECT h.name FROM holder h
							 WHERE n.snapshots OR NOT h.only_snapshot
							 ORDER BY h.age DESC, h.since LIMIT 1),
							pg_catalog.format('transactions older than %s', n.older_than))
			   WHEN n.step IS NOT NULL THEN
				   COALESCE((SELECT pg_catalog.format('lock held by pid %s', pg_catalog.min(l.pid))
							 FROM pg_catalog.pg_locks l
							 WHERE l.granted
							   AND l.mode OPERATOR(pg_catalog.~) '^(Share|ShareRowExclusive|Exclusive|AccessExclusive)Lock$'
							   AND l.locktype OPERATOR(pg_catalog.=) 'relation'
							   AND l.relation OPERATOR(pg_catalog.=) ANY (
								   SELECT pg_catalog.unnest(e.extconfig) FROM pg_catalog.pg_extension e
								   WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox')
							   AND l.database OPERATOR(pg_catalog.=) (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
							   AND l.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
							 HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0),
							'the next maintenance run')
		   END AS waits_for,
		   CASE m.role WHEN 'current' THEN ring.counted_at END AS maintained_at,
		   m.name AS "table",
		   (SELECT pg_catalog.justify_hours(r.retention) FROM retention r) AS retention,
		   (SELECT r.source FROM retention r) AS retention_source,
		   pause.reason AS paused,
		   (SELECT s.subname FROM subscription s) AS subscription,
		   CASE WHEN n.step IS NOT NULL THEN GREATEST(OPERATOR(pg_catalog.-) ring.due_in, '0') END AS overdue
	FROM member m
		 CROSS JOIN ring
		 CROSS JOIN pause
		 LEFT JOIN idem_next_step() n ON m.role OPERATOR(pg_catalog.=) 'current';
--
-- Storing the retention with the data
--
CREATE FUNCTION idem_set_retention(retention interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	override record;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 second' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 second and 68 years';
	END IF;

	-- The lock is the one that maintenance takes.
	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring SET configured_retention = $1$q$, home)
	USING retention;

	-- Loading the library defines the setting.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- A value for the database may be newer than this session.
	FOR override IN
		SELECT current_setting(name) AS value, source FROM pg_settings
		WHERE name = 'idem_inbox.retention' AND source NOT IN ('default', 'database')
		  AND setting::interval <> retention
		UNION ALL
		SELECT substr(item, strpos(item, '=') + 1), 'database'
		FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) item
		WHERE d.datname = current_database() AND s.setrole = 0
		  AND starts_with(item, 'idem_inbox.retention=')
		LIMIT 1
	LOOP
		RAISE WARNING 'the setting idem_inbox.retention overrides the stored retention'
		USING DETAIL = format('It is %s (source: %s).', override.value, override.source),
			  HINT = 'Reset the setting.';
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_set_retention(interval) FROM PUBLIC;

--
-- For the test suites of applications.  extconfig lists the extension's tables;
-- all but three of them hold data about messages.
--
CREATE FUNCTION idem_reset() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	member regclass;
BEGIN
	-- This keeps maintenance from moving records between the tables.
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);

	-- TRUNCATE would wait for every idle transaction that has read the inbox.
	FOR member IN
		SELECT c.oid FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
		WHERE e.extname = 'idem_inbox' AND c.relkind = 'r'
		  AND c.relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest')
	LOOP
		EXECUTE format('DELETE FROM %s', member);
	END LOOP;
	EXECUTE format('SELECT %s.idem_stats_reset(NULL::text)', home);
END
$$;
REVOKE ALL ON FUNCTION idem_reset() FROM PUBLIC;

CREATE FUNCTION idem_age(age interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	command text;
BEGIN
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;

	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	age := make_interval(secs => extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400);

	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			turned_at = ARRAY(SELECT t - $1 FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])$q$, home)
	USING age;

	FOR command IN
		SELECT format('UPDATE %s SET %s', c.oid::regclass,
					  string_agg(format('%1$I = %1$I - $1', a.attname), ', '))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig)
			 JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		  AND c.relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest')
		  AND a.atttypid = 'timestamptz'::regtype AND a.attgenerated = ''
		GROUP BY c.oid
	LOOP
		EXECUTE command USING age;
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_age(interval) FROM PUBLIC;

--
-- Granting access by the kind of role
--
CREATE FUNCTION idem_grant(role name, kind text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, version}';
	consumer text[] := lookups || '{
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register,
		send, unsent, unsent_next, sent}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows}';
	operator text[] := monitor || lookups || '{
		register, unregister, require_claim, resolve, forget, forget_many, rewind,
		import, import_position, set_retention, maintain, pack, stats_reset,
		check, filter_rows, filter_denies,
		inbox, dead_letters, outbox, quarantine, resolution, consumer}';
	test text[] := '{reset, age, maintain}';

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test END;
	inbox pg_extension := (SELECT e FROM pg_extension e WHERE extname = 'idem_inbox');
	privilege text;
BEGIN
	IF NOT pg_has_role(inbox.extowner, 'USAGE') THEN
		RAISE insufficient_privilege USING
			MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as %s, which owns the extension.', inbox.extowner::regrole);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF patterns IS NULL THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use consumer, operator, monitor or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', inbox.extnamespace::regnamespace, role);
	FOR privilege IN
		SELECT COALESCE('EXECUTE ON ROUTINE ' || p.oid::regprocedure, 'SELECT ON ' || c.oid::regclass)
		FROM pg_depend d
			 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
		WHERE (d.refclassid, d.refobjid, d.deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
		  AND substring(COALESCE(p.proname, c.relname) FROM '^idem_(.*)') LIKE ANY (patterns)
	LOOP
		EXECUTE format('GRANT %s TO %I', privilege, role);
	END LOOP;
END
$$;
REVOKE ALL ON FUNCTION idem_grant(name, text) FROM PUBLIC;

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
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT'
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for functions that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_depend d JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid), aclexplode(p.proacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND p.prosecdef AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND c.relkind IN ('r', 'v', 'f', 'S')
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could read every table, as for backups or replication, must be
	-- able to read the new ones too, or its next pg_dump would fail.
	FOR command IN
		WITH member AS (
			SELECT c.oid, c.relkind, c.relowner, c.relacl, d.xmin = this_transaction AS is_new
			FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND c.relkind IN ('r', 'S')
		), reader AS (
			SELECT a.grantee
			FROM member m, aclexplode(m.relacl) a
			WHERE NOT m.is_new AND m.relkind = 'r' AND a.privilege_type = 'SELECT'
			  AND a.grantee NOT IN (0, m.relowner, 'pg_database_owner'::regrole)
			GROUP BY a.grantee
			HAVING count(DISTINCT m.oid) = (SELECT count(*) FROM member WHERE NOT is_new AND relkind = 'r')
		)
		SELECT format('GRANT SELECT ON %s TO %s', m.oid::regclass, r.grantee::regrole)
		FROM member m, reader r
		WHERE m.is_new
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);
