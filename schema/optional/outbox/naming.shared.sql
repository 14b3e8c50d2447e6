---- Storing a message that has the property id_name

-- A named message's id depends on nothing that a failover or a restore can lose.  Receivers
-- remember such ids across our updates, so the formula must never change.
CREATE OR REPLACE FUNCTION @private@._idem_named_id(consumer text, claim text, destination text, id_name text)
RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
	nul CONSTANT bytea := decode('00', 'hex');
	hash bytea := substr(sha256(convert_to(consumer, 'UTF8') || nul || convert_to(claim, 'UTF8') || nul ||
								convert_to(destination, 'UTF8') || nul || convert_to(id_name, 'UTF8')), 1, 16);
BEGIN
	-- Version 8, by which a client can tell that the inbox has understood the name.
	hash := set_byte(hash, 6, (get_byte(hash, 6) & 15) | 128);
	hash := set_byte(hash, 8, (get_byte(hash, 8) & 63) | 128);
	RETURN encode(hash, 'hex')::uuid;
END $$;

-- Stores the message, and returns its id.
--
-- claim: NULL for idem_enqueue().
-- is_position: the claim is "stream@position".
CREATE OR REPLACE FUNCTION @private@._idem_store_named(
	c int, consumer text, moment timestamptz, claim text, is_position bool,
	destination text, body bytea, headers jsonb)
RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
	header CONSTANT text := @private@._idem_properties_header();
	properties jsonb := headers -> header;
	id_name text := properties ->> 'id_name';
	key text := properties ->> 'ordering_key';
	new_id uuid;
	place bigint;
	due timestamptz;
	part text[];
BEGIN
	IF claim IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = 'id_name needs a claim',
			DETAIL = 'The id is derived from the incoming message, and idem_enqueue() has none.',
			HINT = 'Claim the command''s own id, and send with idem_send().';
	ELSIF jsonb_typeof(properties -> 'id_name') <> 'string' OR octet_length(id_name) NOT BETWEEN 1 AND 1024 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'id_name must be a string of 1 to 1024 bytes',
			HINT = 'Cast a number to text, and shorten a long name with idem_short_id().';
	ELSIF key IS NOT NULL THEN
		IF jsonb_typeof(properties -> 'ordering_key') <> 'string' OR octet_length(key) NOT BETWEEN 1 AND 1024 THEN
			RAISE invalid_parameter_value USING MESSAGE = 'ordering_key must be a string of 1 to 1024 bytes',
				HINT = 'Cast a number to text, and shorten a long key with idem_short_id().';
		END IF;
		place := @private@._idem_next_place(moment, NULL::bigint);
		due := moment;
	ELSIF is_position THEN
		part := regexp_match(claim COLLATE "C", '^(.+)@([0-9]+)$');
	END IF;
	new_id := @private@._idem_named_id(consumer, claim, destination, id_name);

	-- The name is not stored, or a receiver that forwards its headers would inherit it.
	-- Unlike a query for the id, ON CONFLICT does not make SERIALIZABLE senders conflict.
	INSERT INTO @private@.idem_outbox (
		stored_at, id, consumer_id, message_id, destination, headers, body,
		stream, stream_position, ordering_key, place, due_at)
	VALUES (moment, new_id, c, claim, destination, headers #- ARRAY[header, 'id_name'], body,
			part[1], part[2]::bigint, key, place, due)
	ON CONFLICT (id) DO NOTHING;

	-- Keeping the first copy would drop a correction, and replacing it would race with a relay.
	IF NOT FOUND THEN
		RAISE unique_violation USING
			MESSAGE = format('a message named "%s" for destination "%s" is still unsent', id_name, destination),
			DETAIL = format('Consumer "%s" stored it under the claim "%s", with the id %s.', consumer, claim, new_id),
			HINT = 'Give each message to one destination its own id_name. '
				'If the incoming message is being processed again, retry once the first copy has been sent.';
	END IF;
	RETURN new_id;
END $$;
