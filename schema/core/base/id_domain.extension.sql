--
-- The message id as the views show it
--
-- What people see instead, in views: text for every driver and function, which
-- compares with a uuid and a number, too.
CREATE DOMAIN idem_id AS text;
COMMENT ON DOMAIN idem_id IS
'a message''s id for people: text, and comparable with a uuid or a number';

-- All are replaced by their text in a plan, which indexes and joins know.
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
COMMENT ON OPERATOR = (idem_id, uuid) IS 'the id is the UUID, in its canonical text';
COMMENT ON OPERATOR = (uuid, idem_id) IS 'the id is the UUID, in its canonical text';
COMMENT ON OPERATOR = (idem_id, int8) IS 'the id is the number''s digits';
COMMENT ON OPERATOR = (int8, idem_id) IS 'the id is the number''s digits';
COMMENT ON OPERATOR <> (idem_id, uuid) IS 'the id is not the UUID';
COMMENT ON OPERATOR <> (uuid, idem_id) IS 'the id is not the UUID';
COMMENT ON OPERATOR <> (idem_id, int8) IS 'the id is not the number';
COMMENT ON OPERATOR <> (int8, idem_id) IS 'the id is not the number';

-- A comparison of rows, (message_id, consumer) IN (...), asks a btree family what
-- its operators mean.
CREATE OPERATOR FAMILY idem_id_ops USING btree;
COMMENT ON OPERATOR FAMILY idem_id_ops USING btree IS
'what comparisons of a message''s id mean in one of rows; not for indexes';
ALTER OPERATOR FAMILY idem_id_ops USING btree ADD
	OPERATOR 3 = (idem_id, uuid), OPERATOR 3 = (uuid, idem_id),
	OPERATOR 3 = (idem_id, int8), OPERATOR 3 = (int8, idem_id);
