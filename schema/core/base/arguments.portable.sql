---- Arguments

CREATE OR REPLACE FUNCTION @schema@._idem_refuse_name(what text, value text, max_bytes int)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	IF value IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = what || ' must not be null';
	ELSIF octet_length(value) = 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = what || ' must not be empty';
	END IF;
	RAISE invalid_parameter_value USING MESSAGE = what || ' is too long',
		DETAIL = format('It has %s bytes, %s are allowed; it begins with "%s".',
						octet_length(value), max_bytes, left(value, 40)),
		HINT = 'Pass a digest instead, in every call; see idem_short_id().';
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_name(what text, value text, max_bytes int DEFAULT 1024)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	IF octet_length(value) BETWEEN 1 AND max_bytes THEN
		RETURN value;
	END IF;
	RETURN @schema@._idem_refuse_name(what, value, max_bytes);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_is_id_type(id_type regtype) RETURNS bool
LANGUAGE sql IMMUTABLE
RETURN id_type = ANY ('{text,uuid,int8,int4,int2,varchar,bpchar}'::regtype[]);

-- Must precede any cast of an id: a cast from the caller's own type would run
-- the caller's code with the privileges of the inbox's owner.
CREATE OR REPLACE FUNCTION @schema@._idem_base_id_type(id_type regtype) RETURNS regtype
LANGUAGE plpgsql AS $$
DECLARE
	base regtype;
BEGIN
	WHILE NOT @schema@._idem_is_id_type(id_type) LOOP
		SELECT typbasetype INTO base FROM pg_type WHERE oid = id_type AND typtype = 'd'
		UNION ALL
		SELECT casttarget FROM pg_cast
		WHERE (castsource, casttarget, castmethod, castcontext) = (id_type, 'text'::regtype, 'b', 'i');
		IF NOT FOUND THEN
			RAISE datatype_mismatch USING MESSAGE = format('message id must not be of type %s', id_type),
				HINT = 'Pass it as text, uuid or an integer.';
		END IF;
		id_type := base;
	END LOOP;
	RETURN id_type;
END $$;

-- The only test of an id's text.  It is inlined, so the fast paths can afford it.
CREATE OR REPLACE FUNCTION @schema@._idem_is_bad_id(id text) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN (id = '' COLLATE "C") IS NOT FALSE OR octet_length(id) > 1024;

CREATE OR REPLACE FUNCTION @schema@._idem_check_id(id text) RETURNS text LANGUAGE sql
RETURN CASE WHEN @schema@._idem_is_bad_id(id) THEN @schema@._idem_refuse_name('message id', id, 1024) ELSE id END;

-- Checks a message id of any type, and returns it as text.  The placeholder "id"
-- calls it for the argument message_id.
CREATE OR REPLACE FUNCTION @schema@._idem_id(id_type regtype, printed text, is_null bool) RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
	IF is_null THEN
		printed := NULL;
	ELSIF id_type <> ALL ('{text,uuid,int8,int4}'::regtype[]) THEN
		printed := CASE @schema@._idem_base_id_type(id_type) WHEN 'bpchar'::regtype THEN rtrim(printed) ELSE printed END;
	END IF;
	RETURN @schema@._idem_check_id(printed);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_is_bad_fingerprint(fingerprint bytea) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN fingerprint = '' OR octet_length(fingerprint) > 64;

CREATE OR REPLACE FUNCTION @schema@._idem_check_fingerprint(fingerprint bytea) RETURNS bytea
LANGUAGE plpgsql STRICT AS $$
BEGIN
	IF @schema@._idem_is_bad_fingerprint(fingerprint) THEN
		RAISE invalid_parameter_value USING MESSAGE = 'fingerprint must have 1 to 64 bytes',
			HINT = 'Pass a digest of the content, such as idem_fingerprint(payload).';
	END IF;
	RETURN fingerprint;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_result(result jsonb) RETURNS void
LANGUAGE plpgsql STRICT AS $$
DECLARE
	-- The empty path yields an uncompressed copy.
	bytes int := pg_column_size(result #> ARRAY[]::text[]) - 4;
	allowed int := (@schema@._idem_settings()).max_result;
BEGIN
	IF bytes > allowed THEN
		RAISE program_limit_exceeded USING MESSAGE = 'result is too large',
			DETAIL = format('It has %s bytes, idem_setting.max_result allows %s.', bytes, allowed),
			HINT = 'Store it elsewhere and a reference to it here, or raise the setting.';
	ELSIF bytes > 1024 THEN
		PERFORM @schema@._idem_check_printable('result', result);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_array(what text, is_null bool, dimensions int) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
	IF is_null THEN
		RAISE null_value_not_allowed USING MESSAGE = what || ' must not be null',
			HINT = 'Pass an empty array for no messages.';
	ELSIF dimensions > 1 THEN
		RAISE array_subscript_error USING MESSAGE = what || ' must have one dimension';
	END IF;
END $$;

-- When an interval ends.  A day is 24 hours and a month 30 days, in every time zone.
CREATE OR REPLACE FUNCTION @schema@._idem_deadline(what text, span interval, since timestamptz DEFAULT clock_timestamp())
RETURNS timestamptz LANGUAGE plpgsql STRICT AS $$
BEGIN
	IF span < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = what || ' must not be negative',
			HINT = 'Pass NULL for the default.';
	ELSIF span > '290000 years' AND isfinite(span) THEN
		RAISE datetime_field_overflow USING MESSAGE = 'timestamp out of range',
			HINT = 'Pass a shorter interval.';
	ELSIF NOT isfinite(span) THEN
		RETURN 'infinity';
	END IF;
	RETURN since + (span - date_trunc('day', span)) + interval '24 hours' *
		(360 * date_part('year', span) + 30 * date_part('month', span) + date_part('day', span));
END $$;

-- The caller restores lock_timeout.  Zero would disable it.  STRICT would prevent inlining.
CREATE OR REPLACE FUNCTION @schema@._idem_wait_until(deadline timestamptz) RETURNS text LANGUAGE sql
RETURN CASE WHEN deadline IS NOT NULL THEN set_config('lock_timeout', least(2147483647, greatest(1,
	ceil(1000 * (date_part('epoch', deadline) - date_part('epoch', clock_timestamp())))))::int::text, true) END;
