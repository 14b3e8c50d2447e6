--
-- A whole consumer in four calls; see src/optional/letter/deliver.c
--
-- None is overloaded: with a pair for text and bytea, one binary argument would change the
-- meaning of an untyped id.  Results are text, because some drivers return false as "f".
--
CREATE FUNCTION idem_deliver(
	message_id anycompatible, consumer text, body bytea, headers text DEFAULT NULL,
	key text DEFAULT NULL, origin text DEFAULT 'new', time_limit interval DEFAULT '1 min',
	fingerprint text DEFAULT 'bytes'
) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_deliver(anycompatible, text, bytea, text, text, text, interval, text) IS
'core: claims or stores a message. If it returns claimed, run the handler and call idem_done(); '
'in any case, commit and acknowledge. origin: new, redelivered or stored. fingerprint: bytes, json '
'or none. Errors: 42601 for a bad option, 55000 while another delivery is unfinished, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_deliver(anycompatible, text, bytea, text, text, text, interval, text) FROM PUBLIC;

CREATE FUNCTION idem_done() RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_done() IS
'core: says that the handler has finished, which lets a claim of idem_deliver() commit. '
'Error: 25000 unless this transaction holds an unfinished delivery';
REVOKE ALL ON FUNCTION idem_done() FROM PUBLIC;

CREATE FUNCTION idem_defer(
	message_id anycompatible, consumer text, body bytea, headers text DEFAULT NULL,
	key text DEFAULT NULL, origin text DEFAULT 'new', reason text DEFAULT NULL,
	code text DEFAULT NULL, fingerprint text DEFAULT 'bytes'
) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_defer(anycompatible, text, bytea, text, text, text, text, text, text) IS
'core: after a rollback, stores a failed message for idem_take(), or parks it; returns stored, '
'parked or duplicate. code: the error''s SQLSTATE. Errors: as idem_deliver()';
REVOKE ALL ON FUNCTION idem_defer(anycompatible, text, bytea, text, text, text, text, text, text) FROM PUBLIC;

CREATE FUNCTION idem_take(
	consumer text, time_limit interval DEFAULT '1 min', suspects bool DEFAULT true,
	OUT message_id text, OUT body bytea, OUT headers text, OUT failures int4
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_take(text, interval, bool) IS
'core: takes at most one stored message that is due; commit, then pass it to idem_deliver() with '
'the origin stored. suspects: false in all but one loop of a process. Error: 42601 for a bad time_limit';
REVOKE ALL ON FUNCTION idem_take(text, interval, bool) FROM PUBLIC;

CREATE FUNCTION idem_text(bytes bytea) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C STABLE STRICT PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_text(bytea) IS
'advanced: any bytes as a key or a reason: their text if they are UTF-8, otherwise the escape format';

-- For schema/optional/letter/deliveries.shared.sql.
CREATE FUNCTION idem_inbox_private._idem_fail_text(
	message_id text, consumer text, reason text, body bytea, headers jsonb, fingerprint bytea, retry bool
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_fail_text' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_receive_text(
	message_id text, consumer text, body bytea, headers jsonb, fingerprint bytea, after interval
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_receive_text' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_dead_text(message_id text, consumer text, reason text, payload jsonb)
	RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_dead_text' LANGUAGE C VOLATILE PARALLEL UNSAFE;
