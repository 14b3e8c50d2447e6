---- Receiving

-- Stores a message whose marked record this transaction has written or locked.  For a
-- new message, that is all.  False if a letter of any version is in the way.
CREATE OR REPLACE FUNCTION @private@._idem_receive_new(
	c int, id text, caller jsonb, new_body bytea, new_headers jsonb, delivered bytea, after interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	untried CONSTANT text := 'the message was received, but no retry loop has processed it';
	moment timestamptz := clock_timestamp();
BEGIN
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, received, first_at, last_at, due_at,
		 deliveries, failures, reason, cause, role, application_name, client_addr,
		 fingerprint, headers, body)
	SELECT c, id, 0, 'message', true, moment, moment,
		   moment + @private@._idem_exact(coalesce(after, '0')), 1, 0, untried, untried,
		   caller ->> 'role', caller ->> 'application_name', caller ->> 'client_addr',
		   delivered, new_headers, new_body
	WHERE NOT EXISTS (SELECT FROM @private@.idem_quarantine
					  WHERE consumer_id = c AND message_id = id AND fingerprint = '')
	ON CONFLICT DO NOTHING;
	RETURN FOUND;
END $$;

-- idem_receive(), for a message whose record is marked.  Returns 'stored', 'mismatch',
-- or NULL if the caller has to look at the record again.
--
-- caller: with the reason to give for a mismatch.
-- admits_copy: the record lets the next copy be claimed.
CREATE OR REPLACE FUNCTION @private@._idem_receive(
	c int, id text, caller jsonb, new_body bytea, new_headers jsonb, delivered bytea,
	after interval, admits_copy bool)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	due timestamptz := clock_timestamp() + @private@._idem_exact(coalesce(after, '0'));
	letter record;
BEGIN
	-- No lock, so that a repeated delivery does not wait for a running try.  That try may
	-- delete the letter at any moment, so the same statement has to compare the contents.
	SELECT fingerprint, num_nonnulls(body, payload) > 0 AS has_content,
		   EXISTS (SELECT FROM @private@.idem_letter kept
				   WHERE kept.consumer_id = c AND kept.message_id = id
					 AND coalesce(kept.fingerprint = delivered, kept.body = new_body,
								  kept.payload = @private@._idem_as_payload(new_body))) AS matches
	INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;

	IF letter.has_content OR letter.fingerprint <> delivered THEN
		IF letter.matches THEN
			RETURN 'stored';
		ELSIF delivered IS NULL AND nullif(current_setting('idem.ignore_content', true), '')::bool THEN
			RETURN 'stored';	-- the first copy stands
		END IF;
		PERFORM @private@._idem_keep_mismatch(
			c, id, caller, new_body, new_headers, delivered, letter.fingerprint);
		RETURN 'mismatch';
	ELSIF FOUND THEN
		-- A letter without a body gets one.  If it was waiting for a copy, this is it.
		UPDATE @private@.idem_letter
		SET fingerprint = delivered, headers = new_headers, body = new_body, retry_until = NULL,
			due_at = CASE WHEN admits_copy AND kind = 'message' THEN due END
		WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
		  AND num_nonnulls(body, payload) = 0;
		RETURN CASE WHEN FOUND THEN 'stored' END;
	END IF;

	-- Unless the caller has just made the record, a claim has probably settled the letter.
	IF NOT @private@._idem_change_mark(c, id, 'forget') THEN
		RETURN NULL;
	END IF;
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL;
	IF @private@._idem_receive_new(c, id, caller, new_body, new_headers, delivered, after) THEN
		RETURN 'stored';
	END IF;
	RETURN NULL;
END $$;
