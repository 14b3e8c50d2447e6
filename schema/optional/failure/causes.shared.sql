---- Grouping errors by cause

-- An error without the parts that differ from message to message:
--
--     HTTPError: 503 for 'Dune' of order-1042 at https://pay.example/users/zoe
--     HTTPError: 503 for '*' of * at https://pay.example/*
--
-- Operators dismiss whole causes, so two causes for one problem are better than one cause
-- for two.  test/extension/causes/errors.csv has the real errors that the rules are tested against.
--
-- Quoted text is masked unless an earlier rule has taken its quotes off.  A word with a
-- digit is masked unless an earlier rule has put the mark "keep" before it.
CREATE OR REPLACE FUNCTION @schema@.idem_cause(error text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
SET standard_conforming_strings = on AS $$
DECLARE
	keep CONSTANT text := chr(1);
	separator CONSTANT text := chr(2);

	-- Patterns and their replacements.  A session caches only 32 compiled patterns.
	rules CONSTANT text[] := ARRAY[
		-- Drivers and ORMs quote the row or the statement; Knex does so first.
		['(\\n|\\u000[ad])+(DETAIL:|HINT:|CONTEXT:|LINE \d|POSITION:|\[SQL:|params:).*' ||
		 '|; Error: Failed query: .*|An error occurred while saving the entity changes\. ' ||
		 'See the inner exception for details\. ', ''],
		['^error: (insert into|update|delete from|select|with) .* - ', 'error: '],
		-- Escaped line breaks, unlike the one in a Windows path, and escaped quotes
		['((?<!\m[A-Z]:)(\\r)?\\n|\\u000[9ad]) *', ' '],
		['\\+[''"]', ''''],

		-- Of a URL, only the scheme and the host stay.  Go puts it in quotes.
		['\m(Get|Head|Post|Put|Patch|Delete) "(https?://[^"]*)":', '\1 \2 -'],
		['://[^/ "]*@', '://'],
		['(://[-\w.:\[\]]+|\m(url:|GET|POST|PUT|PATCH|DELETE) )[/\?]([^ ''"]|''\w)*', '\1/*'],
		['(?i)((key|token|secret|password|pwd|signature)=|(api.?key|[-_]token|secret|password): ' ||
		 '|bearer |authorization: \w+ )[^ ''",;&)]+', '\1*'],

		-- JSON that Python has printed as bytes
		['\mb''([{].*[}]) *''', '\1'],

		-- A mail server's reply as Python prints it, and its enhanced status code
		['\(([45]\d\d), b(''([^'']*)''|"([^"]*)")\)', '(' || keep || '\1 \3\4)'],
		['\m([45]\d\d[ -])([45]\.)(\d{1,3}\.)(\d{1,3})\M',
		 keep || '\1' || keep || '\2' || keep || '\3' || keep || '\4'],

		-- Quoted text that names the problem: a constraint or column, a key in JSON, the
		-- value of a key such as "code", a missing table, field or method, or a nested error.
		-- A class's name, as in "ValueError: 'Dune'", is not such a key.
		['(constraint |column |of relation |Cannot invoke |Cannot read field |Cannot assign field )"([^"]*)"',
		 '\1' || keep || '\2'],
		['([{,] *)["'']([-\w]+)["'']:', '\1\2:'],
		['(?i)((code|type|error|reason|status|message|msg|detail|description|path)(=|: ?)\[? *)' ||
		 '(?<![a-z]error: )("([^"]*)"|''([^'']*)'')', '\1\5\6'],
		['(relation |type |schema )"([^"]*)"( does not exist)', '\1\2\3'],
		['(KeyError: |attribute |named |[Pp]roperty |Parameter |Path |including: |reading |host=' ||
		 '|url |URL\(|(Client|Server) error |(Error|Exception)\()''([^'']*)''', '\1\4'],

		-- A single quote counts only at the start of a word, so that "can't" stays.
		['"[^"]*"', '"*"'],
		['(^|[^A-Za-z0-9]|\mb)''[^'']*''', '\1''*'''],
		['[-\w.+\u00c0-\u024f]+@[-\w.\u00c0-\u024f]+', '*'],

		-- Numbers that name the problem: a code, an HTTP status, a part of a class's name,
		-- or an escape that could not be decoded.  After a word in another script, any number
		-- that could be a status counts as one.
		['(?i)((status|code|errno|sqlstate)[ :=(`]*)(-?[a-z]?\d\w{0,4})(?![-\w])', '\1' || keep || '\3'],
		['(?i)((http[/.\d]*|error|exception|success|failed|returned|responded|response|answered|got' ||
		 '|with|mit|fehler|erreur|errore|erro|statut|estado)[ :=(\[]+|[^\u0001-\u007f][ :(]*|: \()' ||
		 '([345]\d\d)(?![-\w]| ms)', '\1' || keep || '\3'],
		['(?<![-\w.:])([45]\d\d \(?[A-Z][a-z]|[A-Z]\w*\d\w*(Error|Exception)|Http\d+)', keep || '\1'],
		['\\(x[\da-f]{2}|u[\da-f]{4}|U[\da-f]{8})', '\\' || keep || '\1' || separator],

		['(?<![-\w' || keep || '])[-\w]*\d[-\w]*([.,:][-\w]*\d[-\w]*)*', '*']];
	-- The quotation marks of German, French, Japanese and typeset English
	other_quotes CONSTANT text :=
		'([\u201e\u201c\u00ab\u00bb\u300c])[^\u201c\u201d\u00ab\u00bb\u300d]*' ||
		'([\u201c\u201d\u00ab\u00bb\u300d])';

	-- In a stack trace, the errors inside the first one, as Java, .NET and Node.js print them
	inner_error CONSTANT text := '(?n)^(Caused by:| --->| +\[cause\]:) ([^\r]+)';
	-- Python prints each error below its frames, the innermost first.
	python_error CONSTANT text := '(?n)^ .*\n(\w[^\r]*)';
	-- Go's runtime errors name nothing, so the function that panicked tells them apart.
	go_function CONSTANT text := '(?n)^panic\(.*\n\t.*\n(runtime\..*\n\t.*\n)*(.+)\(';

	trace text COLLATE "C" := ltrim(error, E'\n\r ');
	line text COLLATE "C" := rtrim(split_part(trace, E'\n', 1), E'\r ');
	errors text[];		-- the innermost first
	masked text[];
	rule text[];
BEGIN
	IF starts_with(trace, 'Traceback (most recent call last):') THEN
		errors := ARRAY(SELECT m[1] FROM regexp_matches(trace, python_error, 'g') m);
	ELSIF strpos(trace, E'\npanic(') > 0 THEN
		errors := array_remove(ARRAY[line, (regexp_match(trace, go_function))[2]], NULL);
	END IF;
	IF errors[1] IS NULL THEN
		-- Further lines are usually a stack trace, unless the first one only introduces them.
		IF right(line, 1) IN ('{', '[', ':') THEN
			line := rtrim(regexp_replace(left(trace, 4000), '\s+', ' ', 'g'));
		END IF;
		IF strpos(trace, E'\n') > 0 THEN
			errors := ARRAY(SELECT m[2] FROM regexp_matches(trace, inner_error, 'g') WITH ORDINALITY r(m, n)
							ORDER BY n DESC);
		END IF;
		errors := array_append(errors, line);
	END IF;

	FOREACH line IN ARRAY errors[1:10] LOOP
		line := left(line, 4000);
		IF replace(line, '\u000', '') ~ '\\[xuU]' THEN
			-- The extension's schema can be renamed, so this body must not name it.  A role that
			-- reads the inbox through a view elsewhere may be unable to look into it.
			IF has_schema_privilege(@home@::regnamespace, 'USAGE') THEN
				EXECUTE format('SELECT %s.idem_error_text(%L::text)', @home@, line) INTO line;
			END IF;
		END IF;
		IF getdatabaseencoding() = 'UTF8' AND octet_length(line) > length(line) THEN
			line := regexp_replace(line, other_quotes, '\1*\2', 'g');
		END IF;
		FOREACH rule SLICE 1 IN ARRAY rules LOOP
			line := regexp_replace(line, rule[1], rule[2], 'g');
		END LOOP;
		-- Where a very long error was cut off depends on the lengths of its ids, so its end is ignored.
		masked := array_append(masked, left(translate(line, keep || separator, ''), 600));
	END LOOP;

	line := array_to_string(masked, '; in ');
	IF length(line) <= 200 THEN
		RETURN line;
	END IF;
	-- The hash keeps errors apart that differ only in the middle.
	RETURN format('%s ... %s #%s', left(line, 110), right(line, 75),
				  left(encode(sha256(convert_to(line, getdatabaseencoding())), 'hex'), 8));
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_cause(error text) RETURNS text
LANGUAGE sql IMMUTABLE RETURN @schema@.idem_cause(error);

-- For an update: applies today's rules to the stored causes of open failures.  The update
-- holds its locks meanwhile, so what would take more than a few seconds is left to the owner.
CREATE OR REPLACE FUNCTION @private@._idem_regroup() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF (SELECT count(cause) FROM @private@.idem_letter WHERE settled_at IS NULL AND received IS NULL) +
	   (SELECT count(cause) FROM @private@.idem_outbox) > 10000 THEN
		RAISE WARNING USING MESSAGE = 'too many failures are open to recompute their causes now',
			HINT = 'Run the two statements under "Causes" in docs/operations/older-versions.md.';
		RETURN;
	END IF;
	UPDATE @private@.idem_letter SET cause = @private@._idem_cause(reason)
	WHERE cause IS NOT NULL AND settled_at IS NULL AND received IS NULL;
	UPDATE @private@.idem_outbox SET cause = @private@._idem_cause(error) WHERE cause IS NOT NULL;
END $$;
