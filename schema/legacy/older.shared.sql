---- Dead letters of older versions
--
-- Versions before 1.3 stored letters in idem_quarantine, with an empty fingerprint,
-- and did not mark their records.  An update moves them to idem_letter.  Those that
-- come later, from a dump or a publisher, move when they are first needed.

-- Moves one letter, if the message has one.
CREATE OR REPLACE FUNCTION @private@._idem_adopt_letter(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	older @private@.idem_quarantine;
	old_kind text := 'message';
	outcome text;
	contents jsonb;
	first_free int;
BEGIN
	DELETE FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND fingerprint = '' RETURNING * INTO older;
	IF NOT FOUND THEN
		RETURN;
	END IF;

	IF older.delivered_to -> 'stream' IS NOT NULL THEN
		old_kind := 'position';
	ELSIF older.dismissed_at IS NULL THEN
		old_kind := @private@._idem_adopt_record(c, id, older.last_at);
	END IF;
	IF old_kind IS NULL THEN
		-- The message has been claimed since it failed.
		old_kind := 'message';
		outcome := 'processed';
		older.dismissed_at := now();
	END IF;

	-- The newest content is last in this array, and gets the lowest number.
	contents := coalesce(older.delivered_to -> 'earlier', '[]') || older.delivered_to;
	SELECT coalesce(max(superseded) + 1, 0) INTO first_free
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id;
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, settled_at, settled_as,
		 deliveries, failures, reason, cause, role, application_name, client_addr, payload)
	SELECT c, id, first_free + jsonb_array_length(contents) - n, old_kind,
		   older.first_at, older.last_at, older.dismissed_at, outcome, older.deliveries, 1,
		   coalesce(content ->> 'reason', ''), @private@._idem_cause(content ->> 'reason'),
		   content ->> 'role', content ->> 'application_name', content ->> 'client_addr',
		   content -> 'payload'
	FROM jsonb_array_elements(contents) WITH ORDINALITY e(content, n);
END $$;

-- Moves a consumer's oldest letters.  how_many: NULL for all.
CREATE OR REPLACE FUNCTION @private@._idem_adopt_some_letters(c int, how_many int)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	id text COLLATE "C";
BEGIN
	FOR id IN
		SELECT message_id FROM @private@.idem_quarantine
		WHERE consumer_id = c AND fingerprint = ''
		ORDER BY last_at LIMIT how_many FOR UPDATE SKIP LOCKED
	LOOP
		PERFORM @private@._idem_adopt_letter(c, id);
	END LOOP;
END $$;

-- For an update, which has locked the tables.
CREATE OR REPLACE FUNCTION @private@._idem_adopt_all_letters() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @private@._idem_adopt_some_letters(consumer_id, NULL::int) FROM @private@.idem_consumer;
END $$;

-- For maintenance, before any record expires: moves the open letters whose records are
-- here, and returns true if more may be left.  It waits for nobody.  The other letters
-- stay, because a restore may have yet to bring their records.
CREATE OR REPLACE FUNCTION @private@._idem_protect_older_letters() RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
	older record;
	moved int := 0;
BEGIN
	FOR older IN
		SELECT consumer_id, message_id::text FROM @private@.idem_quarantine
		WHERE fingerprint = '' AND dismissed_at IS NULL
	LOOP
		CONTINUE WHEN NOT @private@._idem_try_lock_record(older.consumer_id, older.message_id);
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = older.consumer_id AND message_id = older.message_id AND fingerprint = ''
		FOR UPDATE SKIP LOCKED;
		CONTINUE WHEN NOT FOUND;

		PERFORM @private@._idem_adopt_letter(older.consumer_id, older.message_id);
		moved := moved + 1;
		IF moved = 5000 THEN
			RETURN true;
		END IF;
	END LOOP;
	PERFORM @private@._idem_check_not_rewritten('{idem_quarantine}'::name[]);
	RETURN false;
END $$;
