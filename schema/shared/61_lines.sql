---- The lines of keys

CREATE OR REPLACE VIEW @schema@.idem_keyed_letters AS
SELECT c.name AS consumer, key, place, message_id, held,
	   CASE WHEN is_waiting AND NOT held THEN 'received' ELSE state END AS state,
	   CASE WHEN NOT (is_waiting AND is_untried) THEN cause END AS cause,
	   first_at AS since, due_at
FROM @private@._idem_letters JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE key IS NOT NULL AND settled_at IS NULL;
COMMENT ON VIEW @schema@.idem_keyed_letters IS
'open letters that have a key; those of one key are processed in the order of their places';

-- The condition on held lets the index find the place.
CREATE OR REPLACE VIEW @schema@.idem_lines AS
SELECT c.name AS consumer, line.key, front.message_id, front.state, front.cause, front.since,
	   front.due_at, line.waiting, front.held
FROM (SELECT consumer_id, key, min(place) AS place, count(*) - 1 AS waiting
	  FROM @schema@.idem_letter WHERE key IS NOT NULL AND settled_at IS NULL
	  GROUP BY consumer_id, key) line
	 JOIN @schema@.idem_consumer c USING (consumer_id),
	 LATERAL (SELECT l.message_id, l.state, l.cause, l.since, l.due_at, l.held
			  FROM @schema@.idem_keyed_letters l
			  WHERE l.consumer = c.name AND l.key = line.key AND l.held IN (false, true)
				AND l.place = line.place
			  LIMIT 1) front;
COMMENT ON VIEW @schema@.idem_lines IS
'for each key that has open letters, the first one and how many wait behind it';
