--
-- Early layout: add the domain idem_id, its operators and the access methods.
--
DO $early$
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	CREATE DOMAIN idem_id AS text;

	CREATE FUNCTION idem_message_id_eq_uuid(idem_id, uuid) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_uuid_eq(uuid, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_eq_int8(idem_id, int8) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_int8_eq(int8, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_ne_uuid(idem_id, uuid) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_uuid_ne(uuid, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_ne_int8(idem_id, int8) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_int8_ne(int8, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE OPERATOR = (
		LEFTARG = idem_id, RIGHTARG = uuid,
		FUNCTION = idem_message_id_eq_uuid, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR = (
		LEFTARG = uuid, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_uuid_eq, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR = (
		LEFTARG = idem_id, RIGHTARG = int8,
		FUNCTION = idem_message_id_eq_int8, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR = (
		LEFTARG = int8, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_int8_eq, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = idem_id, RIGHTARG = uuid,
		FUNCTION = idem_message_id_ne_uuid, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = uuid, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_uuid_ne, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = idem_id, RIGHTARG = int8,
		FUNCTION = idem_message_id_ne_int8, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = int8, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_int8_ne, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);

	CREATE OPERATOR FAMILY idem_id_ops USING btree;
	ALTER OPERATOR FAMILY idem_id_ops USING btree ADD
		OPERATOR 3 = (idem_id, uuid), OPERATOR 3 = (uuid, idem_id),
		OPERATOR 3 = (idem_id, int8), OPERATOR 3 = (int8, idem_id);

	CREATE FUNCTION idem_filter_handler(internal) RETURNS index_am_handler
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
	CREATE ACCESS METHOD idem_filter TYPE INDEX HANDLER idem_filter_handler;
	CREATE OPERATOR CLASS idem_filter_int4_ops
		DEFAULT FOR TYPE int4 USING idem_filter AS STORAGE int4;
	CREATE OPERATOR CLASS idem_filter_message_id_ops
		DEFAULT FOR TYPE idem_message_id USING idem_filter AS STORAGE idem_message_id;

	CREATE FUNCTION idem_text_handler(internal) RETURNS index_am_handler
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
	CREATE ACCESS METHOD idem_text TYPE INDEX HANDLER idem_text_handler;
	CREATE OPERATOR CLASS idem_text_text_ops
		DEFAULT FOR TYPE text USING idem_text AS
		OPERATOR 1 pg_catalog.= (text, text),
		OPERATOR 1 = (idem_id, uuid), OPERATOR 1 = (idem_id, int8);
	CREATE OPERATOR CLASS idem_text_int4_ops
		DEFAULT FOR TYPE int4 USING idem_text AS
		OPERATOR 1 pg_catalog.= (int4, int4);
END
$early$;

