---- Taking letters for a retry

-- The due letters, in the order in which they were first stored.
--
-- Jitter shuffles their due times, and no index can serve both orders.  So this sorts
-- only the 100 that have been due longest, in addition to those wanted.  A replay gives
-- all its letters the same due time, and the index keeps those in order however many
-- they are.
--
-- Old letters that keep failing could then starve a newer one.  So a letter that became
-- due more than the longest delay after another does not overtake it.
CREATE OR REPLACE FUNCTION @private@._idem_due_letters(
	c int, how_many int, moment timestamptz, longest interval)
RETURNS SETOF text LANGUAGE plpgsql @index_order@ AS $$
BEGIN
	RETURN QUERY
	SELECT message_id::text
	FROM (SELECT message_id, first_at, due_at FROM @private@.idem_letter
		  WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL
		  ORDER BY due_at, first_at LIMIT how_many + bigint '100') due
	ORDER BY due_at - min(due_at) OVER () > longest, first_at;
END $$;

-- Counts a try of a locked letter and schedules the next, so that a crash needs no
-- repair.  Returns true if the schedule ends with this try.  lease: NULL for none.
--
-- The fifth leased try in a row is parked in advance, and a report takes that back.
-- The processes of those five are then presumed dead, and no longer pending.
CREATE OR REPLACE FUNCTION @private@._idem_start_try(
	letter @private@.idem_letter, schedule @private@.idem_consumer, lease interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	is_last bool := (letter.retry_until <= moment) IS TRUE;
	next_delay interval := @private@._idem_next_delay(schedule, letter.delay);
	wait interval := greatest(@private@._idem_jitter(next_delay, letter.delay IS NULL), lease);
	earlier int := coalesce(letter.pending, 0);
	in_a_row int := CASE WHEN lease IS NOT NULL THEN coalesce(letter.unreported, 0) + 1 END;
	parks bool := (in_a_row >= 5) IS TRUE;
BEGIN
	UPDATE @private@.idem_letter
	SET failures = failures + 1, last_at = moment, reason = letter.reason, cause = letter.cause,
		delay = next_delay, retry_until = coalesce(retry_until, moment + schedule.give_up_after),
		due_at = CASE WHEN NOT is_last AND NOT parks THEN moment + wait END,
		leased_until = moment + lease, unreported = in_a_row,
		pending = CASE WHEN parks THEN 0 ELSE earlier + 1 END,
		-- While an earlier try is pending, it has failed or may yet claim older content.
		received = CASE WHEN earlier = 0 THEN received END,
		stale = CASE WHEN earlier > 0 THEN stale END,
		offered = CASE WHEN earlier > 0 AND stale THEN offered ELSE fingerprint END
	WHERE consumer_id = letter.consumer_id AND message_id = letter.message_id AND superseded = 0;
	RETURN is_last;
END $$;

-- Takes due letters, as many as have 16 MB together but at least one.  It waits for no letter.
CREATE OR REPLACE FUNCTION @private@._idem_take_letters(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	letter @private@.idem_letter;
	id text COLLATE "C";
	taken int := 0;
	bytes bigint := 0;
BEGIN
	IF how_many IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many must not be null',
			HINT = 'Omit it for the default.';
	ELSIF how_many <= 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'how_many must be positive',
			HINT = 'Omit it for the default.';
	END IF;
	PERFORM @private@._idem_adopt_some_letters(c, 100);

	FOR id IN
		SELECT * FROM @private@._idem_due_letters(c, how_many, moment, schedule.longest_delay)
	LOOP
		SELECT * INTO letter FROM @private@.idem_letter l
		WHERE l.consumer_id = c AND l.message_id = id AND l.superseded = 0 FOR UPDATE SKIP LOCKED;
		-- Another process may have been faster.
		CONTINUE WHEN (letter.due_at <= moment AND letter.settled_at IS NULL) IS NOT TRUE;

		was_reported := letter.leased_until IS NULL;
		IF NOT was_reported THEN
			CONTINUE WHEN max_unreported = 0;
			max_unreported := max_unreported - 1;
			SELECT l.error, l.cause INTO letter.reason, letter.cause FROM @private@._idem_letters l
			WHERE l.consumer_id = c AND l.message_id = id AND l.superseded = 0;
		END IF;

		bytes := bytes + coalesce(octet_length(letter.body), 0) +
			@private@._idem_json_bytes(letter.headers) + @private@._idem_json_bytes(letter.payload);
		EXIT WHEN taken > 0 AND bytes > 16777216;

		is_last := @private@._idem_start_try(letter, schedule, lease);
		message_id := id;
		body := letter.body;
		headers := letter.headers;
		payload := letter.payload;
		failures := letter.failures;
		reason := letter.reason;
		RETURN NEXT;
		taken := taken + 1;
		EXIT WHEN taken = how_many;
	END LOOP;
END $$;

-- idem_retry_next()
CREATE OR REPLACE FUNCTION @private@._idem_retry_next(c int, how_many int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int, reason text)
LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT t.message_id, t.body, t.headers, t.payload, t.failures, t.reason
	FROM @private@._idem_take_letters(c, how_many, NULL::interval, NULL::int) t;
END $$;

-- idem_retry_take()
CREATE OR REPLACE FUNCTION @private@._idem_retry_take(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql AS $$
BEGIN
	IF lease IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null',
			HINT = 'Omit it for the default.';
	ELSIF lease < '0' OR max_unreported < 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'lease and max_unreported must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	RETURN QUERY SELECT * FROM @private@._idem_take_letters(
		c, how_many, @private@._idem_exact(lease), max_unreported);
END $$;

-- idem_postpone().  Its caller is alive, so it also reports a leased try.
CREATE OR REPLACE FUNCTION @private@._idem_postpone(c int, id text, wait interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
	has_next_try bool;
BEGIN
	IF wait IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'delay must not be null';
	ELSIF wait < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'delay must not be negative',
			HINT = 'Pass ''0'' to make the letter due now.';
	END IF;
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF letter.due_at IS NULL AND letter.leased_until IS NULL THEN
		RETURN false;
	END IF;

	has_next_try := letter.due_at IS NOT NULL OR letter.last_at < letter.retry_until;
	UPDATE @private@.idem_letter
	SET due_at = CASE WHEN has_next_try THEN clock_timestamp() + @private@._idem_exact(wait) END,
		pending = greatest(pending - (leased_until IS NOT NULL)::int, 0),
		leased_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN has_next_try;
END $$;
