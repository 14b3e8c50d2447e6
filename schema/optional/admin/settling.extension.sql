--
-- For operators: settling entries, singly or by cause, and correcting letters
--
CREATE FUNCTION idem_settle_cause(
	consumer text, entry text, cause text, action text, until timestamptz DEFAULT 'infinity'
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_undo_dismissal(consumer text, dismissed_at timestamptz) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_undo_dismissal(text, timestamptz) IS
'advanced: for operators, reopens the letters of one row of idem_dismissals, records that in idem_resolution, and returns how many. Errors: 22004 for a NULL time, 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_undo_dismissal(text, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_correct(
	message_id anycompatible, consumer text, body bytea DEFAULT NULL, headers jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) IS
'advanced: for operators, replaces the body or the headers of an open letter, keeps the original, and records that in idem_resolution; false if no letter is open. Errors: 0A000 for a stream position or a two-phase attempt, 22004 if both are NULL';
REVOKE ALL ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) FROM PUBLIC;

CREATE FUNCTION idem_replay(
	consumer text, message_ids anycompatiblearray DEFAULT '[0:0]={""}'::text[], since timestamptz DEFAULT '-infinity'
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_settle(message_id anycompatible, consumer text, entry text, action text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'advanced: for operators, acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt, 55000 if the entry''s state does not allow the action';
REVOKE ALL ON FUNCTION idem_settle(anycompatible, text, text, text) FROM PUBLIC;

CREATE FUNCTION idem_dismiss_line(consumer text, key text, until timestamptz DEFAULT 'infinity') RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_dismiss_line(text, text, timestamptz) FROM PUBLIC;
