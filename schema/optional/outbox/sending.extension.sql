--
-- Storing outgoing messages
--
CREATE FUNCTION idem_send(
	destination text, body bytea, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) IS
'core: stores an outgoing message under this transaction''s claim, stream position or completed attempt, and returns the id to publish it with after the commit. message_id, consumer: choose among several claims. Errors: 55000 without a claim, 21000 with several, 23505 if a message with the same id_name is unsent, 54000 for a body above 16 MB or headers above 1 MB';
REVOKE ALL ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_send_text(
	destination text, body text, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) IS
'advanced: as idem_send(), with a body that is stored in UTF-8';
REVOKE ALL ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_enqueue(
	sender text, destination text, body bytea, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) IS
'advanced: stores an outgoing message without a claim, and returns its id; those with the same ordering_key leave in order';
REVOKE ALL ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) FROM PUBLIC;

CREATE FUNCTION idem_enqueue_text(
	sender text, destination text, body text, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) IS
'advanced: as idem_enqueue(), with a body that is stored in UTF-8';
REVOKE ALL ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) FROM PUBLIC;
