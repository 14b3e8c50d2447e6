--
-- Reading, importing and forgetting records
--
CREATE FUNCTION idem_seen(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'whether a completed record of the message is committed; a cheap filter before idem_claim(), never a replacement for it. Waits up to 1 s for that commit to become durable, and returns false if it does not. Writes no rows; works on a hot standby';
REVOKE ALL ON FUNCTION idem_seen(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_status(
	message_id anycompatible, consumer text,
	OUT state text, OUT received_at timestamptz, OUT completed_at timestamptz,
	OUT attempt int4, OUT lease_until timestamptz, OUT fingerprint bytea,
	OUT result jsonb
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'the record of a message as one row, no row without a record: state completed, in_progress or needs_reconciliation, times, attempt (NULL: it has no number), lease and the stored result; or, as abandoned, the number that an attempt has left which was given up. Also on a hot standby';
REVOKE ALL ON FUNCTION idem_status(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_result(message_id anycompatible, consumer text) RETURNS jsonb
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'the result stored with a completed record, to answer a duplicate as the first was answered; NULL without one. Also on a hot standby';
REVOKE ALL ON FUNCTION idem_result(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_import(
	message_id anycompatible, consumer text,
	received_at timestamptz DEFAULT NULL, fingerprint bytea DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'brings a record of another inbox, as completed: SELECT idem_import(...) FROM old_inbox; true: brought, false: the message has a record already, which stays. Consumers need not stop; a claim of the message waits until the import commits. received_at: when the message was received (NULL or in the future: now); the record is kept for the retention from now on. Errors: 22008 if received_at is infinite, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) FROM PUBLIC;

CREATE FUNCTION idem_forget(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'for the administrator: forgets the record, so that the message is processed again, with the next attempt''s number if it had one; false without a record';
REVOKE ALL ON FUNCTION idem_forget(anycompatible, text) FROM PUBLIC;

CREATE PROCEDURE idem_forget_many(
	consumer text,
	received_from timestamptz DEFAULT NULL, received_to timestamptz DEFAULT NULL,
	message_ids anycompatiblearray DEFAULT NULL::text[],
	two_phase bool DEFAULT false, dry_run bool DEFAULT false,
	INOUT records int8 DEFAULT NULL
)
	AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'for the administrator: forgets finished records of a consumer, so that their messages are processed again: those received from received_from on and before received_to (NULL, or later: the call''s begin), of the messages named, if any are. In batches, each committed by itself, with a row in idem_resolution for each record; records: how many. two_phase: those with an attempt''s number, too; dry_run: only count. Errors: 22004 if both received_from and message_ids are NULL, 25001 in a transaction block unless it is a dry run, else as idem_claim()';
REVOKE ALL ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) FROM PUBLIC;
