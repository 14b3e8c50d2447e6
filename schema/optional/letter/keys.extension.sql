--
-- Order per key; schema/optional/letter/keys.shared.sql explains it
--
CREATE TABLE idem_wakeup (
	noted_at		timestamptz NOT NULL,
	place			int8 NOT NULL,
	id				uuid NOT NULL,
	consumer_id		int4 NOT NULL,
	vacant			bool NOT NULL,
	key				text COLLATE "C",
	CONSTRAINT idem_wakeup_pkey PRIMARY KEY (consumer_id, vacant, noted_at, id)
) USING heap;
COMMENT ON TABLE idem_wakeup IS 'keys whose lines have changed; taking letters consumes these notes';
COMMENT ON COLUMN idem_wakeup.vacant IS 'the line is vacant up to the place; otherwise a letter has joined it there';
COMMENT ON COLUMN idem_wakeup.key IS 'NULL for all keys of the consumer';
SELECT pg_catalog.pg_extension_config_dump('idem_wakeup', '');

CREATE FUNCTION idem_claim_in_order(
	message_id anycompatible, consumer text, key text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) IS
'advanced: as idem_claim(), but out_of_order instead of claimed while the key has an open letter; then call idem_receive() and idem_set_key(). Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
REVOKE ALL ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_set_key(message_id anycompatible, consumer text, key text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_set_key(anycompatible, text, text) IS
'advanced: in the transaction of idem_receive() or idem_fail(): puts the letter last in its key''s line, unless it has a place; false if no letter is open. Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
REVOKE ALL ON FUNCTION idem_set_key(anycompatible, text, text) FROM PUBLIC;
