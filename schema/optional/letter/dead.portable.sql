---- Dead-lettering

DO $$
BEGIN
	IF to_regclass('@schema@.idem_letter') IS NULL THEN
		CREATE TABLE @schema@.idem_letter (
			settled_at		timestamptz,
			first_at		timestamptz NOT NULL,
			last_at			timestamptz NOT NULL,
			due_at			timestamptz,	-- NULL: parked
			retry_until		timestamptz,
			delay			interval,
			deliveries		bigint NOT NULL,
			failures		int NOT NULL,
			consumer_id		int NOT NULL,
			superseded		int NOT NULL,	-- 0 for the letter; higher for its earlier contents
			message_id		text COLLATE "C" NOT NULL,
			kind			text NOT NULL,	-- message, attempt or position
			reason			text NOT NULL,
			role			text,
			application_name text,
			client_addr		text,
			fingerprint		bytea,
			offered			bytea,			-- the fingerprint of the content that was taken last
			headers			jsonb,
			payload			jsonb,
			body			bytea,
			PRIMARY KEY (consumer_id, message_id, superseded));
		CREATE INDEX idem_quarantine_letters ON @schema@.idem_quarantine (consumer_id, last_at) WHERE fingerprint = '';
		COMMENT ON TABLE @schema@.idem_letter IS 'dead letters; read the view idem_dead_letters';
	END IF;
	-- Version 1.4 added these; schema/optional/letter/letters.extension.sql describes them.
	IF NOT EXISTS (SELECT FROM pg_attribute
				   WHERE attrelid = '@schema@.idem_letter'::regclass AND attname = 'leased_until') THEN
		ALTER TABLE @schema@.idem_letter
			ADD received bool, ADD leased_until timestamptz, ADD unreported int, ADD pending int,
			ADD stale bool, ADD corrected bool, ADD settled_as text, ADD cause text;
		DROP INDEX IF EXISTS @schema@.idem_letter_due;
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_describe_failure(reason text, payload jsonb) RETURNS jsonb
LANGUAGE plpgsql AS $$
BEGIN
	IF reason IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'reason must not be null',
			HINT = 'Pass what an operator needs to know, such as the last error message.';
	ELSIF payload IS NOT NULL THEN
		PERFORM @schema@._idem_check_printable('payload', payload);
	END IF;
	reason := @schema@._idem_cut_reason(reason);
	RETURN @schema@._idem_describe_caller() || CASE WHEN payload IS NULL
		THEN jsonb_build_object('reason', reason) ELSE jsonb_build_object('reason', reason, 'payload', payload) END;
END $$;

-- Stores a letter, after marking the record that this transaction has written or locked.
CREATE OR REPLACE FUNCTION @schema@._idem_dead_letter(
	c @schema@.idem_consumer, id text, failure jsonb, body bytea DEFAULT NULL, headers jsonb DEFAULT NULL,
	delivered bytea DEFAULT NULL, retry bool DEFAULT false, is_delivery bool DEFAULT true)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	kind text := 'position';
BEGIN
	IF failure -> 'stream' IS NULL THEN
		UPDATE @schema@.idem_record
		SET lease_until = 'infinity', fingerprint = CASE WHEN is_delivery THEN coalesce(delivered, fingerprint) ELSE fingerprint END
		WHERE consumer_id = c.consumer_id AND message_id = id COLLATE "C"
		RETURNING CASE WHEN attempt IS NULL THEN 'message' ELSE 'attempt' END INTO kind;
	END IF;
	IF @schema@._idem_store_letter(c.consumer_id, id COLLATE "C", kind, failure, body, headers,
								   delivered, retry, is_delivery) OR NOT retry THEN
		PERFORM @schema@._idem_announce(c, id, 'was dead-lettered');
	END IF;
	PERFORM @schema@._idem_discard_unsent(c, id);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_dead(
	message_id anycompatible, consumer text, reason text, payload jsonb DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_dead');
	id text COLLATE "C" := @id@;
	failure jsonb := @schema@._idem_describe_failure(reason, payload);
	r @schema@.idem_record;
BEGIN
	IF (@schema@._idem_decide(c, id, NULL::bytea, 'import')).outcome = 'claimed' OR
	   @schema@._idem_completed_here(@schema@._idem_find(c, id)) THEN
		PERFORM @schema@._idem_dead_letter(@schema@._idem_get_consumer(consumer), id, failure);
		RETURN true;
	END IF;
	-- A mismatch keeps the reason and payload, preferably without replacing another payload.
	c := @schema@._idem_get_consumer(consumer);
	UPDATE @schema@.idem_quarantine q SET delivered_to = @schema@._idem_add_details(q.delivered_to, q.dismissed_at, failure)
	WHERE (q.consumer_id, q.message_id) = (c.consumer_id, id) AND q.fingerprint = (
		SELECT m.fingerprint FROM @schema@.idem_quarantine m
		WHERE (m.consumer_id, m.message_id) = (c.consumer_id, id) AND m.fingerprint <> '' AND m.dismissed_at IS NULL
		ORDER BY (m.delivered_to -> 'payload' = payload) IS TRUE DESC, m.delivered_to -> 'payload' IS NULL DESC,
				 m.last_at DESC
		LIMIT 1);
	IF FOUND THEN
		RETURN false;
	END IF;

	-- The record can have been erased while that statement waited.
	r := @schema@._idem_find(c, id);
	IF @schema@._idem_exists(r) AND r.completed_at IS NULL THEN
		PERFORM @schema@._idem_refuse_unfinished(id, consumer);
	ELSIF r.fingerprint IS NOT NULL AND r.fingerprint <> @schema@.idem_fingerprint(payload) THEN
		-- A rollback removes the mismatch that the caller's claim has listed.
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('cannot tell whether the payload is a copy of message "%s" of consumer "%s"', id, consumer),
			DETAIL = 'The message''s record has a fingerprint, and there is no open mismatch to keep the payload with.',
			HINT = 'Pass the body and its fingerprint to idem_fail().';
	END IF;
	RETURN false;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_dead_attempt(
	message_id anycompatible, consumer text, attempt int, reason text, payload jsonb DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_dead_attempt');
	id text := @id@;
	failure jsonb := @schema@._idem_describe_failure(reason, payload);
BEGIN
	IF NOT @schema@._idem_complete_attempt(c, id, NULL::jsonb, attempt) THEN
		RETURN false;
	END IF;
	PERFORM @schema@._idem_dead_letter(c, id, failure);
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_dead_position(
	stream text, stream_position bigint, consumer text, reason text,
	payload jsonb DEFAULT NULL, after bigint DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_dead_position');
	id text := stream || '@' || stream_position;
	failure jsonb := @schema@._idem_describe_failure(reason, payload) || jsonb_build_object('stream', true);
	decision record := @schema@._idem_decide_positions(c, stream, ARRAY[stream_position], after, NULL::interval);
BEGIN
	IF decision.outcome = 'claimed' OR decision.outcome = 'duplicate' AND
	   @schema@._idem_position_claimed_here(c, id) THEN
		PERFORM @schema@._idem_dead_letter(@schema@._idem_get_consumer(consumer), id, failure);
		RETURN 'claimed';
	END IF;
	RETURN decision.outcome;
END $$;
