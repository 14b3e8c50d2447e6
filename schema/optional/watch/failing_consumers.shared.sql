---- Consumers whose failures keep growing
--
-- A runner acknowledges what it has stored, so the broker's queue stays empty in an outage.
-- The sign of one is that many messages have been failing for a while.  A passing error
-- is over within five minutes, and a few bad messages are fewer than ten.
--
-- A parked message counts only during its first hour.  That covers a consumer that parks
-- every message at once, and leaves out what an earlier incident has left behind.

CREATE OR REPLACE VIEW @private@._idem_failing_consumers AS
SELECT c.name AS consumer, entry, count(*) AS messages,
	   count(*) FILTER (WHERE since > moment - interval '5 minutes') AS recent,
	   min(since) AS since, mode() WITHIN GROUP (ORDER BY cause) AS cause
FROM (SELECT clock_timestamp()) clock(moment), (
	SELECT consumer_id, 'letter', first_at, state = 'parked', cause
	FROM @private@._idem_letters
	WHERE settled_at IS NULL AND superseded = 0 AND NOT is_untried AND NOT is_waiting
	UNION ALL
	SELECT consumer_id, 'unsent', stored_at, parked IS TRUE, coalesce(cause, @schema@.idem_cause(error))
	FROM @schema@.idem_outbox WHERE error IS NOT NULL
) failures (consumer_id, entry, since, is_parked, cause)
JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE NOT is_parked OR since > moment - interval '1 hour'
GROUP BY c.name, entry
HAVING count(*) FILTER (WHERE since <= moment - interval '5 minutes') >= 10;

CREATE OR REPLACE VIEW @schema@.idem_failing_consumers AS
SELECT consumer, entry, messages, recent, since, CASE WHEN @reads_payloads@ THEN cause END AS cause
FROM @private@._idem_failing_consumers;
COMMENT ON VIEW @schema@.idem_failing_consumers IS
'consumers with ten or more dead letters or unsent messages that have been failing for five minutes';
