---- Dead letters and backlogs
--
-- The rules above idem_attention hold for these views too.

CREATE OR REPLACE VIEW @schema@.idem_dead_letters AS
SELECT message_id, c.name AS consumer, CASE WHEN allowed THEN @schema@.idem_error_text(error) END AS error,
	   CASE WHEN allowed THEN coalesce(payload, to_jsonb(encode(body, 'escape'))) END AS payload,
	   first_at AS since, settled_at, state, failures, due_at,
	   CASE WHEN allowed THEN body END AS body, CASE WHEN allowed THEN headers END AS headers,
	   settled_as, CASE WHEN allowed THEN coalesce(cause, @schema@.idem_cause(error)) END AS cause,
	   CASE WHEN allowed THEN @schema@.idem_body_text(body, payload) END AS body_text
FROM (
	SELECT consumer_id, message_id, error, cause, payload, first_at, settled_at, state,
		   failures, due_at, body, headers,
		   CASE WHEN superseded > 0 AND settled_at IS NOT NULL THEN 'superseded'
				ELSE settled_as END AS settled_as
	FROM @private@._idem_letters WHERE NOT (is_waiting AND is_untried)
	UNION ALL
	-- Mismatches that are not also a letter's content, and letters of versions before 1.3
	SELECT consumer_id, message_id, content ->> 'reason', NULL, content -> 'payload',
		   first_at, dismissed_at,
		   CASE WHEN dismissed_at IS NOT NULL THEN 'settled' WHEN fingerprint <> '' THEN 'mismatch'
				WHEN content = delivered_to THEN 'parked' ELSE 'superseded' END,
		   CASE fingerprint WHEN '' THEN 1 END, NULL, NULL, content -> 'headers',
		   CASE WHEN dismissed_at IS NOT NULL AND fingerprint <> '' THEN 'mismatch' END
	FROM @schema@.idem_quarantine q,
		 jsonb_array_elements(coalesce(delivered_to -> 'earlier', '[]') || delivered_to) content
	WHERE delivered_to -> 'reason' IS NOT NULL AND NOT EXISTS (
		SELECT FROM @schema@.idem_letter l
		WHERE (l.consumer_id, l.message_id, l.fingerprint) =
			  (q.consumer_id, q.message_id, q.fingerprint)
		  AND (l.settled_at IS NULL OR q.dismissed_at IS NOT NULL))
) contents
LEFT JOIN @schema@.idem_consumer c USING (consumer_id),
	 (SELECT @lists_payloads@) reader(allowed);
COMMENT ON VIEW @schema@.idem_dead_letters IS
'dead letters and the contents of mismatches, one row for each content, '
'including those settled in the last two retentions';

CREATE OR REPLACE VIEW @schema@.idem_dismissals AS
SELECT c.name AS consumer, l.settled_at AS dismissed_at,
	   -- A line goes by the cause of its first letter.
	   CASE WHEN @reads_payloads@ THEN coalesce(min(l.cause) FILTER (WHERE NOT l.held),
												min(coalesce(l.cause, @schema@.idem_cause(l.reason)))) END AS cause,
	   count(*) AS messages
FROM @schema@.idem_letter l JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE l.settled_as = 'dismissed' AND l.superseded = 0
GROUP BY c.name, l.settled_at;
COMMENT ON VIEW @schema@.idem_dismissals IS
'dismissed letters that are still stored, one row for each decision; see idem_undo_dismissal()';

-- For each sender with unsent messages, due_at is when a relay should next act, or should have.
-- Of the held messages' timers only the latest counts, since a take rechecks only some at a time.
CREATE OR REPLACE VIEW @private@._idem_senders AS
SELECT consumer_id, count(*) AS messages, min(stored_at) AS oldest_at, least(
	min(coalesce(due_at, stored_at)) FILTER (WHERE held IS NULL AND due_at IS DISTINCT FROM 'infinity'),
	max(due_at) FILTER (WHERE held AND due_at <> 'infinity'),
	-- Held by version 1.3
	max(stored_at) FILTER (WHERE held IS NULL AND parked IS NULL AND due_at = 'infinity')) AS due_at
FROM @schema@.idem_outbox GROUP BY consumer_id;

CREATE OR REPLACE VIEW @schema@.idem_backlog AS
SELECT c.name AS consumer,
	   count(*) FILTER (WHERE kind = 'received') AS received,
	   count(*) FILTER (WHERE kind = 'retrying') AS retrying,
	   count(*) FILTER (WHERE kind = 'parked') AS parked,
	   count(*) FILTER (WHERE kind = 'mismatch') AS mismatches,
	   coalesce(sender.messages, 0) AS unsent,
	   least(min(since), sender.oldest_at) AS oldest_at,
	   count(*) FILTER (WHERE kind = 'held') AS held,
	   sender.due_at AS unsent_due_at
FROM @schema@.idem_consumer c LEFT JOIN (
	SELECT consumer_id, CASE WHEN is_waiting AND state <> 'held' THEN 'received' ELSE state END, first_at
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0
	UNION ALL
	SELECT consumer_id, CASE fingerprint WHEN '' THEN 'parked' ELSE 'mismatch' END, first_at
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL
) stored (consumer_id, kind, since) USING (consumer_id)
LEFT JOIN @private@._idem_senders sender USING (consumer_id)
GROUP BY c.name, sender.messages, sender.oldest_at, sender.due_at;
COMMENT ON VIEW @schema@.idem_backlog IS
'for each consumer, how many messages are stored and not yet processed or sent';
