--
-- Claims in the transaction that does the work, and completing them
--
CREATE FUNCTION idem_claim(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'core: claims a message for a consumer in the transaction that does the work; do that work only if the outcome is claimed. fingerprint: see idem_fingerprint(). max_wait: how long to wait for another transaction that holds the message. Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer if auto_register is off, 42501 for another owner''s consumer, 25006 when read-only, 40001 if the transaction must be retried';
REVOKE ALL ON FUNCTION idem_claim(anycompatible, text, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_strict(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'advanced: claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_many(
	message_ids anycompatiblearray, consumer text,
	fingerprints bytea[] DEFAULT NULL, max_wait interval DEFAULT NULL,
	OUT message_id text, OUT outcome idem_outcome
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'advanced: claims a batch as idem_claim() would, and returns a row for each element, in the order given. It locks in key order, so overlapping batches of one consumer do not deadlock. max_wait covers the whole call. Errors: 22004 for a NULL id, 2202E for multidimensional arrays or different lengths, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) FROM PUBLIC;

CREATE FUNCTION idem_claims(
	OUT message_id text, OUT consumer text, OUT two_phase bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claims() IS
'advanced: the claims of this transaction in the order in which they were made; two_phase: by idem_begin()';
REVOKE ALL ON FUNCTION idem_claims() FROM PUBLIC;

CREATE FUNCTION idem_require_claim() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_require_claim() IS
'advanced: a row or statement trigger that refuses a write in a transaction that holds no claim of the consumers named as arguments (none: of any consumer), nor has taken over or completed one of their messages; catches work on a second connection. Error: 55000';
REVOKE ALL ON FUNCTION idem_require_claim() FROM PUBLIC;

CREATE FUNCTION idem_release(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'advanced: withdraws a claim of this transaction, so that the message is processed when redelivered; false if there is no such claim. Roll its work back to a savepoint first';
REVOKE ALL ON FUNCTION idem_release(anycompatible, text) FROM PUBLIC;

-- An overload of idem_complete would make its name ambiguous in GRANT, so the
-- message id has a default instead.
CREATE TYPE idem_omitted AS ENUM ();
COMMENT ON TYPE idem_omitted IS
'internal: distinguishes an omitted argument from an explicit NULL';

CREATE FUNCTION idem_complete(
	message_id anycompatible DEFAULT NULL::idem_omitted, consumer text DEFAULT NULL,
	result jsonb DEFAULT NULL, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'core: completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: the first. Errors: P0002 without the claim or the two-phase record, 55000 for the wrong attempt, otherwise as idem_claim()';
REVOKE ALL ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) FROM PUBLIC;

CREATE FUNCTION idem_finish(result jsonb DEFAULT NULL) RETURNS int4
	AS 'MODULE_PATHNAME', 'idem_complete_claims'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_finish(jsonb) IS
'advanced: completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 42501 for a result with a claim of another role''s consumer';
REVOKE ALL ON FUNCTION idem_finish(jsonb) FROM PUBLIC;
