---- Two-phase records

CREATE OR REPLACE FUNCTION @schema@.idem_begin(
	message_id anycompatible, consumer text, fingerprint bytea DEFAULT NULL, lease interval DEFAULT NULL,
	max_wait interval DEFAULT NULL, OUT outcome @schema@.idem_outcome, OUT attempt int)
LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_begin', max_wait IS NOT NULL);
	id text := @id@;
BEGIN
	PERFORM @schema@._idem_deadline('lease', lease), @schema@._idem_citus_forbids_claims();
	SELECT * INTO outcome, attempt FROM @schema@._idem_decide(c, id, @schema@._idem_check_fingerprint(fingerprint),
		'begin', @schema@._idem_deadline('max_wait', max_wait), lease);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_extend(
	message_id anycompatible, consumer text, lease interval, attempt int DEFAULT NULL)
RETURNS timestamptz LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_extend');
	id text := @id@;
	r @schema@.idem_record;
BEGIN
	PERFORM @schema@._idem_deadline('lease', lease);
	r := @schema@._idem_lock_attempt(c, id, attempt, true);
	UPDATE @schema@.idem_record t SET lease_until = @schema@._idem_grant_lease(c, lease)
	WHERE (t.consumer_id, t.message_id) = (r.consumer_id, r.message_id) RETURNING * INTO r;
	IF NOT FOUND THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'the record is completed already',
			DETAIL = format('Message "%s" has been processed for consumer "%s".', id, consumer),
			HINT = 'There is nothing left to extend; acknowledge the message.';
	END IF;
	RETURN r.lease_until;
END $$;

-- Starts the next attempt on a locked record.
CREATE OR REPLACE FUNCTION @schema@._idem_take_over(
	c @schema@.idem_consumer, r @schema@.idem_record, lease interval)
RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @schema@.idem_record
	SET attempt = r.attempt + 1, lease_until = @schema@._idem_grant_lease(c, lease),
		detail = @schema@._idem_describe_caller()
	WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id);
	RETURN r.attempt + 1;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_takeover(
	message_id anycompatible, consumer text, lease interval DEFAULT NULL)
RETURNS int LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_takeover');
	r @schema@.idem_record := @schema@._idem_find(c, @id@);
	seen int := r.attempt;
BEGIN
	PERFORM @schema@._idem_deadline('lease', lease);
	-- Of the callers that saw the same attempt only one wins, however short its lease.
	WHILE r.attempt = seen AND r.completed_at IS NULL AND r.lease_until <= clock_timestamp() LOOP
		IF @schema@._idem_lock(r) THEN
			RETURN @schema@._idem_take_over(c, r, lease);
		END IF;
		r := @schema@._idem_find(c, r.message_id);
	END LOOP;
	RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_takeover_next(
	consumer text, how_many int DEFAULT 1, lease interval DEFAULT NULL,
	OUT message_id text, OUT attempt int, OUT received_at timestamptz, OUT claimed_by jsonb)
RETURNS SETOF record LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_takeover_next');
	moment timestamptz := clock_timestamp();
	r @schema@.idem_record;
BEGIN
	IF how_many IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many must not be null';
	ELSIF how_many <= 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'how_many must be positive';
	END IF;
	PERFORM @schema@._idem_deadline('lease', lease);
	-- An ordinary join that was planned on an empty inbox would read all the consumer's records.
	-- An effect is left to its runner or an operator, because a reconciler would not know its provider.
	FOR r IN
		SELECT locked.* FROM (
			SELECT * FROM @schema@.idem_unfinished u
			WHERE u.consumer_id = c.consumer_id AND NOT starts_with(u.message_id, 'effect:') ORDER BY u.received_at
		) oldest, LATERAL (
			SELECT * FROM @schema@.idem_record t
			WHERE t.consumer_id = c.consumer_id AND t.message_id = oldest.message_id
			  AND t.received_at = oldest.received_at AND t.completed_at IS NULL AND t.lease_until <= moment
			FOR UPDATE SKIP LOCKED) locked
		LIMIT how_many
	LOOP
		RETURN QUERY SELECT r.message_id, @schema@._idem_take_over(c, r, lease), r.received_at, r.detail;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_abandon(message_id anycompatible, consumer text, attempt int DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_remove(@schema@._idem_lock_attempt(
		@schema@._idem_get_consumer(consumer, 'idem_abandon'), @id@, attempt, false));
END $$;
