---- Reading

-- A volatile column would keep joins from using the index, hence the subquery.
CREATE OR REPLACE VIEW @schema@.idem_inbox AS
SELECT r.message_id, c.name AS consumer,
	   CASE WHEN r.completed_at = 'infinity' THEN 'abandoned'
			WHEN r.completed_at IS NOT NULL AND r.lease_until = 'infinity' THEN 'stored'
			WHEN r.completed_at IS NOT NULL THEN 'completed'
			WHEN r.lease_until > clock.moment THEN 'in_progress'
			ELSE 'needs_reconciliation' END AS state,
	   r.received_at, nullif(r.completed_at, 'infinity') AS completed_at, r.attempt,
	   CASE WHEN r.completed_at IS NULL THEN r.lease_until END AS lease_until,
	   r.fingerprint, CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result,
	   (r.completed_at IS NOT NULL AND r.lease_until = 'infinity') IS TRUE AS dead_letter
FROM @schema@.idem_record r JOIN @schema@.idem_consumer c USING (consumer_id),
	 (SELECT clock_timestamp() AS moment) clock
WHERE r.completed_at IS DISTINCT FROM 'infinity' OR r.attempt IS NOT NULL;

CREATE OR REPLACE VIEW @schema@.idem_streams AS
SELECT s.stream, c.name AS consumer, s.stream_position, s.updated_at
FROM @schema@.idem_stream s JOIN @schema@.idem_consumer c USING (consumer_id);

CREATE OR REPLACE FUNCTION @schema@.idem_status(
	message_id anycompatible, consumer text, OUT state text, OUT received_at timestamptz,
	OUT completed_at timestamptz, OUT attempt int, OUT lease_until timestamptz, OUT fingerprint bytea,
	OUT result jsonb)
RETURNS SETOF record ROWS 1 LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_check_unknown(@schema@._idem_get_consumer(consumer));
	id text COLLATE "C" := @id@;
BEGIN
	RETURN QUERY SELECT i.state, i.received_at, i.completed_at, i.attempt, i.lease_until, i.fingerprint, i.result
	FROM @schema@.idem_inbox i WHERE (i.consumer, i.message_id) = (c.name, id) AND c.consumer_id IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_result(message_id anycompatible, consumer text)
RETURNS jsonb LANGUAGE plpgsql @definer@ AS $$
DECLARE
	r @schema@.idem_record := @schema@._idem_find(@schema@._idem_check_unknown(@schema@._idem_get_consumer(consumer)), @id@);
BEGIN
	RETURN CASE WHEN r.completed_at IS NOT NULL THEN r.detail END;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_seen(message_id anycompatible, consumer text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	r @schema@.idem_record := @schema@._idem_find(@schema@._idem_check_unknown(@schema@._idem_get_consumer(consumer)), @id@);
BEGIN
	RETURN isfinite(r.completed_at) IS TRUE AND NOT @schema@._idem_completed_here(r);
END $$;
