---- Sweeping

-- Locks and returns messages that want to leave: new ones first, then those due again.
CREATE OR REPLACE FUNCTION @private@._idem_due_unsent(
	c int, how_many int, stored_before timestamptz)
RETURNS TABLE (id uuid, stream text, claim text) LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	fresh int;
BEGIN
	RETURN QUERY SELECT o.id, o.stream, o.message_id::text FROM @private@.idem_outbox o
	WHERE o.consumer_id = c AND o.due_at IS NULL AND o.stored_at <= stored_before
	ORDER BY o.stored_at NULLS FIRST LIMIT how_many FOR UPDATE SKIP LOCKED;
	GET DIAGNOSTICS fresh = ROW_COUNT;

	RETURN QUERY SELECT o.id, o.stream, o.message_id::text FROM @private@.idem_outbox o
	WHERE o.consumer_id = c AND o.parked IS NULL AND o.held IS NULL AND o.due_at <= moment
	ORDER BY o.held, o.due_at LIMIT how_many - fresh FOR UPDATE SKIP LOCKED;
END $$;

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
	SET failures = coalesce(failures, 0) + 1, taken = true, held = NULL,
		due_at = m.due_at, parked = m.parked, delay = m.delay, retry_until = m.retry_until
	WHERE id = m.id;
END $$;

-- idem_unsent_take().  It waits for no message.
--
-- A round groups some due messages by queue.  From the front of each queue it takes as
-- many as the queue had among them; if it meets one that blocks, it holds the rest.  If
-- a round has only held messages back, there is another and larger one.  A long backlog
-- is held over several calls, so that a statement_timeout cannot undo that work for ever.
CREATE OR REPLACE FUNCTION @private@._idem_take(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz, failures int, stream text)
LANGUAGE plpgsql AS $$
DECLARE
	started timestamptz := clock_timestamp();
	timeout interval := nullif(current_setting('statement_timeout'), '0');
	deadline timestamptz := started + least('1 second', timeout / 4);
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	stored_before timestamptz;
	round_size int := how_many;
	has_held bool;
	queue record;
	is_first bool;
	m @private@.idem_outbox;
	returned int := 0;
	bytes bigint := 0;
BEGIN
	IF num_nulls(how_many, older_than, lease, max_bytes) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'how_many, older_than, lease and max_bytes must not be null',
			HINT = 'Omit them for the defaults.';
	ELSIF least(how_many, max_bytes) <= 0 OR least(older_than, lease) < '0' THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'how_many and max_bytes must be positive, '
					  'and older_than and lease must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	stored_before := started - @private@._idem_exact(older_than);
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	LOOP
		has_held := false;
		FOR queue IN
			SELECT d.stream, min(d.claim) AS claim, array_agg(d.id) AS due
			FROM @private@._idem_due_unsent(c, round_size, stored_before) WITH ORDINALITY d
			GROUP BY d.stream, CASE WHEN d.stream IS NULL THEN d.claim END
			ORDER BY min(d.ordinality)
		LOOP
			is_first := true;
			FOR id IN SELECT f.id FROM @private@._idem_front(
				c, queue.stream, queue.claim, least(cardinality(queue.due), how_many)) f
			LOOP
				-- The lock keeps a blocking message from being deleted before the hold commits.
				SELECT * INTO m FROM @private@.idem_outbox o
				WHERE o.id = _idem_take.id FOR UPDATE SKIP LOCKED;
				EXIT WHEN NOT FOUND;
				queue.due := array_remove(queue.due, m.id);
				IF @private@._idem_blocks(m) THEN
					UPDATE @private@.idem_outbox o SET held = true, due_at = started + '10 minutes'
					WHERE o.id = ANY (queue.due);
					has_held := has_held OR FOUND;
					EXIT;
				END IF;

				bytes := bytes + @private@._idem_outgoing_bytes(m.body, m.headers);
				IF returned > 0 AND bytes > max_bytes THEN
					RETURN;
				END IF;
				PERFORM @private@._idem_start_publish(m, is_first, schedule, lease);
				RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text,
									m.stored_at, coalesce(m.failures, 0), m.stream;
				is_first := false;
				returned := returned + 1;
				IF returned = how_many THEN
					RETURN;
				END IF;
			END LOOP;
			IF has_held AND clock_timestamp() > deadline THEN
				RETURN;
			END IF;
		END LOOP;
		EXIT WHEN returned > 0 OR NOT has_held;
		round_size := greatest(how_many, 1000);
	END LOOP;
END $$;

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

	IF NOT retry OR (m.taken IS NULL AND m.retry_until <= clock_timestamp()) THEN
		m.parked := true;
		m.held := NULL;
		m.due_at := 'infinity';
	END IF;
	UPDATE @private@.idem_outbox
	SET error = @private@._idem_cut_reason(reason), cause = @private@._idem_cause(reason),
		failures = coalesce(failures, 0) + (taken IS NULL)::int, taken = NULL,
		retry_until = coalesce(
			retry_until, clock_timestamp() + (@private@._idem_schedule(c)).give_up_after),
		parked = m.parked, held = m.held, due_at = m.due_at
	WHERE id = failed;
	RETURN true;
END $$;
