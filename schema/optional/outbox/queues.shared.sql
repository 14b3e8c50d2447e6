---- The order of unsent messages
--
-- The messages of an ordering key form a queue and leave it in order.  Without a key, those
-- of a stream do, or else those of a claim.
--
-- A message that is taken or parked blocks those behind it.  A sweeper that meets such a
-- message marks it as held, so that later sweeps do not read it again:
--
--     a1  taken, due again in a minute   blocks a2 and a3
--     a2  held                           deleting a1 wakes it
--     a3  new                            the next sweep holds it too
--     b1  new                            the next sweep takes it
--
-- A wake-up is lost if the message is locked, or if the snapshot predates the hold.  So the last
-- held message of a queue is its timer: at its due_at, a take rechecks whether the first one
-- still blocks.  The others have a due_at of infinity, and are not written while they wait.
--
-- A take has such a lock mostly when a timer has just started: it has rechecked the queue, or its
-- FOR UPDATE has met a message that another take has held since its snapshot.  So every take
-- also looks at the queues of the latest timers, without waiting for them to run out.
--
-- Versions 1.4 to 1.6 made a timer of every held message.  Version 1.3 left "held" NULL,
-- and only set due_at to infinity.

-- The first messages of a key, or else of a stream, or else of a claim.  how_many: NULL for all.
-- The planner inlines this, and its callers disable sorting so that each branch uses its own index.
CREATE OR REPLACE FUNCTION @private@._idem_queue(
	c int, of_key text, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox LANGUAGE sql STABLE AS $$
	-- Taking a message sets its place to 0, so that it stays first whatever commits later.
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_key IS NOT NULL AND consumer_id = c AND ordering_key = of_key
	 ORDER BY place LIMIT how_many)
	UNION ALL
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_stream IS NOT NULL AND consumer_id = c AND stream = of_stream
	 ORDER BY stream_position, stored_at LIMIT how_many)
	UNION ALL
	-- With "=", idem_outbox_age would have the right order too.  The planner may choose
	-- it while the table is empty, and would then read all of the consumer's messages.
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_key IS NULL AND of_stream IS NULL
	   AND message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL
	 ORDER BY message_id, stored_at LIMIT how_many)
$$;

-- The same, for any caller.
CREATE OR REPLACE FUNCTION @private@._idem_front(
	c int, of_key text, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox
LANGUAGE plpgsql STABLE @index_order@ SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_queue(c, of_key, of_stream, of_claim, how_many);
END $$;

-- All messages of a claim, in whichever queues they are.
CREATE OR REPLACE FUNCTION @private@._idem_sent_under(c int, claim text)
RETURNS SETOF @private@.idem_outbox LANGUAGE plpgsql STABLE @index_order@ AS $$
BEGIN
	RETURN QUERY SELECT * FROM @private@.idem_outbox
	WHERE message_id BETWEEN claim AND claim AND consumer_id = c ORDER BY message_id, stored_at;
END $$;

-- A take locks a key before it looks for the first message.  Otherwise two takes could lease one
-- each, if a lower place commits between their snapshots.  Keys share 1024 locks, so that a
-- large take cannot fill the lock table; a collision only leaves a message to the next take.
CREATE OR REPLACE FUNCTION @private@._idem_try_lock_key(c int, key text) RETURNS bool LANGUAGE sql
RETURN key IS NULL OR
	pg_try_advisory_xact_lock(hashtext('idem_outbox') # c, hashtext(key COLLATE "C") & 1023);

CREATE OR REPLACE FUNCTION @private@._idem_is_held(held bool, due_at timestamptz, parked bool)
RETURNS bool LANGUAGE sql IMMUTABLE
RETURN (held OR due_at = 'infinity' AND parked IS NULL) IS TRUE;

-- The id of a queue's first message; with only_held, NULL unless that is held.  A relay asks twice
-- for each message, and this costs half as much as _idem_queue().  The planner inlines it too.
CREATE OR REPLACE FUNCTION @private@._idem_first(
	c int, of_key text, of_stream text, of_claim text, max_place bigint, only_held bool)
RETURNS TABLE (id uuid) LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN of_key IS NOT NULL THEN (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE consumer_id = c AND ordering_key = of_key AND place <= max_place ORDER BY place LIMIT 1
	) WHEN of_stream IS NOT NULL THEN (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream ORDER BY stream_position, stored_at LIMIT 1
	) ELSE (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL
		ORDER BY message_id, stored_at LIMIT 1
	) END
	OFFSET 0		-- or each use of the result would repeat the lookup
$$;

-- The id of a queue's last held message.  The planner inlines this.
CREATE OR REPLACE FUNCTION @private@._idem_last_held(c int, of_key text, of_stream text, of_claim text)
RETURNS TABLE (id uuid) LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN of_key IS NOT NULL THEN (
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND ordering_key = of_key AND held ORDER BY place DESC LIMIT 1
	) WHEN of_stream IS NOT NULL THEN (
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream AND held
		ORDER BY stream_position DESC, stored_at DESC LIMIT 1
	) ELSE (
		SELECT id FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL AND held
		ORDER BY message_id DESC, stored_at DESC LIMIT 1
	) END
$$;

CREATE OR REPLACE FUNCTION @private@._idem_blocks(message @private@.idem_outbox)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_is_held(message.held, message.due_at, message.parked) THEN
		RETURN false;
	END IF;
	RETURN (message.due_at > clock_timestamp()) IS TRUE;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_outgoing_bytes(body bytea, headers jsonb)
RETURNS bigint LANGUAGE sql STABLE
RETURN coalesce(octet_length(body), 0) + @private@._idem_printed_bytes(headers);

CREATE OR REPLACE FUNCTION @private@._idem_next_recheck() RETURNS timestamptz LANGUAGE sql
RETURN clock_timestamp() + interval '10 minutes';

-- Holds locked messages, and makes a timer of the last one of each queue.
CREATE OR REPLACE FUNCTION @private@._idem_hold_messages(messages tid[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	timers tid[] := ARRAY(
		SELECT DISTINCT ON (ordering_key, stream, coalesce(ordering_key, stream, message_id::text)) ctid
		FROM @private@.idem_outbox WHERE ctid = ANY (messages)
		ORDER BY ordering_key, stream, coalesce(ordering_key, stream, message_id::text),
				 place DESC, stream_position DESC, stored_at DESC);
BEGIN
	UPDATE @private@.idem_outbox SET held = true, due_at = @private@._idem_next_recheck()
	WHERE ctid = ANY (timers);
	-- The timers have new TIDs now, so this finds only the others.
	UPDATE @private@.idem_outbox SET held = true, due_at = 'infinity' WHERE ctid = ANY (messages);
END $$;

-- Of locked messages whose queues another transaction is using, those that can be held.
-- That transaction may be deleting the first message, and would not see a hold.  So the
-- earliest one of each queue stays due, and the others wait for it:
--
--     a1  locked by another transaction
--     a2  stays due                       every take reads it again
--     a3  can be held                     deleting a2 wakes it
CREATE OR REPLACE FUNCTION @private@._idem_spare_earliest(messages tid[], older_than interval)
RETURNS tid[] LANGUAGE plpgsql AS $$
DECLARE
	spared tid[] := ARRAY(
		SELECT DISTINCT ON (ordering_key, stream, coalesce(ordering_key, stream, message_id::text)) ctid
		FROM @private@.idem_outbox WHERE ctid = ANY (messages)
		ORDER BY ordering_key, stream, coalesce(ordering_key, stream, message_id::text),
				 place, stream_position, stored_at);
BEGIN
	-- Deleting a message without a due_at would wake nobody.  With IS NULL,
	-- the planner could scan all of idem_outbox_new instead of the TIDs.
	UPDATE @private@.idem_outbox SET due_at = stored_at + older_than
	WHERE ctid = ANY (spared) AND num_nulls(due_at) = 1;
	RETURN ARRAY(SELECT unnest(messages) EXCEPT SELECT unnest(spared));
END $$;

-- Starts the timer of a queue, and returns its id.  NULL if that message is in use, or none is held.
CREATE OR REPLACE FUNCTION @private@._idem_start_timer(c int, of_key text, of_stream text, of_claim text)
RETURNS uuid LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	timer uuid := (SELECT id FROM @private@._idem_last_held(c, of_key, of_stream, of_claim));
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = timer AND held FOR UPDATE SKIP LOCKED;
	IF NOT FOUND THEN
		RETURN NULL;
	END IF;
	UPDATE @private@.idem_outbox SET due_at = @private@._idem_next_recheck() WHERE id = timer;
	RETURN timer;
END $$;

-- Makes held messages due.  Skipping those in use rules out deadlocks with other deletions.
-- by_age: they go before newer messages, so that a queue moves while a backlog is being held.
CREATE OR REPLACE FUNCTION @private@._idem_unhold(ids uuid[], by_age bool)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox
	SET held = NULL, due_at = least(clock_timestamp(), CASE WHEN by_age THEN stored_at END)
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (ids) AND @private@._idem_is_held(held, due_at, parked)
		FOR UPDATE SKIP LOCKED));
END $$;

-- Wakes the fronts of queues after deletions.  It does not ask whether a queue is
-- still blocked: if two transactions delete a1 and a2 at once, each sees the other's.
--
-- The arrays have an element for each deleted message.  were_leased: by a relay, which will take
-- only the next of each queue, whereas a sweeper takes many.
CREATE OR REPLACE FUNCTION @private@._idem_wake_queues(
	consumers int[], keys text[], streams text[], claims text[], were_leased bool)
RETURNS void LANGUAGE plpgsql @index_order@ SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	deletions int := cardinality(consumers);
	waiting text[];
	ids uuid[];
BEGIN
	IF were_leased THEN
		-- Usually few messages are held, and listing their queues spares most of the lookups.
		waiting := ARRAY(
			SELECT coalesce(ordering_key, stream, message_id::text)
			FROM (SELECT DISTINCT unnest(consumers)) senders(c), LATERAL (
				SELECT * FROM @private@.idem_outbox
				WHERE consumer_id = c AND parked IS NULL AND held AND due_at IS NOT NULL
				ORDER BY due_at DESC LIMIT deletions) m);
		IF waiting = '{}' THEN
			RETURN;
		END IF;
		SELECT array_agg(f.id) INTO ids
		FROM unnest(consumers, keys, streams, claims) deleted(c, key, stream, claim),
			 @private@._idem_first(c, key, stream, claim, 9223372036854775807, true) f
		WHERE f.id IS NOT NULL AND (
			cardinality(waiting) >= deletions OR coalesce(key, stream, claim) IN (SELECT unnest(waiting)));
	ELSE
		SELECT array_agg(m.id) INTO ids
		FROM (SELECT DISTINCT c, key, stream, CASE WHEN key IS NULL AND stream IS NULL THEN claim END AS claim
			  FROM unnest(consumers, keys, streams, claims) deleted(c, key, stream, claim)) q,
			 @private@._idem_queue(q.c, q.key, q.stream, q.claim, CASE WHEN q.key IS NULL THEN 100 ELSE 1 END) m
		WHERE @private@._idem_is_held(m.held, m.due_at, m.parked);
	END IF;
	IF ids IS NOT NULL THEN
		BEGIN
			PERFORM @private@._idem_unhold(ids, were_leased);
		EXCEPTION WHEN serialization_failure THEN
			-- Losing the wake-up only delays a message; losing the deletion repeats one.
			NULL;
		END;
	END IF;
END $$;

-- The messages that are held although they are first, in the queues of the latest timers.
-- It must lock nothing, or it would cause the losses that it looks for.  earliest: the due_at
-- of the first timer, which saves reading the dead index entries before it.
CREATE OR REPLACE FUNCTION @private@._idem_missed_wake_ups(c int, earliest timestamptz)
RETURNS uuid[] LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN ARRAY(
		SELECT f.id
		FROM (SELECT DISTINCT key, stream, CASE WHEN key IS NULL AND stream IS NULL THEN claim END AS claim
			  FROM (SELECT ordering_key, stream, message_id::text FROM @private@.idem_outbox
					WHERE consumer_id = c AND parked IS NULL AND held AND due_at >= earliest AND due_at < 'infinity'
					ORDER BY due_at DESC LIMIT 20) timer(key, stream, claim)) q,
			 @private@._idem_first(c, key, stream, claim, 9223372036854775807, true) f
		WHERE f.id IS NOT NULL);
END $$;

-- Rechecks the queues of up to 100 timers that have run out, and wakes the front of each that is
-- no longer blocked.  A queue that was held in several steps has several timers, and keeps the last:
--
--     a1  parked
--     a2  held, its timer has run out     due_at becomes infinity
--     a3  held until infinity             not even read
--     a4  held, the last                  its timer starts again
CREATE OR REPLACE FUNCTION @private@._idem_wake_overdue(c int)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	earliest timestamptz;
	queue record;
	first @private@.idem_outbox;
	timer uuid;
	to_wake uuid[];
BEGIN
	-- Version 1.3's messages are all woken, and the take holds them again.
	SELECT ARRAY(SELECT id FROM @private@.idem_outbox
				 WHERE consumer_id = c AND parked IS NULL AND held IS NULL AND due_at >= 'infinity'
				 ORDER BY held, due_at LIMIT 100),
		   (SELECT due_at FROM @private@.idem_outbox
			WHERE consumer_id = c AND parked IS NULL AND held AND due_at < 'infinity'
			ORDER BY due_at LIMIT 1)
	INTO to_wake, earliest;
	IF earliest IS NOT NULL THEN
		to_wake := to_wake || @private@._idem_missed_wake_ups(c, earliest);
	END IF;
	IF to_wake = '{}' AND (earliest <= moment) IS NOT TRUE THEN
		RETURN;
	END IF;

	FOR queue IN
		SELECT ordering_key AS key, stream, min(message_id) AS claim, array_agg(id) AS timers
		FROM (SELECT id, ordering_key, stream, message_id::text FROM @private@.idem_outbox
			  WHERE consumer_id = c AND parked IS NULL AND held AND due_at BETWEEN earliest AND moment
			  ORDER BY due_at LIMIT 100 FOR UPDATE SKIP LOCKED) overdue
		GROUP BY ordering_key, stream, coalesce(ordering_key, stream, message_id)
	LOOP
		SELECT * INTO first FROM @private@._idem_front(c, queue.key, queue.stream, queue.claim, 1);
		IF NOT @private@._idem_blocks(first) THEN
			-- A sweeper takes many of a queue at once, unless that has a key.
			to_wake := to_wake || ARRAY(
				SELECT id FROM @private@._idem_front(
					c, queue.key, queue.stream, queue.claim, CASE WHEN queue.key IS NULL THEN 100 ELSE 1 END)
				WHERE held);
		END IF;
		timer := @private@._idem_start_timer(c, queue.key, queue.stream, queue.claim);
		UPDATE @private@.idem_outbox
		SET due_at = CASE WHEN timer IS NULL THEN @private@._idem_next_recheck() ELSE 'infinity' END
		WHERE id = ANY (array_remove(queue.timers, timer));
	END LOOP;

	PERFORM @private@._idem_unhold(to_wake, false);
END $$;

-- Whether idem_unsent_ready() stops at a message.  Its caller would publish an effect instead of
-- performing it, unless that is a runner.  A runner asks with a setting.
CREATE OR REPLACE FUNCTION @private@._idem_is_withheld(headers jsonb) RETURNS bool LANGUAGE sql STABLE
RETURN @private@._idem_is_effect(headers) AND current_setting('idem.effects', true) IS DISTINCT FROM 'on';

-- idem_unsent_ready(): a claim's messages, after those of its stream's earlier positions.
CREATE OR REPLACE FUNCTION @private@._idem_ready(c int, claim text)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
	part text[] := regexp_match(claim COLLATE "C", '^(.+)@([0-9]{1,19})$');
	m @private@.idem_outbox;
	earlier int := 0;
	size bigint;
	bytes bigint := 0;
BEGIN
	IF part IS NOT NULL THEN
		FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, part[1], NULL::text, 101) LOOP
			EXIT WHEN m.stream_position >= part[2]::numeric;
			size := @private@._idem_outgoing_bytes(m.body, m.headers);
			IF @private@._idem_blocks(m) OR earlier = 100 OR bytes > @private@._idem_max_batch_bytes() OR
			   @private@._idem_is_unreadable(size) OR @private@._idem_is_withheld(m.headers) THEN
				RETURN;
			END IF;
			RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
			earlier := earlier + 1;
			bytes := bytes + size;
		END LOOP;
	END IF;

	-- A redelivery retries the claim's own messages, but after a minute it leaves them to
	-- a sweeper that has taken them.  Otherwise one that cannot be published would keep
	-- the incoming message from being acknowledged.  One that a relay has leased stays with the relays.
	FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, NULL::text, claim, NULL::int) LOOP
		EXIT WHEN @private@._idem_is_withheld(m.headers);
		EXIT WHEN m.parked OR (m.leased_until IS NOT NULL AND m.tries IS NOT NULL);
		-- Another handler has renewed try 0, or has reported a time for the next try.
		EXIT WHEN m.leased_until IS NOT NULL AND m.delay IS NULL AND @private@._idem_blocks(m);
		EXIT WHEN @private@._idem_blocks(m) AND m.stored_at <= clock_timestamp() - interval '1 min';
		RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
	END LOOP;
END $$;
