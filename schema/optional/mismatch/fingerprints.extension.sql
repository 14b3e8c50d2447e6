--
-- Deriving fingerprints and message ids from a message.  Revoking first gives
-- the same list of privileges as an update from 1.1.
--
CREATE FUNCTION idem_fingerprint(payload jsonb) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_jsonb'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(jsonb) IS
'core: a 16-byte digest of a payload that ignores key order, whitespace and number formatting';
REVOKE ALL ON FUNCTION idem_fingerprint(jsonb) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(jsonb) TO PUBLIC;

CREATE FUNCTION idem_fingerprint(payload text) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(text) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
REVOKE ALL ON FUNCTION idem_fingerprint(text) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(text) TO PUBLIC;

CREATE FUNCTION idem_fingerprint(payload bytea) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_bytea'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(bytea) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
REVOKE ALL ON FUNCTION idem_fingerprint(bytea) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(bytea) TO PUBLIC;

CREATE FUNCTION idem_fingerprint(payload json) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_json'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(json) IS
'core: the fingerprint of the payload converted to jsonb';
REVOKE ALL ON FUNCTION idem_fingerprint(json) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(json) TO PUBLIC;

CREATE FUNCTION idem_cloudevent_id(cloudevent jsonb) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_cloudevent_id(jsonb) IS
'advanced: the message id of a CloudEvent: source and id as a JSON array, which together identify the event (CloudEvents 1.0, "id"). Error: 22023 if either is missing or empty';
REVOKE ALL ON FUNCTION idem_cloudevent_id(jsonb) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_cloudevent_id(jsonb) TO PUBLIC;

CREATE FUNCTION idem_short_id(id text) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_short_id(text) IS
'advanced: the id unchanged or, if it exceeds 1024 bytes, its SHA-256 digest; apply it exactly once in every call';
REVOKE ALL ON FUNCTION idem_short_id(text) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_short_id(text) TO PUBLIC;
