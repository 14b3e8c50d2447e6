--
-- Ordered streams: one row per stream and consumer
--
-- The columns that change are adjacent, which keeps an update's WAL record
-- short.  The fillfactor leaves room for HOT updates.
CREATE TABLE idem_stream (
	stream_position	int8 NOT NULL,
	updated_at		timestamptz NOT NULL,
	consumer_id		int4 NOT NULL,
	stream			text COLLATE "C" NOT NULL,
	CONSTRAINT idem_stream_pkey PRIMARY KEY (consumer_id, stream)
) USING heap WITH (fillfactor = 70);
COMMENT ON TABLE idem_stream IS
'the last claimed position of each stream and consumer; read the view idem_streams';
SELECT pg_catalog.pg_extension_config_dump('idem_stream', '');

CREATE VIEW idem_streams AS
	SELECT s.stream, c.name AS consumer, s.stream_position, s.updated_at
	FROM idem_stream s
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id;
COMMENT ON VIEW idem_streams IS
'the last claimed position of each stream and consumer, and when it last changed';
GRANT SELECT ON idem_streams TO pg_monitor;

CREATE FUNCTION idem_claim_position(
	stream text, stream_position int8, consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_position(text, int8, text, int8, interval) IS
'advanced: claims a position of an ordered stream in the transaction that does the work: claimed above the stored position, otherwise duplicate. after: the position that the caller saw before this one; out_of_order unless the stream has reached it. Without it, a stream begins at 0 and has no gaps. max_wait and errors: as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_position(text, int8, text, int8, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_position_strict(
	stream text, stream_position int8, consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) IS
'advanced: idem_claim_position() for pipelines: returns claimed or raises an error. Errors: ID001 duplicate (acknowledge), ID002 busy, ID006 out of order (retry later), 55000 instead of ID001 if this transaction has moved the stream (redeliver)';
REVOKE ALL ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_positions(
	stream text, stream_positions int8[], consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL,
	OUT stream_position int8, OUT outcome idem_outcome
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) IS
'advanced: claims strictly ascending positions of one stream with a single write, and returns the outcome of each. after: the position before the first. Errors: 22023 if they do not ascend, 2202E for a multidimensional array, otherwise as idem_claim_position()';
REVOKE ALL ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) FROM PUBLIC;

CREATE FUNCTION idem_dead_position(
	stream text, stream_position int8, consumer text,
	reason text, payload jsonb DEFAULT NULL, after int8 DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) IS
'advanced: dead-letters a position that always fails. claimed: the stream moves past it, and idem_attention lists it as stream@position; duplicate, out_of_order: nothing changes. Errors: 22004 without a reason, otherwise as idem_claim_position()';
REVOKE ALL ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) FROM PUBLIC;

CREATE FUNCTION idem_position(stream text, consumer text) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_position(text, text) IS
'advanced: the last claimed position of a stream, or NULL; resume reading after it. Works on a hot standby';
REVOKE ALL ON FUNCTION idem_position(text, text) FROM PUBLIC;

CREATE FUNCTION idem_import_position(stream text, stream_position int8, consumer text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_import_position(text, int8, text) IS
'advanced: for a migration, marks this position and all earlier ones as processed, without a claim. False if the stream has already reached it; never moves a stream back';
REVOKE ALL ON FUNCTION idem_import_position(text, int8, text) FROM PUBLIC;

CREATE FUNCTION idem_rewind(stream text, stream_position int8, consumer text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_rewind(text, int8, text) IS
'advanced: for operators, lets this position and all later ones be claimed again; 0 removes the stream. False if the stream has not reached the position. Recorded in idem_resolution';
REVOKE ALL ON FUNCTION idem_rewind(text, int8, text) FROM PUBLIC;
