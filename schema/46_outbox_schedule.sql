--
-- Failures of outgoing messages; see schema/shared
--
-- These columns are NULL in a new message, so that they cost it nothing.
ALTER TABLE idem_outbox
	ALTER body DROP NOT NULL,
	ADD COLUMN stream text COLLATE "C",
	ADD COLUMN stream_position int8,
	ADD COLUMN due_at timestamptz,
	ADD COLUMN retry_until timestamptz,
	ADD COLUMN delay interval,
	ADD COLUMN failures int4,
	ADD COLUMN taken bool,
	ADD COLUMN parked bool,
	ADD COLUMN error text,
	ADD COLUMN held bool,
	ADD COLUMN cause text;
COMMENT ON COLUMN idem_outbox.due_at IS
'NULL until the message is first taken; infinity if it is parked';
COMMENT ON COLUMN idem_outbox.held IS 'it waits for an earlier message of its claim or stream';
COMMENT ON COLUMN idem_outbox.taken IS 'its latest try was counted, and no error has been reported for it';

-- NULLS FIRST gives it an order that idem_outbox_age cannot provide.
CREATE INDEX idem_outbox_new ON idem_outbox (consumer_id, stored_at NULLS FIRST) WHERE due_at IS NULL;

CREATE INDEX idem_outbox_next ON idem_outbox (consumer_id, held, due_at)
	WHERE due_at IS NOT NULL AND parked IS NULL;

CREATE INDEX idem_outbox_stream ON idem_outbox (consumer_id, stream, stream_position, stored_at) WHERE stream IS NOT NULL;

CREATE FUNCTION idem_send_text(
	destination text, body text, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) IS
'as idem_send(), with a body that is stored in UTF-8';
REVOKE ALL ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_ready(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'as idem_unsent(), up to the first message that is parked or left to a sweeper; for a stream position, the unsent messages of earlier positions come first';
REVOKE ALL ON FUNCTION idem_unsent_ready(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_take(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes int8 DEFAULT 16777216,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz, OUT failures int4, OUT stream text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'takes a consumer''s due messages in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
REVOKE ALL ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) FROM PUBLIC;

CREATE FUNCTION idem_unsent_fail(id uuid, reason text, retry bool DEFAULT true) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'records why a message could not be published, and parks it if retry is false; false if the id is unknown';
REVOKE ALL ON FUNCTION idem_unsent_fail(uuid, text, bool) FROM PUBLIC;
