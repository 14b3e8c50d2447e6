--
-- A filter of each generation's keys, which spares claims the search in the
-- sealed generation.  No plan can use it.
--
CREATE FUNCTION idem_filter_handler(internal) RETURNS index_am_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_filter_handler(internal) IS
'the access method idem_filter';
REVOKE ALL ON FUNCTION idem_filter_handler(internal) FROM PUBLIC;

CREATE ACCESS METHOD idem_filter TYPE INDEX HANDLER idem_filter_handler;
COMMENT ON ACCESS METHOD idem_filter IS
'a filter of keys that tells claims which messages a sealed generation certainly lacks; not for queries';
CREATE OPERATOR CLASS idem_filter_int4_ops
	DEFAULT FOR TYPE int4 USING idem_filter AS STORAGE int4;
CREATE OPERATOR CLASS idem_filter_message_id_ops
	DEFAULT FOR TYPE idem_message_id USING idem_filter AS STORAGE idem_message_id;
CREATE INDEX idem_generation_1_filter ON idem_generation_1
	USING idem_filter (consumer_id, message_id);
CREATE INDEX idem_generation_2_filter ON idem_generation_2
	USING idem_filter (consumer_id, message_id);
CREATE INDEX idem_generation_3_filter ON idem_generation_3
	USING idem_filter (consumer_id, message_id);

CREATE FUNCTION idem_filter_rows(
	OUT generation int4, OUT state text, OUT bytes int8
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_rows() IS
'the filters of the generations: off (not built), collecting (being built) or ready, and their size in bytes';
REVOKE ALL ON FUNCTION idem_filter_rows() FROM PUBLIC;

CREATE FUNCTION idem_filter_denies(
	generation int4, consumer text, message_id anycompatible
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_filter_denies_sql'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'whether the filter of generation 1, 2 or 3 says that it certainly has no record of the message; false also if it is not ready. Error: 22023 for another generation';
REVOKE ALL ON FUNCTION idem_filter_denies(int4, text, anycompatible) FROM PUBLIC;

CREATE FUNCTION idem_check(
	OUT relation text, OUT consumer_id int4, OUT message_id text, OUT problem text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_check() IS
'what should not be: the records of sealed generations that their filter denies. No row: all is well. Reads the whole of each such generation';
REVOKE ALL ON FUNCTION idem_check() FROM PUBLIC;
