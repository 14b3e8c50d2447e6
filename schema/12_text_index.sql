--
-- The index access method that finds records by the text of their id
--
CREATE FUNCTION idem_text_handler(internal) RETURNS index_am_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_text_handler(internal) IS
'the access method idem_text';
REVOKE ALL ON FUNCTION idem_text_handler(internal) FROM PUBLIC;

CREATE ACCESS METHOD idem_text TYPE INDEX HANDLER idem_text_handler;
COMMENT ON ACCESS METHOD idem_text IS
'finds records by their id''s text in the table''s unique index; holds nothing itself';
CREATE OPERATOR CLASS idem_text_text_ops
	DEFAULT FOR TYPE text USING idem_text AS
	OPERATOR 1 pg_catalog.= (text, text),
	OPERATOR 1 = (idem_id, uuid), OPERATOR 1 = (idem_id, int8);
CREATE OPERATOR CLASS idem_text_int4_ops
	DEFAULT FOR TYPE int4 USING idem_text AS
	OPERATOR 1 pg_catalog.= (int4, int4);
