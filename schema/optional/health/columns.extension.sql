--
-- Columns that a user has added.  pg_dump copies their values, but CREATE EXTENSION does not
-- create them, so the table's rows fail to load.  It does not copy a generated column.
--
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
