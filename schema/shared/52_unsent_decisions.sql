---- Operators' decisions on unsent messages
--
-- These lock in the order of the ids, as idem_sent() does, so that no two calls deadlock.

-- Restarts their schedule, and returns how many there were.
CREATE OR REPLACE FUNCTION @private@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted uuid;
	replayed bigint := 0;
BEGIN
	FOR wanted IN SELECT DISTINCT unnest(ids) ORDER BY 1 LOOP
		UPDATE @private@.idem_outbox
		SET due_at = clock_timestamp(), parked = NULL, held = NULL, delay = NULL, retry_until = NULL
		WHERE id = wanted;
		replayed := replayed + FOUND::int;
	END LOOP;
	RETURN replayed;
END $$;

-- Deletes them, and returns how many there were.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted uuid;
	gone record;
	deleted bigint := 0;
BEGIN
	FOR wanted IN SELECT unnest(ids) ORDER BY 1 LOOP
		DELETE FROM @private@.idem_outbox WHERE id = wanted
		RETURNING consumer_id, ordering_key, stream, message_id::text INTO gone;
		CONTINUE WHEN NOT FOUND;
		PERFORM @private@._idem_wake_queues(ARRAY[gone.consumer_id], ARRAY[gone.ordering_key],
			ARRAY[gone.stream], ARRAY[gone.message_id], ARRAY[NULL::timestamptz]);
		deleted := deleted + 1;
	END LOOP;
	RETURN deleted;
END $$;

-- Deletes what idem_attention lists under a claim; false if nothing.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	listed uuid[] := ARRAY(
		SELECT id FROM @private@._idem_sent_under(c, claim) m
		WHERE parked OR clock_timestamp() - stored_at >= @private@._idem_attention_after() AND (
			ordering_key IS NULL OR
			id = (SELECT f.id FROM @private@._idem_front(c, m.ordering_key, NULL::text, NULL::text, 1) f)));
BEGIN
	RETURN @private@._idem_dismiss_unsent(listed) > 0;
END $$;
