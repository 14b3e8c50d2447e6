---- The lines of keys

CREATE OR REPLACE VIEW @schema@.idem_keyed_letters AS
SELECT c.name AS consumer, key, place, message_id, held,
	   CASE WHEN is_waiting AND NOT held THEN 'received' ELSE state END AS state,
	   CASE WHEN @reads_payloads@ AND NOT (is_waiting AND is_untried) THEN cause END AS cause,
	   first_at AS since, due_at
FROM @private@._idem_letters JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE key IS NOT NULL AND settled_at IS NULL;
COMMENT ON VIEW @schema@.idem_keyed_letters IS
'open letters that have a key; those of one key are processed in the order of their places';

-- Lines grow faster than statistics are gathered, and a join could then take quadratic time.
CREATE OR REPLACE VIEW @schema@.idem_lines AS
SELECT DISTINCT ON (consumer, key) consumer, key, message_id, state, cause, since, due_at,
	   count(*) OVER (PARTITION BY consumer, key ORDER BY place
					  ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) - 1 AS waiting,
	   held
FROM @schema@.idem_keyed_letters ORDER BY consumer, key, place;
COMMENT ON VIEW @schema@.idem_lines IS
'for each key that has open letters, the first one and how many wait behind it';

CREATE OR REPLACE VIEW @schema@.idem_ordering_keys AS
SELECT DISTINCT ON (c.name, ordering_key) c.name AS consumer, ordering_key, id, message_id, destination,
	   CASE WHEN parked THEN 'parked' WHEN error IS NOT NULL OR failures > 1 THEN 'retrying'
			WHEN taken THEN 'taken' ELSE 'new' END AS state,
	   CASE WHEN @reads_payloads@ THEN cause END AS cause,
	   stored_at AS since, nullif(due_at, 'infinity') AS due_at,
	   count(*) OVER (PARTITION BY c.name, ordering_key) - 1 AS waiting
FROM @schema@.idem_outbox JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE ordering_key IS NOT NULL ORDER BY c.name, ordering_key, place;
COMMENT ON VIEW @schema@.idem_ordering_keys IS
'for each ordering key that has unsent messages, the first one and how many wait behind it';
