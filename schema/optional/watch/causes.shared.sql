---- Failures by cause
--
-- The rules above idem_attention hold for this view too, and its letters are those of that view.

-- A FULL JOIN is never a nested loop.  With statistics that say there is no consumer, as after an
-- ANALYZE during their registration, an inner join would read all failures for each consumer.
-- A condition on the consumer turns it into an ordinary join, which can use the indexes.
CREATE OR REPLACE VIEW @schema@.idem_causes AS
SELECT consumer, entry, CASE WHEN allowed THEN cause END AS cause, count(*) AS messages,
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
) failures (consumer, entry, cause, since, is_parked, due_at, is_matched),
	 (SELECT @reads_payloads@) reader(allowed)
GROUP BY 1, 2, 3 HAVING bool_or(is_matched);
COMMENT ON VIEW @schema@.idem_causes IS
'open dead letters and unsent messages that have failed, grouped by consumer and masked error; '
'see idem_settle_cause()';
