---- The version

CREATE OR REPLACE FUNCTION @schema@.idem_version() RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN '@version@';
