--
-- Publishing outgoing messages; see the shared SQL
--
CREATE FUNCTION idem_unsent_ready(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'advanced: the committed, unsent messages of a claim in order, up to the first that is parked, an effect, or left to a relay; for a stream position, those of earlier positions come first';
REVOKE ALL ON FUNCTION idem_unsent_ready(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_lease(
	sender text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes int8 DEFAULT 16777216,
	destinations text[] DEFAULT NULL, excluded text[] DEFAULT NULL, effects bool DEFAULT false,
	OUT id uuid, OUT try int4, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT ordering_key text, OUT message_id text, OUT stored_at timestamptz, OUT failures int4, OUT error text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) IS
'advanced: leases due messages, at most one of each queue; commit, publish them in any order, then call idem_sent() or idem_unsent_report()';
REVOKE ALL ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) FROM PUBLIC;

CREATE FUNCTION idem_unsent_renew(sender text, ids uuid[], tries int4[], lease interval DEFAULT '1 min')
	RETURNS uuid[]
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) IS
'advanced: extends the leases of these tries, and returns the ids that the caller still holds';
REVOKE ALL ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) FROM PUBLIC;

CREATE FUNCTION idem_unsent_release(sender text, ids uuid[], tries int4[]) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_release(text, uuid[], int4[]) IS
'advanced: gives leases back without counting a failure, and returns how many';
REVOKE ALL ON FUNCTION idem_unsent_release(text, uuid[], int4[]) FROM PUBLIC;

CREATE FUNCTION idem_unsent_report(
	sender text, id uuid, try int4, reason text, retry bool DEFAULT true, after interval DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) IS
'advanced: ends a lease with a failure, and schedules the next try or parks the message; false if the try is no longer current, or was the schedule''s last';
REVOKE ALL ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) FROM PUBLIC;

CREATE FUNCTION idem_sent(ids uuid[]) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'advanced: deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
REVOKE ALL ON FUNCTION idem_sent(uuid[]) FROM PUBLIC;

CREATE FUNCTION idem_unsent_age(sender text) RETURNS interval
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_age(text) IS
'advanced: the age of a sender''s oldest unsent message; zero if it has none, and NULL if it is not registered';
REVOKE ALL ON FUNCTION idem_unsent_age(text) FROM PUBLIC;

CREATE FUNCTION idem_has_due(
	consumer text, letters bool DEFAULT true, older_than interval DEFAULT '1 min',
	destinations text[] DEFAULT NULL, excluded text[] DEFAULT NULL, effects bool DEFAULT false
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_has_due(text, bool, interval, text[], text[], bool) IS
'advanced: whether a take would find a stored message, or a lease an outgoing one; locked and leased messages do not count';
REVOKE ALL ON FUNCTION idem_has_due(text, bool, interval, text[], text[], bool) FROM PUBLIC;

CREATE FUNCTION idem_unsent_take(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes int8 DEFAULT 16777216,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz, OUT failures int4, OUT stream text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'advanced: takes a consumer''s due messages, but no effects, in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
REVOKE ALL ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) FROM PUBLIC;

CREATE FUNCTION idem_unsent_fail(id uuid, reason text, retry bool DEFAULT true) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'advanced: records why a message could not be published, and parks it if retry is false; false if the id is unknown';
REVOKE ALL ON FUNCTION idem_unsent_fail(uuid, text, bool) FROM PUBLIC;
