--
-- Completing and releasing one-transaction claims
--

-- An overload of idem_complete would make its name ambiguous in GRANT, so the
-- message id gets a default instead.
CREATE TYPE idem_omitted AS ENUM ();
COMMENT ON TYPE idem_omitted IS
'internal: distinguishes an omitted argument from an explicit NULL';

CREATE OR REPLACE FUNCTION idem_complete(
	message_id anycompatible DEFAULT NULL::idem_omitted, consumer text DEFAULT NULL,
	result jsonb DEFAULT NULL, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 for the wrong attempt, 54000 for one result with more than 1000 claims, otherwise as idem_claim()';

COMMENT ON FUNCTION idem_finish(jsonb) IS
'completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 54000 for a result with more than 1000 claims, 42501 for a result with a claim of another role''s consumer';

COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'whether a completed record of the message is committed; a cheap filter before idem_claim(), never a replacement for it. Waits up to 1 s for that commit to become durable, and returns false if it does not. Writes no rows; works on a hot standby';

CREATE FUNCTION idem_release(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'withdraws a one-transaction claim of this transaction, so that the message is processed when redelivered, and counts a failure in idem_failing; false if there is no such claim. Roll back the message''s work to a savepoint first. Errors: as idem_claim()';

CREATE FUNCTION idem_fingerprint(payload json) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_json'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(json) IS
'the fingerprint of the payload converted to jsonb';

REVOKE ALL ON FUNCTION idem_release(anycompatible, text), idem_fingerprint(json)
FROM PUBLIC;

