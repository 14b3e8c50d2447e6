---- Publishing

-- Most claims have only new messages and belong to no stream, which needs no shared query.
-- "+ 0" keeps the planner from idem_outbox_age.
CREATE OR REPLACE FUNCTION @schema@._idem_unsent_ready(claim text, consumer text)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text, stored_at timestamptz)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
	claim_id text COLLATE "C" := claim;
	c int := (@schema@._idem_get_consumer(consumer)).consumer_id;
BEGIN
	PERFORM FROM @schema@.idem_outbox
	WHERE message_id = claim_id AND consumer_id + 0 = c AND ordering_key IS NULL
	  AND (due_at IS NOT NULL OR @schema@._idem_is_withheld(headers));
	IF FOUND OR claim_id ~ '@[0-9]+$' THEN
		RETURN QUERY SELECT * FROM @schema@._idem_ready(c, claim_id) u
		WHERE NOT (SELECT @schema@._idem_stored_here(o.xmin, o.stored_at) FROM @schema@.idem_outbox o WHERE o.id = u.id) IS TRUE;
	ELSE
		RETURN QUERY SELECT id, destination, body, headers, message_id, stored_at FROM @schema@.idem_outbox
		WHERE message_id = claim_id AND consumer_id + 0 = c
		  AND ordering_key IS NULL AND NOT @schema@._idem_stored_here(xmin, stored_at)
		ORDER BY stored_at;
	END IF;
END $$;

-- In SQL, because PL/pgSQL refuses an argument and a result column of the same name.
-- The body is planned on every call, so it is as short as it can be.
CREATE OR REPLACE FUNCTION @schema@.idem_unsent_ready(
	message_id anycompatible, consumer text, OUT id uuid, OUT destination text, OUT body bytea,
	OUT headers jsonb, OUT message_id text, OUT stored_at timestamptz)
RETURNS SETOF record ROWS 1 LANGUAGE sql @definer@ AS $$
	SELECT * FROM @schema@._idem_unsent_ready(@id@, consumer)
$$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_take(
	consumer text, how_many int DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes bigint DEFAULT 16777216,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz, OUT failures int, OUT stream text)
RETURNS SETOF record ROWS 100 LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_unsent_take');
BEGIN
	RETURN QUERY SELECT * FROM @schema@._idem_take(c.consumer_id, how_many, older_than, lease, max_bytes);
	-- The caller commits first, which then makes the earlier commits durable.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_fail(id uuid, reason text, retry bool DEFAULT true)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
#variable_conflict use_variable
BEGIN
	PERFORM @schema@._idem_check_writable('idem_unsent_fail');
	RETURN @schema@._idem_unsent_fail((
		SELECT (@schema@._idem_get_consumer(c.name)).consumer_id
		FROM @schema@.idem_outbox o JOIN @schema@.idem_consumer c USING (consumer_id) WHERE o.id = id), id, reason, retry);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_sent(ids uuid[])
RETURNS int LANGUAGE plpgsql @definer@ SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	locked tid[];
	gone record;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @schema@._idem_check_writable('idem_sent');
	IF array_ndims(ids) > 1 THEN
		RAISE array_subscript_error USING MESSAGE = 'ids must have one dimension';
	ELSIF ids IS NULL OR array_position(ids, NULL) IS NOT NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'ids must not be null or contain nulls',
			HINT = 'Pass an empty array for no messages.';
	END IF;
	-- Key order keeps overlapping calls from deadlocking.
	locked := ARRAY(SELECT ctid FROM @schema@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE);
	WITH deleted AS (
		DELETE FROM @schema@.idem_outbox WHERE ctid = ANY (locked)
		RETURNING consumer_id, ordering_key, stream, message_id, leased_until, due_at)
	SELECT count(*) AS messages, count(due_at) AS scheduled, array_agg(consumer_id) AS consumers,
		   array_agg(ordering_key) AS keys, array_agg(stream) AS streams, array_agg(message_id) AS claims,
		   every(leased_until IS NOT NULL) AS were_leased
	INTO gone FROM deleted;

	-- For another role's message this raises an error, which undoes the deletions.
	PERFORM @schema@._idem_get_consumer(name) FROM @schema@.idem_consumer WHERE consumer_id = ANY (gone.consumers);
	IF gone.scheduled > 0 THEN
		PERFORM @schema@._idem_wake_queues(gone.consumers, gone.keys, gone.streams, gone.claims, gone.were_leased);
	END IF;
	RETURN gone.messages;
END $$;
