---- Whether any work is due
--
-- A take does only a limited amount of housekeeping, so it can return nothing although a message
-- is due.  These functions do some of that housekeeping too, and return true if more is left.
-- Like a take, they skip what others have locked, so repeated takes always end in false.

CREATE OR REPLACE FUNCTION @private@._idem_has_due_letter(c int)
RETURNS bool LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	most_notes constant bigint := 1000;
	has_more_notes bool;
	moment timestamptz;
BEGIN
	-- A note without a key turns into one for each line.
	SELECT count(*) > most_notes OR bool_or(key IS NULL) INTO has_more_notes
	FROM (SELECT key FROM @private@.idem_wakeup WHERE consumer_id = c
		  ORDER BY vacant DESC, noted_at DESC LIMIT most_notes + 1 FOR UPDATE SKIP LOCKED) notes;
	PERFORM @private@._idem_wake_lines(c, most_notes);
	IF has_more_notes THEN
		RETURN true;
	END IF;

	-- The take of one letter looks no further.
	moment := clock_timestamp();
	PERFORM FROM (
		SELECT message_id AS id FROM @private@.idem_letter
		WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL AND held IS NOT TRUE
		ORDER BY due_at, first_at LIMIT 101) due, LATERAL (
		SELECT FROM @private@.idem_letter l
		WHERE l.consumer_id = c AND l.message_id = due.id AND l.superseded = 0
		FOR UPDATE SKIP LOCKED) locked
	LIMIT 1;
	RETURN FOUND;
END $$;

-- Each round locks ten times as many due messages as the last, until one is first in its queue.
-- If none of 1000 is, a lease has to hold them before anybody can see what comes after them.
-- It cannot hold those whose first message is locked, so then the search goes on.
CREATE OR REPLACE FUNCTION @private@._idem_has_due_message(
	c int, older_than interval, destinations text[], excluded text[], effects bool)
RETURNS bool
LANGUAGE plpgsql @index_order@ SET enable_incremental_sort = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	has_more_timers bool;
	round_size int := 1;
	due tid[];
	keys text[];
	key text;
	firsts uuid[];
BEGIN
	SELECT count(*) > 100 INTO has_more_timers
	FROM (SELECT FROM @private@.idem_outbox
		  WHERE consumer_id = c AND parked IS NULL AND held AND due_at <= moment
		  ORDER BY due_at LIMIT 101 FOR UPDATE SKIP LOCKED) overdue;
	PERFORM @private@._idem_wake_overdue(c);
	IF has_more_timers THEN
		RETURN true;
	END IF;

	LOOP
		due := @private@._idem_due_messages(
			c, round_size, clock_timestamp() - older_than, destinations, excluded, effects);
		SELECT coalesce(array_agg(o.ordering_key) FILTER (WHERE o.id = f.id), '{}'),
			   array_agg(f.id) FILTER (WHERE o.id <> f.id)
		INTO keys, firsts
		FROM @private@.idem_outbox o,
			 @private@._idem_first(c, o.ordering_key, o.stream, o.message_id::text, o.place, false) f
		WHERE o.ctid = ANY (due);
		FOREACH key IN ARRAY keys LOOP
			IF @private@._idem_try_lock_key(c, key) THEN
				RETURN true;
			END IF;
		END LOOP;

		IF cardinality(due) < round_size THEN
			RETURN false;
		ELSIF round_size >= 1000 THEN
			PERFORM FROM @private@.idem_outbox WHERE id = ANY (firsts) LIMIT 1 FOR UPDATE SKIP LOCKED;
			IF FOUND THEN
				RETURN true;
			END IF;
		END IF;
		round_size := 10 * round_size;
	END LOOP;
END $$;

-- idem_has_due()
CREATE OR REPLACE FUNCTION @private@._idem_has_due(
	c int, letters bool, older_than interval, destinations text[], excluded text[], effects bool)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF num_nulls(letters, older_than, effects) > 0 OR
	   num_nulls(VARIADIC destinations) > 0 OR num_nulls(VARIADIC excluded) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'letters, older_than and effects must not be null, '
					  'and destinations and excluded must not contain nulls',
			HINT = 'Omit them for the defaults.';
	ELSIF older_than < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'older_than must not be negative',
			HINT = 'Omit it for the default.';
	END IF;
	IF letters THEN
		IF @private@._idem_has_due_letter(c) THEN
			RETURN true;
		END IF;
	END IF;
	IF destinations = '{}' THEN
		RETURN false;
	END IF;
	RETURN @private@._idem_has_due_message(
		c, @private@._idem_exact(older_than), destinations, coalesce(excluded, '{}'), effects);
END $$;
