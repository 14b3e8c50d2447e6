--
-- Claims in the transaction that does the work, and completing them
--
CREATE FUNCTION idem_claim(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'claims a message for a consumer in this transaction, which does the work; recorded as completed, since it commits only with the work. fingerprint: digest of the content, see idem_fingerprint(). max_wait: how long to wait for another open transaction that holds the message (0: not at all; NULL: as long as lock_timeout lets it). Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer with idem_inbox.auto_register = off, 42501 for another owner''s consumer, 25006 when read-only, 40001 under SERIALIZABLE for a record the snapshot cannot see';
REVOKE ALL ON FUNCTION idem_claim(anycompatible, text, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_strict(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_many(
	message_ids anycompatiblearray, consumer text,
	fingerprints bytea[] DEFAULT NULL, max_wait interval DEFAULT NULL,
	OUT message_id text, OUT outcome idem_outcome
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'claims a batch of messages as idem_claim() would each; one row an element, in the order given; an id that comes twice is claimed, then a duplicate. Claims in key order, so that batches of one consumer that overlap do not deadlock while each transaction claims one. fingerprints: one an element, NULL where unknown. max_wait: for the whole call; 0 reports what others hold as busy. Errors: 22004 for a NULL element, naming its position, 2202E for arrays of several dimensions or of different lengths, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) FROM PUBLIC;

CREATE FUNCTION idem_claims(
	OUT message_id text, OUT consumer text, OUT two_phase bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claims() IS
'the claims of this transaction in the order in which they were made; two_phase: by idem_begin()';
REVOKE ALL ON FUNCTION idem_claims() FROM PUBLIC;

CREATE FUNCTION idem_require_claim() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_require_claim() IS
'trigger, row or statement: refuses a write in a transaction that holds no claim of the consumers named as arguments (none: of any consumer), nor has taken over or completed one of their messages; catches work on a second connection. Error: 55000';
REVOKE ALL ON FUNCTION idem_require_claim() FROM PUBLIC;

CREATE FUNCTION idem_release(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'withdraws a one-transaction claim of this transaction, so that the message is processed when redelivered, and counts a failure in idem_failing; false if there is no such claim. Roll back the message''s work to a savepoint first. Errors: as idem_claim()';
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
'completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 for the wrong attempt, otherwise as idem_claim()';
REVOKE ALL ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) FROM PUBLIC;

CREATE FUNCTION idem_finish(result jsonb DEFAULT NULL) RETURNS int4
	AS 'MODULE_PATHNAME', 'idem_complete_claims'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_finish(jsonb) IS
'completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 42501 for a result with a claim of another role''s consumer';
REVOKE ALL ON FUNCTION idem_finish(jsonb) FROM PUBLIC;
