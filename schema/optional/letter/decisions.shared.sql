---- Operators' decisions on a letter

-- Restarts the schedule of a letter; false unless it is open and can be retried.
-- since: NULL, or the earliest first_at that is meant.
--
-- All letters of a statement get the same due time, so they return in their first order.
-- A running try keeps its lease, and a held letter still waits for its turn.
CREATE OR REPLACE FUNCTION @private@._idem_replay_letter(c int, id text, since timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	is_replayed bool;
	letter record;
BEGIN
	UPDATE @private@.idem_letter
	SET due_at = greatest(statement_timestamp(), leased_until),
		delay = NULL, retry_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND kind = 'message' AND num_nonnulls(body, payload) > 0 AND (first_at < since) IS NOT TRUE
	  AND (received IS NULL OR NOT (
			SELECT is_waiting FROM @private@._idem_letters
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	is_replayed := FOUND;

	SELECT key, place INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND held AND (first_at < since) IS NOT TRUE;
	IF FOUND THEN
		RETURN @private@._idem_repair_line(c, letter.key, letter.place) OR is_replayed;
	END IF;
	RETURN is_replayed;
END $$;

-- Closes a letter without processing it; false unless it is open.  Copies of a letter
-- that is 'dismissed' are duplicates, and the next copy of one that is 'forgotten' is claimed.
-- moment: NULL for now.  Letters that are dismissed together share it, and are found by it.
CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed_at(
	c int, id text, outcome text, moment timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter record;
BEGIN
	IF outcome = 'dismissed' THEN
		PERFORM @private@._idem_dismiss_record(c, id, (
			SELECT fingerprint FROM @private@.idem_letter
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	ELSE
		PERFORM @private@._idem_change_mark(c, id, 'forget');
		PERFORM @private@._idem_change_mark(c, id, 'clear');
	END IF;

	moment := coalesce(moment, clock_timestamp());
	FOR letter IN
		UPDATE @private@.idem_letter
		SET settled_at = moment, settled_as = outcome, received = NULL
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		RETURNING key, place, held
	LOOP
		IF NOT letter.held THEN
			-- If the line looks empty, the note is only for a letter that may be joining.  As a
			-- vacancy, it would compete with the notes that do release one.
			PERFORM @private@._idem_note_line(c, letter.key, letter.place,
				@private@._idem_last_place(c, letter.key) IS NOT NULL);
		END IF;
	END LOOP;
	RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed(c int, id text, outcome text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_close_unprocessed_at(c, id, outcome, NULL::timestamptz);
END $$;

-- For idem_unregister(); false if no letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_all_letters(c int)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	id text COLLATE "C";
BEGIN
	FOR id IN
		SELECT DISTINCT message_id FROM @private@.idem_letter
		WHERE consumer_id = c AND settled_at IS NULL ORDER BY message_id
	LOOP
		PERFORM @private@._idem_close_unprocessed(c, id, 'dismissed');
	END LOOP;
	DELETE FROM @private@.idem_wakeup WHERE consumer_id = c;
	RETURN id IS NOT NULL;
END $$;

-- Reopens a dismissed letter with the due time and the schedule that it had.  False if the
-- letter was not dismissed, or if its message has been claimed since.  For one with a key, the
-- caller must then call _idem_rejoin_line().
CREATE OR REPLACE FUNCTION @private@._idem_undismiss(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	untried CONSTANT text := 'the message was received, but no retry loop has processed it';
	letter @private@.idem_letter;
BEGIN
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_as = 'dismissed';
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	IF letter.kind <> 'position' THEN
		IF @private@._idem_adopt_record(c, id, letter.settled_at) IS NULL THEN
			RETURN false;
		END IF;
	END IF;

	UPDATE @private@.idem_letter
	SET settled_at = NULL, settled_as = NULL,
		-- A try that was running had nothing left to report, so its silence is no crash.
		leased_until = CASE WHEN leased_until <= settled_at THEN leased_until END,
		unreported = CASE WHEN leased_until <= settled_at THEN unreported END,
		-- The dismissal had to clear this, or the commit would have deleted the letter.
		received = CASE WHEN reason = untried AND due_at IS NOT NULL
						 AND num_nonnulls(payload, stale, corrected) = 0 THEN true END,
		-- An older version may have worked out the stored cause.
		cause = @private@._idem_cause(reason)
	WHERE consumer_id = c AND message_id = id AND settled_at = letter.settled_at;
	IF NOT FOUND THEN
		-- The error takes the mark back.
		RAISE serialization_failure USING MESSAGE = 'the dead letter was changed concurrently';
	END IF;
	RETURN true;
END $$;

-- Restored letters return to their places.  The note covers what other transactions are doing meanwhile.
CREATE OR REPLACE FUNCTION @private@._idem_rejoin_line(c int, line text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @private@._idem_arrange_line(c, line, bigint '0', true);
	PERFORM @private@._idem_note_line(c, line, bigint '0', true);
END $$;

-- Undoes the dismissal of one letter, and leaves it parked.
CREATE OR REPLACE FUNCTION @private@._idem_restore_letter(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT @private@._idem_undismiss(c, id) THEN
		RETURN false;
	END IF;
	UPDATE @private@.idem_letter
	SET due_at = NULL, delay = NULL, leased_until = NULL, unreported = NULL, received = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	PERFORM @private@._idem_rejoin_line(c, key) FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND key IS NOT NULL;
	RETURN true;
END $$;

-- Keeps a marked record from admitting the broker's copy, which would lack a correction.
-- Completing it and marking it again does that, as with a dismissal that is undone.
CREATE OR REPLACE FUNCTION @private@._idem_refuse_copies(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_dismiss_record(c, id, (
		SELECT fingerprint FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0))
	THEN
		PERFORM @private@._idem_adopt_record(c, id, timestamptz 'infinity');
	END IF;
END $$;

-- idem_settle() for a letter; false if the action finds nothing to do.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letter(c int, id text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	open_kind text;
	is_corrected bool;
BEGIN
	PERFORM @private@._idem_adopt_letter(c, id);
	IF action = 'restore' THEN
		RETURN @private@._idem_restore_letter(c, id);
	END IF;

	SELECT kind, corrected INTO open_kind, is_corrected FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF open_kind = 'position' AND action <> 'dismiss' THEN
		RAISE feature_not_supported USING
			MESSAGE = format('cannot %s a single stream position', action),
			HINT = 'Publish the message again or use idem_rewind(), then settle it with ''dismiss''.';
	ELSIF open_kind = 'attempt' AND action = 'replay' THEN
		RAISE feature_not_supported USING MESSAGE = 'cannot replay a two-phase attempt',
			HINT = 'If its side effect certainly did not happen, '
				   'use ''forget'' and publish the message again.';
	END IF;

	IF action = 'dismiss' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'dismissed');
	ELSIF action = 'forget' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'forgotten');
	END IF;

	-- A replay also admits the broker's next copy, for consumers without a retry loop.
	-- That copy would lack a correction.
	IF is_corrected THEN
		RETURN @private@._idem_replay_letter(c, id, NULL::timestamptz);
	END IF;
	IF NOT @private@._idem_change_mark(c, id, 'forget') THEN
		RETURN false;
	END IF;
	-- A correction may have committed while that waited for the record.
	PERFORM FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND corrected;
	IF FOUND THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;
	PERFORM @private@._idem_replay_letter(c, id, NULL::timestamptz);
	RETURN true;
END $$;

-- idem_correct().  A NULL argument keeps that part.  False unless the letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_correct(
	c int, id text, new_body bytea, new_headers jsonb)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
BEGIN
	IF new_body IS NULL AND new_headers IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'body and headers must not both be null',
			HINT = 'Pass what is to change; NULL keeps the other.';
	END IF;
	PERFORM @private@._idem_adopt_letter(c, id);

	-- The record comes before the letter's lock.  A letter that is stored after this check
	-- is left alone, because its record may still admit a copy.
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF num_nonnulls(new_body, letter.body, letter.payload) > 0 THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;

	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF letter.kind <> 'message' THEN
		RAISE feature_not_supported USING
			MESSAGE = 'cannot correct a two-phase attempt or a stream position',
			DETAIL = 'Such a letter is never retried.',
			HINT = 'Publish the corrected message instead.';
	END IF;

	IF num_nonnulls(letter.body, letter.payload, letter.headers) > 0 THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;
	-- A runner stores these with the headers, but they are other parts of the message.
	IF jsonb_typeof(new_headers) = 'object' THEN
		SELECT coalesce(jsonb_object_agg(part, letter.headers -> part), '{}') || new_headers INTO new_headers
		FROM unnest(ARRAY['$idem_properties', '$idem_key', '$idem_no_id']) part
		WHERE letter.headers -> part IS NOT NULL;
	END IF;
	-- Without a fingerprint, a late copy of the original is a duplicate and no mismatch.
	UPDATE @private@.idem_letter
	SET body = coalesce(new_body, body), headers = coalesce(new_headers, headers),
		payload = CASE WHEN new_body IS NULL THEN payload END,
		fingerprint = CASE WHEN new_body IS NULL THEN fingerprint END,
		received = NULL, corrected = num_nonnulls(new_body, body, payload) > 0
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_dismiss_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_quarantine SET dismissed_at = clock_timestamp()
	WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL;
	RETURN FOUND;
END $$;

-- Gives a locked letter other content.  Returns true if it had some, which is then kept.
CREATE OR REPLACE FUNCTION @private@._idem_replace_content(
	c int, id text, delivered bytea, new_headers jsonb, new_payload jsonb, new_body bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	had_content bool;
BEGIN
	SELECT num_nonnulls(body, payload) > 0 INTO had_content
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	IF had_content THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;
	UPDATE @private@.idem_letter
	SET fingerprint = delivered, headers = new_headers, payload = new_payload, body = new_body,
		received = NULL, corrected = true
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN had_content;
END $$;

-- The body that a mismatch's payload stands for, as idem_body_text() shows it.
CREATE OR REPLACE FUNCTION @private@._idem_as_body(payload jsonb) RETURNS bytea
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	IF jsonb_typeof(payload) = 'string' THEN
		RETURN decode(payload ->> 0, 'escape');
	END IF;
	RETURN convert_to(payload::text, 'UTF8');
EXCEPTION WHEN invalid_text_representation THEN
	RETURN convert_to(payload ->> 0, 'UTF8');
END $$;

-- Makes a mismatch the content of its id's letter, and replays that.  False unless the mismatch is open.
-- It locks the mismatch first, as a claim does that goes on to call idem_fail().
CREATE OR REPLACE FUNCTION @private@._idem_adopt_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	mismatch jsonb;
	open_kind text;
BEGIN
	SELECT delivered_to INTO mismatch FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF mismatch -> 'payload' IS NULL THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot adopt a mismatch that has no body',
			HINT = 'Pass the corrected body to idem_correct(), replay the message, and dismiss the mismatch.';
	END IF;

	PERFORM @private@._idem_adopt_letter(c, id);
	-- This locks the record, and lets _idem_refuse_copies() give it the new fingerprint.
	PERFORM @private@._idem_change_mark(c, id, 'forget');
	SELECT kind INTO open_kind FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot adopt a mismatch unless the first message is stored and open',
			DETAIL = 'That message may have been processed.',
			HINT = 'If it was dismissed, restore it first. Otherwise have the content sent under a new id, and dismiss the mismatch.';
	ELSIF open_kind <> 'message' THEN
		RAISE feature_not_supported USING
			MESSAGE = 'cannot correct a two-phase attempt or a stream position',
			DETAIL = 'Such a letter is never retried.',
			HINT = 'Publish the corrected message instead.';
	END IF;

	PERFORM @private@._idem_replace_content(c, id, delivered, mismatch -> 'headers', NULL::jsonb,
											@private@._idem_as_body(mismatch -> 'payload'));
	PERFORM @private@._idem_refuse_copies(c, id);
	PERFORM @private@._idem_replay_letter(c, id, NULL::timestamptz);
	RETURN @private@._idem_dismiss_mismatch(c, id, delivered);
END $$;
