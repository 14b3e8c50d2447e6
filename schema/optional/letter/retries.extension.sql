--
-- Storing messages and taking them for a retry, for a loop that stores every failure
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
