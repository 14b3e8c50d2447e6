--
-- Messages that a handler sends, stored until they are published
--
-- The table is normally empty, so vacuum would truncate it on every visit.  That
-- takes an exclusive lock, which stalls senders and cancels queries on standbys.
CREATE TABLE idem_outbox (
	stored_at	timestamptz NOT NULL,
	id			uuid NOT NULL,
	consumer_id	int4 NOT NULL,
	message_id	idem_id COLLATE "C" NOT NULL,
	destination	text NOT NULL,
	headers		jsonb,
	body		bytea NOT NULL,
	CONSTRAINT idem_outbox_pkey PRIMARY KEY (id)
) USING heap WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
COMMENT ON TABLE idem_outbox IS
'messages stored by idem_send() and not yet deleted by idem_sent(), with the id of the claim that sent them; they never expire';
SELECT pg_catalog.pg_extension_config_dump('idem_outbox', '');

CREATE INDEX idem_outbox_claim ON idem_outbox (message_id, consumer_id, stored_at);

CREATE INDEX idem_outbox_age ON idem_outbox (consumer_id, stored_at);

CREATE FUNCTION idem_send(
	destination text, body bytea, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) IS
'stores an outgoing message under this transaction''s claim, stream position or completed attempt, and returns the id to publish it with after the commit. message_id, consumer: choose among several claims. Errors: 55000 without a claim, 21000 with several, 54000 for a body above 16 MB or headers above 1 MB';
REVOKE ALL ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'the unsent messages stored under a message''s claim, in order, once their commit is durable; publish them before acknowledging, also on a duplicate';
REVOKE ALL ON FUNCTION idem_unsent(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_next(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'locks and returns a consumer''s oldest unsent messages, skipping those that another sweeper has locked and the later ones of the same claim; publish them and call idem_sent() before the commit';
REVOKE ALL ON FUNCTION idem_unsent_next(text, int4, interval) FROM PUBLIC;

CREATE FUNCTION idem_sent(ids uuid[]) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
REVOKE ALL ON FUNCTION idem_sent(uuid[]) FROM PUBLIC;
