-- Everything that an update or a restore must preserve, one line per fact.
WITH acl(name, acl) AS (
	SELECT CASE WHEN prosrc = 'idem_complete_claims' THEN 'idem_finish' ELSE proname END, proacl
	FROM pg_proc WHERE NOT starts_with(proname, '_idem_')	-- private, and free to change
	UNION ALL SELECT relname, relacl FROM pg_class
	UNION ALL SELECT attrelid::regclass || '.' || attname, attacl FROM pg_attribute
), facts(fact) AS (
	SELECT (consumer, message_id, state, received_at, completed_at, attempt,
			lease_until, fingerprint, result)::text FROM idem_inbox
	UNION ALL SELECT (consumer_id, name, retention, lease, owner, created_at)::text
	FROM idem_consumer
	UNION ALL SELECT 'last consumer ' || last_value FROM idem_consumer_consumer_id_seq
	UNION ALL SELECT (current, next_open, previous_sealed, current_age, previous_age, skipped,
					  turned_at, turned_skipped, counted_at, opened_at, sealed_at)::text
	FROM idem_ring
	UNION ALL SELECT (consumer_id, message_id, fingerprint, known_fingerprint, deliveries,
					  first_at, last_at, delivered_to, dismissed_at)::text FROM idem_quarantine
	WHERE fingerprint <> ''		-- dead letters move; idem_attention lists them
	UNION ALL SELECT (resolved_at, consumer, message_id, action, changed, role)::text
	FROM idem_resolution
	UNION ALL SELECT (reason, message_id, consumer, since)::text FROM idem_attention
	UNION ALL SELECT DISTINCT (name, item)::text FROM acl, unnest(acl) item
	WHERE item::text ~ '^(app|delegate)=' OR name = 'idem_seen' AND item::text ~ '^='
	UNION ALL SELECT 'monitor ' || has_table_privilege('pg_monitor', 'idem_failing', 'SELECT')
	UNION ALL SELECT (relname, relowner::regrole, reloptions)::text FROM pg_class WHERE relname = 'paid'
	UNION ALL SELECT (paid, paid_count, rotation, was_seen())::text FROM paid, paid_count, rotation
	UNION ALL SELECT mismatches::text FROM mismatches
	UNION ALL SELECT role FROM generations WHERE role = 'current'
	UNION ALL SELECT note FROM notes
)
SELECT fact FROM facts ORDER BY fact COLLATE "C";
