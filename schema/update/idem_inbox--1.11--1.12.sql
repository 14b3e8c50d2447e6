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
	WHERE proname = ANY ('{idem_error_text, idem_body_text, idem_cause, idem_grant, idem_setup, idem_reset, idem_age, idem_health, idem_use_citus, idem_inbox_private._idem_column_findings, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.12: %s', conflicts),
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

COMMENT ON TABLE idem_letter IS
'dead letters; read idem_dead_letters or idem_attention. A row is deleted two retentions after it was settled';
COMMENT ON COLUMN idem_letter.due_at IS 'NULL if the letter is parked';
COMMENT ON COLUMN idem_letter.superseded IS '0 for the letter; higher for contents that a later delivery has replaced';
COMMENT ON COLUMN idem_letter.kind IS 'message, attempt or position; only a message is retried';
COMMENT ON COLUMN idem_letter.offered IS 'the fingerprint of the content that was taken last, or first if stale';
COMMENT ON COLUMN idem_letter.received IS 'stored by idem_receive(), and has not failed';
COMMENT ON COLUMN idem_letter.leased_until IS 'when the lease of an unreported idem_retry_take() ends';
COMMENT ON COLUMN idem_letter.unreported IS 'how many tries in a row idem_retry_take() took without a report';
COMMENT ON COLUMN idem_letter.pending IS 'how many tries were taken and not reported, and so may still claim it';
COMMENT ON COLUMN idem_letter.stale IS 'its content was replaced while a try was pending';
COMMENT ON COLUMN idem_letter.corrected IS 'its content is from idem_correct(), so no copy from the broker has it';
COMMENT ON COLUMN idem_letter.settled_as IS 'processed, superseded (other content was processed), dismissed or forgotten; NULL before version 1.4';
COMMENT ON COLUMN idem_letter.cause IS 'idem_cause(reason), stored so that grouping is cheap; NULL before version 1.4';
COMMENT ON COLUMN idem_letter.key IS 'from idem_set_key(); NULL if the letter is unordered';
COMMENT ON COLUMN idem_letter.place IS 'orders the letters of a key';
COMMENT ON COLUMN idem_letter.held IS 'it waits for an earlier letter of its key, whatever due_at says';

CREATE FUNCTION idem_inbox_private._idem_column_findings()
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE sql STABLE
AS $$
	WITH own(relname, columns) AS (
		SELECT 'idem_' || unnest(tables::text[]), columns::name[] FROM (VALUES
			('{consumer}',
			 '{consumer_id, name, retention, lease, owner, created_at, renew, tracked_since, first_delay,
			   longest_delay, give_up_after}'),
			('{history_block}',
			 '{segment_id, first_hash, last_hash, written_by, committed_by, data}'),
			('{history_filter}',
			 '{segment_id, part, checksum, bits}'),
			('{history_segment}',
			 '{segment_id, parent_id, records, filter_keys, lowest_id, highest_id, packed_at,
			   highest_consumer, oldest, newest, bytes, consumer_ids, consumer_oldest, first_received,
			   last_received}'),
			('{letter}',
			 '{settled_at, first_at, last_at, due_at, retry_until, delay, deliveries, failures, consumer_id,
			   superseded, message_id, kind, reason, role, application_name, client_addr, fingerprint,
			   offered, headers, payload, body, received, leased_until, unreported, pending, stale, corrected,
			   settled_as, cause, key, place, held}'),
			('{manifest}',
			 '{stamp, kind, relation, consumer_id, name, since, retention, renew, row_count, hops, adopted}'),
			('{outbox}',
			 '{stored_at, id, consumer_id, message_id, destination, headers, body, stream, stream_position,
			   due_at, retry_until, delay, failures, taken, parked, error, held, cause, ordering_key, place,
			   leased_until, tries}'),
			('{quarantine}',
			 '{consumer_id, message_id, fingerprint, known_fingerprint, deliveries, first_at, last_at,
			   delivered_to, dismissed_at}'),
			('{record, generation_1, generation_2, generation_3, kept}',
			 '{received_at, completed_at, lease_until, consumer_id, attempt, message_id, fingerprint, detail}'),
			('{resolution}',
			 '{resolved_at, consumer, message_id, action, changed, role, entry}'),
			('{ring}',
			 '{only_row, current, next_open, previous_sealed, look_in_kept, filter_collects, horizon,
			   snapshot_horizon, current_age, previous_age, skipped, turned_at, turned_skipped, counted_at,
			   opened_at, sealed_at, departures, search_phase, search_policies, search_consumer,
			   search_received_at, search_message_id, kept_block, retention, paused, reader_round, readers,
			   packing_table, packing_block, vacuum_after, due_in, configured_retention, last_segment_id,
			   packed_records}'),
			('{stream}',
			 '{stream_position, updated_at, consumer_id, stream}'),
			('{wakeup}',
			 '{noted_at, place, id, consumer_id, vacant, key}')) t(tables, columns)
	), present AS (
		SELECT c.oid::regclass AS relation, c.relname, array_agg(a.attname) AS columns
		FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE c.oid = ANY (idem_inbox_private._idem_tables()) AND c.relkind = 'r'
		  AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
		GROUP BY c.oid, c.relname
	)
	SELECT 'warning',
		   format('Column %I of %s is not the extension''s, so a dump of that table cannot be restored.', added, p.relation),
		   CASE WHEN own.columns <@ p.columns
				THEN format('ALTER TABLE %s DROP COLUMN %I; -- after copying its values to a table of yours', p.relation, added)
				ELSE '-- If the column or its table was renamed, restore the original name.' END
	FROM present p LEFT JOIN own USING (relname), unnest(p.columns) added
	WHERE (added = ANY (own.columns)) IS NOT TRUE
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_column_findings() FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_health_persistence()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_health_persistence()
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_column_findings()
	UNION ALL
	SELECT 'error',
		   format('Table %I uses the access method %I, but the extension supports only heap.', c.relname, a.amname),
		   format('ALTER TABLE %s SET ACCESS METHOD heap;', c.oid::regclass)
	FROM pg_class c JOIN pg_am a ON a.oid = c.relam
	WHERE c.oid = ANY (idem_inbox_private._idem_tables()) AND c.relkind = 'r' AND a.amname <> 'heap'
$$;
