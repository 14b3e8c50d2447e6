--
-- The record of a stored message, for the shared SQL
--
-- SQL cannot reach a record, which may be packed; see src/optional/letter/mark.c.
CREATE FUNCTION idem_inbox_private._idem_change_mark(c int4, id text, change text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_change_mark' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_dismiss_record(c int4, id text, known bytea) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_dismiss_record' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_adopt_record(c int4, id text, failed_at timestamptz)
	RETURNS text
	AS 'MODULE_PATHNAME', 'idem_adopt_record' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_try_lock_record(c int4, id text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_try_lock_record' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_is_reopened(c int4, id text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_is_reopened' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_is_unfinished(c int4, id text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_is_unfinished' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;
