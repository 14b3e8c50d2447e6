---- The order of unsent messages
--
-- The messages of a stream, or else of a claim, form a queue and leave it in order.  A
-- message that is taken or parked blocks those behind it.  A sweeper that meets such a
-- message marks it as held, so that later sweeps do not read it again:
--
--     a1  taken, due again in a minute   blocks a2 and a3
--     a2  held                           deleting a1 wakes it
--     a3  new                            the next sweep holds it too
--     b1  new                            the next sweep takes it
--
-- A wake-up can be lost, for example to a snapshot that predates the hold.  So a held
-- message also has a due_at, when a sweeper looks at it again.  Version 1.3 held a
-- message by setting due_at to infinity instead, which now means only "parked".

-- The first messages of a stream, or of a claim if of_stream is NULL.  how_many: NULL for all.
CREATE OR REPLACE FUNCTION @private@._idem_front(
	c int, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox LANGUAGE plpgsql STABLE @index_order@ AS $$
BEGIN
	IF of_stream IS NOT NULL THEN
		RETURN QUERY SELECT * FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream
		ORDER BY stream_position, stored_at LIMIT how_many;
	ELSE
		-- With "=", idem_outbox_age would have the right order too.  The planner may choose
		-- it while the table is empty, and would then read all of the consumer's messages.
		RETURN QUERY SELECT * FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c
		ORDER BY message_id, stored_at LIMIT how_many;
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_is_held(held bool, due_at timestamptz, parked bool)
RETURNS bool LANGUAGE sql IMMUTABLE
RETURN (held OR due_at = 'infinity' AND parked IS NULL) IS TRUE;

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
RETURN coalesce(octet_length(body), 0) + @private@._idem_json_bytes(headers);

-- Makes held messages due.  Skipping those in use rules out deadlocks with other deletions.
CREATE OR REPLACE FUNCTION @private@._idem_unhold(ids uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox SET held = NULL, due_at = clock_timestamp()
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (ids) AND @private@._idem_is_held(held, due_at, parked)
		FOR UPDATE SKIP LOCKED));
END $$;

-- Wakes the front of a queue after a deletion.  It does not ask whether the queue is
-- still blocked: if two transactions delete a1 and a2 at once, each sees the other's.
CREATE OR REPLACE FUNCTION @private@._idem_wake(c int, of_stream text, of_claim text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	ids uuid[] := ARRAY(SELECT id FROM @private@._idem_front(c, of_stream, of_claim, 100)
						WHERE @private@._idem_is_held(held, due_at, parked));
BEGIN
	IF cardinality(ids) > 0 THEN
		BEGIN
			PERFORM @private@._idem_unhold(ids);
		EXCEPTION WHEN serialization_failure THEN
			-- Losing the wake-up only delays a message; losing the deletion repeats one.
			NULL;
		END;
	END IF;
END $$;

-- Wakes up to 100 messages that have been held long enough, and as many that version 1.3
-- held.  The limit keeps a long queue behind a parked message from being rewritten for ever.
CREATE OR REPLACE FUNCTION @private@._idem_wake_overdue(c int)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	ids uuid[];
BEGIN
	ids := ARRAY(SELECT id FROM @private@.idem_outbox
				 WHERE consumer_id = c AND parked IS NULL AND held AND due_at <= moment
				 ORDER BY due_at LIMIT 100);
	ids := ids || ARRAY(SELECT id FROM @private@.idem_outbox
						WHERE consumer_id = c AND parked IS NULL AND held IS NULL
						  AND due_at >= 'infinity'
						ORDER BY held, due_at LIMIT 100);
	IF cardinality(ids) > 0 THEN
		PERFORM @private@._idem_unhold(ids);
	END IF;
END $$;

-- idem_unsent_ready(): a claim's messages, after those of its stream's earlier positions.
CREATE OR REPLACE FUNCTION @private@._idem_ready(c int, claim text)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
	part text[] := regexp_match(claim COLLATE "C", '^(.+)@([0-9]{1,19})$');
	m @private@.idem_outbox;
	earlier int := 0;
	bytes bigint := 0;
BEGIN
	IF part IS NOT NULL THEN
		FOR m IN SELECT * FROM @private@._idem_front(c, part[1], NULL::text, 101) LOOP
			EXIT WHEN m.stream_position >= part[2]::numeric;
			IF @private@._idem_blocks(m) OR earlier = 100 OR bytes > 16777216 THEN
				RETURN;
			END IF;
			RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
			earlier := earlier + 1;
			bytes := bytes + @private@._idem_outgoing_bytes(m.body, m.headers);
		END LOOP;
	END IF;

	-- A redelivery retries the claim's own messages, but after a minute it leaves them to
	-- a sweeper that has taken them.  Otherwise one that cannot be published would keep
	-- the incoming message from being acknowledged.
	FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, claim, NULL::int) LOOP
		EXIT WHEN m.parked;
		EXIT WHEN @private@._idem_blocks(m) AND m.stored_at <= clock_timestamp() - interval '1 min';
		RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
	END LOOP;
END $$;
