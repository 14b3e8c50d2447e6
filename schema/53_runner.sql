--
-- For a loop that stores every failure, and for operators in an incident
--
CREATE FUNCTION idem_receive(
	message_id anycompatible, consumer text, body bytea, headers jsonb DEFAULT NULL,
	fingerprint bytea DEFAULT NULL, after interval DEFAULT '0'
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) IS
'advanced: stores a message for the retry loop, due after the interval; false if it has been processed. The first claim that commits deletes it. Errors: 22004 without a body, 54000 for a body above 16 MB or headers above 1 MB, 55000 after a two-phase attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_retry_take(
	consumer text, how_many int4 DEFAULT 10, lease interval DEFAULT '1 min',
	max_unreported int4 DEFAULT NULL,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb,
	OUT failures int4, OUT reason text, OUT is_last bool, OUT was_reported bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10;
COMMENT ON FUNCTION idem_retry_take(text, int4, interval, int4) IS
'advanced: takes a consumer''s due dead letters under a lease; commit, process each after idem_claim_retry(), and report a failure with idem_fail(). max_unreported: how many rows may have was_reported false';
REVOKE ALL ON FUNCTION idem_retry_take(text, int4, interval, int4) FROM PUBLIC;

CREATE FUNCTION idem_postpone(message_id anycompatible, consumer text, delay interval) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_postpone(anycompatible, text, interval) IS
'advanced: makes the next try of an open letter due after the delay; false if it is parked or not open';
REVOKE ALL ON FUNCTION idem_postpone(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_set_schedule(
	consumer text, first interval DEFAULT NULL, longest interval DEFAULT NULL,
	give_up_after interval DEFAULT NULL
) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_set_schedule(text, interval, interval, interval) IS
'advanced: sets when a consumer''s dead letters and unsent messages are retried; NULL is the default, 10 seconds, 10 minutes and 6 hours. Errors: 22023 for an impossible schedule, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_set_schedule(text, interval, interval, interval) FROM PUBLIC;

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
