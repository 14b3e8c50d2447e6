--
-- Verifying history and its filters
--
CREATE FUNCTION idem_filter_rows(
	OUT generation int4, OUT state text, OUT bytes int8
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_rows() IS
'internal: the size of history''s filters in bytes, as generation 2, which is ready if there are any; the other generations are off';
REVOKE ALL ON FUNCTION idem_filter_rows() FROM PUBLIC;

CREATE FUNCTION idem_filter_denies(
	generation int4, consumer text, message_id anycompatible
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_filter_denies_sql'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'internal: for generation 2, whether the filters say that history has no record of the message; false for 1 and 3, and without history. Error: 22023 for another generation';
REVOKE ALL ON FUNCTION idem_filter_denies(int4, text, anycompatible) FROM PUBLIC;

CREATE FUNCTION idem_check(
	OUT relation text, OUT consumer_id int4, OUT message_id text, OUT problem text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_check() IS
'advanced: reads all of history and reports missing or damaged rows, and records that a lookup would not find; no row means that all is well';
REVOKE ALL ON FUNCTION idem_check() FROM PUBLIC;
