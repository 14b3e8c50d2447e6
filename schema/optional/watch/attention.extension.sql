--
-- This edition's part of attention.shared.sql
--
CREATE FUNCTION idem_attention_after() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_attention_after_interval'
	LANGUAGE C STABLE PARALLEL SAFE;
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
REVOKE ALL ON FUNCTION idem_attention_after() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_attention_after() TO pg_monitor;
