---- This edition's part of schema/core/base/json_size.shared.sql
--
-- src/core/base/json_size.c has the same rules.

-- The digits of a value's long numbers, without printing them; 0 if it is short anyway.
CREATE OR REPLACE FUNCTION @schema@._idem_long_digits(value jsonb) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	-- The empty path yields an uncompressed copy, which the steps below share.
	value := value #> ARRAY[]::text[];
	IF jsonb_typeof(value) = 'string' THEN
		RETURN 0;
	ELSIF pg_column_size(value) <= 1024 THEN
		-- This costs less than the query.
		IF octet_length(value::text) <= 4096 THEN
			RETURN 0;
		END IF;
	END IF;
	RETURN (
		-- A path of any depth could exhaust the stack.  jsonb_path_query() would take time that
		-- is quadratic in the number of its results.
		WITH RECURSIVE layer(part) AS (
			SELECT value UNION ALL SELECT jsonb_array_elements(jsonb_path_query_array(part, 'strict $.**{1000}')) FROM layer)
		SELECT coalesce(sum(digits) FILTER (WHERE digits > 32), 0)
		FROM (SELECT scale(number), numeric_send(number)
			  FROM (SELECT jsonb_array_elements(jsonb_path_query_array(part, 'strict $.**{0 to 999} ? (@.type() == "number")'))::numeric
					FROM layer) numbers(number)
			  -- Other numbers have at most 32 digits, and this test is cheaper than counting them.
			  -- OFFSET keeps numeric_send() from being repeated for each use.
			  WHERE scale(number) > 16 OR abs(number) >= 1e16 OFFSET 0) long(decimals, sent),
			 -- The second int16 of the binary format is the weight, in base 10000.
			 LATERAL (SELECT get_byte(sent, 2), get_byte(sent, 3)) weight(high, low),
			 LATERAL (SELECT decimals + CASE WHEN high < 128 THEN 4 * (256 * high + low) ELSE 0 END) d(digits));
END $$;

-- Checks an argument that is to be stored.  It takes over 1 kB of jsonb to exceed the limit.
CREATE OR REPLACE FUNCTION @schema@._idem_check_printable(argument text, value jsonb) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
	IF @schema@._idem_json_bytes(value) > 1024 AND
	   @schema@._idem_long_digits(value) > @schema@._idem_max_body_bytes() THEN
		RAISE program_limit_exceeded USING MESSAGE = format('the %s argument is too large as text', argument),
			DETAIL = 'Its numbers print as more than 16 MB.',
			HINT = 'Pass numbers with large exponents as strings.';
	END IF;
END $$;
