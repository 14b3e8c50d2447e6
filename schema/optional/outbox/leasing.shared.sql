---- Leasing unsent messages
--
-- A relay leases the first message of many queues, and publishes them concurrently.  A lease ends
-- in one of four ways:
--
--     idem_sent()             the message is deleted, and the next of its queue is woken
--     idem_unsent_report()    the schedule advances
--     idem_unsent_release()   the message is due again, and the try does not count
--     it runs out             the next take advances the schedule

-- Holding and waking write a message twice, so a few are better read again by the next call.
-- That ends when they have fallen far behind the others, or they would pass for a stalled relay's.
CREATE OR REPLACE FUNCTION @private@._idem_is_worth_holding(behind tid[], chosen tid[])
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF 2 * cardinality(behind) > cardinality(chosen) THEN
		RETURN true;
	END IF;
	RETURN (SELECT min(coalesce(due_at, stored_at)) FROM @private@.idem_outbox WHERE ctid = ANY (behind)) <
		(SELECT coalesce(due_at, stored_at) - interval '5 minutes' FROM @private@.idem_outbox WHERE ctid = chosen[1]);
END $$;

-- Holds locked messages behind the first ones of their queues, and returns how many.
CREATE OR REPLACE FUNCTION @private@._idem_hold_behind(behind tid[], firsts uuid[], older_than interval)
RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	-- The lock keeps a first message from being deleted before the hold commits.
	locked uuid[] := ARRAY(
		SELECT id FROM @private@.idem_outbox WHERE id = ANY (firsts) FOR UPDATE SKIP LOCKED);
	to_hold tid[];
	behind_others tid[];
BEGIN
	SELECT coalesce(array_agg(tid) FILTER (WHERE is_ours), '{}'), array_agg(tid) FILTER (WHERE NOT is_ours)
	INTO to_hold, behind_others
	FROM (SELECT tid, first IN (SELECT unnest(locked)) AS is_ours FROM unnest(behind, firsts) m(tid, first)) m;

	IF behind_others IS NOT NULL THEN
		to_hold := to_hold || @private@._idem_spare_earliest(behind_others, older_than);
	END IF;
	PERFORM @private@._idem_hold_messages(to_hold);
	RETURN cardinality(to_hold);
END $$;

-- Makes sure that the first messages will wake those held behind them.  One that is held has
-- lost its own wake-up, and one without a due_at would wake nobody.
CREATE OR REPLACE FUNCTION @private@._idem_schedule_firsts(firsts uuid[], older_than interval)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox
	SET held = NULL, due_at = CASE WHEN due_at IS NULL THEN stored_at + older_than ELSE stored_at END
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (firsts) AND (due_at IS NULL OR @private@._idem_is_held(held, due_at, parked))
		FOR UPDATE SKIP LOCKED));
END $$;

-- As many of these messages as the limits allow, and at least one.
CREATE OR REPLACE FUNCTION @private@._idem_fit(messages tid[], how_many int, max_bytes bigint)
RETURNS tid[] LANGUAGE plpgsql AS $$
BEGIN
	RETURN ARRAY(
		SELECT tid FROM (
			SELECT ctid AS tid, row_number() OVER by_age AS n,
				   sum(@private@._idem_outgoing_bytes(body, headers)) OVER by_age AS bytes
			FROM @private@.idem_outbox WHERE ctid = ANY (messages)
			WINDOW by_age AS (ORDER BY coalesce(due_at, stored_at) ROWS UNBOUNDED PRECEDING)) m
		WHERE n = 1 OR (n <= how_many AND bytes <= max_bytes));
END $$;

-- Leases locked messages.  One that is still marked as taken may have killed its relay, so its
-- schedule advances now, and its last try leaves it parked.
CREATE OR REPLACE FUNCTION @private@._idem_start_leases(c int, messages tid[], lease interval)
RETURNS TABLE (id uuid, try int, destination text, body bytea, headers jsonb, ordering_key text,
			   message_id text, stored_at timestamptz, failures int, error text)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	moment timestamptz := clock_timestamp();
BEGIN
	RETURN QUERY UPDATE @private@.idem_outbox
	SET taken = true, tries = coalesce(tries, 0) + 1, failures = coalesce(failures, 0) + 1,
		place = CASE WHEN ordering_key IS NOT NULL THEN 0 END, leased_until = moment + lease,
		due_at = CASE WHEN taken IS NULL THEN moment + lease
					  WHEN retry_until <= moment THEN 'infinity'
					  ELSE moment + greatest(lease, @private@._idem_next_delay(schedule, delay)) END,
		parked = CASE WHEN taken AND retry_until <= moment THEN true END,
		delay = CASE WHEN taken THEN @private@._idem_next_delay(schedule, delay) ELSE delay END,
		retry_until = coalesce(retry_until, CASE WHEN taken THEN moment + schedule.give_up_after END)
	WHERE ctid = ANY (messages)
	RETURNING id, tries, destination, body, headers, ordering_key, message_id::text, stored_at, failures - 1, error;
END $$;

-- idem_unsent_lease().  It waits for no message.  A round locks some due messages, and sorts them:
--
--     a1  first in its queue                         chosen, and leased
--     a2  behind a1                                  held, unless such messages are few
--     b2  behind b1, which an operator has locked    passed over
--     b3  behind b2                                  held
--     c1  first, but another take has its key        passed over
--
-- If a round has chosen none but held some, or was crowded with messages that it had to pass
-- over, there is another and larger one.  Only the last round leases.
CREATE OR REPLACE FUNCTION @private@._idem_lease(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint,
	destinations text[], excluded text[], effects bool)
RETURNS TABLE (id uuid, try int, destination text, body bytea, headers jsonb, ordering_key text,
			   message_id text, stored_at timestamptz, failures int, error text)
LANGUAGE plpgsql @index_order@ SET enable_incremental_sort = off SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
	deadline timestamptz :=
		@private@._idem_begin_take(how_many, older_than, lease, max_bytes, interval '250 ms');
	round_size int := how_many;
	due tid[];
	key_in_use tid[];
	chosen tid[];
	behind tid[];
	firsts uuid[];
	smaller tid[];
	bytes bigint;
	holds int;
	is_crowded bool;
BEGIN
	IF effects IS NULL OR num_nulls(VARIADIC destinations) > 0 OR num_nulls(VARIADIC excluded) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'effects must not be null, and destinations and excluded must not contain nulls',
			HINT = 'Omit them for the defaults.';
	END IF;
	older_than := @private@._idem_exact(older_than);
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	-- There is no shortcut for an empty outbox.  Under an old snapshot, it would
	-- have to read the rows of all messages sent since, and this search reads fewer.
	LOOP
		due := @private@._idem_due_messages(
			c, round_size, clock_timestamp() - older_than, destinations, coalesce(excluded, '{}'), effects);
		EXIT WHEN due = '{}';

		-- The keys must be locked before the next statement takes its snapshot.  With NOT
		-- instead of IS FALSE, the planner could scan idem_outbox_ordered, and lock every key.
		key_in_use := ARRAY(SELECT ctid FROM @private@.idem_outbox
							WHERE ctid = ANY (due) AND @private@._idem_try_lock_key(c, ordering_key) IS FALSE);
		SELECT coalesce(array_agg(o.ctid) FILTER (WHERE o.id = f.id AND o.ctid <> ALL (key_in_use)), '{}'),
			   array_agg(o.ctid) FILTER (WHERE o.id <> f.id), array_agg(f.id) FILTER (WHERE o.id <> f.id),
			   sum(@private@._idem_outgoing_bytes(o.body, o.headers))
		INTO chosen, behind, firsts, bytes
		FROM @private@.idem_outbox o,
			 @private@._idem_first(c, o.ordering_key, o.stream, o.message_id::text, o.place, false) f
		WHERE o.ctid = ANY (due);

		IF @private@._idem_is_unreadable(bytes) THEN
			PERFORM @private@._idem_unsent_fail(c, id, @private@._idem_unreadable_reason(), false)
			FROM @private@.idem_outbox
			WHERE ctid = ANY (chosen) AND @private@._idem_is_unreadable(@private@._idem_outgoing_bytes(body, headers));
			CONTINUE WHEN FOUND;
		END IF;
		IF @private@._idem_is_huge(bytes) THEN
			smaller := ARRAY(SELECT ctid FROM @private@.idem_outbox
							 WHERE ctid = ANY (chosen) AND NOT @private@._idem_is_huge(@private@._idem_printed_bytes(headers)));
			-- After a full round, a larger one may find some.
			IF smaller <> '{}' OR cardinality(due) = round_size THEN
				chosen := smaller;
			END IF;
		END IF;

		holds := 0;
		IF behind IS NOT NULL AND @private@._idem_is_worth_holding(behind, chosen) THEN
			holds := @private@._idem_hold_behind(behind, firsts, older_than);
		END IF;
		is_crowded := cardinality(due) = round_size AND cardinality(chosen) < how_many
			AND 2 * (cardinality(chosen) + holds) < round_size;

		IF chosen <> '{}' AND NOT is_crowded THEN
			IF cardinality(chosen) > how_many OR bytes > max_bytes THEN
				chosen := @private@._idem_fit(chosen, how_many, max_bytes);
			END IF;
			RETURN QUERY SELECT * FROM @private@._idem_start_leases(c, chosen, lease);
		END IF;
		-- This comes after the leases, because it can change the TIDs of chosen messages.
		IF holds > 0 THEN
			PERFORM @private@._idem_schedule_firsts(firsts, older_than);
		END IF;

		IF is_crowded THEN
			round_size := 2 * round_size;
		ELSE
			EXIT WHEN chosen <> '{}' OR holds = 0 OR clock_timestamp() > deadline;
			round_size := greatest(round_size, 1000);
		END IF;
	END LOOP;
END $$;

-- Locks the messages whose current tries these are, in the order that idem_sent() uses.  Try 0 is
-- that of a handler, which publishes its unkeyed messages without taking them.
CREATE OR REPLACE FUNCTION @private@._idem_lock_tries(c int, ids uuid[], numbers int[])
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	given record;
	m record;
	locked uuid[] := '{}';
BEGIN
	IF (num_nulls(VARIADIC ids) + num_nulls(VARIADIC numbers) = 0) IS NOT TRUE THEN
		RAISE null_value_not_allowed USING MESSAGE = 'ids and tries must not be null or contain nulls',
			HINT = 'Pass the columns id and try of idem_unsent_lease().';
	ELSIF cardinality(ids) <> cardinality(numbers) THEN
		RAISE array_subscript_error USING MESSAGE = 'ids and tries must have the same length';
	END IF;
	FOR given IN SELECT DISTINCT * FROM unnest(ids, numbers) g(id, try) ORDER BY id LOOP
		-- IS TRUE keeps the planner from the indexes that begin with the consumer.
		SELECT tries, taken, failures, ordering_key INTO m FROM @private@.idem_outbox
		WHERE id = given.id AND (consumer_id = c) IS TRUE FOR UPDATE;
		CONTINUE WHEN NOT FOUND;
		IF (m.taken AND m.tries = given.try) OR
		   (given.try = 0 AND num_nonnulls(m.tries, m.failures, m.ordering_key) = 0) THEN
			locked := array_append(locked, given.id);
		END IF;
	END LOOP;
	RETURN locked;
END $$;

-- idem_unsent_renew()
CREATE OR REPLACE FUNCTION @private@._idem_renew_leases(c int, ids uuid[], numbers int[], lease interval)
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	lease_end timestamptz;
BEGIN
	IF lease IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null';
	ELSIF lease < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'lease must not be negative';
	END IF;
	ids := @private@._idem_lock_tries(c, ids, numbers);
	lease_end := clock_timestamp() + @private@._idem_exact(lease);
	UPDATE @private@.idem_outbox
	SET leased_until = lease_end, held = NULL,
		due_at = CASE WHEN held THEN lease_end ELSE greatest(due_at, lease_end) END
	WHERE id = ANY (ids);
	RETURN ids;
END $$;

-- idem_unsent_release().  A last try that is given back is still to come, so it unparks the message.
CREATE OR REPLACE FUNCTION @private@._idem_release_leases(c int, ids uuid[], numbers int[])
RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	ids := @private@._idem_lock_tries(c, ids, numbers);
	UPDATE @private@.idem_outbox
	SET due_at = least(stored_at, clock_timestamp()), leased_until = clock_timestamp(),
		failures = greatest(failures - 1, 0), taken = NULL, parked = NULL, held = NULL
	WHERE id = ANY (ids);
	RETURN cardinality(ids);
END $$;

-- idem_unsent_report().  after: NULL for the schedule's next delay.
-- False if the try is stale, or if the message is parked although a retry was asked for.
CREATE OR REPLACE FUNCTION @private@._idem_report(
	c int, failed uuid, try int, reason text, retry bool, after interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	m record;
BEGIN
	IF num_nulls(failed, try, reason, retry) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'id, try, reason and retry must not be null',
			HINT = 'Pass the columns id and try of idem_unsent_lease(), and the publisher''s error.';
	ELSIF after < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'after must not be negative',
			HINT = 'Omit it to follow the schedule.';
	ELSIF @private@._idem_lock_tries(c, ARRAY[failed], ARRAY[try]) = '{}' THEN
		RETURN false;
	END IF;

	SELECT delay, (retry_until <= clock_timestamp()) IS TRUE AND NOT @private@._idem_is_in_window(reason) AS was_last
	INTO m FROM @private@.idem_outbox WHERE id = failed;
	IF after IS NULL THEN
		after := @private@._idem_jitter(@private@._idem_next_delay(schedule, m.delay), m.delay IS NULL);
		m.delay := @private@._idem_next_delay(schedule, m.delay);
	END IF;
	UPDATE @private@.idem_outbox
	SET due_at = clock_timestamp() + @private@._idem_exact(after), delay = m.delay,
		leased_until = clock_timestamp(), held = NULL, parked = NULL
	WHERE id = failed;
	PERFORM @private@._idem_unsent_fail(c, failed, reason, retry AND NOT m.was_last);
	RETURN NOT (retry AND m.was_last);
END $$;

-- The oldest stored_at of a sender with fewer than 1000 messages: infinity if it has none, and NULL
-- if it has more.  Under an old snapshot, a scan in index order would alternate between the pages
-- of each sent message's two row versions, whereas a bitmap scan reads each page once.
CREATE OR REPLACE FUNCTION @private@._idem_oldest_of_few(c int) RETURNS timestamptz LANGUAGE plpgsql
SET enable_indexscan = off SET enable_bitmapscan = on SET plan_cache_mode = force_custom_plan AS $$
BEGIN
	RETURN (SELECT coalesce(min(stored_at), 'infinity')
			FROM (SELECT stored_at FROM @private@.idem_outbox WHERE consumer_id = c LIMIT 1000) few
			HAVING count(*) < 1000);
END $$;

-- idem_unsent_age()
CREATE OR REPLACE FUNCTION @private@._idem_unsent_age(c int) RETURNS interval
LANGUAGE plpgsql STRICT @index_order@ AS $$
DECLARE
	oldest timestamptz := @private@._idem_oldest_of_few(c);
	moment timestamptz := clock_timestamp();
BEGIN
	IF oldest IS NULL THEN
		SELECT stored_at INTO oldest FROM @private@.idem_outbox WHERE consumer_id = c ORDER BY stored_at LIMIT 1;
	END IF;
	RETURN moment - least(oldest, moment);
END $$;
