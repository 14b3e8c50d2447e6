--
-- The audit log's entry for an effect whose message was deleted
--
CREATE FUNCTION idem_inbox_private._idem_log_effect(c int4, record_id text) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_log_effect' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;
