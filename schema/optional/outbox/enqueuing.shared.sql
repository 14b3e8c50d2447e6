---- Storing a message that only a relay publishes: one with an ordering key, or without a claim

-- The header that holds an outgoing message's properties.
CREATE OR REPLACE FUNCTION @private@._idem_properties_header() RETURNS text
LANGUAGE sql IMMUTABLE RETURN chr(36) || 'idem_send';

-- Only a message for an effect has an idempotency key.  idem_outbox_route indexes this.
CREATE OR REPLACE FUNCTION @private@._idem_is_effect(headers jsonb) RETURNS bool
LANGUAGE sql IMMUTABLE
RETURN (jsonb_typeof(headers -> @private@._idem_properties_header() -> 'idempotency_key') = 'string') IS TRUE;

-- A time in microseconds, raised above previous and the transaction's other places.
CREATE OR REPLACE FUNCTION @private@._idem_next_place(moment timestamptz, previous bigint)
RETURNS bigint LANGUAGE sql
RETURN set_config('idem.last_place', greatest(
	(1000000 * extract(epoch FROM moment))::bigint, previous + 1,
	nullif(current_setting('idem.last_place', true), '')::bigint + 1)::text, true)::bigint;

-- claim: NULL for idem_enqueue().  key: NULL to use the one in the headers, if there is any.
CREATE OR REPLACE FUNCTION @private@._idem_enqueue(
	c int, new_id uuid, moment timestamptz, claim text,
	destination text, body bytea, headers jsonb, key text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	header CONSTANT text := @private@._idem_properties_header();
	properties jsonb := coalesce(headers -> header, '{}');
	place bigint;
BEGIN
	IF jsonb_typeof(properties) <> 'object' OR
	   jsonb_typeof(properties -> 'ordering_key') NOT IN ('string', 'null') THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('header "%s" must be an object, and its ordering_key a string', header),
			HINT = 'Cast a numeric key to text.';
	ELSIF key IS NULL THEN
		key := properties ->> 'ordering_key';
	ELSE
		properties := jsonb_set(properties, '{ordering_key}', to_jsonb(key));
		headers := jsonb_set(coalesce(headers, '{}'), ARRAY[header], properties);
	END IF;
	IF octet_length(key) NOT BETWEEN 1 AND 1024 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'ordering key must have 1 to 1024 bytes',
			DETAIL = format('It has %s bytes.', octet_length(key)),
			HINT = 'Pass NULL for no key, or shorten it with idem_short_id().';
	END IF;

	IF key IS NOT NULL THEN
		place := @private@._idem_next_place(moment, NULL::bigint);
	END IF;
	INSERT INTO @private@.idem_outbox (
		stored_at, id, consumer_id, message_id, destination, headers, body, ordering_key, place, due_at)
	VALUES (moment, new_id, c, coalesce(claim, new_id::text), destination, headers, body, key, place, moment);
END $$;

-- Puts a keyed message last at the commit, when its transaction holds all of its row locks:
--
--     A: send "paid" (place 1)                               UPDATE order 7   COMMIT (place 3)
--     B:        send "packed" (place 2)   UPDATE order 7   COMMIT
--
-- Most messages are still last by then, and need no update.  Places come from the clock, because
-- logical replication would not carry a sequence.  The key's last place covers a clock that
-- steps back, but reading it would make SERIALIZABLE senders conflict.
CREATE OR REPLACE FUNCTION @private@._idem_assign_place() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ @index_order@ AS $$
DECLARE
	isolation text := current_setting('transaction_isolation');
	previous bigint;
	assigned bigint;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @refuse_foreign_triggers@;
	IF isolation <> 'serializable' THEN
		SELECT place INTO previous FROM @private@.idem_outbox
		WHERE consumer_id = NEW.consumer_id AND ordering_key = NEW.ordering_key
		  AND place >= NEW.place AND id <> NEW.id
		ORDER BY place DESC LIMIT 1;
		-- At other levels, the snapshot could be too old to show a later message.
		IF NOT FOUND AND isolation = 'read committed' THEN
			RETURN NULL;
		END IF;
	END IF;
	assigned := @private@._idem_next_place(clock_timestamp(), previous);

	-- Unlike an index, the TID takes no predicate lock.  It is stale if the row has changed.
	UPDATE @private@.idem_outbox SET place = assigned WHERE ctid = NEW.ctid;
	IF NOT FOUND THEN
		UPDATE @private@.idem_outbox SET place = assigned WHERE id = NEW.id AND place = NEW.place;
	END IF;
	RETURN NULL;
END $$;

-- It fires only for the place that _idem_enqueue() has just given, so a restored row keeps its own.
DO $$
DECLARE
	outbox regclass := format('%s.idem_outbox', @home@);
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = outbox AND tgname = 'idem_assign_place') THEN
		EXECUTE format($trigger$
			CREATE CONSTRAINT TRIGGER idem_assign_place AFTER INSERT ON %s
			INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.place::text = current_setting('idem.last_place', true))
			EXECUTE FUNCTION @private@._idem_assign_place()$trigger$, outbox);
	END IF;
END $$;
