--
-- Reading, importing and forgetting records
--
CREATE FUNCTION idem_seen(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'advanced: whether a completed record of the message has committed; use it before idem_claim(), never instead of it. Works on a hot standby';
REVOKE ALL ON FUNCTION idem_seen(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_status(
	message_id anycompatible, consumer text,
	OUT state text, OUT received_at timestamptz, OUT completed_at timestamptz,
	OUT attempt int4, OUT lease_until timestamptz, OUT fingerprint bytea,
	OUT result jsonb
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'advanced: the record of a message, or no row. state: completed, in_progress, needs_reconciliation or abandoned. Works on a hot standby';
REVOKE ALL ON FUNCTION idem_status(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_result(message_id anycompatible, consumer text) RETURNS jsonb
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'advanced: the result stored with a completed record, or NULL. Works on a hot standby';
REVOKE ALL ON FUNCTION idem_result(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_import(
	message_id anycompatible, consumer text,
	received_at timestamptz DEFAULT NULL, fingerprint bytea DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'advanced: adds a completed record from another inbox; false if the message already has one. The retention counts from the import. Errors: 22008 if received_at is infinite, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) FROM PUBLIC;

CREATE FUNCTION idem_forget(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'advanced: for operators, forgets a record, so that its message is processed again; false if there is none';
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
'advanced: for operators, forgets a consumer''s completed records by time or by id, lists them in idem_resolution, and counts them. two_phase: include two-phase records. dry_run: only count. Error: 22004 if both received_from and message_ids are NULL';
REVOKE ALL ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) FROM PUBLIC;
