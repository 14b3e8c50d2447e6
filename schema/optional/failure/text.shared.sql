---- Errors and bodies as an operator reads them

-- The packages store an error as "Class: text" in ASCII, with escapes, because every database
-- and every connection accepts that.  This decodes the escapes of the printable characters
-- that the database's encoding certainly has.  Any other error is returned as it is.
--
-- Control characters stand for the backslashes that unistr() must not see.
-- Catching unistr()'s errors instead would rule out parallel queries.
CREATE OR REPLACE FUNCTION @schema@.idem_error_text(error text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
SET standard_conforming_strings = on AS $$
DECLARE
	undecided CONSTANT text := chr(1);
	literal CONSTANT text := chr(2);
	-- Controls, line separators, marks that hide or reorder text, and bytea values
	unprintable CONSTANT text :=
		'(u00[0-9]|u061c|u200[bef]|u202[89a-e]|u206|ufeff|udb40|U000e|x[0-9a-f]{8})';
	decodable CONSTANT text := CASE
		WHEN getdatabaseencoding() = 'UTF8' THEN
			'(u([0-9a-cef][0-9a-f]|d[0-7])[0-9a-f]{2}|U000[1-9a-f][0-9a-f]{4})'
		WHEN getdatabaseencoding() IN ('LATIN1', 'WIN1252') THEN '(u00[a-f][0-9a-f])' END;
	line text COLLATE "C" := error;
BEGIN
	IF strpos(line, '\') = 0 OR decodable IS NULL OR line !~ '^[][A-Za-z0-9_.` ]+: [ -~]*$' THEN
		RETURN error;
	END IF;
	line := replace(replace(line, '\\', literal || literal), '\', undecided);
	line := regexp_replace(line, undecided || unprintable, literal || '\1', 'g');
	line := regexp_replace(line, undecided || 'x([a-f][0-9a-f])', undecided || 'u00\1', 'g');
	line := regexp_replace(line, undecided || decodable, '\\\1', 'g');
	IF getdatabaseencoding() = 'UTF8' THEN
		line := regexp_replace(line,
			undecided || '(ud[89ab][0-9a-f]{2})' || undecided || '(ud[c-f][0-9a-f]{2})',
			'\\\1\\\2', 'g');
	END IF;
	-- Half of a surrogate pair means that the error quotes bytes that are not text.
	IF line ~ (undecided || 'ud[89a-f]') THEN
		RETURN error;
	END IF;
	RETURN translate(unistr(line), undecided || literal, '\\');
END $$;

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
