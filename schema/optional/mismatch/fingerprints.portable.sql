---- Ids and fingerprints

CREATE OR REPLACE FUNCTION @schema@.idem_fingerprint(payload bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE RETURN substr(sha256(payload), 1, 16);

-- convert_to() is only stable, which would prevent inlining.
CREATE OR REPLACE FUNCTION @schema@.idem_fingerprint(payload text) RETURNS bytea
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN substr(sha256(decode(replace(payload COLLATE "C", chr(92), repeat(chr(92), 2)), 'escape')), 1, 16);

-- Hashes the same tokens as src/optional/mismatch/fingerprint.c; jsonb prints in storage order.
CREATE OR REPLACE FUNCTION @schema@.idem_fingerprint(payload jsonb) RETURNS bytea
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	tokens text;
	long_digits bigint;
BEGIN
	-- This repeats _idem_check_printable(), which PUBLIC may not call.  The empty path yields an
	-- uncompressed copy.
	IF pg_column_size(payload #> ARRAY[]::text[]) > 1024 THEN
		WITH RECURSIVE layer(part) AS (
			SELECT payload UNION ALL SELECT jsonb_array_elements(jsonb_path_query_array(part, 'strict $.**{1000}')) FROM layer)
		SELECT sum(digits) FILTER (WHERE digits > 32) INTO long_digits
		FROM (SELECT scale(number), numeric_send(number)
			  FROM (SELECT jsonb_array_elements(jsonb_path_query_array(part, 'strict $.**{0 to 999} ? (@.type() == "number")'))::numeric
					FROM layer) numbers(number)
			  WHERE scale(number) > 16 OR abs(number) >= 1e16 OFFSET 0) long(decimals, sent),
			 LATERAL (SELECT get_byte(sent, 2), get_byte(sent, 3)) weight(high, low),
			 LATERAL (SELECT decimals + CASE WHEN high < 128 THEN 4 * (256 * high + low) ELSE 0 END) d(digits);
		IF long_digits > 16777216 THEN
			RAISE program_limit_exceeded USING MESSAGE = 'the payload argument is too large as text',
				DETAIL = 'Its numbers print as more than 16 MB.',
				HINT = 'Pass numbers with large exponents as strings.';
		END IF;
	END IF;
	SELECT string_agg(concat(tag, octet_length(value) || ':' || value), '' ORDER BY n) INTO tokens
	FROM (SELECT n,
				 CASE WHEN m[1] LIKE '%:' THEN 'k' WHEN m[1] LIKE '"%' THEN 's'
					  WHEN m[1] < ':' THEN 'd' ELSE left(m[1], 1) END,
				 CASE WHEN m[1] LIKE '"%' THEN rtrim(m[1], ':')::jsonb ->> 0
					  WHEN m[1] < ':' THEN trim_scale(m[1]::numeric)::text END
		  -- A string or key, a number, a keyword, or a bracket.
		  FROM regexp_matches(payload::text COLLATE "C", $re$"(?:[^"\\]|\\.)*":?|[-.0-9]+|[a-z]+|[][{}]$re$, 'g')
			   WITH ORDINALITY r(m, n)
		  OFFSET 0) token(n, tag, value);
	IF jsonb_typeof(payload) NOT IN ('object', 'array') THEN
		tokens := 'r' || tokens || ']';
	END IF;
	RETURN substr(sha256(convert_to(tokens, getdatabaseencoding())), 1, 16);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_fingerprint(payload json) RETURNS bytea
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN @schema@.idem_fingerprint(payload::jsonb);

CREATE OR REPLACE FUNCTION @schema@.idem_cloudevent_id(cloudevent jsonb) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	name text;
BEGIN
	FOREACH name IN ARRAY ARRAY['source', 'id'] LOOP
		IF jsonb_typeof(cloudevent -> name) IS DISTINCT FROM 'string' OR cloudevent ->> name = '' THEN
			RAISE invalid_parameter_value USING MESSAGE = format('the CloudEvent has no "%s"', name),
				HINT = 'Pass the whole event in the JSON format of CloudEvents.';
		END IF;
	END LOOP;
	RETURN jsonb_build_array(cloudevent -> 'source', cloudevent -> 'id');
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_short_id(id text) RETURNS text
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN CASE WHEN octet_length(id) <= 1024 AND NOT starts_with(id COLLATE "C", 'idem-sha256:') THEN id
			ELSE 'idem-sha256:' || encode(sha256(convert_to(id, getdatabaseencoding())), 'hex') END;
