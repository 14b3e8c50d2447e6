--
-- For operators in an incident: settling letters by cause, and correcting them
--
CREATE FUNCTION idem_settle_cause(
	consumer text, entry text, cause text, action text, until timestamptz DEFAULT NULL
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL cause, 42704 for an unknown consumer';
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
