---- Records

CREATE OR REPLACE FUNCTION @schema@._idem_find(c @schema@.idem_consumer, id text)
RETURNS @schema@.idem_record LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record;
BEGIN
	SELECT * INTO r FROM @schema@.idem_record WHERE consumer_id = c.consumer_id AND message_id = id COLLATE "C";
	RETURN r;
END $$;

-- An abandoned attempt leaves a row, but only to keep its number.
CREATE OR REPLACE FUNCTION @schema@._idem_exists(r @schema@.idem_record) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN r.consumer_id IS NOT NULL AND r.completed_at IS DISTINCT FROM 'infinity';

-- The record of an open dead letter.  It does not expire, even if it is abandoned.
CREATE OR REPLACE FUNCTION @schema@._idem_is_marked(r @schema@.idem_record) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN (r.completed_at IS NOT NULL AND r.lease_until = 'infinity') IS TRUE;

-- Locks a record.  False if it may have changed since it was read: the caller starts over.
CREATE OR REPLACE FUNCTION @schema@._idem_lock(r @schema@.idem_record) RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
	latest @schema@.idem_record;
BEGIN
	SELECT * INTO latest FROM @schema@.idem_record
	WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id) FOR UPDATE SKIP LOCKED;
	IF FOUND THEN
		RETURN latest IS NOT DISTINCT FROM r;
	END IF;
	-- Keep the lock only if nothing changed, or the loser of a race would block the winner.
	BEGIN
		SELECT * INTO latest FROM @schema@.idem_record
		WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id) FOR UPDATE;
		IF FOUND AND latest IS NOT DISTINCT FROM r THEN
			RETURN true;
		END IF;
		RAISE SQLSTATE 'ID002';
	EXCEPTION WHEN SQLSTATE 'ID002' THEN
		RETURN false;
	END;
END $$;

-- Locks and returns an unfinished record, after checking the fencing token.
-- Returns NULL if the record is completed, or is missing and not required.
CREATE OR REPLACE FUNCTION @schema@._idem_lock_attempt(
	c @schema@.idem_consumer, id text, attempt int, required bool)
RETURNS @schema@.idem_record LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record;
BEGIN
	LOOP
		r := @schema@._idem_find(c, id);
		IF NOT @schema@._idem_exists(r) THEN
			EXIT WHEN NOT required;
			RAISE no_data_found USING
				MESSAGE = format('message "%s" has no record for consumer "%s"', id, c.name),
				HINT = 'If the message was claimed, that claim has been rolled back; do not acknowledge the message. For a two-phase record, call idem_begin() first, and commit.';
		ELSIF attempt IS NULL AND r.completed_at IS NULL AND r.attempt > 1 THEN
			RAISE object_not_in_prerequisite_state USING MESSAGE = 'an attempt after the first needs its number',
				DETAIL = 'The record''s attempt may belong to another process.',
				HINT = 'Pass the number that this process got for its attempt, by name, as attempt => N.';
		ELSIF attempt IS NOT NULL AND attempt IS DISTINCT FROM r.attempt THEN
			RAISE object_not_in_prerequisite_state USING
				MESSAGE = format('attempt %s is not the record''s attempt', attempt),
				DETAIL = format('Message "%s" of consumer "%s" %s.', id, c.name,
								coalesce('is at attempt ' || r.attempt, 'has no attempts')),
				HINT = 'Stop processing the message; another attempt has taken it over.';
		END IF;
		EXIT WHEN r.completed_at IS NOT NULL;
		IF @schema@._idem_lock(r) THEN
			RETURN r;
		END IF;
	END LOOP;
	RETURN NULL;
END $$;

-- Makes the message of a locked record claimable again; false without a record.
-- This transaction's claim of it stays open unless it is released.
CREATE OR REPLACE FUNCTION @schema@._idem_remove(r @schema@.idem_record, released bool DEFAULT false)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	ledger @schema@._idem_counts := @schema@._idem_ledger();
	marked bool := @schema@._idem_is_marked(r);
BEGIN
	IF released THEN
		marked := @schema@._idem_reopen_letter(r.consumer_id, r.message_id) OR marked;
	END IF;
	IF r.claim_number IS NOT NULL AND @schema@._idem_completed_here(r) THEN
		ledger.messages := ledger.messages - 1;
		ledger.open_messages := ledger.open_messages - (released AND r.claim_number > ledger.completed)::int;
		PERFORM @schema@._idem_save_ledger(ledger);
	END IF;
	DELETE FROM @schema@.idem_unfinished
	WHERE (consumer_id, received_at, message_id) = (r.consumer_id, r.received_at, r.message_id);
	IF r.attempt IS NULL AND NOT marked THEN
		DELETE FROM @schema@.idem_record WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id);
	ELSE
		UPDATE @schema@.idem_record
		SET received_at = clock_timestamp(), completed_at = 'infinity',
			lease_until = CASE WHEN marked THEN timestamptz 'infinity' END, claim_number = NULL, fingerprint = NULL, detail = NULL
		WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id);
	END IF;
	RETURN FOUND;
END $$;

-- Returns the end of a new lease, and makes the commit synchronous: a lease lost
-- in a crash would let another attempt repeat the side effect.
CREATE OR REPLACE FUNCTION @schema@._idem_grant_lease(
	c @schema@.idem_consumer, lease interval, since timestamptz DEFAULT clock_timestamp())
RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	RETURN @schema@._idem_deadline('lease', coalesce(lease, c.lease, (@schema@._idem_settings()).lease), since);
END $$;

-- An unsettled payload that a delivery replaces is appended to the list "earlier".
-- An equal result would be compressed and written again, so "stored" itself is returned then.
CREATE OR REPLACE FUNCTION @schema@._idem_add_details(stored jsonb, dismissed_at timestamptz, details jsonb)
RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
	SELECT coalesce(nullif(
		CASE WHEN dismissed_at IS NULL AND stored -> 'payload' <> details -> 'payload'
			 THEN jsonb_set(stored, '{earlier}', coalesce(stored -> 'earlier', '[]') || (stored - 'earlier'))
			 ELSE stored END || details,
		stored), stored)
$$;

CREATE OR REPLACE FUNCTION @schema@._idem_announce(c @schema@.idem_consumer, id text, what text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE LOG 'message "%" of consumer "%" %', id, c.name, what;
	-- Any role can listen, so the id is left out.
	PERFORM pg_notify('idem_inbox', jsonb_build_object('consumer', c.name)::text);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_set_aside(
	c @schema@.idem_consumer, id text, delivered bytea, known bytea, details jsonb)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
BEGIN
	INSERT INTO @schema@.idem_quarantine AS q
	VALUES (c.consumer_id, id, delivered, known, 1, moment, moment, details)
	ON CONFLICT (consumer_id, message_id, fingerprint) DO UPDATE
	SET deliveries = q.deliveries + 1, last_at = clock_timestamp(), dismissed_at = NULL,
		delivered_to = @schema@._idem_add_details(q.delivered_to, q.dismissed_at, details);
	PERFORM @schema@._idem_announce(c, id, 'was delivered again with different content');
END $$;
