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
	-- Version 1.3 added these; see the shared SQL.  They are NULL in a new message.
	IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '@schema@.idem_outbox'::regclass AND attname = 'retry_until') THEN
		ALTER TABLE @schema@.idem_outbox ALTER body DROP NOT NULL,
			ADD stream text COLLATE "C", ADD stream_position bigint, ADD due_at timestamptz, ADD retry_until timestamptz,
			ADD delay interval, ADD failures int, ADD taken bool, ADD parked bool, ADD error text;
		CREATE INDEX idem_outbox_new ON @schema@.idem_outbox (consumer_id, stored_at NULLS FIRST) WHERE due_at IS NULL;
		CREATE INDEX idem_outbox_stream ON @schema@.idem_outbox (consumer_id, stream, stream_position, stored_at)
			WHERE stream IS NOT NULL;
	END IF;
	-- And version 1.4 these.
	IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '@schema@.idem_outbox'::regclass AND attname = 'held') THEN
		ALTER TABLE @schema@.idem_outbox ADD held bool, ADD cause text;
		DROP INDEX IF EXISTS @schema@.idem_outbox_due;
		CREATE INDEX idem_outbox_next ON @schema@.idem_outbox (consumer_id, held, due_at)
			WHERE due_at IS NOT NULL AND parked IS NULL;
	END IF;
	-- And version 1.6 these, which schema/optional/outbox/table.extension.sql describes.
	IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '@schema@.idem_outbox'::regclass AND attname = 'leased_until') THEN
		ALTER TABLE @schema@.idem_outbox
			ADD ordering_key text COLLATE "C", ADD place bigint, ADD leased_until timestamptz, ADD tries int;
		ALTER INDEX @schema@.idem_outbox_pkey SET (fillfactor = 45);
		ALTER INDEX @schema@.idem_outbox_claim SET (fillfactor = 45);
		ALTER INDEX @schema@.idem_outbox_age SET (fillfactor = 45);
		CREATE INDEX idem_outbox_ordered ON @schema@.idem_outbox (consumer_id, ordering_key, place)
			WHERE ordering_key IS NOT NULL;
		CREATE INDEX idem_outbox_route ON @schema@.idem_outbox (
			consumer_id,
			((jsonb_typeof(headers -> (chr(36) || 'idem_send') -> 'idempotency_key') = 'string') IS TRUE),
			destination COLLATE "C", due_at, stored_at) WHERE held IS NULL AND parked IS NULL;
	END IF;
	-- And version 1.10 this.
	IF to_regclass('@schema@.idem_outbox_effect') IS NULL THEN
		CREATE INDEX idem_outbox_effect ON @schema@.idem_outbox
			(hashtext(headers #>> ARRAY[chr(36) || 'idem_send', 'idempotency_key']))
			WHERE headers #>> ARRAY[chr(36) || 'idem_send', 'idempotency_key'] IS NOT NULL;
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_content(what text, body bytea, headers jsonb)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	-- The empty path yields an uncompressed copy.
	header_bytes int := pg_column_size(headers #> ARRAY[]::text[]) - 4;
BEGIN
	IF octet_length(body) > @schema@._idem_max_body_bytes() OR header_bytes > @schema@._idem_max_headers_bytes() THEN
		RAISE program_limit_exceeded USING MESSAGE = what || ' is too large',
			DETAIL = format('Its body has %s bytes and its headers %s; %s and %s are allowed.',
							coalesce(octet_length(body), 0), coalesce(header_bytes, 0),
							@schema@._idem_max_body_bytes(), @schema@._idem_max_headers_bytes()),
			HINT = 'Store the content elsewhere and pass a reference to it.';
	ELSIF jsonb_typeof(headers) <> 'object' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'headers must be a JSON object',
			HINT = 'Pass NULL for no headers.';
	ELSIF header_bytes > 1024 THEN
		PERFORM @schema@._idem_check_printable('headers', headers);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_outgoing(destination text, body bytea, headers jsonb)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	IF destination IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'destination must not be null';
	ELSIF octet_length(destination) NOT BETWEEN 1 AND 1024 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'destination must have 1 to 1024 bytes',
			HINT = 'Name the queue, topic or address to publish to.';
	END IF;
	ignored := @schema@._idem_check_content('outgoing message', body, headers);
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
			HINT = 'Claim, or complete the attempt, in this transaction first. After a duplicate, call idem_unsent_ready().';
	END IF;
	consumer_id := c.consumer_id;
END $$;

-- claim: NULL for idem_enqueue().
CREATE OR REPLACE FUNCTION @schema@._idem_store_outgoing(
	c int, claim text, destination text, body bytea, headers jsonb, key text)
RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
	-- The time orders the messages, so it must ascend even if the clock does not.
	microseconds bigint := greatest(1000000 * extract(epoch FROM greatest(clock_timestamp(), now())),
									nullif(current_setting('@ledger@_sent', true), '')::bigint + 1);
	moment timestamptz := to_timestamp(microseconds / 1000000) + microseconds % 1000000 * interval '1 microsecond';
	-- Version 7: ascending ids are cheap to index, also for the receiver.
	new_id uuid := lpad(to_hex(microseconds / 1000), 12, '0') || '7' || substr(gen_random_uuid()::text, 16);
	part text[];
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @schema@._idem_check_outgoing(destination, body, headers);
	IF headers -> @schema@._idem_properties_header() ->> 'id_name' IS NOT NULL THEN
		new_id := @schema@._idem_store_named(
			c, (SELECT name FROM @schema@.idem_consumer WHERE consumer_id = c), moment, claim,
			(@schema@._idem_ledger()).positions > 0 AND NOT EXISTS (
				SELECT FROM @schema@.idem_record r WHERE (r.consumer_id, r.message_id) = (c, claim)),
			destination, body, headers);
	ELSIF claim IS NULL OR headers -> @schema@._idem_properties_header() ->> 'ordering_key' IS NOT NULL THEN
		ignored := @schema@._idem_enqueue(c, new_id, moment, claim, destination, body, headers, key);
	ELSE
		-- A claim without a record is a stream position.
		IF (@schema@._idem_ledger()).positions > 0 THEN
			part := regexp_match(claim COLLATE "C", '^(.+)@([0-9]+)$') WHERE NOT EXISTS (
				SELECT FROM @schema@.idem_record r WHERE (r.consumer_id, r.message_id) = (c, claim));
		END IF;
		INSERT INTO @schema@.idem_outbox (stored_at, id, consumer_id, message_id, destination, headers, body, stream, stream_position)
		VALUES (moment, new_id, c, claim, destination, headers, body, part[1], part[2]::bigint);
	END IF;
	ignored := set_config('@ledger@_sent', microseconds::text, true);
	-- A commit lost after publishing would be repeated with other ids.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	RETURN new_id;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_send(destination text, body bytea, headers jsonb, wanted text, consumer text)
RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
	claim record;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @schema@._idem_check_writable('idem_send');
	claim := @schema@._idem_choose_claim(consumer, wanted);
	RETURN @schema@._idem_store_outgoing(claim.consumer_id, claim.id, destination, body, headers, NULL::text);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_enqueue(
	sender text, destination text, body bytea, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL)
RETURNS uuid LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(sender, 'idem_enqueue');
BEGIN
	-- This writes no record, whose trigger would otherwise do that.
	IF @schema@._idem_has_citus() THEN
		PERFORM @schema@._idem_join_citus();
	END IF;
	IF c.consumer_id IS NULL THEN
		c := @schema@._idem_add_consumer(sender, true);
	END IF;
	RETURN @schema@._idem_store_outgoing(
		c.consumer_id, NULL::text, destination COLLATE "C", body, headers, ordering_key);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_enqueue_text(
	sender text, destination text, body text, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL)
RETURNS uuid LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@.idem_enqueue(sender, destination, convert_to(body, 'UTF8'), headers, ordering_key);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_send(
	destination text, body bytea, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL)
RETURNS uuid LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_send(destination, body, headers, CASE WHEN message_id IS NOT NULL THEN @id@ END, consumer);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_send_text(
	destination text, body text, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL)
RETURNS uuid LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_send(destination, convert_to(body, 'UTF8'), headers, CASE WHEN message_id IS NOT NULL THEN @id@ END, consumer);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_stored_here(row_xmin xid, stored_at timestamptz) RETURNS bool
LANGUAGE sql RETURN @schema@._idem_written_here(row_xmin, least(stored_at, now()));

-- "+ 0" keeps the planner from idem_outbox_age.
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
