---- Order per key
--
-- The open letters of a key form a line, in the order of their places.  All but the first
-- are held.  A held letter keeps its due_at, or stays parked, but no take or claim gets it.
--
-- Say one transaction closes A while another stores B behind it.  Neither sees the other,
-- so neither can wake B, and a lock would make the second wait for A's handler.  Instead,
-- each leaves a note in idem_wakeup, and a take looks at the line for every note.  When it
-- reads the note of whichever committed last, it sees what both have done.
--
-- So every held letter has either a note for its key, or an earlier letter that is not
-- held and will leave one.  The queries here follow the order of the index idem_letter_line.

-- Leaves a note that the line is vacant up to a place, or else that a letter has joined it
-- there.  Vacant up to place 0 is always true, and has the whole line checked.
CREATE OR REPLACE FUNCTION @private@._idem_note_line(
	c int, line text, at_place bigint, is_vacant bool)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO @private@.idem_wakeup (consumer_id, vacant, noted_at, id, key, place)
	VALUES (c, is_vacant, clock_timestamp(), gen_random_uuid(), line, at_place);
END $$;

-- NULL if the key has no open letter.
CREATE OR REPLACE FUNCTION @private@._idem_last_place(c int, line text)
RETURNS bigint LANGUAGE plpgsql @index_order@ AS $$
BEGIN
	RETURN (SELECT place FROM @private@.idem_letter
			WHERE consumer_id = c AND key = line AND settled_at IS NULL
			ORDER BY held DESC, place DESC LIMIT 1);
END $$;

-- Whether idem_claim_in_order() must refuse a message.  A first letter that has no body
-- is waiting for this very copy.
CREATE OR REPLACE FUNCTION @private@._idem_is_out_of_order(c int, id text, line text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	is_awaited bool;
BEGIN
	IF @private@._idem_last_place(c, line) IS NULL THEN
		RETURN false;
	END IF;
	SELECT key = line AND NOT held AND settled_at IS NULL AND num_nonnulls(body, payload) = 0
	INTO is_awaited
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN is_awaited IS NOT TRUE;
END $$;

-- idem_set_key().  A place is the time in microseconds, unless the clock has gone back.  A
-- sequence would not be replicated, and counting from the open letters alone would reuse
-- the place of a dismissed one, which may yet be restored.
CREATE OR REPLACE FUNCTION @private@._idem_set_key(c int, id text, line text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	last_place bigint := @private@._idem_last_place(c, line);
	new_place bigint := greatest(last_place + 1, extract(epoch FROM clock_timestamp()) * 1000000);
BEGIN
	-- A letter that has its place is not locked, so a redelivery does not wait for its try.
	UPDATE @private@.idem_letter SET key = line, place = new_place, held = last_place IS NOT NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND key IS NULL;
	IF FOUND THEN
		-- Even if it seems to be first, because another transaction may think the same.
		PERFORM @private@._idem_note_line(c, line, new_place, false);
		RETURN true;
	END IF;
	RETURN EXISTS (SELECT FROM @private@.idem_letter
				   WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL);
END $$;

-- Holds or wakes a letter; false if another transaction has locked or changed it.  Its
-- schedule starts again, so the time that it was held neither counts nor makes it overdue.
CREATE OR REPLACE FUNCTION @private@._idem_set_held(c int, id text, new_held bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter record;
BEGIN
	SELECT key, place, held, settled_at INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 FOR UPDATE SKIP LOCKED;
	IF (letter.held <> new_held AND letter.settled_at IS NULL) IS NOT TRUE THEN
		RETURN false;
	END IF;

	UPDATE @private@.idem_letter
	SET held = new_held,
		due_at = CASE WHEN due_at IS NOT NULL THEN greatest(due_at, clock_timestamp()) END,
		delay = CASE WHEN due_at IS NULL THEN delay END,
		retry_until = CASE WHEN due_at IS NULL THEN retry_until END
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	IF new_held THEN
		PERFORM @private@._idem_note_line(c, letter.key, letter.place, false);
	END IF;
	RETURN true;
END $$;

-- Acts on a note: wakes the first letter of the line, and holds any other that is awake,
-- as after a restore.  It waits for nobody, and returns false if it has to be repeated.
--
-- A draining line leaves dead index entries before its first held letter.  The note's place
-- saves reading them: the search starts at a vacancy, and a letter that has joined behind
-- one that is awake needs no search.
CREATE OR REPLACE FUNCTION @private@._idem_arrange_line(
	c int, line text, at_place bigint, is_vacant bool)
RETURNS bool LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	search_from bigint := CASE WHEN is_vacant THEN at_place ELSE 0 END;
	awake text[];
	to_wake text COLLATE "C";
	to_hold text COLLATE "C";
	is_done bool := true;
BEGIN
	-- One snapshot for both, or two takes could each wake a letter.
	SELECT front.ids, CASE WHEN (front.place <= at_place) IS NOT TRUE THEN (
			   SELECT CASE WHEN (front.place <= l.place) IS NOT TRUE THEN l.message_id::text END
			   FROM @private@.idem_letter l
			   WHERE l.consumer_id = c AND l.key = line AND l.settled_at IS NULL
				 AND l.held AND l.place >= search_from
			   ORDER BY l.place LIMIT 1) END
	INTO awake, to_wake
	FROM (SELECT coalesce(array_agg(message_id::text), '{}') AS ids, min(place) AS place
		  FROM (SELECT message_id, place FROM @private@.idem_letter
				WHERE consumer_id = c AND key = line AND settled_at IS NULL AND NOT held
				ORDER BY place) ordered) front;

	IF to_wake IS NULL THEN
		awake := awake[2 : cardinality(awake)];
	ELSE
		is_done := @private@._idem_set_held(c, to_wake, false);
	END IF;
	FOREACH to_hold IN ARRAY awake LOOP
		is_done := @private@._idem_set_held(c, to_hold, true) AND is_done;
	END LOOP;
	RETURN is_done;
END $$;

-- The keys whose letters are all held.  This reads every line of the consumer.
CREATE OR REPLACE FUNCTION @private@._idem_sleeping_lines(c int)
RETURNS SETOF text LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY SELECT key FROM @private@.idem_letter
	WHERE consumer_id = c AND key IS NOT NULL AND settled_at IS NULL
	GROUP BY key HAVING bool_and(held);
END $$;

-- Consumes notes at the start of a take.  Those of letters that have joined can pile up
-- and rarely wake anything, so vacancies come first, and then the newest.
CREATE OR REPLACE FUNCTION @private@._idem_wake_lines(c int, how_many bigint)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	note record;
	has_new_notes bool := false;
BEGIN
	FOR note IN
		SELECT ctid AS location, key, place, vacant FROM @private@.idem_wakeup WHERE consumer_id = c
		ORDER BY vacant DESC, noted_at DESC LIMIT how_many FOR UPDATE SKIP LOCKED
	LOOP
		IF note.key IS NULL THEN
			PERFORM @private@._idem_note_line(c, line, bigint '0', true)
			FROM @private@._idem_sleeping_lines(c) line;
			has_new_notes := has_new_notes OR FOUND;
		ELSE
			CONTINUE WHEN NOT @private@._idem_arrange_line(c, note.key, note.place, note.vacant);
		END IF;
		DELETE FROM @private@.idem_wakeup WHERE ctid = note.location;
	END LOOP;
	-- A line that only seems empty would lose its note, and never wake.
	IF FOUND THEN
		PERFORM @private@._idem_check_not_rewritten('{idem_letter}'::name[]);
	END IF;
	IF has_new_notes THEN
		PERFORM @private@._idem_wake_lines(c, how_many);
	END IF;
END $$;

-- For a replay: if a letter is held although it is first, has the next take wake it, and
-- returns true.  Its note may have been lost, as in a restore that left out idem_wakeup.
CREATE OR REPLACE FUNCTION @private@._idem_repair_line(c int, line text, at_place bigint)
RETURNS bool LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	among_held bool;
BEGIN
	FOREACH among_held IN ARRAY ARRAY[true, false] LOOP
		PERFORM FROM @private@.idem_letter
		WHERE consumer_id = c AND key = line AND settled_at IS NULL
		  AND held = among_held AND place < at_place
		ORDER BY place DESC LIMIT 1;
		IF FOUND THEN
			RETURN false;
		END IF;
	END LOOP;
	PERFORM @private@._idem_note_line(c, line, bigint '0', true);
	RETURN true;
END $$;

-- For idem_erase(), after it has deleted letters.  Their keys must not stay in any note,
-- so it leaves one without a key, which stands for all of the consumer's lines.
CREATE OR REPLACE FUNCTION @private@._idem_erase_keys(c int)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	DELETE FROM @private@.idem_wakeup
	WHERE consumer_id = c AND @private@._idem_last_place(c, key) IS NULL;
	PERFORM @private@._idem_note_line(c, NULL::text, bigint '0', true);

	-- The erasure has locked all of these by now, and must not have overlooked a row.
	PERFORM @private@._idem_check_not_rewritten('{idem_record, idem_letter, idem_wakeup,
		idem_quarantine, idem_stream, idem_outbox, idem_resolution}'::name[]);
END $$;
