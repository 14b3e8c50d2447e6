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

-- Whether a payload of idem_dead() is this body, as a string or as its JSON.
CREATE OR REPLACE FUNCTION @private@._idem_is_payload_of(payload jsonb, body bytea)
RETURNS bool LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	IF payload IN (@private@._idem_as_payload(body), to_jsonb(convert_from(body, 'UTF8'))) THEN
		RETURN true;
	END IF;
	RETURN payload = convert_from(body, 'UTF8')::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
	RETURN payload = @private@._idem_as_payload(body);
END $$;

-- Keeps the payload of idem_dead() with the mismatch that its caller's claim has listed; false if
-- there is none.  That function has no fingerprint to find it by.
CREATE OR REPLACE FUNCTION @private@._idem_explain_mismatch(c int, id text, failure jsonb)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_quarantine SET delivered_to = delivered_to || failure
	WHERE consumer_id = c AND message_id = id AND fingerprint = (
		SELECT fingerprint FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = id AND fingerprint <> '' AND dismissed_at IS NULL
		  AND (delivered_to -> 'payload' <> failure -> 'payload') IS NOT TRUE
		ORDER BY delivered_to -> 'payload' IS NULL, last_at DESC LIMIT 1);
	RETURN FOUND;
END $$;

-- Stores the content of a failed delivery whose id has an open letter.  The first content stands,
-- and any other becomes a mismatch.  Returns whether the failure counts as the letter's own.
CREATE OR REPLACE FUNCTION @private@._idem_store_content(
	letter @private@.idem_letter, failure jsonb, new_body bytea, new_headers jsonb, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	c int := letter.consumer_id;
	id text COLLATE "C" := letter.message_id;
	new_payload jsonb := failure -> 'payload';
	is_other bool := (letter.fingerprint <> delivered) IS TRUE;
	known_as int;
BEGIN
	IF num_nonnulls(new_body, new_payload) = 0 AND NOT is_other THEN
		RETURN true;
	ELSIF num_nonnulls(letter.body, letter.payload) = 0 AND NOT is_other THEN
		known_as := 0;
	ELSE
		SELECT min(superseded) INTO known_as FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		  AND coalesce(fingerprint = delivered, body = new_body, payload = new_payload,
					   @private@._idem_is_payload_of(coalesce(payload, new_payload), coalesce(body, new_body)));
	END IF;

	IF known_as > 0 THEN
		-- A late copy of the original must not undo an operator's correction.
		RETURN false;
	ELSIF known_as = 0 THEN
		-- A retry needs the body, which the letter may have lacked so far.
		UPDATE @private@.idem_letter
		SET fingerprint = coalesce(delivered, fingerprint), headers = new_headers,
			payload = new_payload, body = new_body
		WHERE consumer_id = c AND message_id = id AND superseded = 0
		  AND body IS NULL AND (payload IS NULL OR new_body IS NOT NULL);
		RETURN true;
	ELSIF new_payload IS NOT NULL THEN
		IF @private@._idem_explain_mismatch(c, id, failure) THEN
			RETURN false;
		END IF;
		-- The fingerprint is a mismatch's key, so each payload needs its own.
		delivered := substr(sha256(convert_to(new_payload::text, getdatabaseencoding())), 1, 16);
	ELSIF delivered IS NULL AND nullif(current_setting('idem.ignore_content', true), '')::bool THEN
		RETURN true;
	END IF;
	PERFORM @private@._idem_keep_mismatch(c, id, failure, new_body, new_headers, delivered, letter.fingerprint);
	-- Without two fingerprints, a claim takes it for the same message, and so does this.
	RETURN NOT is_other;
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

	IF NOT @private@._idem_store_content(letter, failure, new_body, new_headers, delivered) THEN
		-- The caller has closed a record that admitted the letter's own copy.
		IF is_delivery AND letter.corrected IS NOT TRUE THEN
			PERFORM @private@._idem_change_mark(c, id, 'forget');
		END IF;
		RETURN false;
	END IF;
	-- idem_dead() has closed the record without a fingerprint, so the parked letter has to judge the copies.
	IF is_delivery AND NOT retry AND delivered IS NULL AND letter.fingerprint IS NOT NULL AND letter.corrected IS NOT TRUE AND
	   new_body IS NULL AND (has_content OR num_nonnulls(letter.body, letter.payload) > 0) THEN
		PERFORM @private@._idem_change_mark(c, id, 'forget');
	END IF;

	-- A try was counted when it was taken.  Its report has no body, since the letter has one.
	ends_lease := letter.leased_until IS NOT NULL;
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
	SET kind = new_kind, received = NULL, last_at = clock_timestamp(),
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
