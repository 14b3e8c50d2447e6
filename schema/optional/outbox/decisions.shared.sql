---- Operators' decisions on unsent messages
--
-- These lock in the order of the ids, as idem_sent() does, so that no two calls deadlock.

-- The id of the two-phase record under which the runners perform a message's effect.
CREATE OR REPLACE FUNCTION @private@._idem_effect_record(id uuid, headers jsonb) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN 'effect:' || coalesce(headers -> @private@._idem_properties_header() ->> 'idempotency_key', id::text);

-- Deletes them, and returns how many there were.
--
-- An effect's key is logged, so that it can be imported after a restore.  Completing its record
-- instead would keep a deliberate reprocessing from performing the effect.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	gone record;
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE;
	WITH deleted AS (
		DELETE FROM @private@.idem_outbox WHERE id = ANY (ids)
		RETURNING consumer_id, ordering_key, stream, message_id::text, held,
				  CASE WHEN @private@._idem_is_effect(headers) THEN @private@._idem_effect_record(id, headers) END AS effect)
	SELECT count(*) AS messages, array_agg(consumer_id) AS consumers, array_agg(ordering_key) AS keys,
		   array_agg(stream) AS streams, array_agg(message_id) AS claims, array_agg(held) AS held,
		   array_agg(effect) AS effects
	INTO gone FROM deleted;

	-- A key that is too long for a message id has no record, so no runner performs its effect.
	PERFORM @private@._idem_log_effect(c, effect)
	FROM unnest(gone.consumers, gone.effects) m(c, effect) WHERE octet_length(effect) <= 1024;
	PERFORM @private@._idem_wake_queues(gone.consumers, gone.keys, gone.streams, gone.claims, false);

	-- A queue's timer may have been among them.
	PERFORM @private@._idem_start_timer(c, key, stream, min(claim))
	FROM unnest(gone.consumers, gone.keys, gone.streams, gone.claims, gone.held) m(c, key, stream, claim, held)
	WHERE held GROUP BY c, key, stream, coalesce(key, stream, claim);
	RETURN gone.messages;
END $$;

-- Restarts their schedule, and returns how many there were.
--
-- It deletes those that version 1 has marked as happened.  But if the operator has forgotten
-- the effect's record since, the effect is meant to be performed again.
CREATE OR REPLACE FUNCTION @private@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	mark CONSTANT text[] := ARRAY[@private@._idem_properties_header(), 'happened'];
	happened uuid[];
	reopened uuid[];
	wanted uuid;
	replayed bigint := 0;
BEGIN
	-- This can wait for a record, so it comes before any message is locked.
	WITH marked AS (
		SELECT id, @private@._idem_is_reopened(consumer_id, @private@._idem_effect_record(id, headers)) AS is_reopened
		FROM @private@.idem_outbox WHERE id = ANY (ids) AND headers #>> mark = id::text)
	SELECT array_agg(id) FILTER (WHERE NOT is_reopened), array_agg(id) FILTER (WHERE is_reopened)
	INTO happened, reopened FROM marked;

	FOR wanted IN SELECT DISTINCT unnest(ids) ORDER BY 1 LOOP
		UPDATE @private@.idem_outbox
		SET due_at = clock_timestamp(), parked = NULL, held = NULL, delay = NULL, retry_until = NULL
		WHERE id = wanted;
		replayed := replayed + FOUND::int;
	END LOOP;

	IF reopened IS NOT NULL THEN
		UPDATE @private@.idem_outbox SET headers = headers #- mark WHERE id = ANY (reopened);
	END IF;
	IF happened IS NOT NULL THEN
		PERFORM @private@._idem_dismiss_unsent(happened);
	END IF;
	RETURN replayed;
END $$;

-- What idem_attention lists under a claim, and those effects that it lists as attempts instead.
CREATE OR REPLACE FUNCTION @private@._idem_listed_unsent(c int, claim text)
RETURNS TABLE (id uuid, stored_at timestamptz, has_failed bool) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT m.id, m.stored_at, m.error IS NOT NULL FROM @private@._idem_sent_under(c, claim) m
	WHERE m.parked OR clock_timestamp() - m.stored_at >= @private@._idem_attention_after() AND (
		m.ordering_key IS NULL OR
		m.id = (SELECT f.id FROM @private@._idem_front(c, m.ordering_key, NULL::text, NULL::text, 1) f));
END $$;

-- Whether a message is an effect whose attempt is unfinished.  A key that is too long for a message id has none.
CREATE OR REPLACE FUNCTION @private@._idem_awaits_outcome(wanted uuid) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN (SELECT @private@._idem_is_unfinished(consumer_id, record_id)
			FROM @private@.idem_outbox, @private@._idem_effect_record(id, headers) record_id
			WHERE id = wanted AND octet_length(record_id) <= 1024) IS TRUE;
END $$;

-- Locks the messages, and returns those that are not such effects, whose body a redo would need.
-- The locks come first, because their holder may be beginning an attempt.
CREATE OR REPLACE FUNCTION @private@._idem_lock_deletable(ids uuid[]) RETURNS uuid[] LANGUAGE plpgsql AS $$
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE;
	RETURN ARRAY(SELECT id FROM unnest(ids) id WHERE NOT @private@._idem_awaits_outcome(id));
END $$;

-- Deletes listed messages; false if there are none.  It refuses an effect whose outcome is
-- unknown, because the entry does not show that one.
CREATE OR REPLACE FUNCTION @private@._idem_delete_listed(ids uuid[]) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF cardinality(@private@._idem_lock_deletable(ids)) < cardinality(ids) THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot delete an effect whose outcome is unknown',
			HINT = 'Settle its attempt with ''done'' or ''redo''. The action ''discard'' deletes all of the entry''s messages regardless.';
	END IF;
	RETURN @private@._idem_dismiss_unsent(ids) > 0;
END $$;

-- Deletes all that are listed, provided that each has failed.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	listed uuid[];
	untried bigint;
BEGIN
	-- A sweeper counts a try for all that it takes, so only an error shows that there was one.
	SELECT array_agg(id), count(*) FILTER (WHERE NOT has_failed) INTO listed, untried
	FROM @private@._idem_listed_unsent(c, claim);
	IF untried > 0 THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot dismiss outgoing messages that were never tried',
			DETAIL = format('No failure is recorded for %s of the entry''s messages.', untried),
			HINT = 'The action ''skip'' deletes only the message whose error is shown, and ''discard'' deletes all.';
	END IF;
	RETURN @private@._idem_delete_listed(listed);
END $$;

-- Deletes the one whose error idem_attention shows; false if it shows none.
CREATE OR REPLACE FUNCTION @private@._idem_skip_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_delete_listed(ARRAY(
		SELECT id FROM @private@._idem_listed_unsent(c, claim)
		WHERE has_failed ORDER BY @private@._idem_awaits_outcome(id), stored_at LIMIT 1));
END $$;

-- The messages that are performed under a record.  An unmarked effect goes by its message's id.
CREATE OR REPLACE FUNCTION @private@._idem_effect_messages(c int, record_id text)
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	key text := substring(record_id COLLATE "C" FROM '^effect:(.*)');
	own_id uuid := substring(key COLLATE "C" FROM '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$');
BEGIN
	IF key IS NULL THEN
		RETURN '{}';
	END IF;
	-- If the planner saw the consumer, it could choose idem_outbox_age while the table is empty.
	RETURN ARRAY(
		WITH candidate AS MATERIALIZED (
			SELECT id, consumer_id, headers FROM @private@.idem_outbox
			WHERE hashtext(headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key']) = hashtext(key)
			  AND headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key'] IS NOT NULL
			UNION ALL
			SELECT id, consumer_id, headers FROM @private@.idem_outbox WHERE id = own_id)
		SELECT id FROM candidate WHERE consumer_id = c AND record_id = @private@._idem_effect_record(id, headers));
END $$;

-- Deletes or replays the outgoing message of an effect, once the caller has settled its record.
-- The runners lock that record first too.
CREATE OR REPLACE FUNCTION @private@._idem_settle_effect(c int, record_id text, has_happened bool)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	ids uuid[] := @private@._idem_effect_messages(c, record_id);
BEGIN
	IF has_happened THEN
		PERFORM @private@._idem_dismiss_unsent(ids);
		RETURN;
	END IF;

	PERFORM @private@._idem_replay_unsent(ids);
	-- The settled attempt's error must not pass for the answer to the next one.
	UPDATE @private@.idem_outbox SET error = NULL, cause = NULL WHERE id = ANY (ids);
	-- An error would leave no way to clear the entry, other than recording the effect as done.
	IF NOT FOUND AND starts_with(record_id COLLATE "C", 'effect:') THEN
		RAISE WARNING 'nothing will be performed for "%"', record_id USING
			DETAIL = 'Its attempt is cleared, but its outgoing message no longer exists.';
	END IF;
END $$;
