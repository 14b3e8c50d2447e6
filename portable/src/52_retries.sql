---- Retrying; see schema/shared for the letters themselves

-- With "forget", lets the next copy be claimed; with "clear", leaves an ordinary
-- record.  False if the record is not marked.
CREATE OR REPLACE FUNCTION @schema@._idem_change_mark(c int, id text, change text) RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record;
BEGIN
	SELECT * INTO r FROM @schema@.idem_record
	WHERE consumer_id = c AND message_id = id COLLATE "C" AND completed_at IS NOT NULL AND lease_until = 'infinity' FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF change = 'forget' THEN
		RETURN @schema@._idem_remove(r);
	END IF;
	r.lease_until := NULL;
	IF NOT @schema@._idem_exists(r) THEN
		RETURN @schema@._idem_remove(r);
	END IF;
	-- Its retention starts now.
	UPDATE @schema@.idem_record SET lease_until = NULL, written_at = greatest(written_at, now() - interval '1 microsecond')
	WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id);
	RETURN true;
END $$;

-- Marks the record of a letter that an older version stored, and returns the
-- letter's kind.  NULL if the message has been claimed since it failed.
CREATE OR REPLACE FUNCTION @schema@._idem_adopt_record(c int, id text, failed_at timestamptz) RETURNS text
LANGUAGE sql AS $$
	INSERT INTO @schema@.idem_record AS r (written_at, received_at, completed_at, lease_until, consumer_id, message_id)
	VALUES (now(), now(), 'infinity', 'infinity', c, id)
	ON CONFLICT (consumer_id, message_id) DO UPDATE SET lease_until = 'infinity'
	WHERE r.completed_at = 'infinity' OR r.completed_at <= failed_at
	RETURNING CASE WHEN r.attempt IS NULL THEN 'message' ELSE 'attempt' END
$$;

CREATE OR REPLACE FUNCTION @schema@.idem_fail(
	message_id anycompatible, consumer text, reason text, body bytea,
	headers jsonb DEFAULT NULL, fingerprint bytea DEFAULT NULL, retry bool DEFAULT true)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_fail');
	id text := @id@;
	failure jsonb := @schema@._idem_describe_failure(reason, NULL::jsonb);
	r @schema@.idem_record;
	is_delivery bool;
BEGIN
	PERFORM @schema@._idem_check_fingerprint(fingerprint), @schema@._idem_check_content('dead letter', body, headers);
	c := @schema@._idem_add_consumer(consumer, true);
	LOOP
		is_delivery := (@schema@._idem_decide(c, id, NULL::bytea, 'import')).outcome = 'claimed';
		r := @schema@._idem_find(c, id);
		is_delivery := is_delivery OR r.claim_number IS NOT NULL AND @schema@._idem_completed_here(r);
		EXIT WHEN is_delivery;

		PERFORM @schema@._idem_adopt_letter(c.consumer_id, id);
		r := @schema@._idem_find(c, id);
		CONTINUE WHEN NOT @schema@._idem_exists(r);
		IF @schema@._idem_is_marked(r) THEN
			CONTINUE WHEN NOT @schema@._idem_lock(r);
		END IF;
		-- The caller will acknowledge the message, so keep content that differs.
		IF fingerprint <> r.fingerprint THEN
			PERFORM @schema@._idem_keep_mismatch(c.consumer_id, id, failure, body, headers, fingerprint, r.fingerprint);
		ELSIF r.completed_at IS NULL THEN
			RAISE object_not_in_prerequisite_state USING
				MESSAGE = format('message "%s" of consumer "%s" has an unfinished attempt', id, consumer),
				HINT = 'Use idem_abandon() or idem_dead_attempt().';
		END IF;
		EXIT WHEN @schema@._idem_is_marked(r);
		RETURN false;
	END LOOP;
	PERFORM @schema@._idem_dead_letter(c, id, failure, body, headers, fingerprint, retry IS NOT FALSE, is_delivery);
	IF is_delivery AND body IS NULL THEN
		PERFORM @schema@._idem_change_mark(c.consumer_id, id, 'forget');
	END IF;
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_retry_next(
	consumer text, how_many int DEFAULT 10,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb, OUT failures int, OUT reason text)
RETURNS SETOF record ROWS 10 LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_retry_next');
BEGIN
	RETURN QUERY SELECT * FROM @schema@._idem_retry_next(c.consumer_id, how_many);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_retry(message_id anycompatible, consumer text, max_wait interval DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN (@schema@._idem_decide(@schema@._idem_get_consumer(consumer, 'idem_claim_retry', max_wait IS NOT NULL), @id@,
		NULL::bytea, 'retry', @schema@._idem_deadline('max_wait', max_wait))).outcome;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_replay(
	consumer text, message_ids anycompatiblearray DEFAULT NULL::text[], since timestamptz DEFAULT NULL)
RETURNS bigint LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_replay');
	ids text[];
BEGIN
	IF c.consumer_id IS NULL THEN
		RAISE undefined_object USING MESSAGE = format('consumer "%s" is not registered', consumer);
	ELSIF message_ids IS NOT NULL THEN
		PERFORM @schema@._idem_check_array('message_ids', false, array_ndims(message_ids)),
				@schema@._idem_base_id_type(pg_typeof(message_ids[1]));
		ids := ARRAY(SELECT @schema@._idem_check_name('message id', m::text) FROM unnest(message_ids) m);
	END IF;
	RETURN @schema@._idem_replay(c.consumer_id, ids, since);
END $$;
