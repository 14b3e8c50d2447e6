---- Taking letters for a retry

-- Counts a try of each locked letter and schedules the next, so that a crash needs no
-- repair.  A try after retry_until is the last.
--
-- The fifth unreported try in a row is parked in advance, and a report takes that back.
-- The processes of those five are then presumed dead, and no longer pending.
--
-- The letters are given by TID.  For an array of ids, a plan made while the table was
-- small could read all of the consumer's letters.
CREATE OR REPLACE FUNCTION @private@._idem_start_tries(
	letters tid[], moment timestamptz, schedule @private@.idem_consumer, lease interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	parks_after CONSTANT int := 4;
BEGIN
	UPDATE @private@.idem_letter
	SET failures = failures + 1, last_at = moment,
		delay = @private@._idem_next_delay(schedule, delay),
		retry_until = coalesce(retry_until, moment + schedule.give_up_after),
		due_at = CASE WHEN retry_until <= moment OR unreported >= parks_after THEN NULL
					  ELSE moment + greatest(lease, @private@._idem_jitter(
						  @private@._idem_next_delay(schedule, delay), delay IS NULL)) END,
		leased_until = moment + lease,
		unreported = coalesce(unreported, 0) + 1,
		pending = CASE WHEN unreported >= parks_after THEN 0 ELSE coalesce(pending, 0) + 1 END,
		-- While an earlier try is pending, it has failed or may yet claim older content.
		received = CASE WHEN pending > 0 THEN NULL ELSE received END,
		stale = CASE WHEN pending > 0 THEN stale END,
		offered = CASE WHEN pending > 0 AND stale THEN offered ELSE fingerprint END
	WHERE ctid = ANY (letters);
END $$;

-- Parks a locked letter that no take could return.
CREATE OR REPLACE FUNCTION @private@._idem_park_unreadable(letter tid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter
	SET reason = @private@._idem_unreadable_reason(), cause = @private@._idem_cause(@private@._idem_unreadable_reason()),
		received = NULL, delay = NULL, due_at = NULL, leased_until = NULL, unreported = NULL
	WHERE ctid = letter;
END $$;

-- Whether any of the first due letters is not huge.
CREATE OR REPLACE FUNCTION @private@._idem_has_smaller_letter(c int, moment timestamptz, among bigint)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (
		SELECT FROM (SELECT headers, payload FROM @private@.idem_letter
					 WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL AND held IS NOT TRUE
					 ORDER BY due_at, first_at LIMIT among) due
		WHERE NOT @private@._idem_is_huge(@private@._idem_printed_bytes(headers) + @private@._idem_printed_bytes(payload)));
END $$;

-- Takes due letters, as many as have 16 MB together but at least one.  It waits for no letter.
--
-- They come in the order in which they were first stored.  Jitter shuffles their due times,
-- and no index can serve both orders.  So this sorts only the 100 that have been due longest,
-- in addition to those wanted.  A replay gives all its letters the same due time, and the
-- index keeps those in order however many they are.
--
-- Old letters that keep failing could then starve a newer one.  So a letter that became
-- due more than the longest delay after another does not overtake it.
--
-- Left to itself, PostgreSQL would plan the queries with a limit or an array on every call.
CREATE OR REPLACE FUNCTION @private@._idem_take_letters(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan @index_order@ AS $$
DECLARE
	moment timestamptz;
	schedule @private@.idem_consumer;
	letter record;
	candidates refcursor;
	earliest timestamptz;
	overtakes_until timestamptz;
	only_reported bool;
	has_taken bool := false;
	has_skipped bool := false;
	has_smaller bool;
	started timestamptz;
	taken tid[];
	size bigint;
	bytes bigint := 0;
BEGIN
	IF how_many IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many must not be null',
			HINT = 'Omit it for the default.';
	ELSIF how_many <= 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'how_many must be positive',
			HINT = 'Omit it for the default.';
	END IF;
	-- Most takes need neither call.  The orders are theirs, and choose the indexes.
	IF (SELECT true FROM @private@.idem_wakeup WHERE consumer_id = c ORDER BY vacant DESC, noted_at DESC LIMIT 1) OR
	   (SELECT true FROM @private@.idem_quarantine WHERE consumer_id = c AND fingerprint = '' ORDER BY last_at LIMIT 1) THEN
		PERFORM @private@._idem_adopt_some_letters(c, 100);
		PERFORM @private@._idem_wake_lines(c, how_many + bigint '100');
	END IF;
	moment := clock_timestamp();

	-- After a crash, unreported letters may fill the list of due ones.  If they exceed
	-- max_unreported, a second round looks behind them.
	FOREACH only_reported IN ARRAY ARRAY[false, true] LOOP
		SELECT due_at INTO earliest FROM @private@.idem_letter
		WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL
		  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
		ORDER BY due_at LIMIT 1;
		EXIT WHEN NOT FOUND;
		schedule := @private@._idem_schedule(c);
		overtakes_until := earliest + schedule.longest_delay;

		-- Each FETCH locks one letter.  A FOR loop would read ahead, and lock too many.
		OPEN candidates NO SCROLL FOR
		SELECT locked.* FROM (
			SELECT * FROM (
				SELECT due_at > overtakes_until AS is_late, first_at, w.message_id AS id FROM @private@.idem_letter w
				WHERE consumer_id = c AND due_at BETWEEN earliest AND moment AND settled_at IS NULL
				  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
				ORDER BY due_at, first_at LIMIT how_many + bigint '100') oldest
			ORDER BY is_late, first_at) due, LATERAL (
			SELECT l.ctid AS location, l.message_id, l.due_at, l.settled_at, l.held, l.leased_until,
				   l.retry_until, l.failures, l.reason, l.body, l.headers, l.payload
			FROM @private@.idem_letter l
			WHERE l.consumer_id = c AND l.message_id = due.id AND l.superseded = 0
			FOR UPDATE SKIP LOCKED) locked;
		taken := '{}';
		started := clock_timestamp();	-- after any wait for the table
		WHILE cardinality(taken) < how_many LOOP
			FETCH candidates INTO letter;
			EXIT WHEN NOT FOUND;
			-- Another process may have been faster.
			CONTINUE WHEN (letter.due_at <= moment AND letter.settled_at IS NULL) IS NOT TRUE OR letter.held;

			was_reported := letter.leased_until IS NULL;
			IF NOT was_reported AND max_unreported = 0 THEN
				has_skipped := true;
				CONTINUE;
			END IF;
			size := @private@._idem_json_bytes(letter.headers) + @private@._idem_json_bytes(letter.payload);
			-- Smaller JSON prints as a megabyte at most.
			IF size > 128 THEN
				size := @private@._idem_printed_bytes(letter.headers) + @private@._idem_printed_bytes(letter.payload);
				IF @private@._idem_is_unreadable(size) THEN
					PERFORM @private@._idem_park_unreadable(letter.location);
					CONTINUE;
				ELSIF @private@._idem_is_huge(size) THEN
					has_smaller := coalesce(has_smaller, @private@._idem_has_smaller_letter(c, moment, how_many + bigint '100'));
					CONTINUE WHEN has_smaller;
				END IF;
			END IF;
			bytes := bytes + size + coalesce(octet_length(letter.body), 0);
			EXIT WHEN has_taken AND bytes > @private@._idem_max_batch_bytes();

			IF NOT was_reported THEN
				max_unreported := max_unreported - 1;
				UPDATE @private@.idem_letter stored SET (reason, cause) = (
					SELECT l.error, l.cause FROM @private@._idem_letters l
					WHERE l.consumer_id = c AND l.message_id = letter.message_id AND l.superseded = 0)
				WHERE stored.ctid = letter.location
				RETURNING stored.ctid, stored.reason INTO letter.location, letter.reason;
			END IF;

			has_taken := true;
			taken := taken || letter.location;
			is_last := (letter.retry_until <= started) IS TRUE;
			message_id := letter.message_id;
			body := letter.body;
			headers := letter.headers;
			payload := letter.payload;
			failures := letter.failures;
			reason := letter.reason;
			RETURN NEXT;
		END LOOP;
		CLOSE candidates;

		PERFORM @private@._idem_start_tries(taken, started, schedule, lease);
		how_many := how_many - cardinality(taken);
		EXIT WHEN how_many = 0 OR bytes > @private@._idem_max_batch_bytes() OR NOT has_skipped;
	END LOOP;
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
