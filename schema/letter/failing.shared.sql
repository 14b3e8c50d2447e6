---- Storing a failure
--
-- The argument "failure" has the caller, the reason, and the payload of idem_dead(), if any.

-- Stores a message that has no open letter.  It takes the place of a settled one.
CREATE OR REPLACE FUNCTION @private@._idem_open_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	earlier_payload jsonb;
	settled @private@.idem_letter;
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	wait interval;
BEGIN
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL
	RETURNING * INTO settled;
	-- Its payload may still help an operator, but must not be retried for lack of a body.
	IF NOT retry AND new_body IS NULL THEN
		earlier_payload := settled.payload;
	END IF;
	IF retry AND new_body IS NOT NULL AND new_kind = 'message' THEN
		wait := schedule.first_delay;
	END IF;

	-- The record's lock rules out a conflict, unless the snapshot is too old to see it.
	-- ON CONFLICT then raises a serialization failure, which callers know to repeat.
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures,
		 reason, cause, role, application_name, client_addr,
		 fingerprint, headers, payload, body, delay, due_at, retry_until)
	VALUES (c, id, 0, new_kind, coalesce(settled.first_at, moment), moment,
			coalesce(settled.deliveries, 0) + 1, coalesce(settled.failures, 0) + 1,
			failure ->> 'reason', @private@._idem_cause(failure ->> 'reason'),
			failure ->> 'role', failure ->> 'application_name', failure ->> 'client_addr',
			delivered, new_headers, coalesce(failure -> 'payload', earlier_payload), new_body,
			wait, moment + wait, moment + schedule.give_up_after)
	ON CONFLICT DO NOTHING;
	IF NOT FOUND THEN
		RAISE serialization_failure USING MESSAGE = 'the dead letter was stored concurrently';
	END IF;
END $$;

-- Gives an open letter the content of a new delivery.  Returns true if that differs
-- from what it had, which is then kept.  No content is kept twice.
CREATE OR REPLACE FUNCTION @private@._idem_replace_content(
	c int, id text, delivered bytea, new_headers jsonb, new_payload jsonb, new_body bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	differs bool;
BEGIN
	SELECT num_nonnulls(body, payload) > 0 AND
		   coalesce(fingerprint <> delivered, (body, payload) IS DISTINCT FROM (new_body, new_payload))
	INTO differs
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	IF differs THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;

	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL
	  AND (body = new_body OR payload = new_payload);
	UPDATE @private@.idem_letter
	SET fingerprint = delivered, headers = new_headers, payload = new_payload, body = new_body,
		corrected = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN differs;
END $$;

-- Stores a failure, once the record is marked.  True unless it was a dead letter already.
-- is_delivery: the record admitted a copy, so the message may have come from the broker.
CREATE OR REPLACE FUNCTION @private@._idem_store_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool, is_delivery bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	has_content bool := new_body IS NOT NULL OR failure ? 'payload';
	letter @private@.idem_letter;
	known_as int;
	is_correction bool := false;
	ends_lease bool;
	ends_try bool;
	schedule @private@.idem_consumer;
BEGIN
	PERFORM @private@._idem_adopt_letter(c, id);
	PERFORM @private@._idem_reopen_letter(c, id);
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		PERFORM @private@._idem_open_letter(
			c, id, new_kind, failure, new_body, new_headers, delivered, retry);
		RETURN true;
	END IF;

	-- A late copy must not undo an operator's correction.  If it has the current body, its
	-- failure counts, but the corrected headers stay.
	IF letter.corrected THEN
		SELECT min(superseded) INTO known_as FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = id
		  AND (body = new_body OR payload = failure -> 'payload');
		IF known_as > 0 THEN
			RETURN false;
		END IF;
	END IF;
	IF has_content AND known_as IS NULL THEN
		is_correction := @private@._idem_replace_content(
			c, id, delivered, new_headers, failure -> 'payload', new_body);
	END IF;

	-- A try was counted when it was taken.  Its report has no body, since the letter has one.
	ends_lease := letter.leased_until IS NOT NULL AND NOT is_correction;
	ends_try := (letter.pending > 0) IS TRUE AND NOT has_content;
	IF is_delivery AND NOT ends_lease AND NOT ends_try THEN
		letter.deliveries := letter.deliveries + 1;
		letter.failures := letter.failures + 1;
	END IF;

	IF NOT retry OR new_kind <> 'message' OR
	   num_nonnulls(new_body, letter.body, letter.payload) = 0 THEN
		letter.delay := NULL;
		letter.due_at := NULL;
	ELSIF num_nonnulls(letter.body, letter.payload) = 0 OR
		  letter.delay IS NULL AND (letter.received OR ends_lease) THEN
		-- It has not been on the schedule so far, or was replayed during this try.
		schedule := @private@._idem_schedule(c);
		letter.delay := schedule.first_delay;
		letter.due_at := clock_timestamp() + schedule.first_delay;
		letter.retry_until := clock_timestamp() + schedule.give_up_after;
	ELSIF ends_lease AND letter.last_at < letter.retry_until THEN
		letter.due_at := clock_timestamp() + @private@._idem_jitter(letter.delay, letter.failures = 1);
	END IF;

	UPDATE @private@.idem_letter
	SET kind = new_kind, received = NULL,
		last_at = CASE WHEN is_correction AND leased_until IS NOT NULL THEN last_at
					   ELSE clock_timestamp() END,
		reason = failure ->> 'reason',
		-- Most retries fail as before, and idem_cause() is expensive.
		cause = CASE WHEN reason = failure ->> 'reason' AND cause IS NOT NULL THEN cause
					 ELSE @private@._idem_cause(failure ->> 'reason') END,
		role = failure ->> 'role', application_name = failure ->> 'application_name',
		client_addr = failure ->> 'client_addr',
		deliveries = letter.deliveries, failures = letter.failures,
		delay = letter.delay, due_at = letter.due_at, retry_until = letter.retry_until,
		leased_until = CASE WHEN ends_lease OR NOT retry THEN NULL ELSE leased_until END,
		unreported = CASE WHEN ends_lease OR NOT retry THEN NULL ELSE unreported END,
		pending = pending - ends_try::int
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN letter.received IS TRUE;
END $$;
