---- Settling an entry, a cause, a line or all of a consumer's failures

-- Checks the arguments of idem_settle().  Returns the number in an attempt's entry.
CREATE OR REPLACE FUNCTION @private@._idem_check_entry(entry text, action text) RETURNS int
LANGUAGE plpgsql AS $$
DECLARE
	attempt int := substring(entry COLLATE "C" FROM '^attempt ([1-9][0-9]{0,8})$');
	actions text[] := CASE
		WHEN entry = 'letter' THEN '{replay,forget,dismiss,restore}'
		WHEN entry = 'unsent' THEN '{replay,skip,dismiss,discard}'
		WHEN entry COLLATE "C" ~ '^mismatch ([0-9a-f]{2})+$' THEN '{dismiss,adopt}'
		WHEN attempt IS NOT NULL THEN '{complete,abandon,done,redo}' END;
BEGIN
	IF entry IS NULL OR action IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry and action must not be null';
	ELSIF actions IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Pass the column entry of idem_attention.';
	ELSIF action <> ALL (actions) THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized action "%s" for entry "%s"', action, entry),
			HINT = format('Use one of %s.', array_to_string(actions, ', '));
	END IF;
	RETURN attempt;
END $$;

-- idem_settle() for any entry but an attempt's.
CREATE OR REPLACE FUNCTION @private@._idem_settle(c int, id text, entry text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF entry = 'letter' THEN
		RETURN @private@._idem_settle_letter(c, id, action);
	ELSIF action = 'adopt' THEN
		RETURN @private@._idem_adopt_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'));
	ELSIF entry <> 'unsent' THEN
		RETURN @private@._idem_dismiss_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'));
	ELSIF action = 'dismiss' THEN
		RETURN @private@._idem_dismiss_listed_unsent(c, id);
	ELSIF action = 'skip' THEN
		RETURN @private@._idem_skip_unsent(c, id);
	ELSIF action = 'discard' THEN
		RETURN @private@._idem_dismiss_unsent(ARRAY(
			SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
	END IF;
	RETURN @private@._idem_replay_unsent(ARRAY(
		SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
END $$;

-- The default of message_ids.  It is not NULL, because array_agg() yields that for no rows.
CREATE OR REPLACE FUNCTION @private@._idem_all_ids() RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN '[0:0]={""}'::text[];

-- idem_replay()
CREATE OR REPLACE FUNCTION @private@._idem_replay(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted text COLLATE "C";
	unsent uuid[];
	replayed bigint := 0;
BEGIN
	IF ids IS NULL OR since IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'message_ids and since must not be null',
			HINT = 'Omit them for all messages, or pass an empty array for none.';
	ELSIF ids = @private@._idem_all_ids() THEN
		PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
		ids := ARRAY(SELECT message_id::text FROM @private@.idem_letter
					 WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL);
		unsent := ARRAY(SELECT id FROM @private@.idem_outbox
						WHERE consumer_id = c AND stored_at >= since);
	ELSE
		PERFORM @private@._idem_adopt_letter(c, named) FROM unnest(ids) named;
		unsent := ARRAY(
			SELECT m.id FROM unnest(ids) named, @private@._idem_sent_under(c, named) m
			WHERE m.stored_at >= since);
	END IF;

	-- Key order keeps overlapping calls from deadlocking.
	FOR wanted IN SELECT DISTINCT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		replayed := replayed + @private@._idem_replay_letter(c, wanted, since)::int;
	END LOOP;
	RETURN replayed + @private@._idem_replay_unsent(unsent);
END $$;

-- Replays or dismisses the open letters of a cause, and returns how many.  It skips
-- those that are being retried, because a handler may take a minute.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letters(
	c int, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	moment timestamptz;
	settled bigint := 0;
BEGIN
	PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
	FOR letter IN
		SELECT message_id::text AS id, kind FROM @private@._idem_letters
		WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL AND NOT is_waiting
		  AND cause = wanted AND (first_at > until) IS NOT TRUE
		ORDER BY message_id
	LOOP
		IF action = 'dismiss' AND letter.kind <> 'position' THEN
			CONTINUE WHEN NOT @private@._idem_try_lock_record(c, letter.id);
		END IF;
		PERFORM FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 FOR UPDATE SKIP LOCKED;
		CONTINUE WHEN NOT FOUND;
		-- A retry may have failed in another way since the loop began.
		PERFORM FROM @private@._idem_letters
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 AND cause = wanted;
		CONTINUE WHEN NOT FOUND;

		IF action = 'dismiss' THEN
			moment := coalesce(moment, clock_timestamp());
			settled := settled + @private@._idem_close_unprocessed_at(c, letter.id, 'dismissed', moment)::int;
		ELSE
			settled := settled + @private@._idem_replay_letter(c, letter.id, NULL::timestamptz)::int;
		END IF;
	END LOOP;
	RETURN settled;
END $$;

-- idem_settle_cause().  until: the latest time of first storing that is meant.
CREATE OR REPLACE FUNCTION @private@._idem_settle_cause(
	c int, entry text, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	unsent uuid[];
BEGIN
	IF num_nulls(entry, wanted, action, until) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry, cause, action and until must not be null',
			HINT = 'Pass the columns entry and cause of idem_causes. Omit until for no limit.';
	ELSIF entry NOT IN ('letter', 'unsent') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Use letter or unsent.';
	ELSIF action NOT IN ('replay', 'dismiss') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s"', action),
			HINT = 'Use replay or dismiss.';
	END IF;

	IF entry = 'letter' THEN
		RETURN @private@._idem_settle_letters(c, wanted, action, until);
	END IF;
	unsent := ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND coalesce(cause, @private@._idem_cause(error)) = wanted
		  AND (stored_at > until) IS NOT TRUE);
	IF action = 'replay' THEN
		RETURN @private@._idem_replay_unsent(unsent);
	END IF;
	RETURN @private@._idem_dismiss_unsent(@private@._idem_lock_deletable(unsent));
END $$;

-- idem_dismiss_line().  until: the latest time of first storing that is meant.
-- It waits for a running try, because that letter would go on blocking the key if it failed.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_line(c int, line text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	ids text[] := ARRAY(
		SELECT message_id::text FROM @private@.idem_letter
		WHERE consumer_id = c AND key = line AND settled_at IS NULL AND (first_at > until) IS NOT TRUE
		ORDER BY held, place);
	id text COLLATE "C";
	moment timestamptz := clock_timestamp();
	dismissed bigint := 0;
BEGIN
	IF line IS NULL OR until IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'key and until must not be null',
			HINT = 'Pass the columns consumer and key of idem_lines. Omit until for no limit.';
	END IF;
	-- The other decisions lock in this order too.
	FOR id IN SELECT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		dismissed := dismissed + @private@._idem_close_unprocessed_at(c, id, 'dismissed', moment)::int;
	END LOOP;
	RETURN dismissed;
END $$;

-- idem_undo_dismissal().  Each letter is parked, or due when it was before.
CREATE OR REPLACE FUNCTION @private@._idem_undo_dismissal(c int, dismissed_at timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	lines text[] := '{}';
	restored bigint := 0;
BEGIN
	IF dismissed_at IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'dismissed_at must not be null',
			HINT = 'Pass the columns consumer and dismissed_at of idem_dismissals.';
	END IF;
	FOR letter IN
		SELECT message_id::text, key FROM @private@.idem_letter
		WHERE consumer_id = c AND superseded = 0 AND settled_as = 'dismissed' AND settled_at = dismissed_at
		ORDER BY message_id
	LOOP
		CONTINUE WHEN NOT @private@._idem_undismiss(c, letter.message_id);
		restored := restored + 1;
		lines := array_append(lines, letter.key);
	END LOOP;

	-- Once for each line, because arranging reads past all that this transaction has changed.
	PERFORM @private@._idem_rejoin_line(c, line)
	FROM (SELECT DISTINCT unnest(lines) COLLATE "C") restored_lines(line) WHERE line IS NOT NULL;
	RETURN restored;
END $$;

-- For idem_erase().  A decision on a cause is recorded as "messages: 3, cause: ...", and the
-- cause can quote a message.  Nothing says which messages it covered, and they may have failed
-- differently or expired since.  So a cause stays only if a remaining message has it too.
CREATE OR REPLACE FUNCTION @private@._idem_erase_causes(c int, consumer_name text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	summary CONSTANT text := '^messages: [0-9]+, cause: (.*)';
BEGIN
	-- Without the locks, two erasures would each see the other's message remain.
	PERFORM FROM @private@.idem_resolution
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary ORDER BY resolved_at FOR UPDATE;

	UPDATE @private@.idem_resolution SET message_id = split_part(message_id, ',', 1)
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary
	  AND substring(message_id FROM summary) IN (
		SELECT substring(message_id FROM summary) FROM @private@.idem_resolution
		EXCEPT SELECT cause FROM @private@.idem_letter WHERE consumer_id = c
		EXCEPT SELECT cause FROM @private@.idem_outbox WHERE consumer_id = c);
END $$;
