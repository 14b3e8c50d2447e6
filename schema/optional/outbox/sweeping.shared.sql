---- Sweeping

-- Counts a try of a locked message and schedules the next.  Only the first of a queue is
-- sure to be tried, so only its schedule advances, and only it can be parked.
CREATE OR REPLACE FUNCTION @private@._idem_start_publish(
	m @private@.idem_outbox, is_first bool, schedule @private@.idem_consumer, lease interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	next_delay interval := @private@._idem_next_delay(schedule, m.delay);
BEGIN
	m.due_at := moment + greatest(@private@._idem_jitter(next_delay, m.delay IS NULL), lease);
	IF is_first THEN
		IF m.retry_until <= moment THEN
			m.parked := true;
			m.due_at := 'infinity';
		END IF;
		m.delay := next_delay;
		m.retry_until := coalesce(m.retry_until, moment + schedule.give_up_after);
	END IF;
	UPDATE @private@.idem_outbox
	SET failures = coalesce(failures, 0) + 1, tries = coalesce(tries, 0) + 1, taken = true, held = NULL,
		place = CASE WHEN ordering_key IS NOT NULL THEN 0 END,
		leased_until = CASE WHEN ordering_key IS NOT NULL THEN moment + lease END,
		due_at = m.due_at, parked = m.parked, delay = m.delay, retry_until = m.retry_until
	WHERE id = m.id;
END $$;

-- idem_unsent_take().  It waits for no message, and takes no effect or anything behind one.
--
-- A round groups some due messages by queue.  From the front of each queue it takes as
-- many as the queue had among them; if it meets one that blocks, it holds the rest.  If
-- a round takes nothing, because it held messages back or was full of queues that other
-- transactions are using, there is another and larger one.
--
-- Of an ordering key it takes only the first.  It returns the key as that message's stream,
-- so that a sweeper does not skip it after a failure of another message of its claim.
CREATE OR REPLACE FUNCTION @private@._idem_take(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz, failures int, stream text)
LANGUAGE plpgsql AS $$
DECLARE
	started timestamptz := clock_timestamp();
	deadline timestamptz :=
		@private@._idem_begin_take(how_many, older_than, lease, max_bytes, interval '1 second');
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	stored_before timestamptz;
	round_size int := how_many;
	due tid[];
	to_hold tid[];
	has_held bool;
	is_in_use bool;
	in_use int;
	queue record;
	is_first bool;
	is_behind bool;
	is_blocked bool;
	has_passed_huge bool := false;
	takes_huge bool := false;
	m @private@.idem_outbox;
	returned int := 0;
	size bigint;
	bytes bigint := 0;
BEGIN
	older_than := @private@._idem_exact(older_than);
	stored_before := started - older_than;
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	LOOP
		has_held := false;
		in_use := 0;
		due := @private@._idem_due_by_age(c, round_size, stored_before, '{}'::text[], false);
		FOR queue IN
			SELECT o.ordering_key AS key, o.stream, min(o.message_id::text) AS claim, array_agg(o.id) AS due
			FROM unnest(due) WITH ORDINALITY d(tid, n) JOIN @private@.idem_outbox o ON o.ctid = d.tid
			GROUP BY o.ordering_key, o.stream, coalesce(o.ordering_key, o.stream, o.message_id::text)
			ORDER BY min(d.n)
		LOOP
			is_in_use := NOT @private@._idem_try_lock_key(c, queue.key);
			is_blocked := false;
			is_first := true;
			FOR id IN SELECT f.id FROM @private@._idem_front(
				c, queue.key, queue.stream, queue.claim, least(cardinality(queue.due), how_many)) f
			LOOP
				EXIT WHEN is_in_use;
				-- The lock keeps a blocking message from being deleted before the hold commits.
				SELECT * INTO m FROM @private@.idem_outbox o
				WHERE o.id = _idem_take.id FOR UPDATE SKIP LOCKED;
				is_in_use := NOT FOUND;
				EXIT WHEN is_in_use;
				is_behind := queue.key IS NOT NULL AND NOT is_first;
				IF NOT is_behind THEN
					queue.due := array_remove(queue.due, m.id);
				END IF;
				is_blocked := is_behind OR @private@._idem_blocks(m);
				IF NOT is_blocked AND @private@._idem_is_effect(m.headers) THEN
					-- A runner or relay must perform it, and deleting it then wakes the rest.
					PERFORM @private@._idem_schedule_firsts(ARRAY[m.id], older_than);
					is_blocked := true;
				END IF;
				EXIT WHEN is_blocked;

				size := @private@._idem_outgoing_bytes(m.body, m.headers);
				IF @private@._idem_is_unreadable(size) THEN
					PERFORM @private@._idem_unsent_fail(c, m.id, @private@._idem_unreadable_reason(), false);
					is_blocked := true;
					has_held := true;	-- so that another round looks for other messages
					EXIT;
				ELSIF NOT takes_huge AND @private@._idem_is_huge(size - coalesce(octet_length(m.body), 0)) THEN
					has_passed_huge := true;
					is_in_use := true;	-- so that it is passed over in the same way
					EXIT;
				END IF;
				bytes := bytes + size;
				IF returned > 0 AND bytes > max_bytes THEN
					RETURN;
				END IF;
				PERFORM @private@._idem_start_publish(m, is_first, schedule, lease);
				RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text,
									m.stored_at, coalesce(m.failures, 0), coalesce(m.ordering_key, m.stream);
				is_first := false;
				returned := returned + 1;
				IF returned = how_many THEN
					RETURN;
				END IF;
			END LOOP;

			-- The messages of a queue that is in use are held only if they may be hiding others.
			IF is_blocked OR (is_in_use AND cardinality(due) >= how_many) THEN
				to_hold := ARRAY(SELECT o.ctid FROM @private@.idem_outbox o WHERE o.id = ANY (queue.due));
				IF is_in_use THEN
					in_use := in_use + 1;
					to_hold := @private@._idem_spare_earliest(to_hold, older_than);
				END IF;
				IF to_hold <> '{}' THEN
					PERFORM @private@._idem_hold_messages(to_hold);
					has_held := true;
				END IF;
			END IF;
			IF has_held AND clock_timestamp() > deadline THEN
				RETURN;
			END IF;
		END LOOP;
		EXIT WHEN returned > 0;
		IF NOT has_held AND (in_use = 0 OR cardinality(due) < round_size) THEN
			EXIT WHEN takes_huge OR NOT has_passed_huge;
			takes_huge := true;
		END IF;
		round_size := greatest(how_many, 1000, 2 * in_use);
	END LOOP;
END $$;

-- Whether a runner's error says that its effect's idempotency window lasts; see idem_attention.
CREATE OR REPLACE FUNCTION @private@._idem_is_in_window(reason text) RETURNS bool LANGUAGE sql IMMUTABLE
RETURN reason COLLATE "C" ~ 'may repeat the call within [0-9]{1,9} seconds of the first[.]$';

-- idem_unsent_fail().  A try is counted when the message is taken, or else here.
CREATE OR REPLACE FUNCTION @private@._idem_unsent_fail(c int, failed uuid, reason text, retry bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	m @private@.idem_outbox;
BEGIN
	IF num_nulls(failed, reason, retry) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'id, reason and retry must not be null',
			HINT = 'Pass the message''s id and the publisher''s error.';
	END IF;
	SELECT * INTO m FROM @private@.idem_outbox WHERE id = failed FOR UPDATE;
	IF (m.consumer_id = c) IS NOT TRUE THEN
		RETURN false;
	END IF;

	-- The window decides when such tries end, so the schedule's deadline starts again.
	IF @private@._idem_is_in_window(reason) THEN
		m.retry_until := NULL;
	END IF;
	IF NOT retry OR (m.taken IS NULL AND m.retry_until <= clock_timestamp()) THEN
		m.parked := true;
		m.held := NULL;
		m.due_at := 'infinity';
	END IF;
	UPDATE @private@.idem_outbox
	SET error = @private@._idem_cut_reason(reason), cause = @private@._idem_cause(reason),
		failures = coalesce(failures, 0) + (taken IS NULL)::int, taken = NULL,
		retry_until = coalesce(
			m.retry_until, clock_timestamp() + (@private@._idem_schedule(c)).give_up_after),
		parked = m.parked, held = m.held, due_at = m.due_at
	WHERE id = failed;
	RETURN true;
END $$;
