--
-- What dumps and publishers of versions 1.0 and 1.1 refer to
--
CREATE SEQUENCE idem_departures;
COMMENT ON SEQUENCE idem_departures IS
'unused; dumps of older versions set it';
SELECT pg_catalog.pg_extension_config_dump('idem_departures', '');

CREATE TABLE idem_generation_1 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_1_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_generation_1 IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_generation_1', '');
CREATE INDEX idem_generation_1_unfinished ON idem_generation_1
	(consumer_id, received_at) WHERE completed_at IS NULL;

CREATE TABLE idem_generation_2 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_2_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_generation_2 IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_generation_2', '');
CREATE INDEX idem_generation_2_unfinished ON idem_generation_2
	(consumer_id, received_at) WHERE completed_at IS NULL;

CREATE TABLE idem_generation_3 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_3_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_generation_3 IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_generation_3', '');
CREATE INDEX idem_generation_3_unfinished ON idem_generation_3
	(consumer_id, received_at) WHERE completed_at IS NULL;

CREATE TABLE idem_kept (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_kept_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_kept IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_kept', '');

CREATE FUNCTION idem_text_handler(internal) RETURNS index_am_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_text_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
REVOKE ALL ON FUNCTION idem_text_handler(internal) FROM PUBLIC;

CREATE FUNCTION idem_filter_handler(internal) RETURNS index_am_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_filter_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
REVOKE ALL ON FUNCTION idem_filter_handler(internal) FROM PUBLIC;
