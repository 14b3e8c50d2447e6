-- Part of carry: writes a node's inbox to files.
\cd :files
BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
\ir carry_check.sql

-- The record of an open letter has an infinite lease.  The view does not show all of those.
COPY (
	SELECT consumer, message_id::text, received_at, coalesce(completed_at, 'infinity'),
		   attempt, fingerprint, result, false
	FROM idem_inbox WHERE NOT dead_letter
	UNION ALL
	SELECT c.name, r.message_id::text, r.received_at, r.completed_at,
		   r.attempt, r.fingerprint, r.detail, true
	FROM idem_record r JOIN idem_consumer c USING (consumer_id)
	WHERE r.lease_until = 'infinity' AND r.completed_at IS NOT NULL
) TO STDOUT \g record

-- Versions before 1.14 have no minimum.
COPY (
	SELECT max(retention), max((to_jsonb(g) ->> 'min_retention')::interval) FROM idem_generation g
) TO STDOUT \g retention

\copy idem_consumer TO consumer (HEADER)
\copy idem_stream TO stream (HEADER)
\copy idem_letter TO letter (HEADER)
\copy idem_quarantine TO quarantine (HEADER)
\copy idem_outbox TO outbox (HEADER)
\copy idem_resolution TO resolution (HEADER)
COMMIT;
