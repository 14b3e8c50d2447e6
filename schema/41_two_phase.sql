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
'phase one of a two-phase record, for a side effect outside the database: in progress once committed, and committed synchronously. attempt: the fencing token of the further calls, NULL unless claimed. lease: how long a redelivery is told in_progress (NULL: the consumer''s, else idem_inbox.lease). fingerprint, max_wait and errors: as idem_claim(). Call it in FROM: (idem_begin(...)).* calls it twice';
REVOKE ALL ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) FROM PUBLIC;

CREATE FUNCTION idem_extend(
	message_id anycompatible, consumer text, lease interval, attempt int4 DEFAULT NULL
) RETURNS timestamptz
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'heartbeat of a long side effect: the lease ends so long from now (NULL: the consumer''s lease, else idem_inbox.lease), by the server''s clock; returns when. Committed synchronously. attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_extend(anycompatible, text, interval, int4) FROM PUBLIC;

CREATE FUNCTION idem_takeover(
	message_id anycompatible, consumer text, lease interval DEFAULT NULL
) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'after an attempt''s lease ran out: exactly one caller gets the next attempt number, the fencing token of its further calls; the others, and a call without such an attempt, get NULL. Committed synchronously. lease: of the new attempt (NULL: the consumer''s, else idem_inbox.lease). Errors: as idem_claim()';
REVOKE ALL ON FUNCTION idem_takeover(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_takeover_next(
	consumer text, how_many int4 DEFAULT 1, lease interval DEFAULT NULL,
	OUT message_id text, OUT attempt int4, OUT received_at timestamptz,
	OUT claimed_by jsonb
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_takeover_next(text, int4, interval) IS
'for a reconciler: takes over up to how_many half-done records whose lease ran out, oldest first, each for one caller, skipping what others hold; attempt: the fencing token, claimed_by: who left it half-done. Committed synchronously. lease: as in idem_takeover(). Errors: 22004 and 22023 for a bad how_many, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_takeover_next(text, int4, interval) FROM PUBLIC;

CREATE FUNCTION idem_abandon(
	message_id anycompatible, consumer text, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'the side effect certainly did not happen: gives the attempt up, so that the message can be claimed again, with the next number; false if there is none or it is completed. attempt: the fencing token; NULL: not checked. Errors: 55000 at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_abandon(anycompatible, text, int4) FROM PUBLIC;
