--
-- A message id: text for people, bytes in memcmp order for the index
--
CREATE TYPE idem_message_id;

CREATE FUNCTION idem_message_id_in(cstring) RETURNS idem_message_id
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_out(idem_message_id) RETURNS cstring
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_recv(internal) RETURNS idem_message_id
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_send(idem_message_id) RETURNS bytea
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;

CREATE TYPE idem_message_id (
	INPUT = idem_message_id_in,
	OUTPUT = idem_message_id_out,
	RECEIVE = idem_message_id_recv,
	SEND = idem_message_id_send,
	INTERNALLENGTH = VARIABLE,
	ALIGNMENT = int4,
	STORAGE = main
);
COMMENT ON TYPE idem_message_id IS
'a message''s id, 1 to 1024 bytes, compared byte for byte; a canonical lower-case UUID takes 17 bytes, anything else its length plus one';

CREATE FUNCTION idem_message_id(text) RETURNS idem_message_id
	AS 'MODULE_PATHNAME', 'idem_message_id_from_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION text(idem_message_id) RETURNS text
	AS 'MODULE_PATHNAME', 'idem_message_id_to_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_lt(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_le(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_eq(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_ne(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_ge(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_gt(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_cmp(idem_message_id, idem_message_id) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;

CREATE OPERATOR < (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_lt, COMMUTATOR = >, NEGATOR = >=,
	RESTRICT = scalarltsel, JOIN = scalarltjoinsel
);
CREATE OPERATOR <= (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_le, COMMUTATOR = >=, NEGATOR = >,
	RESTRICT = scalarlesel, JOIN = scalarlejoinsel
);
CREATE OPERATOR = (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_eq, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel, MERGES
);
CREATE OPERATOR <> (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_ne, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR >= (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_ge, COMMUTATOR = <=, NEGATOR = <,
	RESTRICT = scalargesel, JOIN = scalargejoinsel
);
CREATE OPERATOR > (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_gt, COMMUTATOR = <, NEGATOR = <=,
	RESTRICT = scalargtsel, JOIN = scalargtjoinsel
);
COMMENT ON OPERATOR < (idem_message_id, idem_message_id) IS 'earlier in byte order';
COMMENT ON OPERATOR <= (idem_message_id, idem_message_id) IS 'earlier in byte order, or the same id';
COMMENT ON OPERATOR = (idem_message_id, idem_message_id) IS 'the same id, byte for byte';
COMMENT ON OPERATOR <> (idem_message_id, idem_message_id) IS 'another id';
COMMENT ON OPERATOR >= (idem_message_id, idem_message_id) IS 'later in byte order, or the same id';
COMMENT ON OPERATOR > (idem_message_id, idem_message_id) IS 'later in byte order';

CREATE OPERATOR CLASS idem_message_id_ops
	DEFAULT FOR TYPE idem_message_id USING btree AS
	OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >,
	FUNCTION 1 idem_message_id_cmp(idem_message_id, idem_message_id),
	FUNCTION 4 btequalimage(oid);
COMMENT ON OPERATOR CLASS idem_message_id_ops USING btree IS
'message ids in byte order, UUIDs before other ids';

-- Text becomes a message id by itself, so that "message_id = $1" with a text
-- parameter uses the index; the way back must not, or "=" would be ambiguous.
CREATE CAST (text AS idem_message_id)
	WITH FUNCTION idem_message_id(text) AS IMPLICIT;
CREATE CAST (varchar AS idem_message_id)
	WITH FUNCTION idem_message_id(text) AS IMPLICIT;
CREATE CAST (idem_message_id AS text)
	WITH FUNCTION text(idem_message_id) AS ASSIGNMENT;
