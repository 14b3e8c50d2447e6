---- Storing and settling dead letters
--
-- The record of an open letter carries a mark, lease_until = infinity.  Lock the
-- record before the letter.  Each edition has its own _idem_change_mark() and
-- _idem_adopt_record().

-- A claim has taken the place of a marked record, so its commit processes the
-- message.  A retry has no fingerprint of its own; this returns the one to store.
CREATE OR REPLACE FUNCTION @schema@._idem_close_letter(c int, id text, delivered bytea, is_retry bool)
RETURNS bytea LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH closed AS (
		UPDATE @schema@.idem_letter SET settled_at = now()
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		RETURNING superseded, CASE WHEN is_retry THEN coalesce(offered, fingerprint) ELSE delivered END AS processed
	), dismissed AS (
		-- A delivery that holds the mismatch may be waiting for the record.
		UPDATE @schema@.idem_quarantine SET dismissed_at = clock_timestamp()
		WHERE consumer_id = c AND message_id = id AND fingerprint = (
			SELECT fingerprint FROM @schema@.idem_quarantine
			WHERE consumer_id = c AND message_id = id AND dismissed_at IS NULL
			  AND fingerprint = (SELECT processed FROM closed WHERE superseded = 0)
			FOR UPDATE SKIP LOCKED)
	)
	SELECT processed FROM closed WHERE superseded = 0;
END;

-- Undoes this transaction's _idem_close_letter(); false if there was none.
CREATE OR REPLACE FUNCTION @schema@._idem_reopen_letter(c int, id text)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH reopened AS (
		UPDATE @schema@.idem_letter SET settled_at = NULL
		WHERE consumer_id = c AND message_id = id AND settled_at = now() RETURNING 1)
	SELECT EXISTS (TABLE reopened);
END;

-- Stores a failure, once the record is marked.  True unless the letter was open.
-- failure: the caller, the reason, and the payload of idem_dead(), if any.
-- is_delivery: the message came from the broker, not from a retry.
CREATE OR REPLACE FUNCTION @schema@._idem_store_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool, is_delivery bool)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_letter(c, id);
	SELECT @schema@._idem_reopen_letter(c, id);

	-- Open content is never overwritten, and no content is kept twice.
	INSERT INTO @schema@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures,
		 reason, role, application_name, client_addr, fingerprint, headers, payload, body)
	SELECT c, id, (SELECT max(superseded) + 1 FROM @schema@.idem_letter WHERE consumer_id = c AND message_id = id),
		   kind, first_at, last_at, deliveries, failures,
		   reason, role, application_name, client_addr, fingerprint, headers, payload, body
	FROM @schema@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND num_nonnulls(body, payload) > 0 AND num_nonnulls(new_body, failure -> 'payload') > 0
	  AND coalesce(fingerprint <> delivered, (body, payload) IS DISTINCT FROM (new_body, failure -> 'payload'));
	DELETE FROM @schema@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL
	  AND (body = new_body OR payload = failure -> 'payload');

	-- What has been settled must not be retried for lack of a newer body.
	UPDATE @schema@.idem_letter
	SET body = NULL, headers = NULL, fingerprint = NULL, offered = NULL, payload = CASE WHEN NOT retry THEN payload END
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL;

	WITH known AS (
		SELECT num_nonnulls(body, payload) > 0 AS has_content FROM @schema@.idem_letter
		WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	), stored AS (
		INSERT INTO @schema@.idem_letter AS l
			(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures, reason,
			 role, application_name, client_addr, fingerprint, headers, payload, body, delay, due_at, retry_until)
		SELECT c, id, 0, new_kind, moment, moment, 1, 1, failure ->> 'reason',
			   failure ->> 'role', failure ->> 'application_name', failure ->> 'client_addr',
			   delivered, new_headers, failure -> 'payload', new_body, delay, moment + delay, @schema@._idem_retry_until(NULL::timestamptz)
		FROM clock_timestamp() moment,
			 (SELECT CASE WHEN retry AND new_body IS NOT NULL AND new_kind = 'message'
						  THEN @schema@._idem_next_delay(NULL::interval) END) schedule(delay)
		ON CONFLICT (consumer_id, message_id, superseded) DO UPDATE
		SET (kind, last_at, reason, role, application_name, client_addr, settled_at) =
				(excluded.kind, excluded.last_at, excluded.reason,
				 excluded.role, excluded.application_name, excluded.client_addr, NULL),
			deliveries = l.deliveries + is_delivery::int,
			failures = l.failures + is_delivery::int,
			(fingerprint, headers, payload, body) = (
				SELECT excluded.fingerprint, excluded.headers, excluded.payload, excluded.body
				WHERE num_nonnulls(excluded.body, excluded.payload) > 0
				UNION ALL SELECT l.fingerprint, l.headers, l.payload, l.body
				WHERE num_nonnulls(excluded.body, excluded.payload) = 0),
			(delay, due_at, retry_until) = (
				SELECT l.delay, l.due_at, l.retry_until WHERE retry AND (TABLE known)
				UNION ALL SELECT excluded.delay, excluded.due_at, excluded.retry_until
				WHERE (retry AND (TABLE known)) IS NOT TRUE)
	)
	SELECT NOT EXISTS (TABLE known);
END;

-- Keeps content that differs from its record's.  The claim has usually listed it.
CREATE OR REPLACE FUNCTION @schema@._idem_keep_mismatch(
	c int, id text, failure jsonb, body bytea, headers jsonb, delivered bytea, known bytea)
RETURNS void LANGUAGE sql @plans@
BEGIN ATOMIC
	INSERT INTO @schema@.idem_quarantine AS q
		(consumer_id, message_id, fingerprint, known_fingerprint, deliveries, first_at, last_at, delivered_to)
	SELECT c, id, delivered, known, 1, moment, moment, failure || (
		SELECT coalesce(jsonb_object_agg(name, content), '{}')
		FROM (VALUES ('payload', @schema@._idem_as_payload(body)), ('headers', headers)) v(name, content)
		WHERE content IS NOT NULL)
	FROM clock_timestamp() moment
	ON CONFLICT (consumer_id, message_id, fingerprint) DO UPDATE
	SET delivered_to = q.delivered_to || excluded.delivered_to, dismissed_at = NULL;
END;

-- Closes the letters of these messages without processing them; false if none is open.
CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_letters(c int, ids text[])
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT count(@schema@._idem_change_mark(c, id, 'clear')) FROM unnest(ids) id;
	WITH dismissed AS (
		UPDATE @schema@.idem_letter SET settled_at = clock_timestamp()
		WHERE consumer_id = c AND message_id = ANY (ids) AND settled_at IS NULL RETURNING 1)
	SELECT EXISTS (TABLE dismissed);
END;

CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_all_letters(c int)
RETURNS bool LANGUAGE sql @plans@
RETURN @schema@._idem_dismiss_letters(c, ARRAY(
	SELECT DISTINCT message_id::text FROM @schema@.idem_letter WHERE consumer_id = c AND settled_at IS NULL));
