---- Receiving and retrying; see retries.shared.sql for the letters themselves

CREATE OR REPLACE FUNCTION @schema@._idem_refuse_unfinished(id text, consumer text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE object_not_in_prerequisite_state USING
		MESSAGE = format('message "%s" of consumer "%s" has an unfinished attempt', id, consumer),
		HINT = 'Use idem_abandon() or idem_dead_attempt().';
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_fail(
	message_id anycompatible, consumer text, reason text, body bytea,
	headers jsonb DEFAULT NULL, fingerprint bytea DEFAULT NULL, retry bool DEFAULT true)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_fail');
	id text COLLATE "C" := @id@;
	failure jsonb := @schema@._idem_describe_failure(reason, NULL::jsonb);
	r @schema@.idem_record;
	is_delivery bool;
BEGIN
	PERFORM @schema@._idem_check_fingerprint(fingerprint), @schema@._idem_check_content('dead letter', body, headers);
	-- The report of a retry must not bring back a letter that was erased or forgotten meanwhile.
	IF body IS NULL AND headers -> '$idem_existing' = 'true' THEN
		PERFORM @schema@._idem_adopt_letter(c.consumer_id, id);
		PERFORM FROM @schema@.idem_record t
		WHERE (t.consumer_id, t.message_id) = (c.consumer_id, id) AND @schema@._idem_is_marked(t) FOR UPDATE;
		IF NOT FOUND AND NOT @schema@._idem_exists(@schema@._idem_find(c, id)) THEN
			RETURN false;
		END IF;
	END IF;
	IF c.consumer_id IS NULL THEN
		c := @schema@._idem_add_consumer(consumer, true);
	END IF;
	LOOP
		is_delivery := (@schema@._idem_decide(c, id, NULL::bytea, 'import')).outcome = 'claimed';
		r := @schema@._idem_find(c, id);
		IF r.claim_number IS NOT NULL AND @schema@._idem_completed_here(r) THEN
			is_delivery := true;
			IF retry IS NOT FALSE THEN
				RAISE object_not_in_prerequisite_state USING
					MESSAGE = format('cannot store message "%s" of consumer "%s" for a retry in the transaction that holds its claim', id, consumer),
					DETAIL = 'Its work would commit, and the retry would do that work again.',
					HINT = 'Roll back before idem_fail(). If a savepoint has undone the work, call idem_release() first.';
			END IF;
		END IF;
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
			RETURN @schema@._idem_is_marked(r);
		ELSIF r.completed_at IS NULL THEN
			PERFORM @schema@._idem_refuse_unfinished(id, consumer);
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

CREATE OR REPLACE FUNCTION @schema@.idem_receive(
	message_id anycompatible, consumer text, body bytea, headers jsonb DEFAULT NULL,
	fingerprint bytea DEFAULT NULL, after interval DEFAULT '0')
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_receive');
	id text COLLATE "C" := @id@;
	caller jsonb := @schema@._idem_describe_failure('mismatch', NULL::jsonb);
	r @schema@.idem_record;
	stored text;
BEGIN
	PERFORM @schema@._idem_check_fingerprint(fingerprint),
			@schema@._idem_check_content('dead letter', body, headers),
			@schema@._idem_deadline('after', least(after, '1000 years'));
	IF body IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'body must not be null',
			HINT = 'Pass an empty body for a message without one.';
	END IF;
	IF c.consumer_id IS NULL THEN
		c := @schema@._idem_add_consumer(consumer, true);
	END IF;

	WHILE stored IS NULL LOOP
		IF (@schema@._idem_decide(c, id, NULL::bytea, 'receive')).outcome = 'claimed' THEN
			UPDATE @schema@.idem_record t SET completed_at = 'infinity', lease_until = 'infinity'
			WHERE (t.consumer_id, t.message_id) = (c.consumer_id, id) RETURNING * INTO r;
			IF r.attempt IS NOT NULL THEN
				RAISE object_not_in_prerequisite_state USING
					MESSAGE = format('message "%s" of consumer "%s" has had a two-phase attempt', id, consumer),
					DETAIL = 'A retry could repeat its side effect.', HINT = 'Use idem_begin().';
			END IF;
			IF @schema@._idem_receive_new(c.consumer_id, id, caller, body, headers, fingerprint, after) THEN
				RETURN true;
			END IF;
		END IF;
		PERFORM @schema@._idem_adopt_letter(c.consumer_id, id);
		r := @schema@._idem_find(c, id);

		IF @schema@._idem_is_marked(r) THEN
			stored := @schema@._idem_receive(c.consumer_id, id, caller, body, headers, fingerprint,
											 after, NOT @schema@._idem_exists(r));
		ELSIF fingerprint <> r.fingerprint THEN
			PERFORM @schema@._idem_keep_mismatch(
				c.consumer_id, id, caller, body, headers, fingerprint, r.fingerprint);
			stored := 'mismatch';
		ELSIF @schema@._idem_exists(r) AND r.completed_at IS NULL THEN
			PERFORM @schema@._idem_refuse_unfinished(id, consumer);
		ELSIF @schema@._idem_exists(r) THEN
			RETURN false;
		END IF;
	END LOOP;
	IF stored = 'mismatch' THEN
		PERFORM @schema@._idem_announce(c, id, 'was delivered again with different content');
	END IF;
	RETURN @schema@._idem_is_marked(r);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_retry_take(
	consumer text, how_many int DEFAULT 10, lease interval DEFAULT '1 min',
	max_unreported int DEFAULT NULL,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb,
	OUT failures int, OUT reason text, OUT is_last bool, OUT was_reported bool)
RETURNS SETOF record ROWS 10 LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_retry_take');
BEGIN
	RETURN QUERY SELECT * FROM @schema@._idem_retry_take(c.consumer_id, how_many, lease, max_unreported);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_postpone(message_id anycompatible, consumer text, delay interval)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_postpone');
	id text COLLATE "C" := @id@;
BEGIN
	RETURN @schema@._idem_postpone(c.consumer_id, id, delay);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_retry(message_id anycompatible, consumer text, max_wait interval DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN (@schema@._idem_decide(@schema@._idem_get_consumer(consumer, 'idem_claim_retry', max_wait IS NOT NULL), @id@,
		NULL::bytea, 'retry', @schema@._idem_deadline('max_wait', max_wait))).outcome;
END $$;
