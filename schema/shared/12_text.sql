---- Errors and bodies as an operator reads them

-- The first line of an error, without the parts that differ from message to message:
--
--     KeyError: no price for 'Dune' in order-1042
--     KeyError: no price for '*' in *
--
-- A single quote counts only at the start of a word, so that "can't" stays.  Any word
-- with a digit is taken for an id or a number, and so is an email address.  The names of
-- constraints and columns stay, because they tell one problem from another.
--
-- The packages store an error as one line, with escapes.  It is cut only where a database
-- error goes on to quote the row or the statement, since other errors often begin with a
-- line that says nothing.
CREATE OR REPLACE FUNCTION @schema@.idem_cause(error text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	number CONSTANT text := '[-A-Za-z0-9_]*[0-9][-A-Za-z0-9_]*';
	backslash CONSTANT text := chr(92);
	first_group CONSTANT text := backslash || '1';
	second_group CONSTANT text := backslash || '2';
	details CONSTANT text := '(' || backslash || backslash || '(n|u000[ad]))+' ||
		'(DETAIL:|HINT:|CONTEXT:|LINE [0-9]|POSITION:|[[]SQL:|params:).*';
	-- It would take up half of the cause.
	ef_core_preamble CONSTANT text :=
		'An error occurred while saving the entity changes. See the inner exception for details. ';
	line text COLLATE "C" := ltrim(left(error, 1000), chr(10) || chr(13) || ' ');
BEGIN
	line := rtrim(split_part(line, chr(10), 1), chr(13) || ' ');
	line := regexp_replace(line, details, '');
	line := replace(line, ef_core_preamble, '');
	line := replace(line, backslash || 'u000a', ' ');
	line := replace(line, backslash || '''', '''');
	line := regexp_replace(line, '(constraint |column )"([^"]*)"', first_group || second_group, 'g');
	line := regexp_replace(line, '"[^"]*"', '"*"', 'g');
	line := regexp_replace(line, '(^|[^A-Za-z0-9])''[^'']*''', first_group || '''*''', 'g');
	line := regexp_replace(line, '[^ (<=]+@[^ )>,]+', '*', 'g');
	line := regexp_replace(line, number || '([.,:]' || number || ')*', '*', 'g');
	RETURN left(line, 200);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_cause(error text) RETURNS text
LANGUAGE sql IMMUTABLE RETURN @schema@.idem_cause(error);

-- A body as text, or NULL if it is not text in UTF-8.  Without a body, the payload:
-- a JSON string is usually a body in the escape format, and anything else is printed.
CREATE OR REPLACE FUNCTION @schema@.idem_body_text(body bytea, payload jsonb DEFAULT NULL)
RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF body IS NOT NULL THEN
		RETURN convert_from(body, 'UTF8');
	ELSIF jsonb_typeof(payload) = 'string' THEN
		RETURN convert_from(decode(payload ->> 0, 'escape'), 'UTF8');
	END IF;
	RETURN payload::text;
EXCEPTION
	WHEN invalid_text_representation THEN
		RETURN payload ->> 0;
	WHEN character_not_in_repertoire OR untranslatable_character THEN
		RETURN NULL;
END $$;
