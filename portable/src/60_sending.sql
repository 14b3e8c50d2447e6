---- Sending
--
-- The table is normally empty.  Vacuum must not truncate it, because that takes
-- an exclusive lock on every visit.

DO $$
BEGIN
	IF to_regclass('@schema@.idem_outbox') IS NULL THEN
		CREATE TABLE @schema@.idem_outbox (
			stored_at	timestamptz NOT NULL,	-- ascends within a transaction, from its now()
			id			uuid PRIMARY KEY,
			consumer_id	int NOT NULL,
			message_id	text COLLATE "C" NOT NULL,
			destination	text NOT NULL,
			headers		jsonb,
			body		bytea NOT NULL
		) WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
		CREATE INDEX idem_outbox_claim ON @schema@.idem_outbox (message_id, consumer_id, stored_at);
		CREATE INDEX idem_outbox_age ON @schema@.idem_outbox (consumer_id, stored_at);
		COMMENT ON TABLE @schema@.idem_outbox IS 'unsent messages; see idem_send()';
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_outgoing(destination text, body bytea, headers jsonb)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	-- The empty path yields an uncompressed copy.
	header_bytes int := pg_column_size(headers #> ARRAY[]::text[]) - 4;
BEGIN
	IF destination IS NULL OR body IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'destination and body must not be null';
	ELSIF octet_length(destination) NOT BETWEEN 1 AND 1024 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'destination must have 1 to 1024 bytes',
			HINT = 'Name the queue, topic or address to publish to.';
	ELSIF octet_length(body) > 16777216 OR header_bytes > 1048576 THEN
		RAISE program_limit_exceeded USING MESSAGE = 'outgoing message is too large',
			DETAIL = format('Its body has %s bytes and its headers %s; 16777216 and 1048576 are allowed.',
							octet_length(body), coalesce(header_bytes, 0)),
			HINT = 'Store the content elsewhere and send a reference to it.';
	ELSIF jsonb_typeof(headers) <> 'object' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object',
			HINT = 'Pass NULL for no headers.';
	END IF;
END $$;

-- The one claim of this transaction that matches; a NULL argument matches any.
CREATE OR REPLACE FUNCTION @schema@._idem_choose_claim(name text, wanted text, OUT consumer_id int, OUT id text)
LANGUAGE plpgsql AS $$
DECLARE
	c @schema@.idem_consumer;
	matches bigint;
BEGIN
	IF name IS NOT NULL THEN
		c := @schema@._idem_get_consumer(name);
	END IF;
	IF name IS NOT NULL AND wanted IS NOT NULL THEN
		id := CASE WHEN @schema@._idem_holds(c, wanted) THEN wanted END;
	ELSE
		SELECT count(*), min(h.consumer), min(h.id) INTO matches, name, id
		FROM (SELECT DISTINCT l.consumer, l.id FROM @schema@._idem_held_claims() l) h
		WHERE (h.consumer = name) IS NOT FALSE AND (h.id = wanted) IS NOT FALSE
		  AND (@schema@._idem_ledger()).made <= 1000;	-- a longer list is too slow to search
		IF matches > 1 OR (@schema@._idem_ledger()).made > 1000 THEN
			RAISE cardinality_violation USING MESSAGE = 'transaction holds several claims to send under',
				HINT = 'Choose one by passing message_id and consumer.';
		ELSIF matches = 1 THEN
			c := @schema@._idem_get_consumer(name);		-- another role may have claimed it
		END IF;
	END IF;
	IF id IS NULL THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'transaction holds no claim to send under',
			HINT = 'Claim, or complete the attempt, in this transaction first. After a duplicate, call idem_unsent().';
	END IF;
	consumer_id := c.consumer_id;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_send(
	destination text, body bytea, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL)
RETURNS uuid LANGUAGE plpgsql @definer@ AS $$
DECLARE
	-- The time orders the messages, so it must ascend even if the clock does not.
	microseconds bigint := greatest(1000000 * extract(epoch FROM greatest(clock_timestamp(), now())),
									nullif(current_setting('@ledger@_sent', true), '')::bigint + 1);
	-- Version 7: ascending ids are cheap to index, also for the receiver.
	new_id uuid := lpad(to_hex(microseconds / 1000), 12, '0') || '7' || substr(gen_random_uuid()::text, 16);
	wanted text;
	claim record;
BEGIN
	PERFORM @schema@._idem_check_writable('idem_send');
	IF message_id IS NOT NULL THEN
		wanted := @id@;
	END IF;
	claim := @schema@._idem_choose_claim(consumer, wanted);
	PERFORM @schema@._idem_check_outgoing(destination, body, headers);
	INSERT INTO @schema@.idem_outbox (stored_at, id, consumer_id, message_id, destination, headers, body)
	VALUES (to_timestamp(microseconds / 1000000) + microseconds % 1000000 * interval '1 microsecond',
			new_id, claim.consumer_id, claim.id, destination, headers, body);
	PERFORM set_config('@ledger@_sent', microseconds::text, true);
	-- A commit lost after publishing would be repeated with other ids.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	RETURN new_id;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_stored_here(row_xmin xid, stored_at timestamptz) RETURNS bool
LANGUAGE sql RETURN @schema@._idem_written_here(row_xmin, least(stored_at, now()));

-- "+ 0" keeps the planner from idem_outbox_age, here and below.
CREATE OR REPLACE FUNCTION @schema@._idem_unsent(c @schema@.idem_consumer, claim_id text)
RETURNS SETOF @schema@.idem_outbox LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT * FROM @schema@.idem_outbox
	WHERE message_id = claim_id COLLATE "C" AND consumer_id + 0 = c.consumer_id
	  AND NOT @schema@._idem_stored_here(xmin, stored_at)
	ORDER BY stored_at;
END $$;

-- In SQL, because PL/pgSQL refuses an argument and a result column of the same name.
CREATE OR REPLACE FUNCTION @schema@.idem_unsent(
	message_id anycompatible, consumer text, OUT id uuid, OUT destination text, OUT body bytea,
	OUT headers jsonb, OUT message_id text, OUT stored_at timestamptz)
RETURNS SETOF record ROWS 1 LANGUAGE sql @definer@ AS $$
	SELECT u.id, u.destination, u.body, u.headers, u.message_id, u.stored_at
	FROM (SELECT @id@ AS claim_id OFFSET 0) argument,
		 @schema@._idem_unsent(@schema@._idem_get_consumer(consumer), claim_id) u
$$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_next(
	consumer text, how_many int DEFAULT 100, older_than interval DEFAULT '1 min',
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz)
RETURNS SETOF record ROWS 100 LANGUAGE plpgsql @definer@ SET enable_sort = off AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_unsent_next');
	until timestamptz := clock_timestamp();
	skipped text[] := '{}';
	candidate record;
BEGIN
	IF how_many IS NULL OR older_than IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many and older_than must not be null',
			HINT = 'Omit them for the defaults.';
	ELSIF how_many <= 0 OR older_than < '0' THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'how_many must be positive, and older_than must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	until := until - make_interval(secs => extract(epoch FROM least(older_than, '1000 years'))::float8);
	FOR candidate IN SELECT o.id, o.message_id, o.xmin, o.stored_at FROM @schema@.idem_outbox o
					 WHERE o.consumer_id = c.consumer_id AND o.stored_at <= until ORDER BY o.stored_at LOOP
		CONTINUE WHEN candidate.message_id = ANY (skipped) OR
					  @schema@._idem_stored_here(candidate.xmin, candidate.stored_at);
		RETURN QUERY SELECT o.id, o.destination, o.body, o.headers, o.message_id, o.stored_at
		FROM @schema@.idem_outbox o WHERE o.id = candidate.id FOR UPDATE SKIP LOCKED;
		IF FOUND THEN
			how_many := how_many - 1;
			EXIT WHEN how_many = 0;
		ELSE
			-- The claim's later messages must not overtake this one.
			skipped := skipped || candidate.message_id;
		END IF;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_sent(ids uuid[])
RETURNS int LANGUAGE plpgsql @definer@ AS $$
DECLARE
	sent uuid;
	sender int;
	allowed int;
	deleted int := 0;
BEGIN
	PERFORM @schema@._idem_check_writable('idem_sent');
	IF array_ndims(ids) > 1 THEN
		RAISE array_subscript_error USING MESSAGE = 'ids must have one dimension';
	ELSIF ids IS NULL OR array_position(ids, NULL) IS NOT NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'ids must not be null or contain nulls',
			HINT = 'Pass an empty array for no messages.';
	END IF;
	-- Key order keeps overlapping calls from deadlocking.
	FOR sent IN SELECT unnest(ids) ORDER BY 1 LOOP
		DELETE FROM @schema@.idem_outbox WHERE id = sent RETURNING consumer_id INTO sender;
		CONTINUE WHEN NOT FOUND;
		IF sender IS DISTINCT FROM allowed THEN
			PERFORM @schema@._idem_get_consumer(name) FROM @schema@.idem_consumer WHERE consumer_id = sender;
			allowed := sender;
		END IF;
		deleted := deleted + 1;
	END LOOP;
	RETURN deleted;
END $$;

-- Deletes what this transaction stored under a claim.  Messages from an earlier
-- claim of the same key stay: their work has committed.
CREATE OR REPLACE FUNCTION @schema@._idem_discard_unsent(c @schema@.idem_consumer, claim_id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('@ledger@_sent', true) <> '' THEN
		DELETE FROM @schema@.idem_outbox
		WHERE message_id = claim_id COLLATE "C" AND consumer_id + 0 = c.consumer_id
		  AND @schema@._idem_stored_here(xmin, stored_at);
	END IF;
END $$;

-- Deletes what idem_attention lists under a claim; false if nothing.
CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_unsent(c @schema@.idem_consumer, claim_id text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	attention_after interval := (@schema@._idem_settings()).attention_after;
BEGIN
	DELETE FROM @schema@.idem_outbox
	WHERE message_id = claim_id COLLATE "C" AND consumer_id + 0 = c.consumer_id
	  AND clock_timestamp() - stored_at >= attention_after;
	RETURN FOUND;
END $$;
