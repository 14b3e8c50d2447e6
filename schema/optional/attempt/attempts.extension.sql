--
-- Two-phase records, for side effects outside the database.  They are completed
-- with idem_complete(), like claims.
--
CREATE FUNCTION idem_begin(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, lease interval DEFAULT NULL,
	max_wait interval DEFAULT NULL,
	OUT outcome idem_outcome, OUT attempt int4
) RETURNS record
	AS 'MODULE_PATHNAME', 'idem_begin_attempt'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
'advanced: starts a two-phase record for a side effect outside the database, and returns the outcome and the attempt number, which is the fencing token of further calls. Call it in FROM, because (idem_begin(...)).* calls it twice. Errors: as idem_claim()';
REVOKE ALL ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) FROM PUBLIC;

CREATE FUNCTION idem_extend(
	message_id anycompatible, consumer text, lease interval, attempt int4 DEFAULT NULL
) RETURNS timestamptz
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'advanced: restarts the lease of an attempt, and returns its end. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_extend(anycompatible, text, interval, int4) FROM PUBLIC;

CREATE FUNCTION idem_takeover(
	message_id anycompatible, consumer text, lease interval DEFAULT NULL
) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'advanced: returns the next attempt number to exactly one caller once a lease has expired, and otherwise NULL. Errors: as idem_claim()';
REVOKE ALL ON FUNCTION idem_takeover(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_takeover_next(
	consumer text, how_many int4 DEFAULT 1, lease interval DEFAULT NULL,
	OUT message_id text, OUT attempt int4, OUT received_at timestamptz,
	OUT claimed_by jsonb
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_takeover_next(text, int4, interval) IS
'advanced: takes over the oldest records whose leases have expired, skipping locked ones. claimed_by describes the previous holder';
REVOKE ALL ON FUNCTION idem_takeover_next(text, int4, interval) FROM PUBLIC;

CREATE FUNCTION idem_abandon(
	message_id anycompatible, consumer text, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'advanced: ends an attempt whose side effect certainly did not happen, so that the message can be claimed again; false if none is in progress. Errors: 55000 at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_abandon(anycompatible, text, int4) FROM PUBLIC;
