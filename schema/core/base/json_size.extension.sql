--
-- This edition's part of schema/core/base/json_size.shared.sql
--
CREATE FUNCTION idem_inbox_private._idem_count_digits(value jsonb) RETURNS bigint
	AS 'MODULE_PATHNAME', 'idem_count_digits' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;

-- The digits of a value's long numbers.  An update must not change its language, because
-- a statement that is running meanwhile would pass the new definition to PL/pgSQL.
CREATE FUNCTION idem_inbox_private._idem_long_digits(value jsonb) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	RETURN idem_inbox_private._idem_count_digits(value);
END
$$;
