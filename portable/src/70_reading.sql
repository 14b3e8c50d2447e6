---- Reading

-- A volatile column would keep joins from using the index, hence the subquery.
CREATE OR REPLACE VIEW @schema@.idem_inbox AS
SELECT r.message_id, c.name AS consumer,
	   CASE WHEN r.completed_at = 'infinity' THEN 'abandoned'
			WHEN r.completed_at IS NOT NULL THEN 'completed'
			WHEN r.lease_until > clock.moment THEN 'in_progress'
			ELSE 'needs_reconciliation' END AS state,
	   r.received_at, nullif(r.completed_at, 'infinity') AS completed_at, r.attempt, r.lease_until,
	   r.fingerprint, CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result
FROM @schema@.idem_record r JOIN @schema@.idem_consumer c USING (consumer_id),
	 (SELECT clock_timestamp() AS moment) clock;

CREATE OR REPLACE VIEW @schema@.idem_streams AS
SELECT s.stream, c.name AS consumer, s.stream_position, s.updated_at
FROM @schema@.idem_stream s JOIN @schema@.idem_consumer c USING (consumer_id);

CREATE OR REPLACE VIEW @schema@.idem_attention AS
WITH attention_after AS (
	SELECT coalesce((SELECT attention_after FROM @schema@.idem_setting ORDER BY retention DESC, ctid DESC LIMIT 1), '1 hour'))
SELECT reason, message_id, c.name AS consumer, since, clock_timestamp() - since AS age, attempt, deliveries,
	   detail ->> 'role' AS role, detail ->> 'application_name' AS application_name,
	   detail ->> 'client_addr' AS client_addr,
	   format('SELECT %s.idem_resolve(%L, %L, %s', '@schema@', message_id, c.name, CASE
		   WHEN detail -> 'stream' IS NOT NULL THEN $$'dismiss'); -- to process it, publish it again first$$
		   WHEN reason = 'given up' THEN $$'forget'); -- to process it when it is sent again; or 'dismiss', to leave it at that$$
		   WHEN reason = 'unsent' THEN $$'dismiss'); -- deletes them; to publish them instead, see idem_unsent()$$
		   WHEN reason = 'mismatch' THEN $$'dismiss'); -- or 'forget', to process the new content$$
		   ELSE $$'complete'); -- or 'abandon', if it certainly did not happen$$ END) AS resolve,
	   detail ->> 'reason' AS error,
	   CASE WHEN has_table_privilege('@schema@.idem_quarantine'::regclass, 'SELECT')
			THEN detail -> 'payload' END AS payload
FROM (SELECT CASE WHEN lease_until > clock_timestamp() THEN 'in progress for long' ELSE 'lease ran out' END,
			 consumer_id, message_id, received_at, attempt, NULL::bigint, detail
	  FROM @schema@.idem_unfinished NATURAL JOIN @schema@.idem_record
	  WHERE lease_until <= clock_timestamp()
		 OR clock_timestamp() - received_at >= (TABLE attention_after)
	  UNION ALL
	  SELECT CASE fingerprint WHEN '' THEN 'given up' ELSE 'mismatch' END,
			 consumer_id, message_id, first_at, NULL, deliveries, delivered_to
	  FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL
	  UNION ALL
	  SELECT 'unsent', consumer_id, message_id, min(stored_at), NULL, NULL, NULL FROM @schema@.idem_outbox
	  WHERE clock_timestamp() - stored_at >= (TABLE attention_after)
	  GROUP BY consumer_id, message_id
	 ) a(reason, consumer_id, message_id, since, attempt, deliveries, detail)
	 JOIN @schema@.idem_consumer c USING (consumer_id);

CREATE OR REPLACE VIEW @schema@.idem_dead_letters AS
SELECT q.message_id, c.name AS consumer, d.letter ->> 'reason' AS error, d.letter -> 'payload' AS payload,
	   q.first_at AS since, q.dismissed_at AS settled_at
FROM @schema@.idem_quarantine q LEFT JOIN @schema@.idem_consumer c USING (consumer_id),
	 jsonb_array_elements(coalesce(q.delivered_to -> 'earlier', '[]') || q.delivered_to) d(letter)
WHERE q.delivered_to -> 'reason' IS NOT NULL;

CREATE OR REPLACE FUNCTION @schema@.idem_status(
	message_id anycompatible, consumer text, OUT state text, OUT received_at timestamptz,
	OUT completed_at timestamptz, OUT attempt int, OUT lease_until timestamptz, OUT fingerprint bytea,
	OUT result jsonb)
RETURNS SETOF record ROWS 1 LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer);
	id text COLLATE "C" := @id@;
BEGIN
	RETURN QUERY SELECT i.state, i.received_at, i.completed_at, i.attempt, i.lease_until, i.fingerprint, i.result
	FROM @schema@.idem_inbox i WHERE (i.consumer, i.message_id) = (c.name, id) AND c.consumer_id IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_result(message_id anycompatible, consumer text)
RETURNS jsonb LANGUAGE plpgsql @definer@ AS $$
DECLARE
	r @schema@.idem_record := @schema@._idem_find(@schema@._idem_get_consumer(consumer), @id@);
BEGIN
	RETURN CASE WHEN r.completed_at IS NOT NULL THEN r.detail END;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_seen(message_id anycompatible, consumer text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	r @schema@.idem_record := @schema@._idem_find(@schema@._idem_get_consumer(consumer), @id@);
BEGIN
	RETURN isfinite(r.completed_at) IS TRUE AND NOT @schema@._idem_completed_here(r);
END $$;
