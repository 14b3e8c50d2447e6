-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.16'" to load this file. \quit

--
-- A user's function with one of the new names could capture calls, because
-- PostgreSQL prefers an exact argument type.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	conflicts pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	WITH routine AS (
		SELECT p.oid::regprocedure::text AS signature, p.proname, d.objid IS NOT NULL AS member
		FROM pg_extension e
			 JOIN pg_proc p ON p.pronamespace = e.extnamespace
			 LEFT JOIN pg_depend d
			   ON (d.classid, d.objid, d.refobjid, d.deptype) = (p.tableoid, p.oid, e.oid, 'e')
		WHERE e.extname = 'idem_inbox'
	)
	SELECT string_agg(signature, ', ' ORDER BY signature) INTO conflicts
	FROM routine
	WHERE proname = ANY ('{idem_age, idem_body_text, idem_cause, idem_error_text, idem_execute_outside_extension, idem_grant, idem_health, idem_reset, idem_set_min_retention, idem_setup, idem_use_citus}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.16: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Lock all tables and views before changing any.  Other sessions take their locks in
-- no fixed order, so locking one at a time could deadlock.  Instead, wait (subject to
-- lock_timeout) only while holding nothing.  If another relation is then busy,
-- release all and wait for that.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
	busy pg_catalog.oid := 0;
	holding pg_catalog.bool;
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	LOOP
		holding := false;
		BEGIN
			FOR member IN
				SELECT c.oid::regclass, c.relkind, c.relowner::regrole
				FROM pg_class c
					 JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
					 JOIN pg_extension e ON e.oid = d.refobjid
				WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
				  AND c.relkind IN ('r', 'v')
				ORDER BY c.oid <> busy, c.relkind DESC, c.oid
			LOOP
				busy := member.oid;

				-- A holder that is itself waiting may run its deadlock check
				-- at any moment, so do not wait for it even briefly.
				IF holding AND EXISTS (
					SELECT FROM pg_locks held
						 JOIN pg_locks awaited USING (pid)
						 JOIN pg_database db ON db.oid = held.database
					WHERE held.relation = busy AND db.datname = current_database()
					  AND held.granted AND NOT awaited.granted)
				THEN
					RAISE lock_not_available;
				END IF;

				-- LOCK on a view would also lock the catalogs that it reads.
				EXECUTE format(CASE member.relkind
								   WHEN 'v' THEN 'ALTER VIEW %s OWNER TO %s'
								   ELSE 'LOCK TABLE %s'
							   END, member.oid, member.relowner);
				holding := true;
				SET LOCAL lock_timeout = '50ms';
			END LOOP;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT holding THEN
				RAISE;
			END IF;
		END;
	END LOOP;
	PERFORM set_config('lock_timeout', timeout, true),
			set_config('search_path', script_path, true);
END
$$;

--
-- An owner that is no longer a superuser can have changed any function.  So this script
-- calls only those that it has just replaced.
--
CREATE OR REPLACE FUNCTION idem_inbox_private._idem_members()
	RETURNS TABLE (id oid, name text, privilege text, object text, owner oid, acl aclitem[],
				   is_stored bool)
	LANGUAGE sql STABLE
AS $$
	SELECT d.objid, COALESCE(p.proname, c.relname)::text,
		   CASE WHEN c.oid IS NULL THEN 'EXECUTE' ELSE 'SELECT' END,
		   COALESCE('ROUTINE ' || p.oid::regprocedure, c.oid::regclass::text),
		   COALESCE(p.proowner, c.relowner), COALESCE(p.proacl, c.relacl), c.oid = ANY (e.extconfig)
	FROM pg_extension e
		 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
		 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
	WHERE e.extname = 'idem_inbox' AND starts_with(COALESCE(p.proname, c.relname), 'idem_')
$$;

DROP VIEW IF EXISTS idem_inbox_private._idem_attention;

--
-- The shared functions and views, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
---- Shared by both editions
--
-- The functions named _idem_* are private and work on the ordinary tables.  Their
-- callers have checked the consumer's owner and pinned search_path.  The argument
-- c is the consumer's number, and id is a message id.  schema/letter/letters.extension.sql lists
-- the states of a letter, and schema/outbox/table.extension.sql those of an unsent message.
--
-- The rules at the top of portable/idem_inbox.sql apply, and each edition fills in
-- the placeholders.  A PL/pgSQL body looks its names up when it runs, so it uses
-- the placeholder "private"; schema/base/private_schema.extension.sql says why.

CREATE OR REPLACE FUNCTION @private@._idem_check_writable(function_name text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('transaction_read_only') = 'on' THEN
		RAISE read_only_sql_transaction USING MESSAGE = format('cannot execute %s() %s',
			function_name,
			CASE WHEN pg_is_in_recovery() THEN 'during recovery'
				 ELSE 'in a read-only transaction' END);
	END IF;
END $$;

-- For a caller that acts on the absence of rows from these tables, and has them locked.
-- REPACK (CONCURRENTLY), pg_repack and a rewriting ALTER TABLE hide rows from older
-- snapshots.  Such a snapshot still sees the table's old file in pg_class.  At READ
-- COMMITTED, a statement takes its locks before its snapshot.
CREATE OR REPLACE FUNCTION @private@._idem_check_not_rewritten(tables name[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	rewritten name;
BEGIN
	IF current_setting('transaction_isolation') = 'read committed' THEN
		RETURN;
	END IF;
	SELECT relname INTO rewritten FROM pg_class
	WHERE relname = ANY (tables) AND relnamespace = @home@::regnamespace
	  AND relfilenode <> pg_relation_filenode(oid);
	IF FOUND THEN
		RAISE serialization_failure USING
			MESSAGE = format('could not serialize access due to a concurrent rewrite of table "%s"', rewritten),
			HINT = 'The transaction might succeed if retried.';
	END IF;
END $$;

-- An interval in seconds, so that its length does not depend on the time zone.
CREATE OR REPLACE FUNCTION @private@._idem_exact(span interval) RETURNS interval
LANGUAGE sql IMMUTABLE
RETURN make_interval(secs => date_part('epoch', least(span, '1000 years')));

-- The size of a value as it is sent; the empty path yields an uncompressed copy.
CREATE OR REPLACE FUNCTION @private@._idem_json_bytes(value jsonb) RETURNS bigint
LANGUAGE sql STABLE RETURN coalesce(pg_column_size(value #> ARRAY[]::text[]), 0);

-- The limits of a stored or outgoing message.  src/outbox/outbox.h has the same.
CREATE OR REPLACE FUNCTION @private@._idem_max_body_bytes() RETURNS int
LANGUAGE sql IMMUTABLE RETURN 16777216;

CREATE OR REPLACE FUNCTION @private@._idem_max_headers_bytes() RETURNS int
LANGUAGE sql IMMUTABLE RETURN 1048576;

-- A call that returns several messages stops at about this size.
CREATE OR REPLACE FUNCTION @private@._idem_max_batch_bytes() RETURNS int
LANGUAGE sql IMMUTABLE RETURN 16777216;

-- src/letter/store.c has the same limit.
CREATE OR REPLACE FUNCTION @private@._idem_cut_reason(reason text) RETURNS text
LANGUAGE sql IMMUTABLE RETURN left(reason, 10000);

-- A body as the packages have always stored it in a payload.
CREATE OR REPLACE FUNCTION @private@._idem_as_payload(body bytea) RETURNS jsonb
LANGUAGE sql STABLE RETURN to_jsonb(encode(body, 'escape'));

CREATE OR REPLACE FUNCTION @private@._idem_attention_after() RETURNS interval
LANGUAGE sql STABLE RETURN @attention_after@;

---- The size of JSON as text
--
-- A number such as 1e131071 takes 16 bytes in jsonb, and 131 kB as text, which is the only form
-- in which clients and dumps get it.  PostgreSQL cannot cancel the printing, and needs twice the
-- text's size for it.  Each edition provides _idem_long_digits().

-- About the size of a value as a client gets it.  128 bytes cannot print as more than a megabyte.
-- The condition avoids decompressing the value once more.
CREATE OR REPLACE FUNCTION @private@._idem_printed_bytes(value jsonb) RETURNS bigint
LANGUAGE sql STABLE
RETURN @private@._idem_json_bytes(value) +
	CASE WHEN pg_column_size(value) > 128 OR pg_column_compression(value) IS NOT NULL
		 THEN @private@._idem_long_digits(value) ELSE 0 END;

-- Whether a message of this size is taken only while no smaller one is due.  Printing it can outlast
-- a client's timeout or exceed its limits, and then the same take would fail again and again.
CREATE OR REPLACE FUNCTION @private@._idem_is_huge(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 2 * @private@._idem_max_batch_bytes();

-- Whether a take must park a message of this size.  A row cannot exceed 1 GB, in which a body counts
-- twice.  The error would roll the take back, and so the next take would meet the same message.
-- JSON of this size is refused too, for which src/base/json_size.c has the same limit.
CREATE OR REPLACE FUNCTION @private@._idem_is_unreadable(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 1000000000;

CREATE OR REPLACE FUNCTION @private@._idem_unreadable_reason() RETURNS text
LANGUAGE sql IMMUTABLE RETURN 'the numbers in its JSON print as a gigabyte or more, so it cannot be read';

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
			HINT = 'Run the two statements under "Causes" in docs/operations/failures.md.';
		RETURN;
	END IF;
	UPDATE @private@.idem_letter SET cause = @private@._idem_cause(reason)
	WHERE cause IS NOT NULL AND settled_at IS NULL AND received IS NULL;
	UPDATE @private@.idem_outbox SET cause = @private@._idem_cause(error) WHERE cause IS NOT NULL;
END $$;

-- The cause as version 1.4 spelled it, which a script may still pass; see _idem_settle_cause().
CREATE OR REPLACE FUNCTION @private@._idem_older_cause(error text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT SET standard_conforming_strings = on AS $$
DECLARE
	number CONSTANT text := '[-A-Za-z0-9_]*[0-9][-A-Za-z0-9_]*';
	details CONSTANT text := '(\\(n|u000[ad]))+' ||
		'(DETAIL:|HINT:|CONTEXT:|LINE [0-9]|POSITION:|[[]SQL:|params:).*';
	-- It would take up half of the cause.
	ef_core_preamble CONSTANT text :=
		'An error occurred while saving the entity changes. See the inner exception for details. ';
	line text COLLATE "C" := ltrim(left(error, 1000), chr(10) || chr(13) || ' ');
BEGIN
	line := rtrim(split_part(line, chr(10), 1), chr(13) || ' ');
	line := regexp_replace(line, details, '');
	line := replace(line, ef_core_preamble, '');
	line := replace(line, '\u000a', ' ');
	line := replace(line, '\''', '''');
	line := regexp_replace(line, '(constraint |column )"([^"]*)"', '\1\2', 'g');
	line := regexp_replace(line, '"[^"]*"', '"*"', 'g');
	line := regexp_replace(line, '(^|[^A-Za-z0-9])''[^'']*''', '\1''*''', 'g');
	line := regexp_replace(line, '[^ (<=]+@[^ )>,]+', '*', 'g');
	line := regexp_replace(line, number || '([.,:]' || number || ')*', '*', 'g');
	RETURN left(line, 200);
END $$;

-- Whether an older version gave an error this cause.  Version 1.5 read only a trace's first line.
CREATE OR REPLACE FUNCTION @private@._idem_had_cause(error text, cause text) RETURNS bool
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
	RETURN @private@._idem_older_cause(error) = cause OR
		strpos(error, E'\n') > 0 AND @private@._idem_cause(split_part(error, E'\n', 1)) = cause;
END $$;

---- The schedule of dead letters and unsent messages
--
-- The delay starts at "first" and doubles up to "longest".  The first try after
-- "give_up_after" is the last, and leaves the message parked.  By default the delays
-- are 10, 20, 40, 80, 160, 320, 600, 600, ... seconds, for 6 hours.
--
-- A row keeps its latest delay and its deadline, retry_until.  Both are NULL before
-- the schedule starts, and again after a replay.

-- A consumer's row, with the defaults filled in.
CREATE OR REPLACE FUNCTION @private@._idem_schedule(c int) RETURNS @private@.idem_consumer
LANGUAGE plpgsql STABLE AS $$
DECLARE
	s @private@.idem_consumer;
BEGIN
	SELECT * INTO s FROM @private@.idem_consumer WHERE consumer_id = c;
	s.first_delay := @private@._idem_exact(coalesce(s.first_delay, '10 seconds'));
	s.longest_delay := @private@._idem_exact(coalesce(s.longest_delay, '10 minutes'));
	s.give_up_after := @private@._idem_exact(coalesce(s.give_up_after, '6 hours'));
	RETURN s;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_next_delay(
	schedule @private@.idem_consumer, delay interval)
RETURNS interval LANGUAGE sql IMMUTABLE
RETURN least(greatest(2 * delay, (schedule).first_delay), (schedule).longest_delay);

-- Shortens a delay by up to a quarter, so that messages that failed together do not
-- return together.  It is never longer, because programs may wait for exactly the delay.
CREATE OR REPLACE FUNCTION @private@._idem_jitter(delay interval, is_first bool)
RETURNS interval LANGUAGE sql
RETURN CASE WHEN is_first THEN delay ELSE delay * (1 - random() / 4) END;

-- idem_set_schedule()
CREATE OR REPLACE FUNCTION @private@._idem_set_schedule(
	c int, first interval, longest interval, give_up interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	schedule @private@.idem_consumer;
BEGIN
	IF least(first, longest, give_up) <= '0' THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'first, longest and give_up_after must be positive',
			HINT = 'Pass NULL for the default.';
	ELSIF give_up < first THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'give_up_after must not be shorter than the first delay',
			DETAIL = format('The first delay would be %s, and give_up_after %s.', first, give_up),
			HINT = 'For a single retry, pass the same interval for both.';
	END IF;

	-- An update makes every session reload its consumers, so skip one that changes nothing.
	UPDATE @private@.idem_consumer
	SET first_delay = first, longest_delay = longest, give_up_after = give_up
	WHERE consumer_id = c
	  AND (first_delay, longest_delay, give_up_after) IS DISTINCT FROM (first, longest, give_up);

	schedule := @private@._idem_schedule(c);
	IF schedule.longest_delay < schedule.first_delay THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'the longest delay must not be shorter than the first',
			DETAIL = format('The first would be %s, and the longest %s.',
							schedule.first_delay, schedule.longest_delay),
			HINT = 'Pass both first and longest.';
	END IF;
END $$;

---- The state of a letter
--
-- A letter is the row of idem_letter with superseded = 0; higher numbers hold its
-- earlier contents.  While it is open, its record carries a mark, lease_until =
-- infinity.  Lock the record before the letter.  Each edition has its own functions
-- for records: _idem_change_mark(), _idem_dismiss_record(), _idem_adopt_record() and
-- _idem_try_lock_record().

-- What the clock adds to the stored columns.  Nothing runs when a lease runs out or a
-- received message becomes overdue, so readers have to work that out.
-- is_waiting: it needs no operator, because it was received lately or is merely held.
CREATE OR REPLACE VIEW @private@._idem_letters AS
SELECT consumer_id, message_id, superseded, kind, first_at, settled_at, settled_as,
	   deliveries, failures, role, application_name, client_addr, headers, payload, body,
	   CASE WHEN settled_at IS NOT NULL THEN 'settled'
			WHEN superseded > 0 THEN 'superseded'
			WHEN due_at IS NULL AND NOT is_leased THEN 'parked'
			WHEN held THEN 'held'
			ELSE 'retrying' END AS state,
	   CASE WHEN settled_at IS NOT NULL OR held THEN NULL
			WHEN is_leased THEN coalesce(due_at, leased_until)
			ELSE due_at END AS due_at,
	   coalesce(unreported_error, reason) AS error,
	   coalesce(unreported_error, cause, @schema@.idem_cause(reason)) AS cause,
	   received IS TRUE AND unreported_error IS NULL AS is_untried,
	   (received AND unreported_error IS NULL AND
		(due_at > moment - interval '10 minutes' OR settled_at IS NOT NULL) OR
		held AND settled_at IS NULL AND (due_at IS NOT NULL OR is_leased)) IS TRUE AS is_waiting,
	   key, place, held
FROM (SELECT clock_timestamp()) clock(moment), @schema@.idem_letter,
	 LATERAL (SELECT (leased_until > moment) IS TRUE,
					 CASE WHEN leased_until <= moment AND settled_at IS NULL
						  THEN 'the last try was never reported, so its process probably died' END
			 ) lease(is_leased, unreported_error);

-- Keeps content that differs from what was processed or stored first.  The claim has
-- usually listed it.  failure: the caller and the reason.
CREATE OR REPLACE FUNCTION @private@._idem_keep_mismatch(
	c int, id text, failure jsonb, body bytea, headers jsonb, delivered bytea, known bytea)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
BEGIN
	IF body IS NOT NULL THEN
		failure := failure || jsonb_build_object('payload', @private@._idem_as_payload(body));
	END IF;
	IF headers IS NOT NULL THEN
		failure := failure || jsonb_build_object('headers', headers);
	END IF;
	-- The fingerprint is the key, so content without one gets that of idem_fingerprint().
	delivered := coalesce(delivered, substr(sha256(coalesce(body, '')), 1, 16));

	INSERT INTO @private@.idem_quarantine AS q
		(consumer_id, message_id, fingerprint, known_fingerprint,
		 deliveries, first_at, last_at, delivered_to)
	VALUES (c, id, delivered, coalesce(known, ''), 1, moment, moment, failure)
	ON CONFLICT (consumer_id, message_id, fingerprint) DO UPDATE
	SET delivered_to = q.delivered_to || excluded.delivered_to, dismissed_at = NULL;
END $$;

-- Copies the letter's content to a row of its own, before the caller replaces it.
CREATE OR REPLACE FUNCTION @private@._idem_supersede(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	number int;
BEGIN
	SELECT max(superseded) + 1 INTO number
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id;

	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures,
		 reason, cause, role, application_name, client_addr, fingerprint, headers, payload, body)
	SELECT c, id, number, kind, first_at, last_at, deliveries, failures,
		   reason, cause, role, application_name, client_addr, fingerprint, headers, payload, body
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;

	-- A process that took the old content may still claim the letter; see _idem_close_letter().
	UPDATE @private@.idem_letter SET stale = true
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND pending > 0;
END $$;

---- Dead letters of older versions
--
-- Versions before 1.3 stored letters in idem_quarantine, with an empty fingerprint,
-- and did not mark their records.  An update moves them to idem_letter.  Those that
-- come later, from a dump or a publisher, move when they are first needed.

-- Moves one letter, if the message has one.
CREATE OR REPLACE FUNCTION @private@._idem_adopt_letter(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	older @private@.idem_quarantine;
	old_kind text := 'message';
	outcome text;
	contents jsonb;
	first_free int;
BEGIN
	DELETE FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND fingerprint = '' RETURNING * INTO older;
	IF NOT FOUND THEN
		RETURN;
	END IF;

	IF older.delivered_to -> 'stream' IS NOT NULL THEN
		old_kind := 'position';
	ELSIF older.dismissed_at IS NULL THEN
		old_kind := @private@._idem_adopt_record(c, id, older.last_at);
	END IF;
	IF old_kind IS NULL THEN
		-- The message has been claimed since it failed.
		old_kind := 'message';
		outcome := 'processed';
		older.dismissed_at := now();
	END IF;

	-- The newest content is last in this array, and gets the lowest number.
	contents := coalesce(older.delivered_to -> 'earlier', '[]') || older.delivered_to;
	SELECT coalesce(max(superseded) + 1, 0) INTO first_free
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id;
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, settled_at, settled_as,
		 deliveries, failures, reason, cause, role, application_name, client_addr, payload)
	SELECT c, id, first_free + jsonb_array_length(contents) - n, old_kind,
		   older.first_at, older.last_at, older.dismissed_at, outcome, older.deliveries, 1,
		   coalesce(content ->> 'reason', ''), @private@._idem_cause(content ->> 'reason'),
		   content ->> 'role', content ->> 'application_name', content ->> 'client_addr',
		   content -> 'payload'
	FROM jsonb_array_elements(contents) WITH ORDINALITY e(content, n);
END $$;

-- Moves a consumer's oldest letters.  how_many: NULL for all.
CREATE OR REPLACE FUNCTION @private@._idem_adopt_some_letters(c int, how_many int)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	id text COLLATE "C";
BEGIN
	FOR id IN
		SELECT message_id FROM @private@.idem_quarantine
		WHERE consumer_id = c AND fingerprint = ''
		ORDER BY last_at LIMIT how_many FOR UPDATE SKIP LOCKED
	LOOP
		PERFORM @private@._idem_adopt_letter(c, id);
	END LOOP;
END $$;

-- For an update, which has locked the tables.
CREATE OR REPLACE FUNCTION @private@._idem_adopt_all_letters() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @private@._idem_adopt_some_letters(consumer_id, NULL::int) FROM @private@.idem_consumer;
END $$;

-- For maintenance, before any record expires: moves the open letters whose records are
-- here, and returns true if more may be left.  It waits for nobody.  The other letters
-- stay, because a restore may have yet to bring their records.
CREATE OR REPLACE FUNCTION @private@._idem_protect_older_letters() RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
	older record;
	moved int := 0;
BEGIN
	FOR older IN
		SELECT consumer_id, message_id::text FROM @private@.idem_quarantine
		WHERE fingerprint = '' AND dismissed_at IS NULL
	LOOP
		CONTINUE WHEN NOT @private@._idem_try_lock_record(older.consumer_id, older.message_id);
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = older.consumer_id AND message_id = older.message_id AND fingerprint = ''
		FOR UPDATE SKIP LOCKED;
		CONTINUE WHEN NOT FOUND;

		PERFORM @private@._idem_adopt_letter(older.consumer_id, older.message_id);
		moved := moved + 1;
		IF moved = 5000 THEN
			RETURN true;
		END IF;
	END LOOP;
	PERFORM @private@._idem_check_not_rewritten('{idem_quarantine}'::name[]);
	RETURN false;
END $$;

---- A claim settles a letter

-- A claim has taken the place of a marked record, so its commit processes the message.
-- A retry has no fingerprint of its own; this returns the one to store.
--
-- The claim may not be about the letter's content.  Say one process takes "2 copies",
-- the producer corrects that to "3 copies", and a second process takes those.  A retry
-- does not tell which of the two it is, so the correction stays listed as a mismatch.
CREATE OR REPLACE FUNCTION @private@._idem_close_letter(
	c int, id text, delivered bytea, is_retry bool)
RETURNS bytea LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	processed bytea := delivered;
	doubt text;
	listed_as bytea;
BEGIN
	UPDATE @private@.idem_letter SET settled_at = now(), settled_as = 'processed'
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	RETURNING fingerprint, offered, received, stale, corrected, held,
			  EXISTS (SELECT FROM @private@.idem_quarantine q
					  WHERE q.consumer_id = c AND q.message_id = id) AS has_mismatch
	INTO letter;
	-- The usual case comes first, because each transaction pays for every statement it reaches.
	IF is_retry AND letter.received AND letter.held IS NULL AND NOT letter.has_mismatch THEN
		RETURN coalesce(letter.offered, letter.fingerprint);
	ELSIF NOT FOUND THEN
		RETURN NULL;
	END IF;
	IF NOT letter.held THEN
		PERFORM @private@._idem_note_line(c, key, place, true)
		FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	END IF;
	-- A letter is no longer "received" once its content has been replaced.
	IF letter.received IS NULL THEN
		UPDATE @private@.idem_letter SET settled_at = now()
		WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL;
	END IF;

	IF is_retry AND letter.stale THEN
		processed := letter.offered;
		doubt := 'a retry may have processed the earlier content instead';
	ELSIF is_retry THEN
		processed := coalesce(letter.offered, letter.fingerprint);
	ELSIF letter.corrected THEN
		doubt := 'a copy from the broker was processed instead of the correction';
	ELSIF letter.received AND letter.fingerprint <> delivered THEN
		doubt := 'a copy with other content was processed first';
	END IF;
	-- After a failure, other content may be the producer's correction, so it is no mismatch.
	IF NOT is_retry AND letter.fingerprint <> delivered THEN
		UPDATE @private@.idem_letter SET settled_as = 'superseded'
		WHERE consumer_id = c AND message_id = id AND superseded = 0;
	END IF;

	IF letter.has_mismatch THEN
		listed_as := processed;
		-- _idem_keep_mismatch() gives a fingerprint to content that has none.
		IF processed IS NULL AND is_retry AND doubt IS NULL THEN
			SELECT substr(sha256(body), 1, 16) INTO listed_as
			FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
		END IF;
		-- A delivery that has locked the mismatch may be waiting for the record.
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = id AND fingerprint = listed_as AND dismissed_at IS NULL
		FOR UPDATE SKIP LOCKED;
		IF FOUND THEN
			PERFORM @private@._idem_dismiss_mismatch(c, id, listed_as);
		END IF;
	END IF;
	IF doubt IS NOT NULL THEN
		PERFORM @private@._idem_keep_mismatch(c, id, jsonb_build_object('reason', doubt),
			body, headers, fingerprint, processed)
		FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	END IF;
	RETURN processed;
END $$;

-- For idem_fail(), when the record turns out to have the delivered content.  The caller's
-- claim may have held the mismatch, so that _idem_close_letter() had to skip it.  One that
-- is listed because of a doubt stays.
CREATE OR REPLACE FUNCTION @private@._idem_close_processed_mismatch(c int, id text, delivered bytea)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @private@._idem_dismiss_mismatch(c, id, delivered) FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_as = 'processed'
	  AND fingerprint = delivered AND stale IS NOT TRUE AND corrected IS NOT TRUE;
END $$;

-- Undoes this transaction's _idem_close_letter(); false if there was none.
CREATE OR REPLACE FUNCTION @private@._idem_reopen_letter(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter SET settled_at = NULL, settled_as = NULL
	WHERE consumer_id = c AND message_id = id AND settled_at = now();
	IF NOT FOUND AND current_setting('idem.deleted_received', true) = 'yes' THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot undo a claim after SET CONSTRAINTS has deleted a received message',
			HINT = 'Roll back instead, or leave the constraint idem_delete_received deferred.';
	ELSIF NOT FOUND THEN
		RETURN false;
	END IF;

	-- The claim has processed nothing after all.
	DELETE FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND first_at >= now()
	  AND delivered_to ->> 'reason' = 'a copy from the broker was processed instead of the correction';
	RETURN true;
END $$;

-- A message that was received and processed never failed, so nothing is kept of it.
-- It is deleted only at the commit, because idem_release() or idem_fail() may yet
-- reopen it.
CREATE OR REPLACE FUNCTION @private@._idem_delete_received() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @refuse_foreign_triggers@;
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = NEW.consumer_id AND message_id = NEW.message_id AND superseded = 0
	  AND received AND settled_at IS NOT NULL;
	ignored := set_config('idem.deleted_received', 'yes', true);
	RETURN NULL;
END $$;

DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger
				   WHERE tgrelid = @letter_table@ AND tgname = 'idem_delete_received') THEN
		EXECUTE format($trigger$
			CREATE CONSTRAINT TRIGGER idem_delete_received AFTER UPDATE OF settled_at ON %s
			INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.received AND NEW.settled_at IS NOT NULL)
			EXECUTE FUNCTION @private@._idem_delete_received()$trigger$, @letter_table@);
	END IF;
END $$;

-- A two-phase attempt commits before its side effect, so its message must outlast that.
CREATE OR REPLACE FUNCTION @private@._idem_keep_received(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter SET received = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND received;
END $$;

---- Storing a failure
--
-- The argument "failure" has the caller, the reason, and the payload of idem_dead(), if any.

-- Stores a message that has no open letter.  It takes the place of a settled one.
CREATE OR REPLACE FUNCTION @private@._idem_open_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	earlier_payload jsonb;
	settled @private@.idem_letter;
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	wait interval;
BEGIN
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL
	RETURNING * INTO settled;
	-- Its payload may still help an operator, but must not be retried for lack of a body.
	IF NOT retry AND new_body IS NULL THEN
		earlier_payload := settled.payload;
	END IF;
	IF retry AND new_body IS NOT NULL AND new_kind = 'message' THEN
		wait := schedule.first_delay;
	END IF;

	-- The record's lock rules out a conflict, unless the snapshot is too old to see it.
	-- ON CONFLICT then raises a serialization failure, which callers know to repeat.
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures,
		 reason, cause, role, application_name, client_addr,
		 fingerprint, headers, payload, body, delay, due_at, retry_until)
	VALUES (c, id, 0, new_kind, coalesce(settled.first_at, moment), moment,
			coalesce(settled.deliveries, 0) + 1, coalesce(settled.failures, 0) + 1,
			failure ->> 'reason', @private@._idem_cause(failure ->> 'reason'),
			failure ->> 'role', failure ->> 'application_name', failure ->> 'client_addr',
			delivered, new_headers, coalesce(failure -> 'payload', earlier_payload), new_body,
			wait, moment + wait, moment + schedule.give_up_after)
	ON CONFLICT DO NOTHING;
	IF NOT FOUND THEN
		RAISE serialization_failure USING MESSAGE = 'the dead letter was stored concurrently';
	END IF;
END $$;

-- Gives an open letter the content of a new delivery.  Returns true if that differs
-- from what it had, which is then kept.  No content is kept twice.
CREATE OR REPLACE FUNCTION @private@._idem_replace_content(
	c int, id text, delivered bytea, new_headers jsonb, new_payload jsonb, new_body bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	differs bool;
BEGIN
	SELECT num_nonnulls(body, payload) > 0 AND
		   coalesce(fingerprint <> delivered, (body, payload) IS DISTINCT FROM (new_body, new_payload))
	INTO differs
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	IF differs THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;

	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL
	  AND (body = new_body OR payload = new_payload);
	UPDATE @private@.idem_letter
	SET fingerprint = delivered, headers = new_headers, payload = new_payload, body = new_body,
		corrected = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN differs;
END $$;

-- Stores a failure, once the record is marked.  True unless it was a dead letter already.
-- is_delivery: the record admitted a copy, so the message may have come from the broker.
CREATE OR REPLACE FUNCTION @private@._idem_store_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool, is_delivery bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	has_content bool := new_body IS NOT NULL OR failure ? 'payload';
	letter @private@.idem_letter;
	known_as int;
	is_correction bool := false;
	ends_lease bool;
	ends_try bool;
	schedule @private@.idem_consumer;
BEGIN
	PERFORM @private@._idem_adopt_letter(c, id);
	PERFORM @private@._idem_reopen_letter(c, id);
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		PERFORM @private@._idem_open_letter(
			c, id, new_kind, failure, new_body, new_headers, delivered, retry);
		RETURN true;
	END IF;

	-- A late copy must not undo an operator's correction.  If it has the current body, its
	-- failure counts, but the corrected headers stay.
	IF letter.corrected THEN
		SELECT min(superseded) INTO known_as FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = id
		  AND (body = new_body OR payload = failure -> 'payload');
		IF known_as > 0 THEN
			RETURN false;
		END IF;
	END IF;
	IF has_content AND known_as IS NULL THEN
		is_correction := @private@._idem_replace_content(
			c, id, delivered, new_headers, failure -> 'payload', new_body);
	END IF;

	-- A try was counted when it was taken.  Its report has no body, since the letter has one.
	ends_lease := letter.leased_until IS NOT NULL AND NOT is_correction;
	ends_try := (letter.pending > 0) IS TRUE AND NOT has_content;
	IF is_delivery AND NOT ends_lease AND NOT ends_try THEN
		letter.deliveries := letter.deliveries + 1;
		letter.failures := letter.failures + 1;
	END IF;

	IF NOT retry OR new_kind <> 'message' OR
	   num_nonnulls(new_body, letter.body, letter.payload) = 0 THEN
		letter.delay := NULL;
		letter.due_at := NULL;
	ELSIF num_nonnulls(letter.body, letter.payload) = 0 OR
		  letter.delay IS NULL AND (letter.received OR ends_lease) THEN
		-- It has not been on the schedule so far, or was replayed during this try.
		schedule := @private@._idem_schedule(c);
		letter.delay := schedule.first_delay;
		letter.due_at := clock_timestamp() + schedule.first_delay;
		letter.retry_until := clock_timestamp() + schedule.give_up_after;
	ELSIF ends_lease AND letter.last_at < letter.retry_until THEN
		letter.due_at := clock_timestamp() + @private@._idem_jitter(letter.delay, letter.failures = 1);
	END IF;

	UPDATE @private@.idem_letter
	SET kind = new_kind, received = NULL,
		last_at = CASE WHEN is_correction AND leased_until IS NOT NULL THEN last_at
					   ELSE clock_timestamp() END,
		reason = failure ->> 'reason',
		-- Most retries fail as before, and idem_cause() is expensive.
		cause = CASE WHEN reason = failure ->> 'reason' AND cause IS NOT NULL THEN cause
					 ELSE @private@._idem_cause(failure ->> 'reason') END,
		role = failure ->> 'role', application_name = failure ->> 'application_name',
		client_addr = failure ->> 'client_addr',
		deliveries = letter.deliveries, failures = letter.failures,
		delay = letter.delay, due_at = letter.due_at, retry_until = letter.retry_until,
		leased_until = CASE WHEN ends_lease OR NOT retry THEN NULL ELSE leased_until END,
		unreported = CASE WHEN ends_lease OR NOT retry THEN NULL ELSE unreported END,
		pending = pending - ends_try::int
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN letter.received IS TRUE;
END $$;

---- Receiving

-- Stores a message whose marked record this transaction has written or locked.  For a
-- new message, that is all.  False if a letter of any version is in the way.
CREATE OR REPLACE FUNCTION @private@._idem_receive_new(
	c int, id text, caller jsonb, new_body bytea, new_headers jsonb, delivered bytea, after interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	untried CONSTANT text := 'the message was received, but no retry loop has processed it';
	moment timestamptz := clock_timestamp();
BEGIN
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, received, first_at, last_at, due_at,
		 deliveries, failures, reason, cause, role, application_name, client_addr,
		 fingerprint, headers, body)
	SELECT c, id, 0, 'message', true, moment, moment,
		   moment + @private@._idem_exact(coalesce(after, '0')), 1, 0, untried, untried,
		   caller ->> 'role', caller ->> 'application_name', caller ->> 'client_addr',
		   delivered, new_headers, new_body
	WHERE NOT EXISTS (SELECT FROM @private@.idem_quarantine
					  WHERE consumer_id = c AND message_id = id AND fingerprint = '')
	ON CONFLICT DO NOTHING;
	RETURN FOUND;
END $$;

-- idem_receive(), for a message whose record is marked.  Returns 'stored', 'mismatch',
-- or NULL if the caller has to look at the record again.
--
-- caller: with the reason to give for a mismatch.
-- admits_copy: the record lets the next copy be claimed.
CREATE OR REPLACE FUNCTION @private@._idem_receive(
	c int, id text, caller jsonb, new_body bytea, new_headers jsonb, delivered bytea,
	after interval, admits_copy bool)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	due timestamptz := clock_timestamp() + @private@._idem_exact(coalesce(after, '0'));
	letter record;
BEGIN
	-- No lock, so that a repeated delivery does not wait for a running try.  That try may
	-- delete the letter at any moment, so the same statement has to compare the contents.
	SELECT fingerprint, num_nonnulls(body, payload) > 0 AS has_content,
		   EXISTS (SELECT FROM @private@.idem_letter kept
				   WHERE kept.consumer_id = c AND kept.message_id = id
					 AND coalesce(kept.fingerprint = delivered, kept.body = new_body,
								  kept.payload = @private@._idem_as_payload(new_body))) AS matches
	INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;

	IF letter.has_content THEN
		IF letter.matches THEN
			RETURN 'stored';
		ELSIF delivered IS NULL AND nullif(current_setting('idem.ignore_content', true), '')::bool THEN
			RETURN 'stored';	-- the first copy stands
		END IF;
		PERFORM @private@._idem_keep_mismatch(
			c, id, caller, new_body, new_headers, delivered, letter.fingerprint);
		RETURN 'mismatch';
	ELSIF FOUND THEN
		-- A letter without a body gets one.  If it was waiting for a copy, this is it.
		UPDATE @private@.idem_letter
		SET fingerprint = delivered, headers = new_headers, body = new_body, retry_until = NULL,
			due_at = CASE WHEN admits_copy AND kind = 'message' THEN due END
		WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
		  AND num_nonnulls(body, payload) = 0;
		RETURN CASE WHEN FOUND THEN 'stored' END;
	END IF;

	-- Unless the caller has just made the record, a claim has probably settled the letter.
	IF NOT @private@._idem_change_mark(c, id, 'forget') THEN
		RETURN NULL;
	END IF;
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL;
	IF @private@._idem_receive_new(c, id, caller, new_body, new_headers, delivered, after) THEN
		RETURN 'stored';
	END IF;
	RETURN NULL;
END $$;

---- Order per key
--
-- The open letters of a key form a line, in the order of their places.  All but the first
-- are held.  A held letter keeps its due_at, or stays parked, but no take or claim gets it.
--
-- Say one transaction closes A while another stores B behind it.  Neither sees the other,
-- so neither can wake B, and a lock would make the second wait for A's handler.  Instead,
-- each leaves a note in idem_wakeup, and a take looks at the line for every note.  When it
-- reads the note of whichever committed last, it sees what both have done.
--
-- So every held letter has either a note for its key, or an earlier letter that is not
-- held and will leave one.  The queries here follow the order of the index idem_letter_line.

-- Leaves a note that the line is vacant up to a place, or else that a letter has joined it
-- there.  Vacant up to place 0 is always true, and has the whole line checked.
CREATE OR REPLACE FUNCTION @private@._idem_note_line(
	c int, line text, at_place bigint, is_vacant bool)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO @private@.idem_wakeup (consumer_id, vacant, noted_at, id, key, place)
	VALUES (c, is_vacant, clock_timestamp(), gen_random_uuid(), line, at_place);
END $$;

-- NULL if the key has no open letter.
CREATE OR REPLACE FUNCTION @private@._idem_last_place(c int, line text)
RETURNS bigint LANGUAGE plpgsql @index_order@ AS $$
BEGIN
	RETURN (SELECT place FROM @private@.idem_letter
			WHERE consumer_id = c AND key = line AND settled_at IS NULL
			ORDER BY held DESC, place DESC LIMIT 1);
END $$;

-- Whether idem_claim_in_order() must refuse a message.  A first letter that has no body
-- is waiting for this very copy.
CREATE OR REPLACE FUNCTION @private@._idem_is_out_of_order(c int, id text, line text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	is_awaited bool;
BEGIN
	IF @private@._idem_last_place(c, line) IS NULL THEN
		RETURN false;
	END IF;
	SELECT key = line AND NOT held AND settled_at IS NULL AND num_nonnulls(body, payload) = 0
	INTO is_awaited
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN is_awaited IS NOT TRUE;
END $$;

-- idem_set_key().  A place is the time in microseconds, unless the clock has gone back.  A
-- sequence would not be replicated, and counting from the open letters alone would reuse
-- the place of a dismissed one, which may yet be restored.
CREATE OR REPLACE FUNCTION @private@._idem_set_key(c int, id text, line text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	last_place bigint := @private@._idem_last_place(c, line);
	new_place bigint := greatest(last_place + 1, extract(epoch FROM clock_timestamp()) * 1000000);
BEGIN
	-- A letter that has its place is not locked, so a redelivery does not wait for its try.
	UPDATE @private@.idem_letter SET key = line, place = new_place, held = last_place IS NOT NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND key IS NULL;
	IF FOUND THEN
		-- Even if it seems to be first, because another transaction may think the same.
		PERFORM @private@._idem_note_line(c, line, new_place, false);
		RETURN true;
	END IF;
	RETURN EXISTS (SELECT FROM @private@.idem_letter
				   WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL);
END $$;

-- Holds or wakes a letter; false if another transaction has locked or changed it.  Its
-- schedule starts again, so the time that it was held neither counts nor makes it overdue.
CREATE OR REPLACE FUNCTION @private@._idem_set_held(c int, id text, new_held bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter record;
BEGIN
	SELECT key, place, held, settled_at INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 FOR UPDATE SKIP LOCKED;
	IF (letter.held <> new_held AND letter.settled_at IS NULL) IS NOT TRUE THEN
		RETURN false;
	END IF;

	UPDATE @private@.idem_letter
	SET held = new_held,
		due_at = CASE WHEN due_at IS NOT NULL THEN greatest(due_at, clock_timestamp()) END,
		delay = CASE WHEN due_at IS NULL THEN delay END,
		retry_until = CASE WHEN due_at IS NULL THEN retry_until END
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	IF new_held THEN
		PERFORM @private@._idem_note_line(c, letter.key, letter.place, false);
	END IF;
	RETURN true;
END $$;

-- Acts on a note: wakes the first letter of the line, and holds any other that is awake,
-- as after a restore.  It waits for nobody, and returns false if it has to be repeated.
--
-- A draining line leaves dead index entries before its first held letter.  The note's place
-- saves reading them: the search starts at a vacancy, and a letter that has joined behind
-- one that is awake needs no search.
CREATE OR REPLACE FUNCTION @private@._idem_arrange_line(
	c int, line text, at_place bigint, is_vacant bool)
RETURNS bool LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	search_from bigint := CASE WHEN is_vacant THEN at_place ELSE 0 END;
	awake text[];
	to_wake text COLLATE "C";
	to_hold text COLLATE "C";
	is_done bool := true;
BEGIN
	-- One snapshot for both, or two takes could each wake a letter.
	SELECT front.ids, CASE WHEN (front.place <= at_place) IS NOT TRUE THEN (
			   SELECT CASE WHEN (front.place <= l.place) IS NOT TRUE THEN l.message_id::text END
			   FROM @private@.idem_letter l
			   WHERE l.consumer_id = c AND l.key = line AND l.settled_at IS NULL
				 AND l.held AND l.place >= search_from
			   ORDER BY l.place LIMIT 1) END
	INTO awake, to_wake
	FROM (SELECT coalesce(array_agg(message_id::text), '{}') AS ids, min(place) AS place
		  FROM (SELECT message_id, place FROM @private@.idem_letter
				WHERE consumer_id = c AND key = line AND settled_at IS NULL AND NOT held
				ORDER BY place) ordered) front;

	IF to_wake IS NULL THEN
		awake := awake[2 : cardinality(awake)];
	ELSE
		is_done := @private@._idem_set_held(c, to_wake, false);
	END IF;
	FOREACH to_hold IN ARRAY awake LOOP
		is_done := @private@._idem_set_held(c, to_hold, true) AND is_done;
	END LOOP;
	RETURN is_done;
END $$;

-- The keys whose letters are all held.  This reads every line of the consumer.
CREATE OR REPLACE FUNCTION @private@._idem_sleeping_lines(c int)
RETURNS SETOF text LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY SELECT key FROM @private@.idem_letter
	WHERE consumer_id = c AND key IS NOT NULL AND settled_at IS NULL
	GROUP BY key HAVING bool_and(held);
END $$;

-- Consumes notes at the start of a take.  Those of letters that have joined can pile up
-- and rarely wake anything, so vacancies come first, and then the newest.
CREATE OR REPLACE FUNCTION @private@._idem_wake_lines(c int, how_many bigint)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	note record;
	has_new_notes bool := false;
BEGIN
	FOR note IN
		SELECT ctid AS location, key, place, vacant FROM @private@.idem_wakeup WHERE consumer_id = c
		ORDER BY vacant DESC, noted_at DESC LIMIT how_many FOR UPDATE SKIP LOCKED
	LOOP
		IF note.key IS NULL THEN
			PERFORM @private@._idem_note_line(c, line, bigint '0', true)
			FROM @private@._idem_sleeping_lines(c) line;
			has_new_notes := has_new_notes OR FOUND;
		ELSE
			CONTINUE WHEN NOT @private@._idem_arrange_line(c, note.key, note.place, note.vacant);
		END IF;
		DELETE FROM @private@.idem_wakeup WHERE ctid = note.location;
	END LOOP;
	-- A line that only seems empty would lose its note, and never wake.
	IF FOUND THEN
		PERFORM @private@._idem_check_not_rewritten('{idem_letter}'::name[]);
	END IF;
	IF has_new_notes THEN
		PERFORM @private@._idem_wake_lines(c, how_many);
	END IF;
END $$;

-- For a replay: if a letter is held although it is first, has the next take wake it, and
-- returns true.  Its note may have been lost, as in a restore that left out idem_wakeup.
CREATE OR REPLACE FUNCTION @private@._idem_repair_line(c int, line text, at_place bigint)
RETURNS bool LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	among_held bool;
BEGIN
	FOREACH among_held IN ARRAY ARRAY[true, false] LOOP
		PERFORM FROM @private@.idem_letter
		WHERE consumer_id = c AND key = line AND settled_at IS NULL
		  AND held = among_held AND place < at_place
		ORDER BY place DESC LIMIT 1;
		IF FOUND THEN
			RETURN false;
		END IF;
	END LOOP;
	PERFORM @private@._idem_note_line(c, line, bigint '0', true);
	RETURN true;
END $$;

-- For idem_erase(), after it has deleted letters.  Their keys must not stay in any note,
-- so it leaves one without a key, which stands for all of the consumer's lines.
CREATE OR REPLACE FUNCTION @private@._idem_erase_keys(c int)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	DELETE FROM @private@.idem_wakeup
	WHERE consumer_id = c AND @private@._idem_last_place(c, key) IS NULL;
	PERFORM @private@._idem_note_line(c, NULL::text, bigint '0', true);

	-- The erasure has locked all of these by now, and must not have overlooked a row.
	PERFORM @private@._idem_check_not_rewritten('{idem_record, idem_letter, idem_wakeup,
		idem_quarantine, idem_stream, idem_outbox, idem_resolution}'::name[]);
END $$;

---- Taking letters for a retry

-- Counts a try of each locked letter and schedules the next, so that a crash needs no
-- repair.  A try after retry_until is the last.  lease: NULL for none.
--
-- The fifth leased try in a row is parked in advance, and a report takes that back.
-- The processes of those five are then presumed dead, and no longer pending.
--
-- The letters are given by TID.  For an array of ids, a plan made while the table was
-- small could read all of the consumer's letters.
CREATE OR REPLACE FUNCTION @private@._idem_start_tries(
	letters tid[], moment timestamptz, schedule @private@.idem_consumer, lease interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	parks_after int := CASE WHEN lease IS NOT NULL THEN 4 END;
BEGIN
	UPDATE @private@.idem_letter
	SET failures = failures + 1, last_at = moment,
		delay = @private@._idem_next_delay(schedule, delay),
		retry_until = coalesce(retry_until, moment + schedule.give_up_after),
		due_at = CASE WHEN retry_until <= moment OR unreported >= parks_after THEN NULL
					  ELSE moment + greatest(lease, @private@._idem_jitter(
						  @private@._idem_next_delay(schedule, delay), delay IS NULL)) END,
		leased_until = moment + lease,
		unreported = CASE WHEN lease IS NOT NULL THEN coalesce(unreported, 0) + 1 END,
		pending = CASE WHEN unreported >= parks_after THEN 0 ELSE coalesce(pending, 0) + 1 END,
		-- While an earlier try is pending, it has failed or may yet claim older content.
		received = CASE WHEN pending > 0 THEN NULL ELSE received END,
		stale = CASE WHEN pending > 0 THEN stale END,
		offered = CASE WHEN pending > 0 AND stale THEN offered ELSE fingerprint END
	WHERE ctid = ANY (letters);
END $$;

-- Parks a locked letter that no take could return.
CREATE OR REPLACE FUNCTION @private@._idem_park_unreadable(letter tid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter
	SET reason = @private@._idem_unreadable_reason(), cause = @private@._idem_cause(@private@._idem_unreadable_reason()),
		received = NULL, delay = NULL, due_at = NULL, leased_until = NULL, unreported = NULL
	WHERE ctid = letter;
END $$;

-- Whether any of the first due letters is not huge.
CREATE OR REPLACE FUNCTION @private@._idem_has_smaller_letter(c int, moment timestamptz, among bigint)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (
		SELECT FROM (SELECT headers, payload FROM @private@.idem_letter
					 WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL AND held IS NOT TRUE
					 ORDER BY due_at, first_at LIMIT among) due
		WHERE NOT @private@._idem_is_huge(@private@._idem_printed_bytes(headers) + @private@._idem_printed_bytes(payload)));
END $$;

-- Takes due letters, as many as have 16 MB together but at least one.  It waits for no letter.
--
-- They come in the order in which they were first stored.  Jitter shuffles their due times,
-- and no index can serve both orders.  So this sorts only the 100 that have been due longest,
-- in addition to those wanted.  A replay gives all its letters the same due time, and the
-- index keeps those in order however many they are.
--
-- Old letters that keep failing could then starve a newer one.  So a letter that became
-- due more than the longest delay after another does not overtake it.
--
-- Left to itself, PostgreSQL would plan the queries with a limit or an array on every call.
CREATE OR REPLACE FUNCTION @private@._idem_take_letters(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan @index_order@ AS $$
DECLARE
	moment timestamptz;
	schedule @private@.idem_consumer;
	letter record;
	candidates refcursor;
	earliest timestamptz;
	overtakes_until timestamptz;
	only_reported bool;
	has_taken bool := false;
	has_skipped bool := false;
	has_smaller bool;
	started timestamptz;
	taken tid[];
	size bigint;
	bytes bigint := 0;
BEGIN
	IF how_many IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many must not be null',
			HINT = 'Omit it for the default.';
	ELSIF how_many <= 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'how_many must be positive',
			HINT = 'Omit it for the default.';
	END IF;
	-- Most takes need neither call.  The orders are theirs, and choose the indexes.
	IF (SELECT true FROM @private@.idem_wakeup WHERE consumer_id = c ORDER BY vacant DESC, noted_at DESC LIMIT 1) OR
	   (SELECT true FROM @private@.idem_quarantine WHERE consumer_id = c AND fingerprint = '' ORDER BY last_at LIMIT 1) THEN
		PERFORM @private@._idem_adopt_some_letters(c, 100);
		PERFORM @private@._idem_wake_lines(c, how_many + bigint '100');
	END IF;
	moment := clock_timestamp();

	-- After a crash, unreported letters may fill the list of due ones.  If they exceed
	-- max_unreported, a second round looks behind them.
	FOREACH only_reported IN ARRAY ARRAY[false, true] LOOP
		SELECT due_at INTO earliest FROM @private@.idem_letter
		WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL
		  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
		ORDER BY due_at LIMIT 1;
		EXIT WHEN NOT FOUND;
		schedule := @private@._idem_schedule(c);
		overtakes_until := earliest + schedule.longest_delay;

		-- Each FETCH locks one letter.  A FOR loop would read ahead, and lock too many.
		OPEN candidates NO SCROLL FOR
		SELECT locked.* FROM (
			SELECT * FROM (
				SELECT due_at > overtakes_until AS is_late, first_at, w.message_id AS id FROM @private@.idem_letter w
				WHERE consumer_id = c AND due_at BETWEEN earliest AND moment AND settled_at IS NULL
				  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
				ORDER BY due_at, first_at LIMIT how_many + bigint '100') oldest
			ORDER BY is_late, first_at) due, LATERAL (
			SELECT l.ctid AS location, l.message_id, l.due_at, l.settled_at, l.held, l.leased_until,
				   l.retry_until, l.failures, l.reason, l.body, l.headers, l.payload
			FROM @private@.idem_letter l
			WHERE l.consumer_id = c AND l.message_id = due.id AND l.superseded = 0
			FOR UPDATE SKIP LOCKED) locked;
		taken := '{}';
		started := clock_timestamp();	-- after any wait for the table
		WHILE cardinality(taken) < how_many LOOP
			FETCH candidates INTO letter;
			EXIT WHEN NOT FOUND;
			-- Another process may have been faster.
			CONTINUE WHEN (letter.due_at <= moment AND letter.settled_at IS NULL) IS NOT TRUE OR letter.held;

			was_reported := letter.leased_until IS NULL;
			IF NOT was_reported AND max_unreported = 0 THEN
				has_skipped := true;
				CONTINUE;
			END IF;
			size := @private@._idem_json_bytes(letter.headers) + @private@._idem_json_bytes(letter.payload);
			-- Smaller JSON prints as a megabyte at most.
			IF size > 128 THEN
				size := @private@._idem_printed_bytes(letter.headers) + @private@._idem_printed_bytes(letter.payload);
				IF @private@._idem_is_unreadable(size) THEN
					PERFORM @private@._idem_park_unreadable(letter.location);
					CONTINUE;
				ELSIF @private@._idem_is_huge(size) THEN
					has_smaller := coalesce(has_smaller, @private@._idem_has_smaller_letter(c, moment, how_many + bigint '100'));
					CONTINUE WHEN has_smaller;
				END IF;
			END IF;
			bytes := bytes + size + coalesce(octet_length(letter.body), 0);
			EXIT WHEN has_taken AND bytes > @private@._idem_max_batch_bytes();

			IF NOT was_reported THEN
				max_unreported := max_unreported - 1;
				UPDATE @private@.idem_letter stored SET (reason, cause) = (
					SELECT l.error, l.cause FROM @private@._idem_letters l
					WHERE l.consumer_id = c AND l.message_id = letter.message_id AND l.superseded = 0)
				WHERE stored.ctid = letter.location
				RETURNING stored.ctid, stored.reason INTO letter.location, letter.reason;
			END IF;

			has_taken := true;
			taken := taken || letter.location;
			is_last := (letter.retry_until <= started) IS TRUE;
			message_id := letter.message_id;
			body := letter.body;
			headers := letter.headers;
			payload := letter.payload;
			failures := letter.failures;
			reason := letter.reason;
			RETURN NEXT;
		END LOOP;
		CLOSE candidates;

		PERFORM @private@._idem_start_tries(taken, started, schedule, lease);
		how_many := how_many - cardinality(taken);
		EXIT WHEN how_many = 0 OR bytes > @private@._idem_max_batch_bytes() OR NOT has_skipped;
	END LOOP;
END $$;

-- idem_retry_next()
CREATE OR REPLACE FUNCTION @private@._idem_retry_next(c int, how_many int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int, reason text)
LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT t.message_id, t.body, t.headers, t.payload, t.failures, t.reason
	FROM @private@._idem_take_letters(c, how_many, NULL::interval, NULL::int) t;
END $$;

-- idem_retry_take()
CREATE OR REPLACE FUNCTION @private@._idem_retry_take(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql AS $$
BEGIN
	IF lease IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null',
			HINT = 'Omit it for the default.';
	ELSIF lease < '0' OR max_unreported < 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'lease and max_unreported must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	RETURN QUERY SELECT * FROM @private@._idem_take_letters(
		c, how_many, @private@._idem_exact(lease), max_unreported);
END $$;

-- idem_postpone().  Its caller is alive, so it also reports a leased try.
CREATE OR REPLACE FUNCTION @private@._idem_postpone(c int, id text, wait interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
	has_next_try bool;
BEGIN
	IF wait IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'delay must not be null';
	ELSIF wait < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'delay must not be negative',
			HINT = 'Pass ''0'' to make the letter due now.';
	END IF;
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF letter.due_at IS NULL AND letter.leased_until IS NULL THEN
		RETURN false;
	END IF;

	has_next_try := letter.due_at IS NOT NULL OR letter.last_at < letter.retry_until;
	UPDATE @private@.idem_letter
	SET due_at = CASE WHEN has_next_try THEN clock_timestamp() + @private@._idem_exact(wait) END,
		pending = greatest(pending - (leased_until IS NOT NULL)::int, 0),
		leased_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN has_next_try;
END $$;

---- Storing and taking messages for idem_deliver(), idem_defer() and idem_take()
--
-- Each edition provides _idem_fail_text(), _idem_receive_text() and _idem_dead_text().
-- They are the public functions with an id of type text, and act as the calling role.

-- A key as the packages store it; NULL for none.
CREATE OR REPLACE FUNCTION @private@._idem_stored_key(key text) RETURNS text
LANGUAGE plpgsql STABLE AS $$
DECLARE
	bytes bytea := convert_to(key,
		CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END);
BEGIN
	IF octet_length(bytes) > 1024 OR octet_length(key) > 1024 THEN
		RETURN 'sha256:' || encode(sha256(bytes), 'hex');
	END IF;
	RETURN CASE WHEN octet_length(key) > 0 THEN key END;
END $$;

-- Doubles the backslashes of the JSON escapes that jsonb would refuse, which keeps them as
-- text: a zero byte, half a surrogate pair, or a character that the database's encoding lacks.
CREATE OR REPLACE FUNCTION @private@._idem_storable_json(given text) RETURNS text
LANGUAGE plpgsql STABLE SET standard_conforming_strings = on AS $$
DECLARE
	pair CONSTANT text := '\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}';
	code text;
	other text;
	pieces text[] := '{}';
BEGIN
	-- The loop is too slow for headers that are too large to store anyway.
	IF getdatabaseencoding() = 'UTF8' OR octet_length(given) > @private@._idem_max_headers_bytes() THEN
		-- The first group skips escaped backslashes and whole pairs.
		RETURN regexp_replace(given, '(\\\\|' || pair || ')|(\\)(u0000|ud[89a-f][0-9a-f]{2})', '\1\2\2\3', 'gi');
	END IF;

	-- Only a conversion can tell whether another encoding has a character.
	FOR code, other IN
		SELECT m[1], m[2] FROM regexp_matches(given, '(' || pair || '|\\u[0-9a-f]{4})|(\\.?|[^\\]+)', 'gi') m
	LOOP
		BEGIN
			PERFORM ('"' || code || '"')::jsonb;
		EXCEPTION WHEN data_exception OR feature_not_supported THEN
			code := replace(code, '\', '\\');
		END;
		pieces := array_append(pieces, coalesce(code, other));
	END LOOP;
	RETURN array_to_string(pieces, '');
END $$;

-- Any text as headers that can be stored, or NULL for none.  What is not a JSON object
-- becomes the header "unparsed".  A publisher must not set the inbox's own headers.
CREATE OR REPLACE FUNCTION @private@._idem_stored_headers(headers text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SET standard_conforming_strings = on AS $$
DECLARE
	given text COLLATE "C" := headers;
	parsed jsonb;
BEGIN
	BEGIN
		-- Some drivers send JSON as bytea if the program holds it as bytes.
		IF starts_with(given, '\x') THEN
			given := convert_from(given::bytea, 'UTF8');
		END IF;
		-- PHP and Go encode an empty map in these ways.
		IF given IN ('', '[]', 'null') THEN
			RETURN NULL;
		END IF;
		-- Most headers have nothing to repair or to drop.
		IF starts_with(given, '{') AND strpos(given, '\') = 0 AND strpos(given, '$idem_') = 0 THEN
			parsed := nullif(given::jsonb, '{}');
		ELSE
			SELECT jsonb_object_agg(key, value) INTO parsed
			FROM jsonb_each(@private@._idem_storable_json(given)::jsonb)
			WHERE NOT starts_with(key, '$idem_');
		END IF;

		-- 1e100000 is long when printed.  Headers of 1000 bytes are safe to print.
		IF octet_length(given) > 1000 THEN
			IF @private@._idem_long_digits(parsed) > @private@._idem_max_body_bytes() THEN
				RETURN jsonb_build_object('unparsed', given);
			END IF;
		END IF;
		-- Deep nesting could exhaust the stack later.
		IF parsed IS NULL OR
		   NOT jsonb_path_exists(parsed, 'strict $.**{100}') AND
		   octet_length(parsed::text) <= @private@._idem_max_body_bytes() THEN
			RETURN parsed;
		END IF;
	EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
		NULL;
	END;
	RETURN jsonb_build_object('unparsed', given);
END $$;

-- Reports a failed try of a stored message; false if that is no longer open.
CREATE OR REPLACE FUNCTION @private@._idem_report_try(id text, consumer text, reason text, retry bool)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_fail_text(id, consumer, reason, NULL::bytea,
									 jsonb_build_object('$idem_existing', true), NULL::bytea, retry);
END $$;

-- The answer for a message that has an open letter.
CREATE OR REPLACE FUNCTION @private@._idem_stored_or_parked(c int, id text)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	PERFORM FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0
	  AND due_at IS NULL AND leased_until IS NULL AND settled_at IS NULL;
	RETURN CASE WHEN FOUND THEN 'parked' ELSE 'stored' END;
END $$;

-- Ends the try of a message that idem_take() has returned.  See _idem_store_delivery().
CREATE OR REPLACE FUNCTION @private@._idem_put_back(
	c int, consumer text, id text, outcome text, failure text, retry bool)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	IF id IS NULL OR outcome = 'processed' THEN
		RETURN 'duplicate';
	ELSIF outcome = 'duplicate' THEN
		-- This is no error, because a take's message can be processed or erased meanwhile.
		IF NOT EXISTS (SELECT FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id) THEN
			RAISE WARNING 'message "%" is not stored for consumer "%"', id, consumer USING
				DETAIL = 'It is treated as a duplicate, so its handler does not run.',
				HINT = 'Pass the origin stored only for a message that idem_take() has returned.';
		END IF;
		RETURN 'duplicate';
	ELSIF outcome = 'failed' THEN
		IF NOT @private@._idem_report_try(id, consumer, failure, retry) THEN
			RETURN 'duplicate';
		END IF;
	ELSE
		-- An earlier message of its key has come back since it was taken.
		PERFORM @private@._idem_postpone(c, id, interval '1 s');
	END IF;
	RETURN @private@._idem_stored_or_parked(c, id);
END $$;

-- Parks a message that is too large for a retry, with its body as the payload.  That can
-- have hundreds of megabytes, and a custom plan would copy it for each use of a parameter.
CREATE OR REPLACE FUNCTION @private@._idem_park_large(id text, consumer text, reason text, body bytea)
RETURNS bool LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	-- As a step of its own, the conversion frees its intermediate copies.
	payload jsonb := @private@._idem_as_payload(body);
BEGIN
	RETURN @private@._idem_dead_text(id, consumer, reason, payload);
END $$;

-- Stores a message that has come from the broker.  See _idem_store_delivery().
CREATE OR REPLACE FUNCTION @private@._idem_store_incoming(
	c int, consumer text, id text, unusable_id bytea, body bytea, headers jsonb, key text,
	delivered bytea, outcome text, failure text, retry bool)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	is_large bool := octet_length(body) > @private@._idem_max_body_bytes() OR
					 @private@._idem_json_bytes(headers) > @private@._idem_max_headers_bytes();
	stored_id text := id;
	explanation text;
	is_open bool;
BEGIN
	IF is_large OR id IS NULL THEN
		IF outcome = 'untried' AND id IS NOT NULL THEN
			RETURN NULL;
		END IF;
		stored_id := 'substitute:' || gen_random_uuid()::text;
		explanation := concat_ws(': ',
			format('id "%s"', coalesce(id, encode(substr(unusable_id, 1, 1100), 'escape'))),
			CASE WHEN id IS NULL THEN 'it is missing or invalid' END,
			CASE WHEN is_large THEN 'the message is too large' END, failure);
		IF is_large THEN
			is_open := @private@._idem_park_large(stored_id, consumer, explanation, body);
		ELSE
			is_open := @private@._idem_fail_text(stored_id, consumer, explanation, body, headers, delivered, false);
		END IF;
	ELSIF failure IS NOT NULL THEN
		is_open := @private@._idem_fail_text(id, consumer, failure, body, headers, delivered, retry);
	ELSE
		-- The delay lets a process store all its redeliveries before one of them kills it again.
		is_open := @private@._idem_receive_text(id, consumer, body, headers, delivered,
			CASE outcome WHEN 'untried' THEN interval '3 s' ELSE interval '0' END);
	END IF;
	IF is_open AND key <> '' THEN
		PERFORM @private@._idem_set_key(c, stored_id, @private@._idem_stored_key(key));
	END IF;

	IF outcome = 'mismatch' THEN
		RETURN 'mismatch';
	ELSIF failure IS NULL THEN
		-- idem_receive() does not say whether it has found other content.
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = stored_id AND fingerprint = delivered AND dismissed_at IS NULL;
		IF FOUND THEN
			RETURN 'mismatch';
		END IF;
	END IF;
	RETURN CASE WHEN is_open THEN @private@._idem_stored_or_parked(c, stored_id) ELSE 'duplicate' END;
END $$;

-- Stores a message that was not processed, and returns the answer of idem_deliver() or
-- idem_defer().  Returns NULL if it is untried and too large to store, and so must be claimed.
-- The library calls this before an update too, so its signature must not change.
--
-- id: NULL if the message has no usable id; unusable_id then has its bytes, if any.
-- delivered: the fingerprint.
-- outcome: that of the claim, or "untried" without a claim, or "failed" for idem_defer().
--   It is "processed" if this transaction has completed a claim of the message, which
--   idem_fail() would take for the failed try.
-- reason, code: the arguments of idem_defer().
CREATE OR REPLACE FUNCTION @private@._idem_store_delivery(
	c int, consumer text, id text, unusable_id bytea, body bytea, headers text, key text,
	delivered bytea, origin text, outcome text, reason text, code text)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	-- NULL if the message has not failed.
	failure text := CASE WHEN outcome = 'failed' THEN coalesce(nullif(reason, ''), 'no reason was given')
						 WHEN outcome NOT IN ('untried', 'processed', 'out_of_order', 'busy') THEN outcome END;
	-- Bad data and limits would fail again.  So would a handler that has ended its
	-- transaction, and each retry would repeat what it wrote afterwards.
	retry bool := (code LIKE ANY ('{22___,54___,25000,2D000}')) IS NOT TRUE;
BEGIN
	IF origin = 'stored' THEN
		RETURN @private@._idem_put_back(c, consumer, id, outcome, failure, retry);
	END IF;
	RETURN @private@._idem_store_incoming(c, consumer, id, unusable_id, body,
		@private@._idem_stored_headers(headers), key, delivered, outcome, failure, retry);
END $$;

-- idem_take().  A replay can make a letter due that no handler may run, because it lacks
-- its body or its own id.  Those are parked again, a limited number in each call.
CREATE OR REPLACE FUNCTION @private@._idem_take_delivery(c int, consumer text, time_limit interval, suspects bool)
RETURNS TABLE (message_id text, body bytea, headers text, failures int) LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	FOR turn IN 1 .. 100 LOOP
		SELECT * INTO letter FROM @private@._idem_take_letters(
			c, 1, @private@._idem_exact(time_limit + '5 s'), suspects::int);
		EXIT WHEN NOT FOUND;
		IF letter.body IS NOT NULL AND NOT starts_with(letter.message_id, 'substitute:') THEN
			-- idem_deliver() warns if it sees this, because a crash would undo the count of tries.
			ignored := set_config('idem.taken', 'yes', true);
			message_id := letter.message_id;
			body := letter.body;
			headers := coalesce(letter.headers::text, '{}');
			failures := letter.failures;
			RETURN NEXT;
			RETURN;
		END IF;
		PERFORM @private@._idem_report_try(letter.message_id, consumer, letter.reason, false);
	END LOOP;
END $$;

---- Storing a message that only a relay publishes: one with an ordering key, or without a claim

-- The header that holds an outgoing message's properties.
CREATE OR REPLACE FUNCTION @private@._idem_properties_header() RETURNS text
LANGUAGE sql IMMUTABLE RETURN chr(36) || 'idem_send';

-- Only a message for an effect has an idempotency key.  idem_outbox_route indexes this.
CREATE OR REPLACE FUNCTION @private@._idem_is_effect(headers jsonb) RETURNS bool
LANGUAGE sql IMMUTABLE
RETURN (jsonb_typeof(headers -> @private@._idem_properties_header() -> 'idempotency_key') = 'string') IS TRUE;

-- A time in microseconds, raised above previous and the transaction's other places.
CREATE OR REPLACE FUNCTION @private@._idem_next_place(moment timestamptz, previous bigint)
RETURNS bigint LANGUAGE sql
RETURN set_config('idem.last_place', greatest(
	(1000000 * extract(epoch FROM moment))::bigint, previous + 1,
	nullif(current_setting('idem.last_place', true), '')::bigint + 1)::text, true)::bigint;

-- claim: NULL for idem_enqueue().  key: NULL to use the one in the headers, if there is any.
CREATE OR REPLACE FUNCTION @private@._idem_enqueue(
	c int, new_id uuid, moment timestamptz, claim text,
	destination text, body bytea, headers jsonb, key text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	header CONSTANT text := @private@._idem_properties_header();
	properties jsonb := coalesce(headers -> header, '{}');
	place bigint;
BEGIN
	IF jsonb_typeof(properties) <> 'object' OR
	   jsonb_typeof(properties -> 'ordering_key') NOT IN ('string', 'null') THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('header "%s" must be an object, and its ordering_key a string', header),
			HINT = 'Cast a numeric key to text.';
	ELSIF key IS NULL THEN
		key := properties ->> 'ordering_key';
	ELSE
		properties := jsonb_set(properties, '{ordering_key}', to_jsonb(key));
		headers := jsonb_set(coalesce(headers, '{}'), ARRAY[header], properties);
	END IF;
	IF octet_length(key) NOT BETWEEN 1 AND 1024 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'ordering key must have 1 to 1024 bytes',
			DETAIL = format('It has %s bytes.', octet_length(key)),
			HINT = 'Pass NULL for no key, or shorten it with idem_short_id().';
	END IF;

	IF key IS NOT NULL THEN
		place := @private@._idem_next_place(moment, NULL::bigint);
	END IF;
	INSERT INTO @private@.idem_outbox (
		stored_at, id, consumer_id, message_id, destination, headers, body, ordering_key, place, due_at)
	VALUES (moment, new_id, c, coalesce(claim, new_id::text), destination, headers, body, key, place, moment);
END $$;

-- Puts a keyed message last at the commit, when its transaction holds all of its row locks:
--
--     A: send "paid" (place 1)                               UPDATE order 7   COMMIT (place 3)
--     B:        send "packed" (place 2)   UPDATE order 7   COMMIT
--
-- Most messages are still last by then, and need no update.  Places come from the clock, because
-- logical replication would not carry a sequence.  The key's last place covers a clock that
-- steps back, but reading it would make SERIALIZABLE senders conflict.
CREATE OR REPLACE FUNCTION @private@._idem_assign_place() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ @index_order@ AS $$
DECLARE
	isolation text := current_setting('transaction_isolation');
	previous bigint;
	assigned bigint;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	IF isolation <> 'serializable' THEN
		SELECT place INTO previous FROM @private@.idem_outbox
		WHERE consumer_id = NEW.consumer_id AND ordering_key = NEW.ordering_key
		  AND place >= NEW.place AND id <> NEW.id
		ORDER BY place DESC LIMIT 1;
		-- At other levels, the snapshot could be too old to show a later message.
		IF NOT FOUND AND isolation = 'read committed' THEN
			RETURN NULL;
		END IF;
	END IF;
	assigned := @private@._idem_next_place(clock_timestamp(), previous);

	-- Unlike an index, the TID takes no predicate lock.  It is stale if the row has changed.
	ignored := @refuse_foreign_triggers@;
	UPDATE @private@.idem_outbox SET place = assigned WHERE ctid = NEW.ctid;
	IF NOT FOUND THEN
		UPDATE @private@.idem_outbox SET place = assigned WHERE id = NEW.id AND place = NEW.place;
	END IF;
	RETURN NULL;
END $$;

-- It fires only for the place that _idem_enqueue() has just given, so a restored row keeps its own.
DO $$
DECLARE
	outbox regclass := format('%s.idem_outbox', @home@);
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = outbox AND tgname = 'idem_assign_place') THEN
		EXECUTE format($trigger$
			CREATE CONSTRAINT TRIGGER idem_assign_place AFTER INSERT ON %s
			INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.place::text = current_setting('idem.last_place', true))
			EXECUTE FUNCTION @private@._idem_assign_place()$trigger$, outbox);
	END IF;
END $$;

---- Storing a message that has the property id_name

-- A named message's id depends on nothing that a failover or a restore can lose.  Receivers
-- remember such ids across our updates, so the formula must never change.
CREATE OR REPLACE FUNCTION @private@._idem_named_id(consumer text, claim text, destination text, id_name text)
RETURNS uuid LANGUAGE plpgsql STABLE AS $$
DECLARE
	nul CONSTANT bytea := decode('00', 'hex');
	hash bytea := substr(sha256(convert_to(consumer, 'UTF8') || nul || convert_to(claim, 'UTF8') || nul ||
								convert_to(destination, 'UTF8') || nul || convert_to(id_name, 'UTF8')), 1, 16);
BEGIN
	-- Version 8, by which a client can tell that the inbox has understood the name.
	hash := set_byte(hash, 6, (get_byte(hash, 6) & 15) | 128);
	hash := set_byte(hash, 8, (get_byte(hash, 8) & 63) | 128);
	RETURN encode(hash, 'hex')::uuid;
END $$;

-- Stores the message, and returns its id.
--
-- claim: NULL for idem_enqueue().
-- is_position: the claim is "stream@position".
CREATE OR REPLACE FUNCTION @private@._idem_store_named(
	c int, consumer text, moment timestamptz, claim text, is_position bool,
	destination text, body bytea, headers jsonb)
RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
	header CONSTANT text := @private@._idem_properties_header();
	properties jsonb := headers -> header;
	id_name text := properties ->> 'id_name';
	key text := properties ->> 'ordering_key';
	new_id uuid;
	place bigint;
	due timestamptz;
	part text[];
BEGIN
	IF claim IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = 'id_name needs a claim',
			DETAIL = 'The id is derived from the incoming message, and idem_enqueue() has none.',
			HINT = 'Claim the command''s own id, and send with idem_send().';
	ELSIF jsonb_typeof(properties -> 'id_name') <> 'string' OR octet_length(id_name) NOT BETWEEN 1 AND 1024 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'id_name must be a string of 1 to 1024 bytes',
			HINT = 'Cast a number to text, and shorten a long name with idem_short_id().';
	ELSIF key IS NOT NULL THEN
		IF jsonb_typeof(properties -> 'ordering_key') <> 'string' OR octet_length(key) NOT BETWEEN 1 AND 1024 THEN
			RAISE invalid_parameter_value USING MESSAGE = 'ordering_key must be a string of 1 to 1024 bytes',
				HINT = 'Cast a number to text, and shorten a long key with idem_short_id().';
		END IF;
		place := @private@._idem_next_place(moment, NULL::bigint);
		due := moment;
	ELSIF is_position THEN
		part := regexp_match(claim COLLATE "C", '^(.+)@([0-9]+)$');
	END IF;
	new_id := @private@._idem_named_id(consumer, claim, destination, id_name);

	-- The name is not stored, or a receiver that forwards its headers would inherit it.
	-- Unlike a query for the id, ON CONFLICT does not make SERIALIZABLE senders conflict.
	INSERT INTO @private@.idem_outbox (
		stored_at, id, consumer_id, message_id, destination, headers, body,
		stream, stream_position, ordering_key, place, due_at)
	VALUES (moment, new_id, c, claim, destination, headers #- ARRAY[header, 'id_name'], body,
			part[1], part[2]::bigint, key, place, due)
	ON CONFLICT (id) DO NOTHING;

	-- Keeping the first copy would drop a correction, and replacing it would race with a relay.
	IF NOT FOUND THEN
		RAISE unique_violation USING
			MESSAGE = format('a message named "%s" for destination "%s" is still unsent', id_name, destination),
			DETAIL = format('Consumer "%s" stored it under the claim "%s", with the id %s.', consumer, claim, new_id),
			HINT = 'Give each message to one destination its own id_name. '
				'If the incoming message is being processed again, retry once the first copy has been sent.';
	END IF;
	RETURN new_id;
END $$;

---- The order of unsent messages
--
-- The messages of an ordering key form a queue and leave it in order.  Without a key, those
-- of a stream do, or else those of a claim.
--
-- A message that is taken or parked blocks those behind it.  A sweeper that meets such a
-- message marks it as held, so that later sweeps do not read it again:
--
--     a1  taken, due again in a minute   blocks a2 and a3
--     a2  held                           deleting a1 wakes it
--     a3  new                            the next sweep holds it too
--     b1  new                            the next sweep takes it
--
-- A wake-up is lost if the message is locked, or if the snapshot predates the hold.  So the last
-- held message of a queue is its timer: at its due_at, a take rechecks whether the first one
-- still blocks.  The others have a due_at of infinity, and are not written while they wait.
--
-- A take has such a lock mostly when a timer has just started: it has rechecked the queue, or its
-- FOR UPDATE has met a message that another take has held since its snapshot.  So every take
-- also looks at the queues of the latest timers, without waiting for them to run out.
--
-- Versions 1.4 to 1.6 made a timer of every held message.  Version 1.3 left "held" NULL,
-- and only set due_at to infinity.

-- The first messages of a key, or else of a stream, or else of a claim.  how_many: NULL for all.
-- The planner inlines this, and its callers disable sorting so that each branch uses its own index.
CREATE OR REPLACE FUNCTION @private@._idem_queue(
	c int, of_key text, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox LANGUAGE sql STABLE AS $$
	-- Taking a message sets its place to 0, so that it stays first whatever commits later.
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_key IS NOT NULL AND consumer_id = c AND ordering_key = of_key
	 ORDER BY place LIMIT how_many)
	UNION ALL
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_stream IS NOT NULL AND consumer_id = c AND stream = of_stream
	 ORDER BY stream_position, stored_at LIMIT how_many)
	UNION ALL
	-- With "=", idem_outbox_age would have the right order too.  The planner may choose
	-- it while the table is empty, and would then read all of the consumer's messages.
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_key IS NULL AND of_stream IS NULL
	   AND message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL
	 ORDER BY message_id, stored_at LIMIT how_many)
$$;

-- The same, for any caller.
CREATE OR REPLACE FUNCTION @private@._idem_front(
	c int, of_key text, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox
LANGUAGE plpgsql STABLE @index_order@ SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_queue(c, of_key, of_stream, of_claim, how_many);
END $$;

-- All messages of a claim, in whichever queues they are.
CREATE OR REPLACE FUNCTION @private@._idem_sent_under(c int, claim text)
RETURNS SETOF @private@.idem_outbox LANGUAGE plpgsql STABLE @index_order@ AS $$
BEGIN
	RETURN QUERY SELECT * FROM @private@.idem_outbox
	WHERE message_id BETWEEN claim AND claim AND consumer_id = c ORDER BY message_id, stored_at;
END $$;

-- A take locks a key before it looks for the first message.  Otherwise two takes could lease one
-- each, if a lower place commits between their snapshots.  Keys share 1024 locks, so that a
-- large take cannot fill the lock table; a collision only leaves a message to the next take.
CREATE OR REPLACE FUNCTION @private@._idem_try_lock_key(c int, key text) RETURNS bool LANGUAGE sql
RETURN key IS NULL OR
	pg_try_advisory_xact_lock(hashtext('idem_outbox') # c, hashtext(key COLLATE "C") & 1023);

-- For idem_unsent_next(): whether a keyed message is first, and nobody has it.
CREATE OR REPLACE FUNCTION @private@._idem_leads_key(c int, key text, message uuid)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT @private@._idem_try_lock_key(c, key) THEN
		RETURN false;
	END IF;
	RETURN EXISTS (SELECT FROM @private@._idem_front(c, key, NULL::text, NULL::text, 1)
				   WHERE id = message AND (leased_until > clock_timestamp()) IS NOT TRUE);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_is_held(held bool, due_at timestamptz, parked bool)
RETURNS bool LANGUAGE sql IMMUTABLE
RETURN (held OR due_at = 'infinity' AND parked IS NULL) IS TRUE;

-- The id of a queue's first message; with only_held, NULL unless that is held.  A relay asks twice
-- for each message, and this costs half as much as _idem_queue().  The planner inlines it too.
CREATE OR REPLACE FUNCTION @private@._idem_first(
	c int, of_key text, of_stream text, of_claim text, max_place bigint, only_held bool)
RETURNS TABLE (id uuid) LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN of_key IS NOT NULL THEN (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE consumer_id = c AND ordering_key = of_key AND place <= max_place ORDER BY place LIMIT 1
	) WHEN of_stream IS NOT NULL THEN (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream ORDER BY stream_position, stored_at LIMIT 1
	) ELSE (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL
		ORDER BY message_id, stored_at LIMIT 1
	) END
	OFFSET 0		-- or each use of the result would repeat the lookup
$$;

-- The id of a queue's last held message.  The planner inlines this.
CREATE OR REPLACE FUNCTION @private@._idem_last_held(c int, of_key text, of_stream text, of_claim text)
RETURNS TABLE (id uuid) LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN of_key IS NOT NULL THEN (
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND ordering_key = of_key AND held ORDER BY place DESC LIMIT 1
	) WHEN of_stream IS NOT NULL THEN (
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream AND held
		ORDER BY stream_position DESC, stored_at DESC LIMIT 1
	) ELSE (
		SELECT id FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL AND held
		ORDER BY message_id DESC, stored_at DESC LIMIT 1
	) END
$$;

CREATE OR REPLACE FUNCTION @private@._idem_blocks(message @private@.idem_outbox)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_is_held(message.held, message.due_at, message.parked) THEN
		RETURN false;
	END IF;
	RETURN (message.due_at > clock_timestamp()) IS TRUE;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_outgoing_bytes(body bytea, headers jsonb)
RETURNS bigint LANGUAGE sql STABLE
RETURN coalesce(octet_length(body), 0) + @private@._idem_printed_bytes(headers);

CREATE OR REPLACE FUNCTION @private@._idem_next_recheck() RETURNS timestamptz LANGUAGE sql
RETURN clock_timestamp() + interval '10 minutes';

-- Holds locked messages, and makes a timer of the last one of each queue.
CREATE OR REPLACE FUNCTION @private@._idem_hold_messages(messages tid[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	timers tid[] := ARRAY(
		SELECT DISTINCT ON (ordering_key, stream, coalesce(ordering_key, stream, message_id::text)) ctid
		FROM @private@.idem_outbox WHERE ctid = ANY (messages)
		ORDER BY ordering_key, stream, coalesce(ordering_key, stream, message_id::text),
				 place DESC, stream_position DESC, stored_at DESC);
BEGIN
	UPDATE @private@.idem_outbox SET held = true, due_at = @private@._idem_next_recheck()
	WHERE ctid = ANY (timers);
	-- The timers have new TIDs now, so this finds only the others.
	UPDATE @private@.idem_outbox SET held = true, due_at = 'infinity' WHERE ctid = ANY (messages);
END $$;

-- Of locked messages whose queues another transaction is using, those that can be held.
-- That transaction may be deleting the first message, and would not see a hold.  So the
-- earliest one of each queue stays due, and the others wait for it:
--
--     a1  locked by another transaction
--     a2  stays due                       every take reads it again
--     a3  can be held                     deleting a2 wakes it
CREATE OR REPLACE FUNCTION @private@._idem_spare_earliest(messages tid[], older_than interval)
RETURNS tid[] LANGUAGE plpgsql AS $$
DECLARE
	spared tid[] := ARRAY(
		SELECT DISTINCT ON (ordering_key, stream, coalesce(ordering_key, stream, message_id::text)) ctid
		FROM @private@.idem_outbox WHERE ctid = ANY (messages)
		ORDER BY ordering_key, stream, coalesce(ordering_key, stream, message_id::text),
				 place, stream_position, stored_at);
BEGIN
	-- Deleting a message without a due_at would wake nobody.  With IS NULL,
	-- the planner could scan all of idem_outbox_new instead of the TIDs.
	UPDATE @private@.idem_outbox SET due_at = stored_at + older_than
	WHERE ctid = ANY (spared) AND num_nulls(due_at) = 1;
	RETURN ARRAY(SELECT unnest(messages) EXCEPT SELECT unnest(spared));
END $$;

-- Starts the timer of a queue, and returns its id.  NULL if that message is in use, or none is held.
CREATE OR REPLACE FUNCTION @private@._idem_start_timer(c int, of_key text, of_stream text, of_claim text)
RETURNS uuid LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	timer uuid := (SELECT id FROM @private@._idem_last_held(c, of_key, of_stream, of_claim));
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = timer AND held FOR UPDATE SKIP LOCKED;
	IF NOT FOUND THEN
		RETURN NULL;
	END IF;
	UPDATE @private@.idem_outbox SET due_at = @private@._idem_next_recheck() WHERE id = timer;
	RETURN timer;
END $$;

-- Makes held messages due.  Skipping those in use rules out deadlocks with other deletions.
-- by_age: they go before newer messages, so that a queue moves while a backlog is being held.
CREATE OR REPLACE FUNCTION @private@._idem_unhold(ids uuid[], by_age bool)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox
	SET held = NULL, due_at = least(clock_timestamp(), CASE WHEN by_age THEN stored_at END)
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (ids) AND @private@._idem_is_held(held, due_at, parked)
		FOR UPDATE SKIP LOCKED));
END $$;

-- Wakes the fronts of queues after deletions.  It does not ask whether a queue is
-- still blocked: if two transactions delete a1 and a2 at once, each sees the other's.
--
-- The arrays have an element for each deleted message.  were_leased: by a relay, which will take
-- only the next of each queue, whereas a sweeper takes many.
CREATE OR REPLACE FUNCTION @private@._idem_wake_queues(
	consumers int[], keys text[], streams text[], claims text[], were_leased bool)
RETURNS void LANGUAGE plpgsql @index_order@ SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	deletions int := cardinality(consumers);
	waiting text[];
	ids uuid[];
BEGIN
	IF were_leased THEN
		-- Usually few messages are held, and listing their queues spares most of the lookups.
		waiting := ARRAY(
			SELECT coalesce(ordering_key, stream, message_id::text)
			FROM (SELECT DISTINCT unnest(consumers)) senders(c), LATERAL (
				SELECT * FROM @private@.idem_outbox
				WHERE consumer_id = c AND parked IS NULL AND held AND due_at IS NOT NULL
				ORDER BY due_at DESC LIMIT deletions) m);
		IF waiting = '{}' THEN
			RETURN;
		END IF;
		SELECT array_agg(f.id) INTO ids
		FROM unnest(consumers, keys, streams, claims) deleted(c, key, stream, claim),
			 @private@._idem_first(c, key, stream, claim, 9223372036854775807, true) f
		WHERE f.id IS NOT NULL AND (
			cardinality(waiting) >= deletions OR coalesce(key, stream, claim) IN (SELECT unnest(waiting)));
	ELSE
		SELECT array_agg(m.id) INTO ids
		FROM (SELECT DISTINCT c, key, stream, CASE WHEN key IS NULL AND stream IS NULL THEN claim END AS claim
			  FROM unnest(consumers, keys, streams, claims) deleted(c, key, stream, claim)) q,
			 @private@._idem_queue(q.c, q.key, q.stream, q.claim, CASE WHEN q.key IS NULL THEN 100 ELSE 1 END) m
		WHERE @private@._idem_is_held(m.held, m.due_at, m.parked);
	END IF;
	IF ids IS NOT NULL THEN
		BEGIN
			PERFORM @private@._idem_unhold(ids, were_leased);
		EXCEPTION WHEN serialization_failure THEN
			-- Losing the wake-up only delays a message; losing the deletion repeats one.
			NULL;
		END;
	END IF;
END $$;

-- The messages that are held although they are first, in the queues of the latest timers.
-- It must lock nothing, or it would cause the losses that it looks for.  earliest: the due_at
-- of the first timer, which saves reading the dead index entries before it.
CREATE OR REPLACE FUNCTION @private@._idem_missed_wake_ups(c int, earliest timestamptz)
RETURNS uuid[] LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN ARRAY(
		SELECT f.id
		FROM (SELECT DISTINCT key, stream, CASE WHEN key IS NULL AND stream IS NULL THEN claim END AS claim
			  FROM (SELECT ordering_key, stream, message_id::text FROM @private@.idem_outbox
					WHERE consumer_id = c AND parked IS NULL AND held AND due_at >= earliest AND due_at < 'infinity'
					ORDER BY due_at DESC LIMIT 20) timer(key, stream, claim)) q,
			 @private@._idem_first(c, key, stream, claim, 9223372036854775807, true) f
		WHERE f.id IS NOT NULL);
END $$;

-- Rechecks the queues of up to 100 timers that have run out, and wakes the front of each that is
-- no longer blocked.  A queue that was held in several steps has several timers, and keeps the last:
--
--     a1  parked
--     a2  held, its timer has run out     due_at becomes infinity
--     a3  held until infinity             not even read
--     a4  held, the last                  its timer starts again
CREATE OR REPLACE FUNCTION @private@._idem_wake_overdue(c int)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	earliest timestamptz;
	queue record;
	first @private@.idem_outbox;
	timer uuid;
	to_wake uuid[];
BEGIN
	-- Version 1.3's messages are all woken, and the take holds them again.
	SELECT ARRAY(SELECT id FROM @private@.idem_outbox
				 WHERE consumer_id = c AND parked IS NULL AND held IS NULL AND due_at >= 'infinity'
				 ORDER BY held, due_at LIMIT 100),
		   (SELECT due_at FROM @private@.idem_outbox
			WHERE consumer_id = c AND parked IS NULL AND held AND due_at < 'infinity'
			ORDER BY due_at LIMIT 1)
	INTO to_wake, earliest;
	IF earliest IS NOT NULL THEN
		to_wake := to_wake || @private@._idem_missed_wake_ups(c, earliest);
	END IF;
	IF to_wake = '{}' AND (earliest <= moment) IS NOT TRUE THEN
		RETURN;
	END IF;

	FOR queue IN
		SELECT ordering_key AS key, stream, min(message_id) AS claim, array_agg(id) AS timers
		FROM (SELECT id, ordering_key, stream, message_id::text FROM @private@.idem_outbox
			  WHERE consumer_id = c AND parked IS NULL AND held AND due_at BETWEEN earliest AND moment
			  ORDER BY due_at LIMIT 100 FOR UPDATE SKIP LOCKED) overdue
		GROUP BY ordering_key, stream, coalesce(ordering_key, stream, message_id)
	LOOP
		SELECT * INTO first FROM @private@._idem_front(c, queue.key, queue.stream, queue.claim, 1);
		IF NOT @private@._idem_blocks(first) THEN
			-- A sweeper takes many of a queue at once, unless that has a key.
			to_wake := to_wake || ARRAY(
				SELECT id FROM @private@._idem_front(
					c, queue.key, queue.stream, queue.claim, CASE WHEN queue.key IS NULL THEN 100 ELSE 1 END)
				WHERE held);
		END IF;
		timer := @private@._idem_start_timer(c, queue.key, queue.stream, queue.claim);
		UPDATE @private@.idem_outbox
		SET due_at = CASE WHEN timer IS NULL THEN @private@._idem_next_recheck() ELSE 'infinity' END
		WHERE id = ANY (array_remove(queue.timers, timer));
	END LOOP;

	PERFORM @private@._idem_unhold(to_wake, false);
END $$;

-- idem_unsent_ready(): a claim's messages, after those of its stream's earlier positions.
CREATE OR REPLACE FUNCTION @private@._idem_ready(c int, claim text)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
	part text[] := regexp_match(claim COLLATE "C", '^(.+)@([0-9]{1,19})$');
	m @private@.idem_outbox;
	earlier int := 0;
	size bigint;
	bytes bigint := 0;
BEGIN
	IF part IS NOT NULL THEN
		FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, part[1], NULL::text, 101) LOOP
			EXIT WHEN m.stream_position >= part[2]::numeric;
			size := @private@._idem_outgoing_bytes(m.body, m.headers);
			IF @private@._idem_blocks(m) OR earlier = 100 OR bytes > @private@._idem_max_batch_bytes() OR
			   @private@._idem_is_unreadable(size) THEN
				RETURN;
			END IF;
			RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
			earlier := earlier + 1;
			bytes := bytes + size;
		END LOOP;
	END IF;

	-- A redelivery retries the claim's own messages, but after a minute it leaves them to
	-- a sweeper that has taken them.  Otherwise one that cannot be published would keep
	-- the incoming message from being acknowledged.  One that a relay has leased stays with the relays.
	FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, NULL::text, claim, NULL::int) LOOP
		EXIT WHEN m.parked OR (m.leased_until IS NOT NULL AND m.tries IS NOT NULL);
		-- Another handler has renewed try 0, or has reported a time for the next try.
		EXIT WHEN m.leased_until IS NOT NULL AND m.delay IS NULL AND @private@._idem_blocks(m);
		EXIT WHEN @private@._idem_blocks(m) AND m.stored_at <= clock_timestamp() - interval '1 min';
		RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
	END LOOP;
END $$;

---- Finding unsent messages that are due
--
-- These functions lock what they find, skip what others have locked, and return TIDs, which
-- the locks keep valid.  A message that is due need not be first in its queue.

-- Checks a take's arguments, and returns when it should stop holding messages back.  A long
-- backlog is held over several calls, so that a statement_timeout cannot undo that work for ever.
CREATE OR REPLACE FUNCTION @private@._idem_begin_take(
	how_many int, older_than interval, lease interval, max_bytes bigint, longest interval)
RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
	IF num_nulls(how_many, older_than, lease, max_bytes) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'how_many, older_than, lease and max_bytes must not be null',
			HINT = 'Omit them for the defaults.';
	ELSIF least(how_many, max_bytes) <= 0 OR least(older_than, lease) < '0' THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'how_many and max_bytes must be positive, '
					  'and older_than and lease must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	RETURN clock_timestamp() +
		least(longest, nullif(current_setting('statement_timeout'), '0')::interval / 4);
END $$;

-- Those that their handlers have left behind, and then the others in the order of due_at.
CREATE OR REPLACE FUNCTION @private@._idem_due_by_age(
	c int, how_many int, stored_before timestamptz, excluded text[], effects bool)
RETURNS tid[] LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	due tid[];
BEGIN
	due := ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND due_at IS NULL AND stored_at <= stored_before
		  AND destination <> ALL (excluded) AND (effects OR NOT @private@._idem_is_effect(headers))
		ORDER BY stored_at NULLS FIRST LIMIT how_many FOR UPDATE SKIP LOCKED);
	RETURN due || ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND parked IS NULL AND held IS NULL AND due_at <= moment
		  AND destination <> ALL (excluded) AND (effects OR NOT @private@._idem_is_effect(headers))
		ORDER BY held, due_at LIMIT how_many - cardinality(due) FOR UPDATE SKIP LOCKED);
END $$;

-- The events, or the effects, that are neither held nor parked.  The planner inlines this.
-- Its callers ask for an order that only idem_outbox_route has, so that it chooses that index.
CREATE OR REPLACE FUNCTION @private@._idem_routed(c int, is_effect bool)
RETURNS TABLE (destination text, due_at timestamptz, stored_at timestamptz)
LANGUAGE sql STABLE AS $$
	SELECT destination, due_at, stored_at FROM @private@.idem_outbox
	WHERE consumer_id = c AND @private@._idem_is_effect(headers) = is_effect
	  AND held IS NULL AND parked IS NULL
$$;

-- As _idem_due_by_age(), for one destination.
CREATE OR REPLACE FUNCTION @private@._idem_due_for(
	c int, how_many int, stored_before timestamptz, wanted text, is_effect bool)
RETURNS tid[] LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	due tid[];
BEGIN
	due := ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND @private@._idem_is_effect(headers) = is_effect
		  AND destination COLLATE "C" = wanted AND held IS NULL AND parked IS NULL
		  AND due_at IS NULL AND stored_at <= stored_before
		ORDER BY due_at, stored_at LIMIT how_many FOR UPDATE SKIP LOCKED);
	RETURN due || ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND @private@._idem_is_effect(headers) = is_effect
		  AND destination COLLATE "C" = wanted AND held IS NULL AND parked IS NULL
		  AND due_at <= moment
		ORDER BY due_at, stored_at LIMIT how_many - cardinality(due) FOR UPDATE SKIP LOCKED);
END $$;

-- The destinations that have messages, at one index lookup each.
CREATE OR REPLACE FUNCTION @private@._idem_destinations(c int, is_effect bool)
RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
	latest text := '';
	names text[] := '{}';
BEGIN
	LOOP
		SELECT destination INTO latest FROM @private@._idem_routed(c, is_effect)
		WHERE destination COLLATE "C" > latest ORDER BY destination COLLATE "C" LIMIT 1;
		EXIT WHEN NOT FOUND;
		names := array_append(names, latest);
	END LOOP;
	RETURN names;
END $$;

-- Whether _idem_due_by_age() might read past more than 100 messages of a kind that it leaves out.
CREATE OR REPLACE FUNCTION @private@._idem_others_have_backlog(c int, excluded text[], effects bool)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT effects THEN
		PERFORM FROM @private@._idem_routed(c, true) ORDER BY destination COLLATE "C" OFFSET 100 LIMIT 1;
	END IF;
	IF NOT FOUND AND excluded <> '{}' THEN
		PERFORM FROM unnest(excluded) name, unnest('{f,t}'::bool[]) is_effect, LATERAL (
			SELECT FROM @private@._idem_routed(c, is_effect) WHERE destination COLLATE "C" = name
			ORDER BY due_at, stored_at OFFSET 100 LIMIT 1) backlog;
	END IF;
	RETURN FOUND;
END $$;

-- The due messages of some destinations, or of all if that is NULL.  Routing keys can be as many
-- as messages, so it visits each destination only when going by age would cost more.
CREATE OR REPLACE FUNCTION @private@._idem_due_messages(
	c int, how_many int, stored_before timestamptz, destinations text[], excluded text[], effects bool)
RETURNS tid[] LANGUAGE plpgsql AS $$
DECLARE
	route record;
	due tid[] := '{}';
BEGIN
	IF destinations IS NULL AND NOT @private@._idem_others_have_backlog(c, excluded, effects) THEN
		RETURN @private@._idem_due_by_age(c, how_many, stored_before, excluded, effects);
	END IF;

	-- In random order, so that a busy destination starves no other.
	FOR route IN
		SELECT name, is_effect
		FROM unnest('{f,t}'::bool[]) is_effect,
			 unnest(coalesce(destinations, @private@._idem_destinations(c, is_effect))) name
		WHERE name <> ALL (excluded) AND (effects OR NOT is_effect)
		GROUP BY name, is_effect ORDER BY random()
	LOOP
		due := due || @private@._idem_due_for(
			c, how_many - cardinality(due), stored_before, route.name, route.is_effect);
		EXIT WHEN cardinality(due) = how_many;
	END LOOP;
	RETURN due;
END $$;

---- Sweeping

-- Counts a try of a locked message and schedules the next.  Only the first of a queue is
-- sure to be tried, so only its schedule advances, and only it can be parked.
CREATE OR REPLACE FUNCTION @private@._idem_start_publish(
	m @private@.idem_outbox, is_first bool, schedule @private@.idem_consumer, lease interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	next_delay interval := @private@._idem_next_delay(schedule, m.delay);
BEGIN
	m.due_at := moment + greatest(@private@._idem_jitter(next_delay, m.delay IS NULL), lease);
	IF is_first THEN
		IF m.retry_until <= moment THEN
			m.parked := true;
			m.due_at := 'infinity';
		END IF;
		m.delay := next_delay;
		m.retry_until := coalesce(m.retry_until, moment + schedule.give_up_after);
	END IF;
	UPDATE @private@.idem_outbox
	SET failures = coalesce(failures, 0) + 1, tries = coalesce(tries, 0) + 1, taken = true, held = NULL,
		place = CASE WHEN ordering_key IS NOT NULL THEN 0 END,
		leased_until = CASE WHEN ordering_key IS NOT NULL THEN moment + lease END,
		due_at = m.due_at, parked = m.parked, delay = m.delay, retry_until = m.retry_until
	WHERE id = m.id;
END $$;

-- idem_unsent_take().  It waits for no message.
--
-- A round groups some due messages by queue.  From the front of each queue it takes as
-- many as the queue had among them; if it meets one that blocks, it holds the rest.  If
-- a round takes nothing, because it held messages back or was full of queues that other
-- transactions are using, there is another and larger one.
--
-- Of an ordering key it takes only the first.  It returns the key as that message's stream,
-- so that a sweeper does not skip it after a failure of another message of its claim.
CREATE OR REPLACE FUNCTION @private@._idem_take(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz, failures int, stream text)
LANGUAGE plpgsql AS $$
DECLARE
	started timestamptz := clock_timestamp();
	deadline timestamptz :=
		@private@._idem_begin_take(how_many, older_than, lease, max_bytes, interval '1 second');
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	stored_before timestamptz;
	round_size int := how_many;
	due tid[];
	to_hold tid[];
	has_held bool;
	is_in_use bool;
	in_use int;
	queue record;
	is_first bool;
	is_behind bool;
	is_blocked bool;
	has_passed_huge bool := false;
	takes_huge bool := false;
	m @private@.idem_outbox;
	returned int := 0;
	size bigint;
	bytes bigint := 0;
BEGIN
	older_than := @private@._idem_exact(older_than);
	stored_before := started - older_than;
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	LOOP
		has_held := false;
		in_use := 0;
		due := @private@._idem_due_by_age(c, round_size, stored_before, '{}'::text[], true);
		FOR queue IN
			SELECT o.ordering_key AS key, o.stream, min(o.message_id::text) AS claim, array_agg(o.id) AS due
			FROM unnest(due) WITH ORDINALITY d(tid, n) JOIN @private@.idem_outbox o ON o.ctid = d.tid
			GROUP BY o.ordering_key, o.stream, coalesce(o.ordering_key, o.stream, o.message_id::text)
			ORDER BY min(d.n)
		LOOP
			is_in_use := NOT @private@._idem_try_lock_key(c, queue.key);
			is_blocked := false;
			is_first := true;
			FOR id IN SELECT f.id FROM @private@._idem_front(
				c, queue.key, queue.stream, queue.claim, least(cardinality(queue.due), how_many)) f
			LOOP
				EXIT WHEN is_in_use;
				-- The lock keeps a blocking message from being deleted before the hold commits.
				SELECT * INTO m FROM @private@.idem_outbox o
				WHERE o.id = _idem_take.id FOR UPDATE SKIP LOCKED;
				is_in_use := NOT FOUND;
				EXIT WHEN is_in_use;
				is_behind := queue.key IS NOT NULL AND NOT is_first;
				IF NOT is_behind THEN
					queue.due := array_remove(queue.due, m.id);
				END IF;
				is_blocked := is_behind OR @private@._idem_blocks(m);
				EXIT WHEN is_blocked;

				size := @private@._idem_outgoing_bytes(m.body, m.headers);
				IF @private@._idem_is_unreadable(size) THEN
					PERFORM @private@._idem_unsent_fail(c, m.id, @private@._idem_unreadable_reason(), false);
					is_blocked := true;
					has_held := true;	-- so that another round looks for other messages
					EXIT;
				ELSIF NOT takes_huge AND @private@._idem_is_huge(size - coalesce(octet_length(m.body), 0)) THEN
					has_passed_huge := true;
					is_in_use := true;	-- so that it is passed over in the same way
					EXIT;
				END IF;
				bytes := bytes + size;
				IF returned > 0 AND bytes > max_bytes THEN
					RETURN;
				END IF;
				PERFORM @private@._idem_start_publish(m, is_first, schedule, lease);
				RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text,
									m.stored_at, coalesce(m.failures, 0), coalesce(m.ordering_key, m.stream);
				is_first := false;
				returned := returned + 1;
				IF returned = how_many THEN
					RETURN;
				END IF;
			END LOOP;

			-- The messages of a queue that is in use are held only if they may be hiding others.
			IF is_blocked OR (is_in_use AND cardinality(due) >= how_many) THEN
				to_hold := ARRAY(SELECT o.ctid FROM @private@.idem_outbox o WHERE o.id = ANY (queue.due));
				IF is_in_use THEN
					in_use := in_use + 1;
					to_hold := @private@._idem_spare_earliest(to_hold, older_than);
				END IF;
				IF to_hold <> '{}' THEN
					PERFORM @private@._idem_hold_messages(to_hold);
					has_held := true;
				END IF;
			END IF;
			IF has_held AND clock_timestamp() > deadline THEN
				RETURN;
			END IF;
		END LOOP;
		EXIT WHEN returned > 0;
		IF NOT has_held AND (in_use = 0 OR cardinality(due) < round_size) THEN
			EXIT WHEN takes_huge OR NOT has_passed_huge;
			takes_huge := true;
		END IF;
		round_size := greatest(how_many, 1000, 2 * in_use);
	END LOOP;
END $$;

-- idem_unsent_fail().  A try is counted when the message is taken, or else here.
CREATE OR REPLACE FUNCTION @private@._idem_unsent_fail(c int, failed uuid, reason text, retry bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	m @private@.idem_outbox;
BEGIN
	IF num_nulls(failed, reason, retry) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'id, reason and retry must not be null',
			HINT = 'Pass the message''s id and the publisher''s error.';
	END IF;
	SELECT * INTO m FROM @private@.idem_outbox WHERE id = failed FOR UPDATE;
	IF (m.consumer_id = c) IS NOT TRUE THEN
		RETURN false;
	END IF;

	IF NOT retry OR (m.taken IS NULL AND m.retry_until <= clock_timestamp()) THEN
		m.parked := true;
		m.held := NULL;
		m.due_at := 'infinity';
	END IF;
	UPDATE @private@.idem_outbox
	SET error = @private@._idem_cut_reason(reason), cause = @private@._idem_cause(reason),
		failures = coalesce(failures, 0) + (taken IS NULL)::int, taken = NULL,
		retry_until = coalesce(
			retry_until, clock_timestamp() + (@private@._idem_schedule(c)).give_up_after),
		parked = m.parked, held = m.held, due_at = m.due_at
	WHERE id = failed;
	RETURN true;
END $$;

---- Leasing unsent messages
--
-- A relay leases the first message of many queues, and publishes them concurrently.  A lease ends
-- in one of four ways:
--
--     idem_sent()             the message is deleted, and the next of its queue is woken
--     idem_unsent_report()    the schedule advances
--     idem_unsent_release()   the message is due again, and the try does not count
--     it runs out             the next take advances the schedule

-- Holding and waking write a message twice, so a few are better read again by the next call.
-- That ends when they have fallen far behind the others, or they would pass for a stalled relay's.
CREATE OR REPLACE FUNCTION @private@._idem_is_worth_holding(behind tid[], chosen tid[])
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF 2 * cardinality(behind) > cardinality(chosen) THEN
		RETURN true;
	END IF;
	RETURN (SELECT min(coalesce(due_at, stored_at)) FROM @private@.idem_outbox WHERE ctid = ANY (behind)) <
		(SELECT coalesce(due_at, stored_at) - interval '5 minutes' FROM @private@.idem_outbox WHERE ctid = chosen[1]);
END $$;

-- Holds locked messages behind the first ones of their queues, and returns how many.
CREATE OR REPLACE FUNCTION @private@._idem_hold_behind(behind tid[], firsts uuid[], older_than interval)
RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	-- The lock keeps a first message from being deleted before the hold commits.
	locked uuid[] := ARRAY(
		SELECT id FROM @private@.idem_outbox WHERE id = ANY (firsts) FOR UPDATE SKIP LOCKED);
	to_hold tid[];
	behind_others tid[];
BEGIN
	SELECT coalesce(array_agg(tid) FILTER (WHERE is_ours), '{}'), array_agg(tid) FILTER (WHERE NOT is_ours)
	INTO to_hold, behind_others
	FROM (SELECT tid, first IN (SELECT unnest(locked)) AS is_ours FROM unnest(behind, firsts) m(tid, first)) m;

	IF behind_others IS NOT NULL THEN
		to_hold := to_hold || @private@._idem_spare_earliest(behind_others, older_than);
	END IF;
	PERFORM @private@._idem_hold_messages(to_hold);
	RETURN cardinality(to_hold);
END $$;

-- Makes sure that the first messages will wake those held behind them.  One that is held has
-- lost its own wake-up, and one without a due_at would wake nobody.
CREATE OR REPLACE FUNCTION @private@._idem_schedule_firsts(firsts uuid[], older_than interval)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox
	SET held = NULL, due_at = CASE WHEN due_at IS NULL THEN stored_at + older_than ELSE stored_at END
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (firsts) AND (due_at IS NULL OR @private@._idem_is_held(held, due_at, parked))
		FOR UPDATE SKIP LOCKED));
END $$;

-- As many of these messages as the limits allow, and at least one.
CREATE OR REPLACE FUNCTION @private@._idem_fit(messages tid[], how_many int, max_bytes bigint)
RETURNS tid[] LANGUAGE plpgsql AS $$
BEGIN
	RETURN ARRAY(
		SELECT tid FROM (
			SELECT ctid AS tid, row_number() OVER by_age AS n,
				   sum(@private@._idem_outgoing_bytes(body, headers)) OVER by_age AS bytes
			FROM @private@.idem_outbox WHERE ctid = ANY (messages)
			WINDOW by_age AS (ORDER BY coalesce(due_at, stored_at) ROWS UNBOUNDED PRECEDING)) m
		WHERE n = 1 OR (n <= how_many AND bytes <= max_bytes));
END $$;

-- Leases locked messages.  One that is still marked as taken may have killed its relay, so its
-- schedule advances now, and its last try leaves it parked.
CREATE OR REPLACE FUNCTION @private@._idem_start_leases(c int, messages tid[], lease interval)
RETURNS TABLE (id uuid, try int, destination text, body bytea, headers jsonb, ordering_key text,
			   message_id text, stored_at timestamptz, failures int, error text)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	moment timestamptz := clock_timestamp();
BEGIN
	RETURN QUERY UPDATE @private@.idem_outbox
	SET taken = true, tries = coalesce(tries, 0) + 1, failures = coalesce(failures, 0) + 1,
		place = CASE WHEN ordering_key IS NOT NULL THEN 0 END, leased_until = moment + lease,
		due_at = CASE WHEN taken IS NULL THEN moment + lease
					  WHEN retry_until <= moment THEN 'infinity'
					  ELSE moment + greatest(lease, @private@._idem_next_delay(schedule, delay)) END,
		parked = CASE WHEN taken AND retry_until <= moment THEN true END,
		delay = CASE WHEN taken THEN @private@._idem_next_delay(schedule, delay) ELSE delay END,
		retry_until = coalesce(retry_until, CASE WHEN taken THEN moment + schedule.give_up_after END)
	WHERE ctid = ANY (messages)
	RETURNING id, tries, destination, body, headers, ordering_key, message_id::text, stored_at, failures - 1, error;
END $$;

-- idem_unsent_lease().  It waits for no message.  A round locks some due messages, and sorts them:
--
--     a1  first in its queue                         chosen, and leased
--     a2  behind a1                                  held, unless such messages are few
--     b2  behind b1, which an operator has locked    passed over
--     b3  behind b2                                  held
--     c1  first, but another take has its key        passed over
--
-- If a round has chosen none but held some, or was crowded with messages that it had to pass
-- over, there is another and larger one.  Only the last round leases.
CREATE OR REPLACE FUNCTION @private@._idem_lease(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint,
	destinations text[], excluded text[], effects bool)
RETURNS TABLE (id uuid, try int, destination text, body bytea, headers jsonb, ordering_key text,
			   message_id text, stored_at timestamptz, failures int, error text)
LANGUAGE plpgsql @index_order@ SET enable_incremental_sort = off SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
	deadline timestamptz :=
		@private@._idem_begin_take(how_many, older_than, lease, max_bytes, interval '250 ms');
	round_size int := how_many;
	due tid[];
	key_in_use tid[];
	chosen tid[];
	behind tid[];
	firsts uuid[];
	smaller tid[];
	bytes bigint;
	holds int;
	is_crowded bool;
BEGIN
	IF effects IS NULL OR num_nulls(VARIADIC destinations) > 0 OR num_nulls(VARIADIC excluded) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'effects must not be null, and destinations and excluded must not contain nulls',
			HINT = 'Omit them for the defaults.';
	END IF;
	older_than := @private@._idem_exact(older_than);
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	-- There is no shortcut for an empty outbox.  Under an old snapshot, it would
	-- have to read the rows of all messages sent since, and this search reads fewer.
	LOOP
		due := @private@._idem_due_messages(
			c, round_size, clock_timestamp() - older_than, destinations, coalesce(excluded, '{}'), effects);
		EXIT WHEN due = '{}';

		-- The keys must be locked before the next statement takes its snapshot.  With NOT
		-- instead of IS FALSE, the planner could scan idem_outbox_ordered, and lock every key.
		key_in_use := ARRAY(SELECT ctid FROM @private@.idem_outbox
							WHERE ctid = ANY (due) AND @private@._idem_try_lock_key(c, ordering_key) IS FALSE);
		SELECT coalesce(array_agg(o.ctid) FILTER (WHERE o.id = f.id AND o.ctid <> ALL (key_in_use)), '{}'),
			   array_agg(o.ctid) FILTER (WHERE o.id <> f.id), array_agg(f.id) FILTER (WHERE o.id <> f.id),
			   sum(@private@._idem_outgoing_bytes(o.body, o.headers))
		INTO chosen, behind, firsts, bytes
		FROM @private@.idem_outbox o,
			 @private@._idem_first(c, o.ordering_key, o.stream, o.message_id::text, o.place, false) f
		WHERE o.ctid = ANY (due);

		IF @private@._idem_is_unreadable(bytes) THEN
			PERFORM @private@._idem_unsent_fail(c, id, @private@._idem_unreadable_reason(), false)
			FROM @private@.idem_outbox
			WHERE ctid = ANY (chosen) AND @private@._idem_is_unreadable(@private@._idem_outgoing_bytes(body, headers));
			CONTINUE WHEN FOUND;
		END IF;
		IF @private@._idem_is_huge(bytes) THEN
			smaller := ARRAY(SELECT ctid FROM @private@.idem_outbox
							 WHERE ctid = ANY (chosen) AND NOT @private@._idem_is_huge(@private@._idem_printed_bytes(headers)));
			-- After a full round, a larger one may find some.
			IF smaller <> '{}' OR cardinality(due) = round_size THEN
				chosen := smaller;
			END IF;
		END IF;

		holds := 0;
		IF behind IS NOT NULL AND @private@._idem_is_worth_holding(behind, chosen) THEN
			holds := @private@._idem_hold_behind(behind, firsts, older_than);
		END IF;
		is_crowded := cardinality(due) = round_size AND cardinality(chosen) < how_many
			AND 2 * (cardinality(chosen) + holds) < round_size;

		IF chosen <> '{}' AND NOT is_crowded THEN
			IF cardinality(chosen) > how_many OR bytes > max_bytes THEN
				chosen := @private@._idem_fit(chosen, how_many, max_bytes);
			END IF;
			RETURN QUERY SELECT * FROM @private@._idem_start_leases(c, chosen, lease);
		END IF;
		-- This comes after the leases, because it can change the TIDs of chosen messages.
		IF holds > 0 THEN
			PERFORM @private@._idem_schedule_firsts(firsts, older_than);
		END IF;

		IF is_crowded THEN
			round_size := 2 * round_size;
		ELSE
			EXIT WHEN chosen <> '{}' OR holds = 0 OR clock_timestamp() > deadline;
			round_size := greatest(round_size, 1000);
		END IF;
	END LOOP;
END $$;

-- Locks the messages whose current tries these are, in the order that idem_sent() uses.  Try 0 is
-- that of a handler, which publishes its unkeyed messages without taking them.
CREATE OR REPLACE FUNCTION @private@._idem_lock_tries(c int, ids uuid[], numbers int[])
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	given record;
	m record;
	locked uuid[] := '{}';
BEGIN
	IF (num_nulls(VARIADIC ids) + num_nulls(VARIADIC numbers) = 0) IS NOT TRUE THEN
		RAISE null_value_not_allowed USING MESSAGE = 'ids and tries must not be null or contain nulls',
			HINT = 'Pass the columns id and try of idem_unsent_lease().';
	ELSIF cardinality(ids) <> cardinality(numbers) THEN
		RAISE array_subscript_error USING MESSAGE = 'ids and tries must have the same length';
	END IF;
	FOR given IN SELECT DISTINCT * FROM unnest(ids, numbers) g(id, try) ORDER BY id LOOP
		-- IS TRUE keeps the planner from the indexes that begin with the consumer.
		SELECT tries, taken, failures, ordering_key INTO m FROM @private@.idem_outbox
		WHERE id = given.id AND (consumer_id = c) IS TRUE FOR UPDATE;
		CONTINUE WHEN NOT FOUND;
		IF (m.taken AND m.tries = given.try) OR
		   (given.try = 0 AND num_nonnulls(m.tries, m.failures, m.ordering_key) = 0) THEN
			locked := array_append(locked, given.id);
		END IF;
	END LOOP;
	RETURN locked;
END $$;

-- idem_unsent_renew()
CREATE OR REPLACE FUNCTION @private@._idem_renew_leases(c int, ids uuid[], numbers int[], lease interval)
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	lease_end timestamptz;
BEGIN
	IF lease IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null';
	ELSIF lease < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'lease must not be negative';
	END IF;
	ids := @private@._idem_lock_tries(c, ids, numbers);
	lease_end := clock_timestamp() + @private@._idem_exact(lease);
	UPDATE @private@.idem_outbox
	SET leased_until = lease_end, held = NULL,
		due_at = CASE WHEN held THEN lease_end ELSE greatest(due_at, lease_end) END
	WHERE id = ANY (ids);
	RETURN ids;
END $$;

-- idem_unsent_release().  A last try that is given back is still to come, so it unparks the message.
CREATE OR REPLACE FUNCTION @private@._idem_release_leases(c int, ids uuid[], numbers int[])
RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	ids := @private@._idem_lock_tries(c, ids, numbers);
	UPDATE @private@.idem_outbox
	SET due_at = least(stored_at, clock_timestamp()), leased_until = clock_timestamp(),
		failures = greatest(failures - 1, 0), taken = NULL, parked = NULL, held = NULL
	WHERE id = ANY (ids);
	RETURN cardinality(ids);
END $$;

-- idem_unsent_report().  after: NULL for the schedule's next delay.
CREATE OR REPLACE FUNCTION @private@._idem_report(
	c int, failed uuid, try int, reason text, retry bool, after interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	m record;
BEGIN
	IF num_nulls(failed, try, reason, retry) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'id, try, reason and retry must not be null',
			HINT = 'Pass the columns id and try of idem_unsent_lease(), and the publisher''s error.';
	ELSIF after < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'after must not be negative',
			HINT = 'Omit it to follow the schedule.';
	ELSIF @private@._idem_lock_tries(c, ARRAY[failed], ARRAY[try]) = '{}' THEN
		RETURN false;
	END IF;

	SELECT delay, (retry_until <= clock_timestamp()) IS TRUE AS was_last INTO m
	FROM @private@.idem_outbox WHERE id = failed;
	IF after IS NULL THEN
		after := @private@._idem_jitter(@private@._idem_next_delay(schedule, m.delay), m.delay IS NULL);
		m.delay := @private@._idem_next_delay(schedule, m.delay);
	END IF;
	UPDATE @private@.idem_outbox
	SET due_at = clock_timestamp() + @private@._idem_exact(after), delay = m.delay,
		leased_until = clock_timestamp(), held = NULL, parked = NULL
	WHERE id = failed;
	RETURN @private@._idem_unsent_fail(c, failed, reason, retry AND NOT m.was_last);
END $$;

-- The oldest stored_at of a sender with fewer than 1000 messages: infinity if it has none, and NULL
-- if it has more.  Under an old snapshot, a scan in index order would alternate between the pages
-- of each sent message's two row versions, whereas a bitmap scan reads each page once.
CREATE OR REPLACE FUNCTION @private@._idem_oldest_of_few(c int) RETURNS timestamptz LANGUAGE plpgsql
SET enable_indexscan = off SET enable_bitmapscan = on SET plan_cache_mode = force_custom_plan AS $$
BEGIN
	RETURN (SELECT coalesce(min(stored_at), 'infinity')
			FROM (SELECT stored_at FROM @private@.idem_outbox WHERE consumer_id = c LIMIT 1000) few
			HAVING count(*) < 1000);
END $$;

-- idem_unsent_age()
CREATE OR REPLACE FUNCTION @private@._idem_unsent_age(c int) RETURNS interval
LANGUAGE plpgsql STRICT @index_order@ AS $$
DECLARE
	oldest timestamptz := @private@._idem_oldest_of_few(c);
	moment timestamptz := clock_timestamp();
BEGIN
	IF oldest IS NULL THEN
		SELECT stored_at INTO oldest FROM @private@.idem_outbox WHERE consumer_id = c ORDER BY stored_at LIMIT 1;
	END IF;
	RETURN moment - least(oldest, moment);
END $$;

---- Whether any work is due
--
-- A take does only a limited amount of housekeeping, so it can return nothing although a message
-- is due.  These functions do some of that housekeeping too, and return true if more is left.
-- Like a take, they skip what others have locked, so repeated takes always end in false.

CREATE OR REPLACE FUNCTION @private@._idem_has_due_letter(c int)
RETURNS bool LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	most_notes constant bigint := 1000;
	has_more_notes bool;
	moment timestamptz;
BEGIN
	-- A note without a key turns into one for each line.
	SELECT count(*) > most_notes OR bool_or(key IS NULL) INTO has_more_notes
	FROM (SELECT key FROM @private@.idem_wakeup WHERE consumer_id = c
		  ORDER BY vacant DESC, noted_at DESC LIMIT most_notes + 1 FOR UPDATE SKIP LOCKED) notes;
	PERFORM @private@._idem_wake_lines(c, most_notes);
	IF has_more_notes THEN
		RETURN true;
	END IF;

	-- The take of one letter looks no further.
	moment := clock_timestamp();
	PERFORM FROM (
		SELECT message_id AS id FROM @private@.idem_letter
		WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL AND held IS NOT TRUE
		ORDER BY due_at, first_at LIMIT 101) due, LATERAL (
		SELECT FROM @private@.idem_letter l
		WHERE l.consumer_id = c AND l.message_id = due.id AND l.superseded = 0
		FOR UPDATE SKIP LOCKED) locked
	LIMIT 1;
	RETURN FOUND;
END $$;

-- Each round locks ten times as many due messages as the last, until one is first in its queue.
-- If none of 1000 is, a lease has to hold them before anybody can see what comes after them.
-- It cannot hold those whose first message is locked, so then the search goes on.
CREATE OR REPLACE FUNCTION @private@._idem_has_due_message(
	c int, older_than interval, destinations text[], excluded text[], effects bool)
RETURNS bool
LANGUAGE plpgsql @index_order@ SET enable_incremental_sort = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	has_more_timers bool;
	round_size int := 1;
	due tid[];
	keys text[];
	key text;
	firsts uuid[];
BEGIN
	SELECT count(*) > 100 INTO has_more_timers
	FROM (SELECT FROM @private@.idem_outbox
		  WHERE consumer_id = c AND parked IS NULL AND held AND due_at <= moment
		  ORDER BY due_at LIMIT 101 FOR UPDATE SKIP LOCKED) overdue;
	PERFORM @private@._idem_wake_overdue(c);
	IF has_more_timers THEN
		RETURN true;
	END IF;

	LOOP
		due := @private@._idem_due_messages(
			c, round_size, clock_timestamp() - older_than, destinations, excluded, effects);
		SELECT coalesce(array_agg(o.ordering_key) FILTER (WHERE o.id = f.id), '{}'),
			   array_agg(f.id) FILTER (WHERE o.id <> f.id)
		INTO keys, firsts
		FROM @private@.idem_outbox o,
			 @private@._idem_first(c, o.ordering_key, o.stream, o.message_id::text, o.place, false) f
		WHERE o.ctid = ANY (due);
		FOREACH key IN ARRAY keys LOOP
			IF @private@._idem_try_lock_key(c, key) THEN
				RETURN true;
			END IF;
		END LOOP;

		IF cardinality(due) < round_size THEN
			RETURN false;
		ELSIF round_size >= 1000 THEN
			PERFORM FROM @private@.idem_outbox WHERE id = ANY (firsts) LIMIT 1 FOR UPDATE SKIP LOCKED;
			IF FOUND THEN
				RETURN true;
			END IF;
		END IF;
		round_size := 10 * round_size;
	END LOOP;
END $$;

-- idem_has_due()
CREATE OR REPLACE FUNCTION @private@._idem_has_due(
	c int, letters bool, older_than interval, destinations text[], excluded text[], effects bool)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF num_nulls(letters, older_than, effects) > 0 OR
	   num_nulls(VARIADIC destinations) > 0 OR num_nulls(VARIADIC excluded) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'letters, older_than and effects must not be null, '
					  'and destinations and excluded must not contain nulls',
			HINT = 'Omit them for the defaults.';
	ELSIF older_than < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'older_than must not be negative',
			HINT = 'Omit it for the default.';
	END IF;
	IF letters THEN
		IF @private@._idem_has_due_letter(c) THEN
			RETURN true;
		END IF;
	END IF;
	IF destinations = '{}' THEN
		RETURN false;
	END IF;
	RETURN @private@._idem_has_due_message(
		c, @private@._idem_exact(older_than), destinations, coalesce(excluded, '{}'), effects);
END $$;

---- Operators' decisions on a letter

-- Restarts the schedule of a letter; false unless it is open and can be retried.
-- since: NULL, or the earliest first_at that is meant.
--
-- All letters of a statement get the same due time, so they return in their first order.
-- A running try keeps its lease, and a held letter still waits for its turn.
CREATE OR REPLACE FUNCTION @private@._idem_replay_letter(c int, id text, since timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	is_replayed bool;
	letter record;
BEGIN
	UPDATE @private@.idem_letter
	SET due_at = greatest(statement_timestamp(), leased_until),
		delay = NULL, retry_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND kind = 'message' AND num_nonnulls(body, payload) > 0 AND (first_at < since) IS NOT TRUE
	  AND (received IS NULL OR NOT (
			SELECT is_waiting FROM @private@._idem_letters
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	is_replayed := FOUND;

	SELECT key, place INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND held AND (first_at < since) IS NOT TRUE;
	IF FOUND THEN
		RETURN @private@._idem_repair_line(c, letter.key, letter.place) OR is_replayed;
	END IF;
	RETURN is_replayed;
END $$;

-- Closes a letter without processing it; false unless it is open.  Copies of a letter
-- that is 'dismissed' are duplicates, and the next copy of one that is 'forgotten' is claimed.
-- moment: NULL for now.  Letters that are dismissed together share it, and are found by it.
CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed_at(
	c int, id text, outcome text, moment timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter record;
BEGIN
	IF outcome = 'dismissed' THEN
		PERFORM @private@._idem_dismiss_record(c, id, (
			SELECT fingerprint FROM @private@.idem_letter
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	ELSE
		PERFORM @private@._idem_change_mark(c, id, 'forget');
		PERFORM @private@._idem_change_mark(c, id, 'clear');
	END IF;

	moment := coalesce(moment, clock_timestamp());
	FOR letter IN
		UPDATE @private@.idem_letter
		SET settled_at = moment, settled_as = outcome, received = NULL
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		RETURNING key, place, held
	LOOP
		IF NOT letter.held THEN
			-- If the line looks empty, the note is only for a letter that may be joining.  As a
			-- vacancy, it would compete with the notes that do release one.
			PERFORM @private@._idem_note_line(c, letter.key, letter.place,
				@private@._idem_last_place(c, letter.key) IS NOT NULL);
		END IF;
	END LOOP;
	RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed(c int, id text, outcome text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_close_unprocessed_at(c, id, outcome, NULL::timestamptz);
END $$;

-- For idem_unregister(); false if no letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_all_letters(c int)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	id text COLLATE "C";
BEGIN
	FOR id IN
		SELECT DISTINCT message_id FROM @private@.idem_letter
		WHERE consumer_id = c AND settled_at IS NULL ORDER BY message_id
	LOOP
		PERFORM @private@._idem_close_unprocessed(c, id, 'dismissed');
	END LOOP;
	DELETE FROM @private@.idem_wakeup WHERE consumer_id = c;
	RETURN id IS NOT NULL;
END $$;

-- Undoes a dismissal, and leaves the letter parked.  False if the letter was not
-- dismissed, or if its message has been claimed since.  One with a key is held until the
-- caller has called _idem_rejoin_line().
CREATE OR REPLACE FUNCTION @private@._idem_undismiss(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
BEGIN
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_as = 'dismissed';
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	IF letter.kind <> 'position' THEN
		IF @private@._idem_adopt_record(c, id, letter.settled_at) IS NULL THEN
			RETURN false;
		END IF;
	END IF;

	-- An older version may have worked out the stored cause.
	UPDATE @private@.idem_letter
	SET settled_at = NULL, settled_as = NULL, due_at = NULL, delay = NULL,
		leased_until = NULL, unreported = NULL, cause = @private@._idem_cause(reason),
		held = CASE WHEN key IS NOT NULL THEN true END
	WHERE consumer_id = c AND message_id = id AND settled_at = letter.settled_at;
	IF NOT FOUND THEN
		-- The error takes the mark back.
		RAISE serialization_failure USING MESSAGE = 'the dead letter was changed concurrently';
	END IF;
	RETURN true;
END $$;

-- Restored letters return to their places.  The note covers what other transactions are doing meanwhile.
CREATE OR REPLACE FUNCTION @private@._idem_rejoin_line(c int, line text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @private@._idem_arrange_line(c, line, bigint '0', true);
	PERFORM @private@._idem_note_line(c, line, bigint '0', true);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_restore_letter(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT @private@._idem_undismiss(c, id) THEN
		RETURN false;
	END IF;
	PERFORM @private@._idem_rejoin_line(c, key) FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND key IS NOT NULL;
	RETURN true;
END $$;

-- Keeps a marked record from admitting the broker's copy, which would lack a correction.
-- Completing it and marking it again does that, as with a dismissal that is undone.
CREATE OR REPLACE FUNCTION @private@._idem_refuse_copies(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_dismiss_record(c, id, NULL::bytea) THEN
		PERFORM @private@._idem_adopt_record(c, id, timestamptz 'infinity');
	END IF;
END $$;

-- idem_settle() for a letter; false if the action finds nothing to do.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letter(c int, id text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	open_kind text;
	is_corrected bool;
BEGIN
	PERFORM @private@._idem_adopt_letter(c, id);
	IF action = 'restore' THEN
		RETURN @private@._idem_restore_letter(c, id);
	END IF;

	SELECT kind, corrected INTO open_kind, is_corrected FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF open_kind = 'position' AND action <> 'dismiss' THEN
		RAISE feature_not_supported USING
			MESSAGE = format('cannot %s a single stream position', action),
			HINT = 'Publish the message again or use idem_rewind(), then settle it with ''dismiss''.';
	ELSIF open_kind = 'attempt' AND action = 'replay' THEN
		RAISE feature_not_supported USING MESSAGE = 'cannot replay a two-phase attempt',
			HINT = 'If its side effect certainly did not happen, '
				   'use ''forget'' and publish the message again.';
	END IF;

	IF action = 'dismiss' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'dismissed');
	ELSIF action = 'forget' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'forgotten');
	END IF;

	-- A replay also admits the broker's next copy, for consumers without a retry loop.
	-- That copy would lack a correction.
	IF is_corrected THEN
		RETURN @private@._idem_replay_letter(c, id, NULL::timestamptz);
	END IF;
	IF NOT @private@._idem_change_mark(c, id, 'forget') THEN
		RETURN false;
	END IF;
	-- A correction may have committed while that waited for the record.
	PERFORM FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND corrected;
	IF FOUND THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;
	PERFORM @private@._idem_replay_letter(c, id, NULL::timestamptz);
	RETURN true;
END $$;

-- idem_correct().  A NULL argument keeps that part.  False unless the letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_correct(
	c int, id text, new_body bytea, new_headers jsonb)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
BEGIN
	IF new_body IS NULL AND new_headers IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'body and headers must not both be null',
			HINT = 'Pass what is to change; NULL keeps the other.';
	END IF;
	PERFORM @private@._idem_adopt_letter(c, id);

	-- The record comes before the letter's lock.  A letter that is stored after this check
	-- is left alone, because its record may still admit a copy.
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF num_nonnulls(new_body, letter.body, letter.payload) > 0 THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;

	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF letter.kind <> 'message' THEN
		RAISE feature_not_supported USING
			MESSAGE = 'cannot correct a two-phase attempt or a stream position',
			DETAIL = 'Such a letter is never retried.',
			HINT = 'Publish the corrected message instead.';
	END IF;

	IF num_nonnulls(letter.body, letter.payload, letter.headers) > 0 THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;
	-- A runner stores these with the headers, but they are other parts of the message.
	IF jsonb_typeof(new_headers) = 'object' THEN
		SELECT coalesce(jsonb_object_agg(part, letter.headers -> part), '{}') || new_headers INTO new_headers
		FROM unnest(ARRAY['$idem_properties', '$idem_key', '$idem_no_id']) part
		WHERE letter.headers -> part IS NOT NULL;
	END IF;
	-- Without a fingerprint, a late copy of the original is a duplicate and no mismatch.
	UPDATE @private@.idem_letter
	SET body = coalesce(new_body, body), headers = coalesce(new_headers, headers),
		payload = CASE WHEN new_body IS NULL THEN payload END,
		fingerprint = CASE WHEN new_body IS NULL THEN fingerprint END,
		received = NULL, corrected = num_nonnulls(new_body, body, payload) > 0
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_dismiss_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_quarantine SET dismissed_at = clock_timestamp()
	WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL;
	RETURN FOUND;
END $$;

---- Operators' decisions on unsent messages
--
-- These lock in the order of the ids, as idem_sent() does, so that no two calls deadlock.

-- The id of the two-phase record under which the runners perform a message's effect.
CREATE OR REPLACE FUNCTION @private@._idem_effect_record(id uuid, headers jsonb) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN 'effect:' || coalesce(headers -> @private@._idem_properties_header() ->> 'idempotency_key', id::text);

-- Deletes them, and returns how many there were.
--
-- An effect's key is logged, so that it can be imported after a restore.  Completing its record
-- instead would keep a deliberate reprocessing from performing the effect.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	gone record;
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE;
	WITH deleted AS (
		DELETE FROM @private@.idem_outbox WHERE id = ANY (ids)
		RETURNING consumer_id, ordering_key, stream, message_id::text, held,
				  CASE WHEN @private@._idem_is_effect(headers) THEN @private@._idem_effect_record(id, headers) END AS effect)
	SELECT count(*) AS messages, array_agg(consumer_id) AS consumers, array_agg(ordering_key) AS keys,
		   array_agg(stream) AS streams, array_agg(message_id) AS claims, array_agg(held) AS held,
		   array_agg(effect) AS effects
	INTO gone FROM deleted;

	-- A key that is too long for a message id has no record, so no runner performs its effect.
	PERFORM @private@._idem_log_effect(c, effect)
	FROM unnest(gone.consumers, gone.effects) m(c, effect) WHERE octet_length(effect) <= 1024;
	PERFORM @private@._idem_wake_queues(gone.consumers, gone.keys, gone.streams, gone.claims, false);

	-- A queue's timer may have been among them.
	PERFORM @private@._idem_start_timer(c, key, stream, min(claim))
	FROM unnest(gone.consumers, gone.keys, gone.streams, gone.claims, gone.held) m(c, key, stream, claim, held)
	WHERE held GROUP BY c, key, stream, coalesce(key, stream, claim);
	RETURN gone.messages;
END $$;

-- Restarts their schedule, and returns how many there were.
--
-- It deletes those that _idem_mark_happened() has marked.  But if the operator has forgotten
-- the effect's record since, the effect is meant to be performed again.
CREATE OR REPLACE FUNCTION @private@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	mark CONSTANT text[] := ARRAY[@private@._idem_properties_header(), 'happened'];
	happened uuid[];
	reopened uuid[];
	wanted uuid;
	replayed bigint := 0;
BEGIN
	-- This can wait for a record, so it comes before any message is locked.
	WITH marked AS (
		SELECT id, @private@._idem_is_reopened(consumer_id, @private@._idem_effect_record(id, headers)) AS is_reopened
		FROM @private@.idem_outbox WHERE id = ANY (ids) AND headers #>> mark = id::text)
	SELECT array_agg(id) FILTER (WHERE NOT is_reopened), array_agg(id) FILTER (WHERE is_reopened)
	INTO happened, reopened FROM marked;

	FOR wanted IN SELECT DISTINCT unnest(ids) ORDER BY 1 LOOP
		UPDATE @private@.idem_outbox
		SET due_at = clock_timestamp(), parked = NULL, held = NULL, delay = NULL, retry_until = NULL
		WHERE id = wanted;
		replayed := replayed + FOUND::int;
	END LOOP;

	IF reopened IS NOT NULL THEN
		UPDATE @private@.idem_outbox SET headers = headers #- mark WHERE id = ANY (reopened);
	END IF;
	IF happened IS NOT NULL THEN
		PERFORM @private@._idem_dismiss_unsent(happened);
	END IF;
	RETURN replayed;
END $$;

-- What idem_attention lists under a claim.
CREATE OR REPLACE FUNCTION @private@._idem_listed_unsent(c int, claim text)
RETURNS TABLE (id uuid, stored_at timestamptz, has_failed bool) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT m.id, m.stored_at, m.error IS NOT NULL FROM @private@._idem_sent_under(c, claim) m
	WHERE m.parked OR clock_timestamp() - m.stored_at >= @private@._idem_attention_after() AND (
		m.ordering_key IS NULL OR
		m.id = (SELECT f.id FROM @private@._idem_front(c, m.ordering_key, NULL::text, NULL::text, 1) f));
END $$;

-- Deletes all of those; false if there are none.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	listed uuid[];
	untried bigint;
BEGIN
	-- A sweeper counts a try for all that it takes, so only an error shows that there was one.
	SELECT array_agg(id), count(*) FILTER (WHERE NOT has_failed) INTO listed, untried
	FROM @private@._idem_listed_unsent(c, claim);
	IF @private@._idem_dismiss_unsent(listed) = 0 THEN
		RETURN false;
	END IF;
	IF untried > 0 THEN
		RAISE WARNING 'deleted % untried outgoing %', untried,
			CASE untried WHEN 1 THEN 'message' ELSE 'messages' END
			USING HINT = 'The action ''skip'' deletes only the message whose error is shown.';
	END IF;
	RETURN true;
END $$;

-- Deletes the one whose error idem_attention shows; false if it shows none.
CREATE OR REPLACE FUNCTION @private@._idem_skip_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_dismiss_unsent(ARRAY(
		SELECT id FROM @private@._idem_listed_unsent(c, claim)
		WHERE has_failed ORDER BY stored_at LIMIT 1)) > 0;
END $$;

-- The messages that are performed under a record.  An unmarked effect goes by its message's id.
CREATE OR REPLACE FUNCTION @private@._idem_effect_messages(c int, record_id text)
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	key text := substring(record_id COLLATE "C" FROM '^effect:(.*)');
	own_id uuid := substring(key COLLATE "C" FROM '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$');
BEGIN
	IF key IS NULL THEN
		RETURN '{}';
	END IF;
	-- If the planner saw the consumer, it could choose idem_outbox_age while the table is empty.
	RETURN ARRAY(
		WITH candidate AS MATERIALIZED (
			SELECT id, consumer_id, headers FROM @private@.idem_outbox
			WHERE hashtext(headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key']) = hashtext(key)
			  AND headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key'] IS NOT NULL
			UNION ALL
			SELECT id, consumer_id, headers FROM @private@.idem_outbox WHERE id = own_id)
		SELECT id FROM candidate WHERE consumer_id = c AND record_id = @private@._idem_effect_record(id, headers));
END $$;

-- Marks the outgoing message of an effect whose record an operator has completed.  That record
-- will expire, whereas the message can stay parked for ever.  The mark is the message's own id,
-- so that it means nothing in headers that were copied to another message.
CREATE OR REPLACE FUNCTION @private@._idem_mark_happened(c int, record_id text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	header CONSTANT text := @private@._idem_properties_header();
	wanted uuid;
BEGIN
	FOR wanted IN SELECT unnest(@private@._idem_effect_messages(c, record_id)) ORDER BY 1 LOOP
		UPDATE @private@.idem_outbox
		SET headers = jsonb_set(coalesce(headers, '{}'), ARRAY[header],
			CASE jsonb_typeof(headers -> header) WHEN 'object' THEN headers -> header ELSE '{}' END ||
			jsonb_build_object('happened', id))
		WHERE id = wanted;
	END LOOP;
END $$;

-- Deletes or replays the outgoing message of an effect, once the caller has settled its record.
-- The runners lock that record first too.
CREATE OR REPLACE FUNCTION @private@._idem_settle_effect(c int, record_id text, has_happened bool)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	ids uuid[] := @private@._idem_effect_messages(c, record_id);
BEGIN
	IF has_happened THEN
		PERFORM @private@._idem_dismiss_unsent(ids);
	ELSE
		PERFORM @private@._idem_replay_unsent(ids);
		-- The settled attempt's error must not pass for the answer to the next one.
		UPDATE @private@.idem_outbox SET error = NULL, cause = NULL WHERE id = ANY (ids);
	END IF;
END $$;

---- Settling an entry, a cause, a line or all of a consumer's failures

-- Checks the arguments of idem_settle().  Returns the number in an attempt's entry.
CREATE OR REPLACE FUNCTION @private@._idem_check_entry(entry text, action text) RETURNS int
LANGUAGE plpgsql AS $$
DECLARE
	attempt int := substring(entry COLLATE "C" FROM '^attempt ([1-9][0-9]{0,8})$');
	actions text[] := CASE
		WHEN entry = 'letter' THEN '{replay,forget,dismiss,restore}'
		WHEN entry = 'unsent' THEN '{replay,skip,dismiss,discard}'
		WHEN entry COLLATE "C" ~ '^mismatch ([0-9a-f]{2})+$' THEN '{dismiss,forget}'
		WHEN attempt IS NOT NULL THEN '{complete,abandon,done,redo}' END;
BEGIN
	IF entry IS NULL OR action IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry and action must not be null';
	ELSIF actions IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Pass the column entry of idem_attention.';
	ELSIF action <> ALL (actions) THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized action "%s" for entry "%s"', action, entry),
			HINT = format('Use one of %s.', array_to_string(actions, ', '));
	END IF;
	RETURN attempt;
END $$;

-- idem_settle() for any entry but an attempt's.  The caller forgets a mismatch's record.
CREATE OR REPLACE FUNCTION @private@._idem_settle(c int, id text, entry text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF entry = 'letter' THEN
		RETURN @private@._idem_settle_letter(c, id, action);
	ELSIF entry <> 'unsent' THEN
		RETURN @private@._idem_dismiss_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'));
	ELSIF action = 'dismiss' THEN
		RETURN @private@._idem_dismiss_listed_unsent(c, id);
	ELSIF action = 'skip' THEN
		RETURN @private@._idem_skip_unsent(c, id);
	ELSIF action = 'discard' THEN
		RETURN @private@._idem_dismiss_unsent(ARRAY(
			SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
	END IF;
	RETURN @private@._idem_replay_unsent(ARRAY(
		SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
END $$;

-- idem_replay().  ids: NULL for all.
CREATE OR REPLACE FUNCTION @private@._idem_replay(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted text COLLATE "C";
	unsent uuid[];
	replayed bigint := 0;
BEGIN
	IF ids IS NULL THEN
		PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
		ids := ARRAY(SELECT message_id::text FROM @private@.idem_letter
					 WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL);
		unsent := ARRAY(SELECT id FROM @private@.idem_outbox
						WHERE consumer_id = c AND (stored_at < since) IS NOT TRUE);
	ELSE
		PERFORM @private@._idem_adopt_letter(c, named) FROM unnest(ids) named;
		unsent := ARRAY(
			SELECT m.id FROM unnest(ids) named, @private@._idem_sent_under(c, named) m
			WHERE (m.stored_at < since) IS NOT TRUE);
	END IF;

	-- Key order keeps overlapping calls from deadlocking.
	FOR wanted IN SELECT DISTINCT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		replayed := replayed + @private@._idem_replay_letter(c, wanted, since)::int;
	END LOOP;
	RETURN replayed + @private@._idem_replay_unsent(unsent);
END $$;

-- Replays or dismisses the open letters of a cause, and returns how many.  It skips
-- those that are being retried, because a handler may take a minute.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letters(
	c int, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	moment timestamptz;
	settled bigint := 0;
BEGIN
	PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
	FOR letter IN
		SELECT message_id::text AS id, kind FROM @private@._idem_letters
		WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL AND NOT is_waiting
		  AND cause = wanted AND (first_at > until) IS NOT TRUE
		ORDER BY message_id
	LOOP
		IF action = 'dismiss' AND letter.kind <> 'position' THEN
			CONTINUE WHEN NOT @private@._idem_try_lock_record(c, letter.id);
		END IF;
		PERFORM FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 FOR UPDATE SKIP LOCKED;
		CONTINUE WHEN NOT FOUND;
		-- A retry may have failed in another way since the loop began.
		PERFORM FROM @private@._idem_letters
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 AND cause = wanted;
		CONTINUE WHEN NOT FOUND;

		IF action = 'dismiss' THEN
			moment := coalesce(moment, clock_timestamp());
			settled := settled + @private@._idem_close_unprocessed_at(c, letter.id, 'dismissed', moment)::int;
		ELSE
			settled := settled + @private@._idem_replay_letter(c, letter.id, NULL::timestamptz)::int;
		END IF;
	END LOOP;
	RETURN settled;
END $$;

-- Replays the messages to which an older version gave this cause, and returns how many.
CREATE OR REPLACE FUNCTION @private@._idem_replay_older_cause(
	c int, entry text, wanted text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	replayed bigint;
BEGIN
	IF entry = 'unsent' THEN
		RETURN @private@._idem_replay_unsent(ARRAY(
			SELECT id FROM @private@.idem_outbox
			WHERE consumer_id = c AND @private@._idem_had_cause(error, wanted)
			  AND (stored_at > until) IS NOT TRUE));
	END IF;
	SELECT count(*) FILTER (WHERE @private@._idem_replay_letter(c, id, NULL::timestamptz)) INTO replayed
	FROM (SELECT message_id::text AS id FROM @private@.idem_letter
		  WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL AND cause <> wanted
			AND @private@._idem_had_cause(reason, wanted) AND (first_at > until) IS NOT TRUE
		  FOR UPDATE SKIP LOCKED) letters;
	RETURN replayed;
END $$;

-- idem_settle_cause().  until: NULL, or the latest time of first storing that is meant.
CREATE OR REPLACE FUNCTION @private@._idem_settle_cause(
	c int, entry text, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	unsent uuid[];
	settled bigint;
BEGIN
	IF num_nulls(entry, wanted, action) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry, cause and action must not be null',
			HINT = 'Pass the columns entry and cause of idem_causes.';
	ELSIF entry NOT IN ('letter', 'unsent') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Use letter or unsent.';
	ELSIF action NOT IN ('replay', 'dismiss') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s"', action),
			HINT = 'Use replay or dismiss.';
	END IF;

	IF entry = 'letter' THEN
		settled := @private@._idem_settle_letters(c, wanted, action, until);
	ELSE
		unsent := ARRAY(
			SELECT id FROM @private@.idem_outbox
			WHERE consumer_id = c AND coalesce(cause, @private@._idem_cause(error)) = wanted
			  AND (stored_at > until) IS NOT TRUE);
		settled := CASE action WHEN 'dismiss' THEN @private@._idem_dismiss_unsent(unsent)
							   ELSE @private@._idem_replay_unsent(unsent) END;
	END IF;

	-- A cause of version 1.4 can cover several problems, which only a replay can afford.
	IF settled = 0 AND action = 'replay' THEN
		RETURN @private@._idem_replay_older_cause(c, entry, wanted, until);
	END IF;
	RETURN settled;
END $$;

-- idem_dismiss_line().  until: NULL, or the latest time of first storing that is meant.
-- It waits for a running try, because that letter would go on blocking the key if it failed.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_line(c int, line text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	ids text[] := ARRAY(
		SELECT message_id::text FROM @private@.idem_letter
		WHERE consumer_id = c AND key = line AND settled_at IS NULL AND (first_at > until) IS NOT TRUE
		ORDER BY held, place);
	id text COLLATE "C";
	moment timestamptz := clock_timestamp();
	dismissed bigint := 0;
BEGIN
	IF line IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'key must not be null',
			HINT = 'Pass the columns consumer and key of idem_lines.';
	END IF;
	-- The other decisions lock in this order too.
	FOR id IN SELECT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		dismissed := dismissed + @private@._idem_close_unprocessed_at(c, id, 'dismissed', moment)::int;
	END LOOP;
	RETURN dismissed;
END $$;

-- idem_undo_dismissal().  Parked letters are parked again, and the others are retried.
CREATE OR REPLACE FUNCTION @private@._idem_undo_dismissal(c int, dismissed_at timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	lines text[] := '{}';
	to_resume text[] := '{}';
	id text COLLATE "C";
	restored bigint := 0;
BEGIN
	IF dismissed_at IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'dismissed_at must not be null',
			HINT = 'Pass the columns consumer and dismissed_at of idem_dismissals.';
	END IF;
	FOR letter IN
		SELECT message_id::text, key, due_at FROM @private@.idem_letter
		WHERE consumer_id = c AND superseded = 0 AND settled_as = 'dismissed' AND settled_at = dismissed_at
		ORDER BY message_id
	LOOP
		CONTINUE WHEN NOT @private@._idem_undismiss(c, letter.message_id);
		restored := restored + 1;
		lines := array_append(lines, letter.key);
		IF letter.due_at IS NOT NULL THEN
			to_resume := array_append(to_resume, letter.message_id);
		END IF;
	END LOOP;

	-- Once for each line, because arranging reads past all that this transaction has changed.
	PERFORM @private@._idem_rejoin_line(c, line)
	FROM (SELECT DISTINCT unnest(lines) COLLATE "C") restored_lines(line) WHERE line IS NOT NULL;

	FOREACH id IN ARRAY to_resume LOOP
		PERFORM @private@._idem_replay_letter(c, id, NULL::timestamptz);
		-- One that has only waited must not appear as a failure when its turn comes.
		UPDATE @private@.idem_letter SET received = true
		WHERE consumer_id = c AND message_id = id AND superseded = 0 AND held AND failures = 0
		  AND due_at IS NOT NULL AND num_nonnulls(payload, corrected) = 0;
	END LOOP;
	RETURN restored;
END $$;

-- For idem_erase().  A decision on a cause is recorded as "messages: 3, cause: ...", and the
-- cause can quote a message.  Nothing says which messages it covered, and they may have failed
-- differently or expired since.  So a cause stays only if a remaining message has it too.
CREATE OR REPLACE FUNCTION @private@._idem_erase_causes(c int, consumer_name text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	summary CONSTANT text := '^messages: [0-9]+, cause: (.*)';
BEGIN
	-- Without the locks, two erasures would each see the other's message remain.
	PERFORM FROM @private@.idem_resolution
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary ORDER BY resolved_at FOR UPDATE;

	UPDATE @private@.idem_resolution SET message_id = split_part(message_id, ',', 1)
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary
	  AND substring(message_id FROM summary) IN (
		SELECT substring(message_id FROM summary) FROM @private@.idem_resolution
		EXCEPT SELECT cause FROM @private@.idem_letter WHERE consumer_id = c
		EXCEPT SELECT cause FROM @private@.idem_outbox WHERE consumer_id = c);
END $$;

---- What needs an operator
--
-- A view calls functions with its reader's privileges, so these use no private one.
-- Whatever reads a body is in the outermost SELECT list, where the planner drops it
-- unless the query asks for that column.

CREATE OR REPLACE VIEW @schema@.idem_attention AS
SELECT reason, message_id::@id_type@ AS message_id, c.name AS consumer,
	   since, clock_timestamp() - since AS age, attempt, deliveries,
	   coalesce(role, details ->> 'role') AS role,
	   coalesce(application_name, details ->> 'application_name') AS application_name,
	   coalesce(client_addr, details ->> 'client_addr') AS client_addr,
	   CASE WHEN kind = 'repeating' THEN '-- Wait: a runner will repeat this call with the same idempotency key.' ELSE
	   format('SELECT %s.idem_settle(%L, %L, %L, %s', @home@, message_id, c.name, entry, CASE
		   WHEN kind = 'unfinished' AND starts_with(message_id, 'effect:')
				THEN $$'done'); -- if it happened; or 'redo', if it certainly did not$$
		   WHEN kind = 'unfinished'
				THEN $$'complete'); -- or 'abandon', if it certainly did not happen$$
		   WHEN kind = 'mismatch'
				THEN $$'dismiss'); -- or 'forget', and publish the new content again$$
		   WHEN kind = 'unsent'
				THEN $$'replay'); -- for the next sweep; or 'dismiss', which deletes them$$
		   WHEN kind = 'skippable'
				THEN $$'replay'); -- for the next sweep; or 'dismiss', which deletes them; $$ ||
					 $$or 'skip', which deletes only the one that failed$$
		   WHEN kind = 'position' OR details -> 'stream' IS NOT NULL
				THEN $$'dismiss'); -- to process it, publish it again first$$
		   WHEN kind = 'no body'
				THEN $$'replay'); -- then publish it again; or 'dismiss', to leave it at that$$
		   WHEN kind = 'attempt'
				THEN $$'forget'); -- to process it when it is sent again; $$ ||
					 $$or 'dismiss', to leave it at that$$
		   ELSE $$'replay'); -- to process it by a retry or when it is sent again; $$ ||
				$$or 'dismiss', to leave it at that$$ END) END AS resolve,
	   @schema@.idem_error_text(coalesce(error, details ->> 'reason')) AS error,
	   CASE WHEN @reads_payloads@
			THEN coalesce(payload, details -> 'payload', to_jsonb(encode(body, 'escape')))
	   END AS payload,
	   state, failures, due_at, entry,
	   coalesce(cause, @schema@.idem_cause(coalesce(error, details ->> 'reason'))) AS cause,
	   CASE WHEN @reads_payloads@
			THEN @schema@.idem_body_text(body, coalesce(payload, details -> 'payload'))
	   END AS body_text,
	   -- Not in "error", because programs select by that column, and an attempt has other actions.
	   @schema@.idem_error_text(split_part(effect_error, chr(10) || 'The outcome of ', 1)) AS effect_error
FROM (
	SELECT CASE WHEN lease_until > clock_timestamp() THEN 'in progress for long'
				ELSE 'lease ran out' END,
		   CASE WHEN repeat_at IS NULL THEN 'unfinished' ELSE 'repeating' END,
		   concat('attempt ', attempt), consumer_id, message_id::text COLLATE "C",
		   received_at, attempt, NULL::bigint, CASE WHEN repeat_at IS NOT NULL THEN 'retrying' END,
		   NULL::int, repeat_at, NULL::text, NULL::text,
		   detail ->> 'role', detail ->> 'application_name', detail ->> 'client_addr',
		   NULL::jsonb, NULL::bytea, NULL::jsonb, effect_error
	FROM (@unfinished@) r LEFT JOIN LATERAL (
		-- An effect's outgoing message.  An error that does not name the record is no answer to this
		-- attempt.  If the effect has an idempotency window, the packages store the error as:
		--
		--     HTTPError: 503
		--     The outcome of effect:KEY is unknown. A runner may repeat the call within 86340 seconds of the first.
		--
		-- That time counts from the record, which a repetition keeps.  The second line is a format that
		-- released packages write, so this must always read it.  They cut the first line to make it fit.
		SELECT min(o.error) AS effect_error,
			   min(next_try) FILTER (WHERE o.parked IS NULL AND o.held IS NULL
									   AND greatest(next_try, clock_timestamp()) < repeat_until) AS repeat_at
		FROM @schema@.idem_outbox o, LATERAL (
			SELECT hashtext(o.headers #>> ARRAY[chr(36) || 'idem_send', 'idempotency_key']),
				   hashtext(substr(r.message_id::text, 8) COLLATE "default"),
				   CASE WHEN r.message_id::text COLLATE "C" ~ '^effect:[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'
						THEN substr(r.message_id::text, 8)::uuid END,
				   greatest(o.due_at, r.lease_until),
				   CASE WHEN o.error COLLATE "C" ~ 'may repeat the call within [0-9]{1,9} seconds of the first[.]$'
						THEN r.received_at + split_part(o.error, ' ', -5)::int * interval '1 second' END
		) v (key_hash, wanted_hash, own_id, next_try, repeat_until)
		-- As in _idem_effect_messages().  The planner has no statistics for the partial index, so without
		-- the redundant BETWEEN its estimate would set off JIT compilation.  IS TRUE keeps it from the
		-- indexes that begin with the consumer.
		WHERE starts_with(r.message_id::text COLLATE "C", 'effect:')
		  AND (key_hash = wanted_hash AND key_hash BETWEEN wanted_hash AND wanted_hash OR o.id = own_id)
		  AND (o.consumer_id = r.consumer_id) IS TRUE AND strpos(o.error, r.message_id::text COLLATE "C") > 0
	) effect ON true
	WHERE (lease_until > clock_timestamp()) IS NOT TRUE
	   OR clock_timestamp() - received_at >= @attention_after@
	UNION ALL
	SELECT CASE WHEN is_untried THEN 'overdue' ELSE 'given up' END,
		   CASE WHEN kind = 'message' AND num_nonnulls(body, payload) = 0 THEN 'no body' ELSE kind END,
		   'letter', consumer_id, message_id, first_at, NULL, deliveries, state, failures, due_at,
		   error, cause, role, application_name, client_addr, payload, body, NULL, NULL
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0 AND NOT is_waiting
	UNION ALL
	SELECT 'mismatch', 'mismatch', 'mismatch ' || encode(fingerprint, 'hex'), consumer_id,
		   message_id, first_at, NULL, deliveries, NULL, NULL, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to, NULL
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint <> ''
	UNION ALL
	-- Letters of versions before 1.3
	SELECT 'given up', 'older', 'letter', consumer_id,
		   message_id, first_at, NULL, deliveries, 'parked', 1, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to, NULL
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint = ''
	UNION ALL
	SELECT 'unsent', CASE WHEN count(*) > 1 AND count(error) > 0 THEN 'skippable' ELSE 'unsent' END,
		   'unsent', consumer_id, message_id, min(stored_at), NULL, NULL,
		   CASE WHEN bool_or(parked) THEN 'parked' WHEN min(next_try) = 'infinity' THEN 'held'
				WHEN max(failures) > 0 THEN 'retrying' END,
		   coalesce(max(failures), 0),
		   CASE WHEN bool_or(parked) IS NULL THEN nullif(min(next_try), 'infinity') END,
		   (array_agg(error ORDER BY stored_at) FILTER (WHERE error IS NOT NULL))[1],
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
	FROM (
		SELECT consumer_id, message_id, stored_at, due_at, failures, error, held, parked
		FROM @schema@.idem_outbox WHERE ordering_key IS NULL OR parked
		UNION ALL
		-- Of an ordering key, only the first message needs attention.  A lookup for each
		-- message would cost far more, and its estimate would set off JIT compilation.
		SELECT * FROM (
			SELECT DISTINCT ON (consumer_id, ordering_key)
				   consumer_id, message_id, stored_at, due_at, failures, error, held, parked
			FROM @schema@.idem_outbox WHERE ordering_key IS NOT NULL
			ORDER BY consumer_id, ordering_key, place) firsts
		WHERE parked IS NULL
	) m, LATERAL (SELECT CASE WHEN held THEN 'infinity' ELSE due_at END) o(next_try)
	WHERE parked OR (SELECT clock_timestamp()) - stored_at >= (SELECT @attention_after@)
	GROUP BY consumer_id, message_id
) entries (reason, kind, entry, consumer_id, message_id, since, attempt, deliveries, state,
		   failures, due_at, error, cause, role, application_name, client_addr,
		   payload, body, details, effect_error)
JOIN @schema@.idem_consumer c USING (consumer_id);
COMMENT ON VIEW @schema@.idem_attention IS
'unfinished attempts, mismatches, open dead letters, and messages that are parked or long unsent, '
'each with the statement that settles it';

---- Dead letters and backlogs
--
-- The rules above idem_attention hold for these views too.

CREATE OR REPLACE VIEW @schema@.idem_dead_letters AS
SELECT message_id, c.name AS consumer, @schema@.idem_error_text(error) AS error,
	   CASE WHEN allowed THEN coalesce(payload, to_jsonb(encode(body, 'escape'))) END AS payload,
	   first_at AS since, settled_at, state, failures, due_at,
	   CASE WHEN allowed THEN body END AS body, CASE WHEN allowed THEN headers END AS headers,
	   settled_as, coalesce(cause, @schema@.idem_cause(error)) AS cause,
	   CASE WHEN allowed THEN @schema@.idem_body_text(body, payload) END AS body_text
FROM (
	SELECT consumer_id, message_id, error, cause, payload, first_at, settled_at, state,
		   failures, due_at, body, headers,
		   CASE WHEN superseded > 0 AND settled_at IS NOT NULL THEN 'superseded'
				ELSE settled_as END AS settled_as
	FROM @private@._idem_letters WHERE NOT (is_waiting AND is_untried)
	UNION ALL
	-- Mismatches that are not also a letter's content, and letters of versions before 1.3
	SELECT consumer_id, message_id, content ->> 'reason', NULL, content -> 'payload',
		   first_at, dismissed_at,
		   CASE WHEN dismissed_at IS NOT NULL THEN 'settled' WHEN fingerprint <> '' THEN 'mismatch'
				WHEN content = delivered_to THEN 'parked' ELSE 'superseded' END,
		   CASE fingerprint WHEN '' THEN 1 END, NULL, NULL, content -> 'headers',
		   CASE WHEN dismissed_at IS NOT NULL AND fingerprint <> '' THEN 'mismatch' END
	FROM @schema@.idem_quarantine q,
		 jsonb_array_elements(coalesce(delivered_to -> 'earlier', '[]') || delivered_to) content
	WHERE delivered_to -> 'reason' IS NOT NULL AND NOT EXISTS (
		SELECT FROM @schema@.idem_letter l
		WHERE (l.consumer_id, l.message_id, l.fingerprint) =
			  (q.consumer_id, q.message_id, q.fingerprint)
		  AND (l.settled_at IS NULL OR q.dismissed_at IS NOT NULL))
) contents
LEFT JOIN @schema@.idem_consumer c USING (consumer_id),
	 (SELECT @lists_payloads@) reader(allowed);
COMMENT ON VIEW @schema@.idem_dead_letters IS
'dead letters and the contents of mismatches, one row for each content, '
'including those settled in the last two retentions';

CREATE OR REPLACE VIEW @schema@.idem_causes AS
SELECT consumer, entry, cause, count(*) AS messages,
	   count(*) FILTER (WHERE is_parked) AS parked,
	   count(*) FILTER (WHERE due_at <= clock_timestamp()) AS due,
	   min(since) AS first_at, max(since) AS last_at
FROM (
	SELECT consumer, entry, cause, since, state = 'parked' AS is_parked, due_at
	FROM @schema@.idem_attention WHERE entry = 'letter'
	UNION ALL
	SELECT c.name, 'unsent', coalesce(o.cause, @schema@.idem_cause(o.error)), o.stored_at,
		   o.parked IS TRUE, CASE WHEN o.held IS NULL THEN o.due_at END
	FROM @schema@.idem_outbox o JOIN @schema@.idem_consumer c USING (consumer_id)
	WHERE o.error IS NOT NULL
) failures
GROUP BY consumer, entry, cause;
COMMENT ON VIEW @schema@.idem_causes IS
'open dead letters and unsent messages that have failed, grouped by consumer and masked error; '
'see idem_settle_cause()';

CREATE OR REPLACE VIEW @schema@.idem_dismissals AS
SELECT c.name AS consumer, l.settled_at AS dismissed_at,
	   -- A line goes by the cause of its first letter.
	   coalesce(min(l.cause) FILTER (WHERE NOT l.held),
				min(coalesce(l.cause, @schema@.idem_cause(l.reason)))) AS cause, count(*) AS messages
FROM @schema@.idem_letter l JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE l.settled_as = 'dismissed' AND l.superseded = 0
GROUP BY c.name, l.settled_at;
COMMENT ON VIEW @schema@.idem_dismissals IS
'dismissed letters that are still stored, one row for each decision; see idem_undo_dismissal()';

-- For each sender with unsent messages, due_at is when a relay should next act, or should have.
-- Of the held messages' timers only the latest counts, since a take rechecks only some at a time.
CREATE OR REPLACE VIEW @private@._idem_senders AS
SELECT consumer_id, count(*) AS messages, min(stored_at) AS oldest_at, least(
	min(coalesce(due_at, stored_at)) FILTER (WHERE held IS NULL AND due_at IS DISTINCT FROM 'infinity'),
	max(due_at) FILTER (WHERE held AND due_at <> 'infinity'),
	-- Held by version 1.3
	max(stored_at) FILTER (WHERE held IS NULL AND parked IS NULL AND due_at = 'infinity')) AS due_at
FROM @schema@.idem_outbox GROUP BY consumer_id;

CREATE OR REPLACE VIEW @schema@.idem_backlog AS
SELECT c.name AS consumer,
	   count(*) FILTER (WHERE kind = 'received') AS received,
	   count(*) FILTER (WHERE kind = 'retrying') AS retrying,
	   count(*) FILTER (WHERE kind = 'parked') AS parked,
	   count(*) FILTER (WHERE kind = 'mismatch') AS mismatches,
	   coalesce(sender.messages, 0) AS unsent,
	   least(min(since), sender.oldest_at) AS oldest_at,
	   count(*) FILTER (WHERE kind = 'held') AS held,
	   sender.due_at AS unsent_due_at
FROM @schema@.idem_consumer c LEFT JOIN (
	SELECT consumer_id, CASE WHEN is_waiting AND state <> 'held' THEN 'received' ELSE state END, first_at
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0
	UNION ALL
	SELECT consumer_id, CASE fingerprint WHEN '' THEN 'parked' ELSE 'mismatch' END, first_at
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL
) stored (consumer_id, kind, since) USING (consumer_id)
LEFT JOIN @private@._idem_senders sender USING (consumer_id)
GROUP BY c.name, sender.messages, sender.oldest_at, sender.due_at;
COMMENT ON VIEW @schema@.idem_backlog IS
'for each consumer, how many messages are stored and not yet processed or sent';

---- The lines of keys

CREATE OR REPLACE VIEW @schema@.idem_keyed_letters AS
SELECT c.name AS consumer, key, place, message_id, held,
	   CASE WHEN is_waiting AND NOT held THEN 'received' ELSE state END AS state,
	   CASE WHEN NOT (is_waiting AND is_untried) THEN cause END AS cause,
	   first_at AS since, due_at
FROM @private@._idem_letters JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE key IS NOT NULL AND settled_at IS NULL;
COMMENT ON VIEW @schema@.idem_keyed_letters IS
'open letters that have a key; those of one key are processed in the order of their places';

-- Lines grow faster than statistics are gathered, and a join could then take quadratic time.
CREATE OR REPLACE VIEW @schema@.idem_lines AS
SELECT DISTINCT ON (consumer, key) consumer, key, message_id, state, cause, since, due_at,
	   count(*) OVER (PARTITION BY consumer, key ORDER BY place
					  ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) - 1 AS waiting,
	   held
FROM @schema@.idem_keyed_letters ORDER BY consumer, key, place;
COMMENT ON VIEW @schema@.idem_lines IS
'for each key that has open letters, the first one and how many wait behind it';

CREATE OR REPLACE VIEW @schema@.idem_ordering_keys AS
SELECT DISTINCT ON (c.name, ordering_key) c.name AS consumer, ordering_key, id, message_id, destination,
	   CASE WHEN parked THEN 'parked' WHEN error IS NOT NULL OR failures > 1 THEN 'retrying'
			WHEN taken THEN 'taken' ELSE 'new' END AS state,
	   cause, stored_at AS since, nullif(due_at, 'infinity') AS due_at,
	   count(*) OVER (PARTITION BY c.name, ordering_key) - 1 AS waiting
FROM @schema@.idem_outbox JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE ordering_key IS NOT NULL ORDER BY c.name, ordering_key, place;
COMMENT ON VIEW @schema@.idem_ordering_keys IS
'for each ordering key that has unsent messages, the first one and how many wait behind it';

---- Consumers whose failures keep growing
--
-- A runner acknowledges what it has stored, so the broker's queue stays empty in an outage.
-- The sign of one is that many messages have been failing for a while.  A passing error
-- is over within five minutes, and a few bad messages are fewer than ten.
--
-- A parked message counts only during its first hour.  That covers a consumer that parks
-- every message at once, and leaves out what an earlier incident has left behind.

CREATE OR REPLACE VIEW @private@._idem_failing_consumers AS
SELECT c.name AS consumer, entry, count(*) AS messages,
	   count(*) FILTER (WHERE since > moment - interval '5 minutes') AS recent,
	   min(since) AS since, mode() WITHIN GROUP (ORDER BY cause) AS cause
FROM (SELECT clock_timestamp()) clock(moment), (
	SELECT consumer_id, 'letter', first_at, state = 'parked', cause
	FROM @private@._idem_letters
	WHERE settled_at IS NULL AND superseded = 0 AND NOT is_untried AND NOT is_waiting
	UNION ALL
	SELECT consumer_id, 'unsent', stored_at, parked IS TRUE, coalesce(cause, @schema@.idem_cause(error))
	FROM @schema@.idem_outbox WHERE error IS NOT NULL
) failures (consumer_id, entry, since, is_parked, cause)
JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE NOT is_parked OR since > moment - interval '1 hour'
GROUP BY c.name, entry
HAVING count(*) FILTER (WHERE since <= moment - interval '5 minutes') >= 10;

CREATE OR REPLACE VIEW @schema@.idem_failing_consumers AS
SELECT consumer, entry, messages, recent, since, cause FROM @private@._idem_failing_consumers;
COMMENT ON VIEW @schema@.idem_failing_consumers IS
'consumers with ten or more dead letters or unsent messages that have been failing for five minutes';

---- The minimum retention
--
-- Each edition stores it with _idem_store_min_retention().  Its _idem_lock_min_retention() returns
-- the highest one of any row, and makes other changes of the retention wait.

-- Between two transactions, maintenance could run without any minimum.
CREATE OR REPLACE FUNCTION @private@._idem_lowering_hint(minimum interval) RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
	RETURN format('To lower the minimum, run: BEGIN; SELECT %1$s.idem_set_min_retention(NULL); '
				  'SELECT %1$s.idem_set_min_retention(%2$L); COMMIT;', @home@, minimum);
END $$;

-- Checks the argument of idem_set_retention(), and returns the minimum.
CREATE OR REPLACE FUNCTION @private@._idem_check_new_retention(retention interval) RETURNS interval
LANGUAGE plpgsql AS $$
DECLARE
	units CONSTANT text := 'A number without a unit means seconds, and "M" means minutes.';
	minimum interval;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 second' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 second and 68 years';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_retention');
	minimum := @private@._idem_lock_min_retention();
	IF retention < minimum THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('a retention of %s is below the minimum of %s', retention, minimum),
			DETAIL = 'Maintenance would remove older records, and those messages would be processed again if they are redelivered.',
			HINT = CASE WHEN retention < '1 hour' THEN units || ' Write the unit in full, as in ''30 days''.'
						ELSE @private@._idem_lowering_hint(retention) END;
	ELSIF retention < '1 hour' THEN
		RAISE WARNING 'a retention of % is under an hour', retention
		USING DETAIL = 'Maintenance will remove older records, and those messages are processed again if they are redelivered.',
			  HINT = units || ' If that is not intended, set the retention again now, as in idem_set_retention(''30 days'').';
	END IF;
	RETURN minimum;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_min_retention(retention interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous interval;
	remaining record;
BEGIN
	IF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the minimum retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''.';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_min_retention');
	previous := @private@._idem_lock_min_retention();
	IF retention IS NOT DISTINCT FROM previous THEN
		RETURN;
	ELSIF retention < previous THEN
		RAISE NOTICE 'the minimum retention stays at %', previous USING HINT = @private@._idem_lowering_hint(retention);
		RETURN;
	END IF;

	PERFORM @private@._idem_store_min_retention(retention);
	IF retention IS NULL THEN
		RAISE LOG 'idem_set_min_retention() removes the minimum retention of %', previous
		USING DETAIL = format('Role "%s" has called it in database "%s".', session_user, current_database());
		remaining := @private@._idem_describe_retention();
		RAISE WARNING 'the minimum of % is removed, and the retention is now %', previous, remaining.description
		USING DETAIL = concat_ws(' ', 'Maintenance removes older records.', remaining.caveat),
			  HINT = 'To keep a minimum, call idem_set_min_retention() again in the same transaction.';
	END IF;
END $$;

---- Granting access
--
-- Each edition lists its objects in _idem_members().  A name that an edition lacks is ignored.

CREATE OR REPLACE FUNCTION @schema@.idem_grant(role name, kind text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, get_retention, version}';
	consumer text[] := lookups || '{
		deliver, done, defer, take,
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register, set_schedule,
		fail, receive, retry_next, retry_take, claim_retry, postpone, claim_in_order, set_key, has_due,
		send, send_text, unsent, unsent_next, unsent_ready, unsent_take, unsent_fail, sent,
		enqueue, enqueue_text, unsent_lease, unsent_renew, unsent_release, unsent_report, unsent_age}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, causes, backlog, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows,
		failing_consumers, lines, keyed_letters, ordering_keys}';
	operator text[] := monitor || lookups || '{
		register, set_schedule, unregister, require_claim, resolve, forget, forget_many, rewind,
		replay, settle, settle_cause, dismiss_line, undo_dismissal, correct, erase, import, import_position,
		set_retention, set_min_retention, maintain, pack, stats_reset, check, filter_rows, filter_denies,
		inbox, dead_letters, dismissals, letter, outbox, quarantine, resolution, consumer, setting}';
	test text[] := '{reset, age, maintain}';
	-- PUBLIC has these, unless a hardening script has revoked them.
	pure text[] := '{cause, error_text, body_text, text, clock, fingerprint, cloudevent_id, short_id, message_id%}';
	helpers regprocedure[];

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test
								 WHEN 'application' THEN consumer || operator || '{setup}'
								 WHEN 'backup' THEN '{}' WHEN 'replication' THEN '{}' END;
	home regnamespace := @home@;
	owner regrole := @owner@;
	granted text;
BEGIN
	IF NOT pg_has_role(owner::oid, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as role %s, which owns the inbox.', owner);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF patterns IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use application, consumer, operator, monitor, backup, replication or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	IF has_schema_privilege(home, 'USAGE WITH GRANT OPTION') THEN
		EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', home, role);
	ELSIF NOT has_schema_privilege(role, home, 'USAGE') THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('permission denied to grant USAGE on schema %s', home),
			HINT = 'Have the schema''s owner grant it first.';
	END IF;
	FOR granted IN
		SELECT format('%s ON %s', m.privilege, m.object) FROM @private@._idem_members() m
		WHERE substr(m.name, 6) LIKE ANY (patterns)
		   OR kind IN ('application', 'backup', 'replication') AND m.is_stored
	LOOP
		EXECUTE format('GRANT %s TO %I', granted, role);
	END LOOP;

	-- Together with EXECUTE on idem_setup(), this is the right to act for every consumer.  A privilege
	-- follows its role through dumps and renames, and this one allows nothing else, because the column
	-- is not unique.  ON ALL TABLES and default privileges never grant on a column.  A script that copies
	-- grants from information_schema does, which is why the column's privilege is not enough.
	IF kind = 'application' THEN
		EXECUTE format('GRANT REFERENCES (owner) ON %s.idem_consumer TO %I', home, role);
	END IF;

	IF kind IN ('application', 'consumer', 'monitor', 'operator') THEN
		helpers := ARRAY(SELECT m.id FROM @private@._idem_members() m
						 WHERE m.privilege = 'EXECUTE' AND substr(m.name, 6) LIKE ANY (pure));
	END IF;
	IF kind IN ('application', 'monitor', 'operator') AND '@edition@' = 'extension' THEN
		helpers := helpers || ARRAY[to_regprocedure(format('%1$s.text(%1$s.idem_message_id)', home)),
									to_regprocedure('@private@._idem_stall()'),
									to_regprocedure('@private@._idem_health_maintenance(text, text, bool, text)')];
	END IF;
	FOR granted IN SELECT helper FROM unnest(helpers) helper WHERE NOT has_function_privilege(role, helper, 'EXECUTE') LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', granted, role);
	END LOOP;
END $$;

-- Newer objects that a role lacks although it has their predecessor.  An update grants
-- those that it creates.  A dump of an older version cannot, so idem_health() reports them.
CREATE OR REPLACE FUNCTION @private@._idem_missing_grants()
RETURNS TABLE (grantee text, name text, command text) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	WITH RECURSIVE member AS (
		SELECT * FROM @private@._idem_members()
	), held AS (
		SELECT m.name, a.grantee, a.is_grantable FROM member m, aclexplode(m.acl) a
		WHERE a.privilege_type = m.privilege AND a.grantee <> m.owner
	), successor (older, newer) AS (
		SELECT 'idem_' || s.older, 'idem_' || unnest(s.newer::text[]) FROM (VALUES
			('dead', '{fail, retry_next, claim_retry}'), ('fail', '{receive}'),
			('retry_next', '{retry_take, postpone}'), ('register', '{set_schedule}'),
			('claim_retry', '{claim_in_order}'), ('receive', '{set_key}'),
			('claim_in_order', '{deliver, done}'), ('set_key', '{defer}'), ('retry_take', '{take}'),
			('send', '{send_text, enqueue}'), ('send_text', '{enqueue_text}'), ('unsent', '{unsent_ready}'),
			('unsent_next', '{unsent_take}'), ('sent', '{unsent_fail}'),
			('unsent_take', '{unsent_lease, unsent_renew, unsent_release, unsent_report, unsent_age}'),
			('unsent_lease', '{has_due}'),
			('resolve', '{settle, replay}'), ('settle', '{settle_cause, correct}'),
			('settle_cause', '{undo_dismissal, dismiss_line}'), ('dead_letters', '{dismissals}'),
			('health_privileges', '{health_retries, health_citus}'),
			('attention', '{causes, backlog, failing_consumers, lines, keyed_letters, ordering_keys}'),
			('set_retention', '{set_min_retention}'),
			('status', '{get_retention}'), ('load_problem', '{load_warning}'), ('quarantine', '{letter}')) s(older, newer)
	), reader AS (
		-- A backup role can read these, unlike an operator, and needs every table.
		SELECT h.grantee FROM held h
		WHERE h.name IN ('idem_consumer', 'idem_quarantine', 'idem_resolution', '@oldest_table@')
		GROUP BY h.grantee HAVING count(DISTINCT h.name) = 4
	), needed AS (
		SELECT * FROM held
		UNION
		SELECT m.name, r.grantee, false FROM member m, reader r WHERE m.is_stored
		UNION
		SELECT s.newer, n.grantee, n.is_grantable
		FROM needed n JOIN successor s ON s.older = n.name
	)
	SELECT role.name, m.name,
		   format('GRANT %s ON %s TO %s%s;', m.privilege, m.object, role.name,
				  CASE WHEN bool_or(n.is_grantable) THEN ' WITH GRANT OPTION' END)
	FROM needed n JOIN member m ON m.name = n.name,
		 coalesce(nullif(n.grantee, 0)::regrole::text, 'PUBLIC') role(name)
	WHERE NOT CASE m.privilege WHEN 'EXECUTE' THEN has_function_privilege(n.grantee, m.id, 'EXECUTE')
							   ELSE has_table_privilege(n.grantee, m.id, 'SELECT') END
	GROUP BY role.name, m.name, m.privilege, m.object;
END $$;

---- Setting up the inbox for one application
--
-- This runs with the caller's rights, and a role that repeats it cannot call private functions.
-- So each step is a labelled block, both editions' guards are here, and only the owner's call notes them.

CREATE OR REPLACE FUNCTION @schema@.idem_setup(
	consumers text[], role name DEFAULT NULL, guards bool DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	extension_guards CONSTANT text[] :=
		'{idem_inbox.lone_claim=error, idem_inbox.auto_register=off, idem_inbox.require_finish=on}';
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	is_owner bool := pg_has_role(inbox_owner::oid, 'USAGE');
	is_portable bool := NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox' AND extnamespace = home);
	this_function regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	-- The roles to which idem_grant() has given the kind "application".
	acting_for_all oid[] := ARRAY(
		SELECT a.grantee FROM pg_attribute c, aclexplode(c.attacl) a
		WHERE c.attrelid = format('%s.idem_consumer', home)::regclass AND c.attname = 'owner'
		  AND a.privilege_type = 'REFERENCES' AND has_function_privilege(a.grantee, this_function, 'EXECUTE'));
	this_database record;

	-- What one step decides for the later ones
	application oid;
	was_set_up bool;
	has_consumers bool;
	is_guarded bool;		-- NULL if nothing is stored about the guards
	needs_guards bool := true;
BEGIN
	SELECT oid, datname, datdba INTO this_database FROM pg_database WHERE datname = current_database();

	<<choose_role>>
	BEGIN
		-- A caller that would be refused for the database's owner registers for the role through which it
		-- acts for all.  If logins rotate, that is their group.
		IF role IS NULL AND NOT is_owner AND
		   NOT (pg_has_role(this_database.datdba, 'USAGE') AND has_function_privilege(this_database.datdba, this_function, 'EXECUTE'))
		THEN
			role := (SELECT rolname FROM pg_roles WHERE oid = ANY (acting_for_all) AND pg_has_role(oid, 'USAGE')
					 ORDER BY rolname <> current_user, rolname LIMIT 1);
		END IF;
		-- Not pg_database_owner, which would lock the application out of a database that changes hands.
		role := coalesce(role, pg_get_userbyid(this_database.datdba));
		application := (SELECT oid FROM pg_roles WHERE rolname = role);
	END choose_role;

	<<check_arguments>>
	BEGIN
		IF consumers IS NULL OR EXISTS (SELECT FROM unnest(consumers) name WHERE name IS NULL) THEN
			RAISE null_value_not_allowed USING MESSAGE = 'consumers must not be null or contain nulls';
		ELSIF application IS NULL THEN
			RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role),
				HINT = 'Create the application''s role first.';
		END IF;
	END check_arguments;

	-- Several instances of an application may migrate at once.  The portable installer takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;

	<<grant_access>>
	BEGIN
		was_set_up := has_function_privilege(application, this_function, 'EXECUTE');
		IF is_owner THEN
			EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', this_function, role);
			-- GRANT replaces the latest version of a catalog row.  If another call has committed since
			-- our snapshot, queries now see both ours and the version that the other call has replaced.
			-- The casts prevent an index scan, which returns only one of them if they share a page.
			IF (SELECT count(*) FROM pg_proc WHERE oid::int8 = this_function::oid::int8) > 1 THEN
				RAISE serialization_failure USING MESSAGE = 'the inbox was set up concurrently',
					HINT = 'Repeat the transaction, or use READ COMMITTED.';
			END IF;
			EXECUTE format('SELECT %s.idem_grant(%L::name, kind) FROM unnest(%L::text[]) kind',
						   home, role, '{consumer, operator, backup}');
		ELSIF NOT (was_set_up AND pg_has_role(application, 'USAGE')) THEN
			RAISE insufficient_privilege USING MESSAGE = format('permission denied to set up the inbox for role "%s"', role),
				HINT = format('If the inbox serves one application, have role %s run SELECT %s.idem_grant(%L, ''application''); '
							  'and omit "role". Otherwise, pass the application''s role as "role", '
							  'or call it as role %1$s, which owns the inbox.', inbox_owner, home, current_user);
		END IF;
	END grant_access;

	<<decide_on_guards>>
	DECLARE
		is_in_use bool;
	BEGIN
		-- An application that may claim, but has not yet, would be refused by the guards too.
		EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
		is_in_use := has_consumers OR EXISTS (
			SELECT FROM pg_proc p, aclexplode(p.proacl) a
			WHERE p.pronamespace = home AND p.proname ~ '^idem_(claim|deliver|begin|receive|send|enqueue)'
			  AND a.grantee NOT IN (p.proowner, application) AND a.grantee <> ALL (acting_for_all));
		IF is_portable THEN
			EXECUTE format('SELECT bool_and(require_finish AND NOT auto_register) FROM %s.idem_setting', home) INTO is_guarded;
		ELSE
			is_guarded := (SELECT setconfig @> extension_guards FROM pg_db_role_setting
						   WHERE setdatabase = this_database.oid AND setrole = 0);
		END IF;

		IF is_guarded OR guards IS FALSE THEN
			needs_guards := false;
		ELSIF guards IS NULL AND is_in_use THEN
			needs_guards := false;
			RAISE WARNING 'the guards were not turned on, because the inbox is already in use'
			USING DETAIL = 'They would apply to every application in this database.',
				  HINT = 'Once each application registers its consumers and completes its claims, pass guards => true. To do without them, pass guards => false.';
		END IF;
	END decide_on_guards;

	<<guard_portable_edition>>
	BEGIN
		EXIT guard_portable_edition WHEN NOT needs_guards OR NOT is_portable;
		IF NOT is_owner THEN
			RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
				HINT = format('Call it as role %s, which owns the inbox, or pass guards => false.', inbox_owner);
		ELSIF is_guarded IS NOT NULL THEN
			EXECUTE format('UPDATE %s.idem_setting SET auto_register = false, require_finish = true WHERE only_row', home);
		ELSIF has_consumers THEN
			RAISE object_not_in_prerequisite_state USING MESSAGE = 'the table idem_setting is empty',
				DETAIL = 'A new row would have the default retention, which could expire records too early.',
				HINT = 'Call idem_set_retention() first.';
		ELSE
			-- A database that was built from a schema dump has no row.
			EXECUTE format('INSERT INTO %s.idem_setting (auto_register, require_finish) VALUES (false, true)', home);
		END IF;
	END guard_portable_edition;

	<<guard_extension>>
	DECLARE
		setting text;
	BEGIN
		EXIT guard_extension WHEN NOT needs_guards OR is_portable;
		IF NOT pg_has_role(this_database.datdba, 'USAGE') THEN
			RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
				HINT = format('Call it as role %s, which owns the database, or pass guards => false.',
							  this_database.datdba::regrole);
		END IF;
		-- This loads the library.  Only a superuser may store a parameter that is not yet defined.
		EXECUTE format('SELECT %s.idem_version()', home);
		FOREACH setting IN ARRAY extension_guards LOOP
			EXECUTE format('ALTER DATABASE %I SET %s', this_database.datname, setting);
			-- A test suite goes on using the connection that has migrated.
			PERFORM set_config(split_part(setting, '=', 1), split_part(setting, '=', 2), false);
		END LOOP;
	END guard_extension;

	-- With this note, idem_health() can tell when a copy of the database has lost the guards.
	IF is_owner AND NOT is_portable THEN
		PERFORM idem_inbox_private._idem_note_guards(guards IS FALSE);
	END IF;

	-- For a consumer that exists, idem_register() changes the owner.
	<<register_consumers>>
	DECLARE
		acts_for_all CONSTANT bool := EXISTS (SELECT FROM unnest(acting_for_all) r WHERE pg_has_role(application, r, 'USAGE'));
		consumer text;
		holder name;
	BEGIN
		FOREACH consumer IN ARRAY consumers LOOP
			EXECUTE format('SELECT owner FROM %s.idem_consumer WHERE name = %L', home, consumer) INTO holder;
			IF to_regrole(quote_ident(holder)) IS NOT NULL THEN
				CONTINUE WHEN acts_for_all OR pg_has_role(role, holder, 'USAGE');
				-- A consumer moves only if its owner keeps access.  The inbox's owner acts for all.
				IF NOT pg_has_role(holder, application, 'USAGE') AND NOT pg_has_role(holder, inbox_owner::oid, 'USAGE') THEN
					RAISE insufficient_privilege USING MESSAGE = format('consumer "%s" belongs to role "%s"', consumer, holder),
						HINT = format('If both roles serve one application, have role %1$s run SELECT %2$s.idem_grant(%4$L, ''application''); '
									  'and repeat this call. To replace the old role instead, hand the consumer over: as role %1$s, '
									  'run SELECT %2$s.idem_register(%3$L, owner => %4$L); and repeat this call. '
									  'Only another application should choose another name.', inbox_owner, home, consumer, role);
				END IF;
			END IF;
			EXECUTE format('SELECT %s.idem_register(%L::text, NULL::interval, NULL::interval, %L::name, NULL::bool)',
						   home, consumer, role);
		END LOOP;
	END register_consumers;

	<<mention_other_consumers>>
	DECLARE
		other_consumers text[];
	BEGIN
		EXIT mention_other_consumers WHEN was_set_up;
		EXECUTE format('SELECT array_agg(name ORDER BY name) FROM %s.idem_consumer
						WHERE pg_has_role(%L::name, to_regrole(quote_ident(owner))::oid, ''USAGE'') IS NOT TRUE', home, role)
		INTO other_consumers;
		IF other_consumers IS NOT NULL THEN
			RAISE NOTICE 'role "%" can now read the stored messages of other roles'' consumers, and change their retention', role
			USING DETAIL = format('Those are %s%s.', to_json(other_consumers[1]),
								  ' and ' || nullif(cardinality(other_consumers) - 1, 0)::text || ' more'),
				  HINT = 'If applications share this inbox, give each its access with idem_grant() instead.';
		END IF;
	END mention_other_consumers;
END $$;

---- For users' test suites
--
-- Each edition adjusts its own state in _idem_reset_state() and _idem_age_state().

-- The tables that hold data about messages, in the order in which a retry locks their rows.
CREATE OR REPLACE FUNCTION @private@._idem_message_tables() RETURNS SETOF regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY SELECT oid::regclass FROM pg_class
	WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
	  AND relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest', 'idem_setting')
	ORDER BY array_position('{idem_record, idem_letter}', relname) NULLS LAST, oid;
END $$;

-- Runs commands that change whole tables.  No order suits every running consumer, so they
-- start again after a deadlock.  That cannot help if the caller's own locks are the cause.
CREATE OR REPLACE FUNCTION @private@._idem_change_tables(commands text[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	command text;
BEGIN
	FOR tries_left IN REVERSE 4 .. 0 LOOP
		BEGIN
			FOREACH command IN ARRAY commands LOOP
				EXECUTE command;
			END LOOP;
			RETURN;
		EXCEPTION WHEN deadlock_detected THEN
			IF tries_left = 0 THEN
				RAISE;
			END IF;
			PERFORM pg_sleep(0.5);	-- lets the other transaction take the released rows
		END;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_reset() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM @private@._idem_check_writable('idem_reset');
	PERFORM @private@._idem_reset_state();
	-- TRUNCATE would wait for every idle transaction that has read the inbox.  Some
	-- services refuse a DELETE or UPDATE without a WHERE clause.
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('DELETE FROM %s WHERE true', relation) FROM @private@._idem_message_tables() relation));
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_age(age interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	seconds numeric;
BEGIN
	PERFORM @private@._idem_check_writable('idem_age');
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;
	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	seconds := extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400;

	PERFORM @private@._idem_age_state(make_interval(secs => seconds));
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('UPDATE %s SET %s WHERE true', relation,
					  string_agg(format('%1$I = %1$I - interval ''%2$s seconds''', attname, seconds), ', '))
		FROM @private@._idem_message_tables() WITH ORDINALITY t(relation, place)
			 JOIN pg_attribute ON attrelid = relation
		WHERE atttypid = 'timestamptz'::regtype AND attgenerated = ''
		GROUP BY relation, place ORDER BY place));
END $$;

---- Who keeps maintenance from taking a step
--
-- It reads only the server's lock table, so it also answers while the inbox is locked.  Row
-- locks are not listed there, but their holder also has a weak lock on the table.  Each edition
-- says in _idem_blocking_locks() which locks matter, by the names of their weakest modes.
--
-- All columns are NULL if there is nobody.  If is_certain is false, the lock is also held by
-- those who block nothing, so it only explains why maintenance is known to be late.

CREATE OR REPLACE FUNCTION @private@._idem_blocker(
	OUT name text, OUT description text, OUT remedy text, OUT is_certain bool)
LANGUAGE plpgsql AS $$
DECLARE
	modes CONSTANT text[] := '{AccessShareLock, RowShareLock, RowExclusiveLock, ShareUpdateExclusiveLock,
							   ShareLock, ShareRowExclusiveLock, ExclusiveLock, AccessExclusiveLock}';
	blocker record;
BEGIN
	WITH lock AS MATERIALIZED (
		SELECT * FROM pg_locks WHERE pid IS DISTINCT FROM pg_backend_pid()
	), obstacle AS (
		SELECT c.oid, b.weakest_mode, b.is_certain
		FROM @private@._idem_blocking_locks() b JOIN pg_class c ON c.relname ~ b.tables
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relkind = 'r'
	), with_keys AS (
		SELECT * FROM obstacle
		UNION ALL
		SELECT i.indexrelid, 'AccessExclusiveLock', true
		FROM obstacle o JOIN pg_index i ON i.indrelid = o.oid AND i.indisunique AND i.indisvalid
	)
	SELECT l.pid, p.gid, l.granted, l.mode, l.relation::regclass, a.application_name, o.is_certain INTO blocker
	FROM lock l
		 JOIN with_keys o ON o.oid = l.relation AND array_position(modes, l.mode) >= array_position(modes, o.weakest_mode)
		 JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
		 LEFT JOIN pg_stat_activity a ON a.pid = l.pid
		 LEFT JOIN (lock own_id JOIN pg_prepared_xacts p ON p.transaction = own_id.transactionid)
		   ON l.pid IS NULL AND own_id.virtualtransaction = l.virtualtransaction
	-- The worker keeps no lock for long.  Nor does autovacuum, which has no role, unless it is stuck.
	WHERE p.gid IS NOT NULL OR
		  (a.usesysid IS NOT NULL OR a.wait_event_type = 'Lock') AND a.backend_type IS DISTINCT FROM 'idem_inbox worker'
	ORDER BY o.is_certain DESC, l.granted DESC, coalesce(a.xact_start, p.prepared), l.pid, array_position(modes, l.mode) DESC
	LIMIT 1;
	IF NOT FOUND THEN
		RETURN;
	END IF;

	is_certain := blocker.is_certain;
	IF blocker.gid IS NOT NULL THEN
		name := format('lock held by prepared transaction %L', blocker.gid);
		description := format('Prepared transaction %L holds %s on %s.', blocker.gid, blocker.mode, blocker.relation);
		remedy := format('ROLLBACK PREPARED %L; -- or COMMIT PREPARED, as its coordinator decided', blocker.gid);
	ELSE
		name := format('lock %s by pid %s', CASE WHEN blocker.granted THEN 'held' ELSE 'awaited' END, blocker.pid);
		description := format('The session with pid %s%s %s %s on %s.', blocker.pid,
							  ' (' || nullif(blocker.application_name, '') || ')',
							  CASE WHEN blocker.granted THEN 'holds' ELSE 'waits for' END, blocker.mode, blocker.relation);
		remedy := format('SELECT pg_terminate_backend(%s, 60000); -- rolls back that session''s transaction', blocker.pid);
	END IF;
END $$;

---- Health checks that read only the system catalogs
--
-- A check returns one row per finding.  Each edition lists its tables in _idem_tables().

CREATE OR REPLACE FUNCTION @private@._idem_health_persistence(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'error', format('%I is unlogged and would be reset by a crash.', relname),
		   format('ALTER %s %s SET LOGGED;',
				  CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass)
	FROM pg_class WHERE oid = ANY (@private@._idem_tables()) AND relpersistence <> 'p'
$$;

-- For a publication FOR ALL TABLES, the clause of ALTER PUBLICATION that takes the inbox out of
-- its EXCEPT list; otherwise NULL.  The clause replaces everything, so it repeats the rest.
CREATE OR REPLACE FUNCTION @private@._idem_publish_all_tables(publication oid)
RETURNS text LANGUAGE sql STABLE AS $$
	SELECT concat('SET ALL TABLES',
		(SELECT ' EXCEPT (TABLE ' || string_agg('ONLY ' || prrelid::regclass, ', ' ORDER BY prrelid) || ')'
		 FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid <> ALL (@private@._idem_tables())),
		CASE WHEN to_jsonb(p) @> '{"puballsequences": true}' THEN ', ALL SEQUENCES' END)		-- since PostgreSQL 19
	FROM pg_publication p WHERE p.oid = publication AND p.puballtables
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_publishing(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH member AS (
		SELECT p.oid AS pubid, p.pubname, c.oid::regclass::text AS relation, c.relname, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   -- The tables that are listed for FOR ALL TABLES are those after EXCEPT.
			   CASE WHEN p.puballtables THEN r.oid IS NULL
					ELSE n.oid IS NOT NULL OR r.oid IS NOT NULL END AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_class c CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relkind = 'r'
	), publication AS (
		SELECT pubid, pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubid, pubname, all_operations
		-- The outbox alone is for change data capture, not for a copy of the inbox.
		HAVING bool_or(published AND relname <> 'idem_outbox')
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I %s; -- then refresh its subscriptions', pubname,
				  coalesce(@private@._idem_publish_all_tables(pubid), 'ADD TABLE ' || missing))
	FROM publication WHERE missing IS NOT NULL
	UNION ALL
	SELECT 'warning',
		   format('Publication %I has a row filter or column list on %s.', pubname, filtered),
		   format('BEGIN; ALTER PUBLICATION %1$I DROP TABLE %2$s; '
				  'ALTER PUBLICATION %1$I ADD TABLE %2$s; COMMIT; '
				  '-- then copy the inbox to its subscribers again', pubname, filtered)
	FROM publication WHERE filtered IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I does not publish all operations.', pubname),
		   format('ALTER PUBLICATION %I SET (publish = %L); '
				  '-- then copy the inbox to its subscribers again',
				  pubname, 'insert, update, delete, truncate')
	FROM publication WHERE NOT all_operations
	UNION ALL
	SELECT DISTINCT 'error', format('%s is published but has no replica identity.', relation),
		   format('ALTER TABLE %s REPLICA IDENTITY %s;', relation,
				  CASE WHEN has_key THEN 'DEFAULT' ELSE 'FULL' END)
	FROM member WHERE published AND (relreplident = 'n' OR (relreplident = 'd' AND NOT has_key))
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_grants(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'warning',
		   format('Role %s lacks %s, as after restoring a dump of an older version.',
				  grantee, string_agg(name, ', ' ORDER BY name)),
		   string_agg(command, chr(10) ORDER BY name)
	FROM @private@._idem_missing_grants()
	WHERE name <> 'idem_set_min_retention'		-- no running application needs it
	GROUP BY grantee
$$;

-- Triggers that are missing, or do not fire when they should.  Each edition lists its own in
-- _idem_triggers(), with "enabled" as in pg_trigger.  A definition is a format for the table's
-- name and the inbox's schema.
CREATE OR REPLACE FUNCTION @private@._idem_trigger_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := @home@;
BEGIN
	RETURN QUERY
	WITH expected(relation, name, enabled, definition) AS (
		SELECT * FROM @private@._idem_triggers()
		UNION ALL
		VALUES ('idem_letter', 'idem_delete_received', 'O',
				'CONSTRAINT TRIGGER idem_delete_received AFTER UPDATE OF settled_at ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.received AND NEW.settled_at IS NOT NULL) EXECUTE FUNCTION %3$s._idem_delete_received()'),
			   ('idem_outbox', 'idem_assign_place', 'O',
				'CONSTRAINT TRIGGER idem_assign_place AFTER INSERT ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.place::text = current_setting(''idem.last_place'', true)) EXECUTE FUNCTION %3$s._idem_assign_place()')
	)
	SELECT 'warning',
		   format('Trigger %I on %I %s.', e.name, e.relation,
				  CASE t.tgenabled WHEN 'D' THEN 'is disabled'
								   WHEN 'O' THEN 'does not fire during replication'
								   WHEN 'R' THEN 'fires only during replication'
								   ELSE 'is missing' END),
		   concat_ws(' ',
			   CASE WHEN t.oid IS NULL THEN format('CREATE ' || e.definition || ';', c.oid::regclass, home, '@private@') END,
			   CASE WHEN t.oid IS NOT NULL OR e.enabled <> 'O' THEN
				   format('ALTER TABLE %s %s TRIGGER %I;', c.oid::regclass,
						  CASE e.enabled WHEN 'O' THEN 'ENABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, e.name)
			   END)
	FROM expected e
		 JOIN pg_class c ON c.relname = e.relation AND c.relnamespace = home
		 LEFT JOIN pg_trigger t ON t.tgrelid = c.oid AND t.tgname = e.name
	WHERE t.oid IS NULL OR t.tgenabled::text NOT IN (e.enabled, 'A');
END $$;

-- Foreign keys that reference rows which the inbox deletes by itself.  A key that gives way
-- to the deletion is harmless, unless the row goes long before its message does, as when
-- the extension packs a record.  Only an operator deletes a consumer or a stream.
CREATE OR REPLACE FUNCTION @private@._idem_foreign_key_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH reference AS (
		SELECT k.conname, k.conrelid::regclass AS referencing, c.relname,
			   '@edition@' = 'extension' AND c.relname ~ '^idem_(record|generation|kept|history)' AS is_packed,
			   k.confdeltype = 'c' OR k.confdeltype = 'n' AND NOT EXISTS (
				   SELECT FROM pg_attribute
				   WHERE attrelid = k.conrelid AND attnum = ANY (coalesce(k.confdelsetcols, k.conkey)) AND attnotnull) AS gives_way
		FROM pg_constraint k JOIN pg_class c ON c.oid = k.confrelid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relname NOT IN ('idem_consumer', 'idem_stream')
		  AND k.conparentid = 0
	)
	SELECT 'warning',
		   format('Foreign key %I of table %s references %I, so %s.', conname, referencing, relname,
				  CASE WHEN gives_way THEN 'packing deletes or changes that table''s rows, or fails'
					   WHEN relname = 'idem_outbox' THEN 'sent messages cannot be deleted, and are sent again'
					   ELSE 'it can stop records from expiring' END),
		   format('ALTER TABLE %s DROP CONSTRAINT %I;', referencing, conname)
	FROM reference WHERE is_packed OR NOT gives_way
$$;

---- The health of the consumers' owners

-- One finding for each role that owns consumers but does not exist.  Owners are stored by name.
-- repairer: who may act for such a consumer in this edition.
CREATE OR REPLACE FUNCTION @private@._idem_health_owners(
	repairer text, OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := @home@;
	setup_function regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
	-- The roles to which idem_grant() has given the kind "application".
	acting_for_all oid[] := ARRAY(
		SELECT a.grantee FROM pg_attribute c, aclexplode(c.attacl) a
		WHERE c.attrelid = format('%s.idem_consumer', home)::regclass AND c.attname = 'owner'
		  AND a.privilege_type = 'REFERENCES' AND has_function_privilege(a.grantee, setup_function, 'EXECUTE'));
	locked_out text := 'the application';
BEGIN
	-- Reading another role's table could run that role's code.  The check "retries" reports it.
	IF EXISTS (SELECT FROM pg_class
			   WHERE oid = ANY (@private@._idem_tables()) AND relname = 'idem_consumer'
				 AND NOT pg_has_role(relowner, @owner@::oid, 'USAGE')) THEN
		RETURN;
	END IF;

	-- Those roles need no owner.  But they may be only operators, or make dumps, and the application may
	-- be the renamed role itself.  So a caller that was set up without that kind is still told.
	IF cardinality(acting_for_all) > 0 THEN
		IF NOT has_function_privilege(caller, setup_function, 'EXECUTE') OR
		   EXISTS (SELECT FROM unnest(acting_for_all || @owner@::oid) r WHERE pg_has_role(caller, r, 'USAGE')) THEN
			RETURN;
		END IF;
		locked_out := format('role %I', caller);
	END IF;

	RETURN QUERY
	SELECT 'warning',
		   format('Role %I does not exist, so %s cannot act for its consumer %s%s.',
				  c.owner, locked_out, to_json(min(c.name)), ' and ' || nullif(count(*) - 1, 0)::text || ' more'),
		   format('SELECT %s.idem_register(name, owner => ''NEW_OWNER'') FROM %s.idem_consumer WHERE owner = %L; '
				  '-- as %s; replace NEW_OWNER with a role that the application belongs to',
				  home, home, c.owner, repairer)
	FROM @private@.idem_consumer c
	WHERE to_regrole(quote_ident(c.owner)) IS NULL
	GROUP BY c.owner;
END $$;

---- The health of the failure path

-- Raises the error that a consumer would get for dead-lettering, retrying or sweeping.
-- The caller rolls back.
--
-- The statements match no row, because a transaction that has written waits for
-- synchronous standbys.  Only what a user has added to a table needs a real row.
CREATE OR REPLACE FUNCTION @private@._idem_try_failure_path() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	nobody CONSTANT int := 0;
	relation regclass;
	c int;
	id uuid := gen_random_uuid();
BEGIN
	FOREACH relation IN ARRAY
		ARRAY['@private@.idem_letter', '@private@.idem_quarantine', '@private@.idem_outbox',
			  '@private@.idem_wakeup']::regclass[]
	LOOP
		EXECUTE format('INSERT INTO %s (consumer_id) SELECT 0 WHERE false', relation);
		EXECUTE format('UPDATE %s SET consumer_id = 0 WHERE false', relation);
		EXECUTE format('DELETE FROM %s WHERE false', relation);
	END LOOP;
	PERFORM @private@._idem_retry_next(nobody, 1);
	PERFORM @private@._idem_take(nobody, 1, interval '0', interval '0', bigint '1');

	IF EXISTS (SELECT FROM pg_trigger
			   WHERE tgrelid = @letter_table@ AND tgname <> 'idem_delete_received') OR
	   EXISTS (SELECT FROM pg_constraint
			   WHERE conrelid = @letter_table@ AND contype IN ('c', 'u', 'x')) OR
	   EXISTS (SELECT FROM pg_attribute ours JOIN pg_attribute added USING (attrelid)
			   WHERE attrelid = @letter_table@ AND ours.attname = 'cause'
				 AND added.attnum > ours.attnum AND added.attnotnull)
	THEN
		SELECT coalesce(min(consumer_id), nobody) INTO c FROM @private@.idem_consumer;
		PERFORM @private@._idem_store_letter(c, id::text, 'message', jsonb '{"reason": "health check"}',
			bytea '{}', NULL::jsonb, NULL::bytea, true, true);
		PERFORM @private@._idem_close_letter(c, id::text, NULL::bytea, true);
	END IF;
END $$;

-- One finding if the failure path is refused, whatever the cause.
CREATE OR REPLACE FUNCTION @private@._idem_health_refusal(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	remedy text;
BEGIN
	PERFORM @private@._idem_require_usable();
	IF current_setting('transaction_read_only') = 'off' THEN
		PERFORM @private@._idem_try_failure_path();
	END IF;
	RAISE SQLSTATE 'ID001';
EXCEPTION
	-- A conflict with another transaction says nothing about the inbox.
	WHEN SQLSTATE 'ID001' OR serialization_failure OR deadlock_detected THEN
		RETURN;
	WHEN lock_not_available THEN
		RAISE;
	WHEN OTHERS THEN
		GET STACKED DIAGNOSTICS remedy = PG_EXCEPTION_HINT;
		status := 'error';
		detail := format('Consumers cannot store or retry failed messages: %s.', SQLERRM);
		SELECT string_agg(format('ALTER TABLE %s OWNER TO %s;', oid::regclass, @owner@), chr(10)
						  ORDER BY relname)
		INTO hint FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
		  AND NOT pg_has_role(relowner, @owner@::oid, 'USAGE');
		hint := coalesce(hint, '-- ' || translate(
			coalesce(nullif(remedy, ''), 'Undo the change that causes this error.'),
			chr(10) || chr(13), '  '));
		RETURN NEXT;
END $$;

-- A sentence that names what keeps many old row versions of idem_letter or idem_outbox from being
-- removed, or NULL.  Every take reads past them.  The age is in transactions, because the owner of
-- the portable edition may not see when another role's transaction began.
CREATE OR REPLACE FUNCTION @private@._idem_describe_old_snapshot() RETURNS text
LANGUAGE sql AS $$
	SELECT format('Taking %s is slowed by an old snapshot: %s is %s transactions behind.',
				  slowed, holder, behind)
	FROM (
		-- Readers in other databases hold nothing back here, and neither does VACUUM.
		SELECT format('process %s of role %I', pid, usename),
			   greatest(age(backend_xmin), age(backend_xid)),
			   age(backend_xid) >= coalesce(age(backend_xmin), 0)
		FROM pg_stat_activity
		WHERE (datname = current_database() OR datname IS NULL OR backend_xid IS NOT NULL)
		  AND usename IS NOT NULL AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
		UNION ALL
		SELECT format('prepared transaction %s', to_json(gid)), age(transaction), true
		FROM pg_prepared_xacts
		UNION ALL
		SELECT format('replication slot %I', slot_name), age(xmin), false FROM pg_replication_slots
	) snapshots (holder, behind, is_writer), (
		SELECT string_agg(CASE relname WHEN 'idem_letter' THEN 'letters' ELSE 'outgoing messages' END,
						  ' and ' ORDER BY relname)
		FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relname IN ('idem_letter', 'idem_outbox')
		  AND pg_stat_get_dead_tuples(oid) >= 10000
	) bloat (slowed)
	WHERE behind >= 1000 AND slowed IS NOT NULL
	-- Every snapshot is as old as the oldest open writer, so that is the one to name.
	ORDER BY behind DESC, is_writer IS NOT TRUE LIMIT 1
$$;

-- For each consumer, the lines in which every letter is held: how many have no note, and
-- since when the others have been waiting for a take.  STABLE gives it a single snapshot.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_lines()
RETURNS TABLE (consumer text, stuck bigint, since timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT c.name::text, count(*) FILTER (WHERE least(line.noted_at, every_line.noted_at) IS NULL),
		   min(greatest(line.noted_at, every_line.noted_at))
	FROM @private@.idem_consumer c,
		 LATERAL (SELECT max(noted_at) AS noted_at FROM @private@.idem_wakeup
				  WHERE consumer_id = c.consumer_id AND key IS NULL) every_line,
		 -- Grouping, unlike a join, stays fast whatever the statistics say.
		 LATERAL (SELECT coalesce(max(noted_at) FILTER (WHERE vacant), min(noted_at)) AS noted_at
				  FROM (SELECT key, noted_at, vacant FROM @private@.idem_wakeup WHERE consumer_id = c.consumer_id
						UNION ALL
						SELECT key, NULL, NULL FROM @private@._idem_sleeping_lines(c.consumer_id) key) keys
				  GROUP BY key HAVING bool_or(noted_at IS NULL)) line
	GROUP BY c.name;
END $$;

-- How many entries of idem_attention for unsent messages are being retried, and how many are parked.
-- The view itself would also group the untried ones, which can be far more.
CREATE OR REPLACE FUNCTION @private@._idem_count_failed_unsent(OUT retrying bigint, OUT parked bigint)
LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	attention_after interval := @private@._idem_attention_after();
BEGIN
	SELECT count(*) FILTER (WHERE is_parked IS NULL), count(is_parked) INTO retrying, parked
	FROM (SELECT bool_or(m.parked) AS is_parked FROM @private@.idem_outbox m
		  WHERE m.parked OR (failures > 0 AND held IS NULL AND moment - stored_at >= attention_after)
		  GROUP BY consumer_id, message_id) claims;
END $$;

-- The queues whose first message is held, and which have no timer to wake it.  That takes both
-- a lost wake-up and the loss of the queue's last message, as after a manual DELETE.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_queues() RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (
		SELECT count(*)
		FROM (SELECT consumer_id, ordering_key, stream, min(message_id::text) AS claim
			  FROM @private@.idem_outbox WHERE held
			  GROUP BY consumer_id, ordering_key, stream, coalesce(ordering_key, stream, message_id::text)
			  HAVING min(due_at) = 'infinity') q,
			 @private@._idem_front(q.consumer_id, q.ordering_key, q.stream, q.claim, 1) first
		WHERE first.held);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_retries(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET enable_seqscan = on SET jit = off AS $$
DECLARE
	overdue timestamptz := clock_timestamp() - interval '10 minutes';
	entries record;
	unsent record;
	lines record;
	stalled text;
	sleeping_queues bigint;
	failing text;
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_health_refusal();
	IF FOUND THEN
		RETURN;
	END IF;

	-- An effect that is overdue counts below, as an outgoing message.
	SELECT count(*) FILTER (WHERE entry = 'letter' AND state = 'retrying') AS retrying,
		   count(*) FILTER (WHERE state = 'parked') AS parked,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ')) AS unknown,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ') AND state = 'retrying') AS repeating,
		   array_agg(DISTINCT consumer) FILTER (
			   WHERE entry = 'letter' AND state = 'retrying' AND coalesce(due_at, since) < overdue) AS stalled
	INTO entries FROM @private@.idem_attention WHERE entry <> 'unsent';
	SELECT * INTO unsent FROM @private@._idem_count_failed_unsent();

	SELECT array_agg(consumer) FILTER (WHERE since < overdue) AS stalled, sum(stuck) AS stuck
	INTO lines FROM @private@._idem_count_sleeping_lines();

	status := 'ok';
	detail := format('Messages being retried: %s. Parked: %s.',
					 entries.retrying + unsent.retrying, entries.parked + unsent.parked);

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled FROM @private@.idem_consumer
	WHERE name = ANY (entries.stalled) OR name = ANY (lines.stalled);
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Retries have been due for over ten minutes for: %s.', detail, stalled);
		hint := format('SELECT * FROM %s.idem_backlog; '
					   '-- then start the application''s retry loop', @home@);
	END IF;
	IF lines.stuck > 0 THEN
		status := 'warning';
		detail := format('%s Keys whose first letter is held and will not be woken: %s.', detail, lines.stuck);
		hint := concat_ws(chr(10), format(
			'SELECT %1$s.idem_replay(consumer, array_agg(message_id::text)) FROM %1$s.idem_lines '
			'WHERE held GROUP BY consumer;', @home@), hint);
	END IF;

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled
	FROM @private@._idem_senders JOIN @private@.idem_consumer USING (consumer_id) WHERE due_at < overdue;
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Outgoing messages have been due for over ten minutes for: %s.', detail, stalled);
		hint := concat_ws(chr(10), hint, format(
			'SELECT consumer, unsent, unsent_due_at FROM %s.idem_backlog; '
			'-- then start the process that sends them, or find out why it is behind; '
			'only a runner or relay performs effects', @home@));
	END IF;
	sleeping_queues := @private@._idem_count_sleeping_queues();
	IF sleeping_queues > 0 THEN
		status := 'warning';
		detail := format('%s Outgoing queues whose first message is held and will not be woken: %s.',
						 detail, sleeping_queues);
		hint := concat_ws(chr(10), format(
			'UPDATE %s.idem_outbox SET due_at = now() WHERE held AND due_at = ''infinity'';', @home@), hint);
	END IF;

	-- These leave the status alone.  The inbox is working, and a readiness check that
	-- failed now would stop the very processes that retry.
	IF entries.unknown > 0 THEN
		detail := format('%s Side effects with an unknown outcome: %s, of which runners will repeat %s; '
						 'see idem_attention.', detail, entries.unknown, entries.repeating);
	END IF;
	SELECT 'Failures keep growing for: ' || string_agg(DISTINCT consumer, ', ' ORDER BY consumer) ||
		   '; see idem_failing_consumers.'
	INTO failing FROM @private@._idem_failing_consumers;
	detail := concat_ws(' ', detail, failing, @private@._idem_describe_old_snapshot());
	RETURN NEXT;
END $$;

---- idem_health()
--
-- It returns one row per check, even if the inbox is locked or too damaged for some of them
-- to run.  A check is a function that returns a row for each finding: idem_health_NAME() in
-- the extension, where it needs the caller's privileges, and _idem_health_NAME() in the
-- portable edition, which makes this function SECURITY DEFINER.

CREATE OR REPLACE FUNCTION @schema@.idem_health()
RETURNS TABLE ("check" text, status text, detail text, hint text)
LANGUAGE plpgsql ROWS 10
SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' SET jit = off AS $$
DECLARE
	edition CONSTANT text := '@edition@';
	home regnamespace := @home@;
	only_in text;
	no_finding text;
	check_call text;
BEGIN
	FOR "check", only_in, no_finding IN VALUES
		('maintenance', NULL, 'Maintenance is up to date.'),
		('retention', NULL, NULL),
		('indexes', NULL, 'All indexes are present and valid.'),
		('triggers', NULL, 'All triggers are present and enabled.'),
		('ring', 'extension', 'No restore is incomplete or in conflict.'),
		('version', 'extension', NULL),
		('publications', NULL, 'No publication contains only part of the inbox.'),
		('privileges', NULL, 'Only the owner, superusers and members of pg_write_all_data may write to the tables.'),
		('casts', 'extension', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'extension', 'All tables and sequences are logged.'),
		('persistence', 'portable', 'All tables are logged.'),
		('retries', NULL, NULL),
		('citus', NULL, 'Citus has no nodes.')
	LOOP
		CONTINUE WHEN only_in <> edition;
		CONTINUE WHEN "check" = 'citus' AND to_regclass('pg_catalog.pg_dist_partition') IS NULL;
		check_call := format('%s.%sidem_health_%s()', home, CASE edition WHEN 'portable' THEN '_' END, "check");
		-- Grants made for an older version lack these functions.
		CONTINUE WHEN edition = 'extension' AND "check" IN ('retries', 'citus') AND
			NOT has_function_privilege(check_call, 'EXECUTE');
		BEGIN
			EXECUTE format($query$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning' ELSE 'ok' END,
					   coalesce(string_agg(detail, chr(10) ORDER BY status, detail), %L),
					   string_agg(hint, chr(10) ORDER BY status, detail)
				FROM %s$query$, no_finding, check_call)
			INTO status, detail, hint;
		EXCEPTION
			WHEN serialization_failure THEN
				RAISE;		-- the caller has to repeat its transaction
			WHEN lock_not_available OR deadlock_detected THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				IF edition = 'extension' AND SQLSTATE = '42501' THEN
					RAISE insufficient_privilege USING MESSAGE = SQLERRM,
						HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
				END IF;
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := format('SELECT * FROM %s; -- shows the full error', check_call);
		END;
		RETURN NEXT;
	END LOOP;
END $$;

---- Citus: one inbox on the coordinator
--
-- Citus does not know that a transaction has written to an ordinary table, such as the
-- inbox's.  If the work is on a single node, it commits that node first and the record
-- afterwards, so a crash in between repeats the work.  After any write to a table that
-- it manages on the coordinator, it uses two-phase commit instead.
--
-- The table idem_citus is such a table.  It stays empty, because a DELETE that finds
-- nothing counts as a write.  Citus shows it on every node, also on those that are added
-- later, so it tells them that the inbox is elsewhere.  For that reason it cannot belong
-- to the extension: Citus would expect CREATE EXTENSION to make it.
--
-- Each edition prepares for the table in _idem_prepare_for_citus(), and has its writes
-- call _idem_join_citus().  Only PL/pgSQL may name objects of Citus, which can be missing.

CREATE OR REPLACE FUNCTION @private@._idem_has_citus() RETURNS bool LANGUAGE sql STABLE
RETURN to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL;

-- Whether Citus has distributed a table, or manages it in another way.
CREATE OR REPLACE FUNCTION @private@._idem_is_citus_table(relation regclass) RETURNS bool
LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN false;
	END IF;
	RETURN EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid::oid = relation::oid);
END $$;

-- The table idem_citus, or NULL.  We delete from it as the inbox's owner, so it does not
-- count if another role controls it.
CREATE OR REPLACE FUNCTION @private@._idem_citus_table() RETURNS regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE c.relname = 'idem_citus' AND n.oid = to_regnamespace('@citus@')
			  AND pg_has_role(c.relowner, current_user, 'USAGE')
			  AND (pg_has_role(n.nspowner, current_user, 'USAGE') OR n.oid = @home@::regnamespace));
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_require_coordinator() RETURNS void
LANGUAGE plpgsql STABLE AS $$
BEGIN
	-- A query that Citus has sent to a shard runs in a transaction of its own.
	IF (SELECT groupid FROM pg_dist_local_group) <> 0 OR
	   starts_with(current_setting('application_name'), 'citus_internal') THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox can be used only on the Citus coordinator',
			HINT = 'Connect to the coordinator, and call the function in a statement that '
				   'reads no distributed table.';
	END IF;
END $$;

-- Makes the inbox's writes in this transaction atomic with its writes on other nodes.
CREATE OR REPLACE FUNCTION @private@._idem_join_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
	relation regclass;
BEGIN
	IF current_setting('idem.joined_citus', true) = 'yes' OR NOT @private@._idem_has_citus() THEN
		RETURN;
	END IF;
	relation := @private@._idem_citus_table();
	IF relation IS NULL THEN
		RETURN;
	END IF;

	PERFORM @private@._idem_require_coordinator();
	IF NOT @private@._idem_is_citus_table(relation) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('Citus does not manage table %s', relation),
			DETAIL = 'A dump does not include that, and a crash could repeat a message.',
			HINT = 'Call idem_use_citus() again.';
	ELSIF current_setting('citus.enable_local_execution', true) = 'off' THEN
		-- Citus would connect to this server, and might commit that connection first.
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox requires citus.enable_local_execution',
			HINT = 'Reset that setting.';
	END IF;
	DELETE FROM @citus@.idem_citus WHERE true;

	-- The other nodes commit as soon as this one has, so its commit must not get lost.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	PERFORM set_config('idem.joined_citus', 'yes', true);
END $$;

-- The triggers by which an inbox per node refuses work that lacks a claim on its own node.
CREATE OR REPLACE FUNCTION @private@._idem_shard_triggers()
RETURNS TABLE (name name, relation regclass) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT t.tgname, t.tgrelid::regclass
	FROM pg_trigger t JOIN pg_dist_partition d ON d.logicalrelid::oid = t.tgrelid
	WHERE t.tgfoid = to_regproc(format('%s.idem_require_claim', @home@)) AND t.tgenabled <> 'D'
	  AND (d.partmethod <> 'n' OR d.colocationid <> 0);		-- not a table of the coordinator
END $$;

-- What is unsafe whether or not idem_use_citus() has been called.
CREATE OR REPLACE FUNCTION @private@._idem_health_distributed(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT 'error', format('Table %s is managed by Citus, but must be an ordinary table.', relation),
		   CASE WHEN EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass
							 AND objid = relation::oid AND deptype = 'e')
				THEN '-- Citus cannot undo that for an extension, and new dumps are incomplete; '
					 'restore the inbox and the work from an earlier backup.'
				WHEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND attidentity <> '')
				THEN '-- Citus cannot undo that for this table; '
					 'restore the inbox and the work from an earlier backup.'
				ELSE format('SELECT undistribute_table(%L); '
							'-- then run idem_inbox.sql again, and repeat your grants', relation) END
	FROM unnest(@private@._idem_tables()) relation WHERE @private@._idem_is_citus_table(relation);
END $$;

-- What keeps an inbox on the coordinator from working.
CREATE OR REPLACE FUNCTION @private@._idem_citus_obstacles(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT * FROM @private@._idem_health_distributed()
	UNION ALL
	SELECT 'error',
		   format('Trigger %I on %s requires claims on the workers.', t.name, t.relation),
		   format('DO %L; -- after carrying the workers'' inboxes to the coordinator',
				  format('BEGIN SET LOCAL citus.enable_unsafe_triggers = on; '
						 'DROP TRIGGER %I ON %s; END', t.name, t.relation))
	FROM @private@._idem_shard_triggers() t;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_citus(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	relation regclass := @private@._idem_citus_table();
	set_up text := format('SELECT %s.idem_use_citus(); -- on the coordinator', @home@);
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN;
	ELSIF @private@._idem_is_citus_table(relation) THEN
		IF (SELECT groupid FROM pg_dist_local_group) <> 0 THEN
			RETURN QUERY SELECT 'warning', 'This server is a Citus worker, so the other checks '
				'say nothing about the inbox.', '-- Connect to the coordinator.';
			RETURN;
		END IF;
		RETURN QUERY SELECT 'ok', 'The inbox is on the coordinator.', NULL;
		RETURN QUERY SELECT * FROM @private@._idem_citus_obstacles();
		RETURN;
	END IF;

	RETURN QUERY SELECT * FROM @private@._idem_health_distributed();
	IF relation IS NOT NULL THEN
		RETURN QUERY SELECT 'error',
			format('Claims are refused, because Citus does not manage table %s.', relation), set_up;
	ELSIF EXISTS (SELECT FROM @private@._idem_shard_triggers()) THEN
		RETURN QUERY SELECT 'ok',
			'Each node has its own inbox, which does not follow a shard that is moved.', NULL;
	ELSIF EXISTS (SELECT FROM pg_dist_node) THEN
		RETURN QUERY SELECT 'error',
			'The inbox is not set up for Citus, so a crash or a claim on another node '
			'can repeat a message.', set_up;
	END IF;
END $$;

-- A table that Citus does not manage comes from a dump, and may have gained triggers.
CREATE OR REPLACE FUNCTION @private@._idem_create_citus_table() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	grantee regrole;
BEGIN
	IF @private@._idem_citus_table() IS NOT NULL THEN
		DROP TABLE @citus@.idem_citus;
	END IF;
	-- With the key, a publication of all tables allows the DELETE.
	EXECUTE format('CREATE TABLE %s (unused bool PRIMARY KEY)', '@citus@.idem_citus');
	COMMENT ON TABLE @citus@.idem_citus IS 'always empty; see idem_use_citus()';

	-- Undo default privileges, and let every role's pg_dump read it.
	FOR grantee IN
		SELECT DISTINCT a.grantee FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.oid = @private@._idem_citus_table() AND a.grantee NOT IN (0, c.relowner)
	LOOP
		EXECUTE format('REVOKE ALL ON @citus@.idem_citus FROM %s', grantee);
	END LOOP;
	REVOKE ALL ON @citus@.idem_citus FROM PUBLIC;
	GRANT SELECT ON @citus@.idem_citus TO PUBLIC;

	PERFORM citus_add_local_table_to_metadata(@private@._idem_citus_table());
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_use_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	obstacle record;
BEGIN
	PERFORM @private@._idem_check_writable('idem_use_citus');
	IF NOT @private@._idem_has_citus() THEN
		RAISE undefined_object USING MESSAGE = 'extension "citus" does not exist in this database',
			HINT = 'Without Citus, the inbox needs no such call.';
	END IF;
	PERFORM @private@._idem_require_coordinator();
	-- Several instances of an application may migrate at once.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext('idem_use_citus()'));

	FOR obstacle IN SELECT * FROM @private@._idem_citus_obstacles() LOOP
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot keep the inbox on the Citus coordinator',
			DETAIL = obstacle.detail, HINT = obstacle.hint;
	END LOOP;

	PERFORM @private@._idem_prepare_for_citus();
	IF NOT @private@._idem_is_citus_table(@private@._idem_citus_table()) THEN
		PERFORM @private@._idem_create_citus_table();
	END IF;
END $$;
$script$;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	-- A table stands for its view in the private schema.
	script := replace(script, '@private@.idem_', '@private@._idem_');
	script := replace(script, '@private@', 'idem_inbox_private');
	script := replace(script, '@citus@', 'idem_inbox_citus');
	script := replace(script, '@edition@', 'extension');
	script := replace(script, '@settings@',
		'SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off');
	script := replace(script, '@index_order@', 'SET enable_sort = off SET enable_bitmapscan = off');
	script := replace(script, '@refuse_foreign_triggers@', 'idem_inbox_private._idem_require_usable()');
	script := replace(script, '@id_type@', '@schema@.idem_id COLLATE "C"');
	script := replace(script, '@attention_after@', '@schema@.idem_attention_after()');
	script := replace(script, '@oldest_table@', 'idem_generation_1');
	script := replace(script, '@letter_table@',
		$$(SELECT oid::regclass FROM pg_class WHERE relname = 'idem_letter' AND relnamespace = @home@)$$);
	script := replace(script, '@lists_payloads@', '@reads_payloads@');
	script := replace(script, '@reads_payloads@',
		$$(SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
		   WHERE relname = 'idem_quarantine' AND relnamespace = @home@)$$);
	script := replace(script, '@home@',
		$$(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@owner@',
		$$(SELECT extowner::regrole FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@unfinished@', (
		SELECT string_agg(format('SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
								  FROM @schema@.idem_%s WHERE completed_at IS NULL', suffix), ' UNION ALL ')
		FROM unnest('{record,generation_1,generation_2,generation_3}'::text[]) suffix));
	-- Only an update finds these objects in place; anybody else's must not be adopted.
	IF NOT EXISTS (SELECT FROM pg_depend
				   WHERE classid = 'pg_class'::regclass AND deptype = 'e'
					 AND objid = to_regclass(home || '.idem_attention')) THEN
		script := replace(script, 'CREATE OR REPLACE', 'CREATE');
	END IF;
	EXECUTE replace(script, '@schema@', home::text);
	IF to_regclass('idem_inbox_private._idem_attention') IS NULL THEN
		EXECUTE format('CREATE VIEW idem_inbox_private._idem_attention AS
						SELECT consumer, state, since, due_at, entry FROM %s.idem_attention', home);
	END IF;

	-- Default privileges do not apply to private objects.
	FOR private IN
		SELECT o.name, concat_ws(', ', 'PUBLIC', (
			SELECT string_agg(a.grantee::regrole::text, ', ') FROM aclexplode(o.acl) a
			WHERE a.grantee NOT IN (0, o.owner))) AS grantees
		FROM (SELECT 'SCHEMA ' || nspname, oid, nspowner, nspacl FROM pg_namespace
			  UNION ALL
			  SELECT 'FUNCTION ' || oid::regprocedure, pronamespace, proowner, proacl FROM pg_proc
			  UNION ALL
			  SELECT oid::regclass::text, relnamespace, relowner, relacl FROM pg_class
			 ) o(name, namespace, owner, acl)
		WHERE o.namespace = 'idem_inbox_private'::regnamespace
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s', private.name, private.grantees);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$shared$;

COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns on the guards if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';

--
-- A change of pg_extension sends no invalidation.  This one does, so that the library
-- refuses the old objects again if the update is rolled back.
--
ALTER TABLE idem_ring ALTER only_row SET STATISTICS -1;

--
-- The shared objects that this update has created, as opposed to replaced, get their privileges.
-- On an older object, a GRANT by the script would hide the users' grants from pg_dump.
--
CREATE PROCEDURE idem_check_update() AS 'MODULE_PATHNAME' LANGUAGE C;
CREATE PROCEDURE idem_adopt_letters() AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	created pg_catalog.text[] := '{}';
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';
	FOR member IN
		SELECT m.name, m.object FROM idem_inbox_private._idem_members() m
			 JOIN pg_depend d ON d.objid = m.id AND d.deptype = 'e'
		WHERE d.xmin = (SELECT xmin FROM pg_proc WHERE oid = format('%s.idem_adopt_letters()', home)::regprocedure)
	LOOP
		created := created || member.name;
		IF member.name = ANY ('{idem_causes, idem_backlog, idem_failing_consumers, idem_lines,
								idem_keyed_letters, idem_ordering_keys}') THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', member.object);
		ELSIF member.name = ANY ('{idem_use_citus, idem_setup, idem_set_min_retention}') THEN
			EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', member.object);
		END IF;
	END LOOP;

	-- This view is new to versions before 1.6, whose open failures have causes by older rules.
	-- Before 1.3, the letters were also stored elsewhere.  A subscriber gets both changes from its publisher.
	IF 'idem_ordering_keys' = ANY (created) THEN
		EXECUTE format('CALL %s.idem_check_update()', home);
		EXECUTE format('CALL %s.idem_adopt_letters()', home);
		IF NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = ANY (idem_inbox_private._idem_tables())) THEN
			PERFORM idem_inbox_private._idem_regroup();
		END IF;
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_check_update(), idem_adopt_letters();

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_health_maintenance(
	blocker text, remedy text, is_certain bool, last_error text
) RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	maintain CONSTANT text := format('SELECT %s.idem_maintain();', home);
	blocked_detail CONSTANT text := 'Maintenance is blocked, so no record expires. ' || blocker;

	-- _idem_stall() has loaded the library, which defines these settings.
	naptime CONSTANT interval := current_setting('idem_inbox.naptime');
	worker_on CONSTANT bool := current_setting('idem_inbox.worker');
	preloaded CONSTANT bool := current_setting('idem_inbox.max_consumers', true) IS NOT NULL;
	autostarts CONSTANT bool := NOT preloaded AND current_setting('idem_inbox.autostart', true) IS NOT DISTINCT FROM 'on';

	ring record;
	is_late bool;			-- no step has run for too long
	is_overdue bool;		-- steps run, but one has been due for too long
	last_run text;
BEGIN
	<<read_state>>
	DECLARE
		tolerance CONSTANT interval := 10 * naptime;
	BEGIN
		EXECUTE format($q$
			SELECT max(maintained_at) AS maintained_at, max(paused) AS paused,
				   max(subscription) AS subscription, max(waits_for) AS waits_for,
				   max(overdue) AS overdue, max(next_step) AS next_step
			FROM %s.idem_generation$q$, home) INTO ring;
		-- The worker's error is no reason to warn while a scheduler does the job.
		is_late := ring.maintained_at IS NULL OR
			ring.maintained_at < clock_timestamp() - CASE WHEN last_error IS NULL THEN tolerance ELSE 2 * naptime END;
		is_overdue := (ring.overdue > tolerance) IS TRUE;
	EXCEPTION WHEN lock_not_available THEN
		IF is_certain IS NOT TRUE THEN
			RAISE;
		END IF;
		RETURN QUERY SELECT 'warning', blocked_detail, remedy;
		RETURN;
	END read_state;

	<<paused>>
	BEGIN
		EXIT paused WHEN ring.paused IS NULL;
		IF ring.subscription IS NULL THEN
			hint := maintain || ' -- once the failed restore is repaired';
		ELSE
			SELECT format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', s.subname)
			INTO hint
			FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
			WHERE d.datname = current_database() AND s.subname = ring.subscription
			  AND NOT s.subenabled;
		END IF;
		RETURN QUERY SELECT CASE WHEN hint IS NULL THEN 'ok' ELSE 'warning' END,
							format('Maintenance is paused: %s.', rtrim(ring.paused, '.')), hint;
		RETURN;
	END paused;

	-- A step that is blocked after it has locked idem_ring still records that it ran.
	<<blocked>>
	BEGIN
		IF blocker IS NOT NULL AND (is_late OR is_certain AND (last_error IS NOT NULL OR is_overdue)) THEN
			RETURN QUERY SELECT 'warning', blocked_detail, remedy;
			RETURN;
		END IF;
	END blocked;

	last_run := concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', ring.maintained_at) || '.',
				 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN NOT preloaded AND NOT autostarts THEN
				'Without idem_inbox in shared_preload_libraries, a scheduler must call idem_maintain(), '
				'unless a superuser calls idem_autostart_worker().'
			WHEN NOT worker_on THEN 'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END,
		'The worker''s last error: ' || rtrim(last_error, '.') || '.',
		CASE WHEN is_certain THEN blocker END);

	-- The hint removes the reason why the worker stays away, and then takes a step.
	<<late>>
	DECLARE
		-- As in src/worker/worker_internal.h
		error_no_slot CONSTANT text := 'no background worker slot is free';
		error_read_only CONSTANT text := 'default_transaction_read_only is on for the server, the database or the bootstrap superuser';

		has_launcher bool;
		explanation text;
		repair text;
		take_step text := maintain;
	BEGIN
		EXIT late WHEN NOT is_late;
		has_launcher := EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher');
		IF (preloaded OR autostarts) AND NOT worker_on THEN
			repair := E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();';
		ELSIF pg_is_in_recovery() THEN
			NULL;		-- only the primary has a worker
		ELSIF NOT preloaded AND NOT autostarts THEN
			take_step := format('%s -- and schedule that, or call %s.idem_autostart_worker()', maintain, home);
		ELSIF (SELECT datistemplate FROM pg_database WHERE datname = current_database()) THEN
			explanation := 'The worker does not visit templates.';
			repair := format('ALTER DATABASE %I IS_TEMPLATE false; -- unless it is meant to be one', current_database());
		ELSIF NOT (SELECT datallowconn FROM pg_database WHERE datname = current_database()) THEN
			repair := format('ALTER DATABASE %I ALLOW_CONNECTIONS true;', current_database());
		ELSIF last_error = error_no_slot OR preloaded AND NOT has_launcher THEN
			explanation := 'The launcher and its worker need one slot of max_worker_processes each.';
			repair := format('ALTER SYSTEM SET max_worker_processes = %s; -- then restart the server',
							 current_setting('max_worker_processes')::int4 + 2);
		ELSIF last_error = error_read_only THEN
			-- The worker connects as the bootstrap superuser, whose OID is fixed.
			take_step := format('BEGIN READ WRITE; ALTER ROLE %s IN DATABASE %I SET default_transaction_read_only = off; %s COMMIT; '
								'-- unless the database must stay unchanged', 10::regrole, current_database(), maintain);
		ELSIF last_error IS NOT NULL THEN
			-- What somebody has added to the tables, if the error names it.
			repair := (
				SELECT string_agg(command, E'\n' ORDER BY command)
				FROM (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I; -- the error names it', conrelid::regclass, conname), confrelid
					  FROM pg_constraint WHERE contype = 'f' AND strpos(last_error, '"' || conname || '"') > 0
					  UNION ALL
					  SELECT format('ALTER TABLE %s DISABLE TRIGGER %I; -- the error comes from its function',
									tgrelid::regclass, tgname), tgrelid
					  FROM pg_trigger
					  WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND strpos(last_error, tgfoid::regprocedure::text) > 0
					 ) addition(command, relation)
					 JOIN pg_extension e ON e.extname = 'idem_inbox' AND relation = ANY (e.extconfig));
			IF repair IS NULL THEN
				take_step := maintain || ' -- once the cause of the error is removed; the server''s log has its details';
			END IF;
		END IF;
		IF autostarts AND NOT has_launcher AND NOT pg_is_in_recovery() THEN
			explanation := concat_ws(' ', explanation,
				'The launcher is not running. A writing call starts it, if a slot of max_worker_processes is free.');
			repair := concat_ws(E'\n', repair, format('SELECT %s.idem_autostart_worker(); '
				'-- if no slot is free, add two to max_worker_processes, and restart the server', home));
		END IF;
		RETURN QUERY SELECT 'warning', concat_ws(' ', last_run, explanation), concat_ws(E'\n', repair, take_step);
		RETURN;
	END late;

	-- Only a vacuum waits for old snapshots, which is no reason to end a backup or a report.
	<<overdue_vacuum>>
	DECLARE
		-- How idem_generation.waits_for begins; see maintenance/generation_view.extension.sql.
		for_session CONSTANT text := 'transaction of pid ';
		for_prepared CONSTANT text := 'prepared transaction ';
		for_slot CONSTANT text := 'replication slot ';
		for_standby CONSTANT text := 'standby of WAL sender ';
		for_unknown CONSTANT text := 'transactions older than ';
	BEGIN
		EXIT overdue_vacuum WHEN NOT is_overdue OR
			(ring.waits_for ^@ ANY (ARRAY[for_session, for_prepared, for_slot, for_standby, for_unknown])) IS NOT TRUE;
		detail := format('A vacuum is %s overdue and waits for: %s. Claims and expiry go on, but idem_record grows.',
						 justify_hours(date_trunc('second', ring.overdue)), ring.waits_for);
		hint := COALESCE(
			'SELECT application_name, state, xact_start, query FROM pg_stat_activity WHERE pid = ' ||
				substring(ring.waits_for FROM '^' || for_session || '([0-9]+)') ||
				'; -- the vacuum follows when this transaction has ended',
			(SELECT format('ROLLBACK PREPARED %L; -- %sor COMMIT PREPARED, as its coordinator decided', gid,
						   CASE WHEN database <> current_database() THEN 'in its own database; ' END)
			 FROM pg_prepared_xacts
			 WHERE starts_with(ring.waits_for, format('%s%L,', for_prepared, gid))
			 LIMIT 1),
			(SELECT format('SELECT pg_drop_replication_slot(%L); -- only if its standby is gone for good', slot_name)
			 FROM pg_replication_slots
			 WHERE ring.waits_for = for_slot || slot_name AND NOT active),
			'SELECT pid, application_name, client_addr FROM pg_stat_replication; '
			'-- the vacuum follows when the oldest query on the standby has ended');
		RETURN QUERY SELECT 'warning', detail, hint;
		RETURN;
	END overdue_vacuum;

	<<backlog>>
	BEGIN
		EXIT backlog WHEN NOT is_overdue OR ring.next_step IS DISTINCT FROM 'pack';
		detail := format('Maintenance runs, but has had a backlog for %s, so records can outlive their retention.',
						 justify_hours(date_trunc('second', ring.overdue)));
		hint := format('DO %L; -- have a scheduled job do the same, or raise maintenance_work_mem',
					   format($q$BEGIN WHILE %s.idem_maintain() NOT IN ('nothing', 'waiting') LOOP COMMIT; END LOOP; END$q$, home));
		RETURN QUERY SELECT 'warning', detail, hint;
		RETURN;
	END backlog;

	-- Maintenance is healthy.  Only the next finding is an additional row.
	RETURN QUERY SELECT 'ok', concat_ws(' ', last_run, CASE WHEN NOT preloaded THEN
		'The counters and the alert IdemInboxMessageFails need the library in shared_preload_libraries.' END), NULL::text;

	<<unused_space>>
	DECLARE
		table_spare int8;
		index_spare int8;
	BEGIN
		-- A standby has no count of rows, and what a backlog fills is not spare.
		EXIT unused_space WHEN pg_is_in_recovery() OR ring.next_step <> 'expire';

		-- A row takes at most about 2 kB of the table, and as much of its index.  A vacuum counts
		-- the index's entries, whereas for the table it assumes rows on the pages that it skips.
		SELECT pg_relation_size(c.oid) - used, pg_indexes_size(c.oid) - used INTO table_spare, index_spare
		FROM pg_class c
			 JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary
			 JOIN pg_class pkey ON pkey.oid = i.indexrelid,
			 int8(2048 * (pkey.reltuples + pg_stat_get_ins_since_vacuum(c.oid))) used
		WHERE c.relnamespace = home AND c.relname = 'idem_record';
		IF table_spare > pg_size_bytes('128 MB') THEN
			detail := format('Table idem_record has at least %s of unused space from a backlog, which maintenance cannot return while claims overlap.',
							 pg_size_pretty(table_spare));
			-- VACUUM FULL cannot run in a transaction, so its timeout would stay on a pooled connection.
			hint := format('BEGIN; SET LOCAL lock_timeout = ''2s''; CLUSTER %s.idem_record USING idem_record_pkey; COMMIT; '
						   '-- claims wait while it copies the remaining rows', home);
			RETURN QUERY SELECT 'warning', detail, hint;
		ELSIF index_spare > pg_size_bytes('64 MB') THEN
			detail := format('The indexes of idem_record have at least %s of unused space from a backlog, which each vacuum reads.',
							 pg_size_pretty(index_spare));
			RETURN QUERY SELECT 'warning', detail, format('REINDEX TABLE CONCURRENTLY %s.idem_record;', home);
		END IF;
	END unused_space;
END
$$;

CREATE FUNCTION idem_inbox_private._idem_held_retention() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_show_held_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_held_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_in_force(
	OUT retention interval, OUT source text, OUT configured interval, OUT minimum interval, OUT ignored text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	held interval;
BEGIN
	EXECUTE format('SELECT retention, retention_source, configured_retention, min_retention
					FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source, configured, minimum;
	-- A restore can bring a shorter value than the minimum.
	IF configured < minimum THEN
		configured := minimum;
	END IF;

	-- The library sees only this session's settings, but maintenance may run as another role.
	held := idem_inbox_private._idem_held_retention();
	IF held IS NOT NULL THEN
		ignored := COALESCE(idem_inbox_private._idem_ignored_retention(),
							(SELECT min(s.value) FROM idem_inbox_private._idem_stored_settings() s
							 WHERE s.is_retention AND s.reaches_maintenance AND NOT s.is_valid));
	END IF;
	IF ignored IS NOT NULL THEN
		retention := held;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_in_force() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_overrides()
	RETURNS TABLE (setrole oid, value text, retention interval, is_of_worker bool)
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	-- The worker connects as the bootstrap superuser, whose OID is fixed.
	SELECT setrole, value, justify_hours(make_interval(secs => seconds)), setrole = 10
	FROM (
		-- Of a role's settings, the one for this database comes first and wins.
		SELECT DISTINCT ON (s.setrole) s.setrole, s.value,
			   round(amount[1]::numeric * extract(epoch FROM ('1' || COALESCE(amount[2], 's'))::interval)) AS seconds
		FROM idem_inbox_private._idem_stored_settings() s,
			 regexp_match(s.value, '^ *[+]?([0-9]+[.]?[0-9]*) *(us|ms|s|min|h|d)? *$') amount
		WHERE s.is_retention AND s.reaches_maintenance AND s.is_valid
		ORDER BY s.setrole, s.setdatabase DESC) winner
	WHERE seconds IS NOT NULL
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_overrides() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_advice(
	in_force record,
	OUT longest interval,		-- of the retention in force and the overrides
	OUT storable interval,		-- the limit of idem_set_retention(), which the setting can slightly exceed
	OUT safe interval,			-- the value that every hint names
	OUT store text,				-- the call that stores it
	OUT set_clause text,		-- the end of a statement that sets it, from the word DATABASE on
	OUT lengthen_setting text)	-- that whole statement, if this session's setting needs it
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	seconds int8;
BEGIN
	longest := GREATEST(in_force.retention, (SELECT max(o.retention) FROM idem_inbox_private._idem_retention_overrides() o));
	storable := '68 years';
	safe := LEAST(GREATEST(longest, in_force.configured), storable);
	IF safe < '1 hour' THEN
		safe := '14 days';
	END IF;
	store := format('SELECT %s.idem_set_retention(%L);', home, safe);

	-- A year counts as 360 days in a retention, but as 365.25 in an epoch.
	seconds := floor(extract(epoch FROM safe - extract(year FROM safe) * interval '5.25 days'));
	set_clause := format('DATABASE %I SET idem_inbox.retention = %L;', current_database(),
						 CASE WHEN seconds % 86400 = 0 THEN seconds / 86400 || 'd' ELSE seconds || 's' END);
	IF in_force.retention < safe AND in_force.source IN ('configuration file', 'command line', 'global', 'database') THEN
		lengthen_setting := 'ALTER ' || set_clause;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_advice(record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_retention_summary(
	in_force record, advice record, OUT status text, OUT detail text, OUT hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	status := 'warning';
	detail := format('The retention is %s (source: %s).%s', in_force.retention,
					 CASE WHEN in_force.ignored IS NULL THEN in_force.source ELSE 'earlier override' END,
					 ' The minimum is ' || in_force.minimum || '.');
	IF in_force.ignored IS NOT NULL THEN
		detail := detail || format(' Records are kept as long as under an earlier idem_inbox.retention, '
								   'because its value %L is not in effect.', in_force.ignored);
		hint := advice.store || ' -- or correct the setting, with a short unit as in ''90d''; removing it ends the protection';
	ELSIF in_force.source = 'stored' THEN
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := advice.store;
	ELSIF in_force.retention < '1 hour' THEN
		detail := detail || ' That is under an hour; a number without a unit means seconds.';
		hint := CASE
			WHEN in_force.source = 'idem_set_retention' THEN advice.store || ' -- or your longest redelivery delay'
			WHEN advice.lengthen_setting IS NULL THEN '-- Lengthen idem_inbox.retention where this role or session sets it.'
			ELSE concat_ws(' ', advice.lengthen_setting, advice.store, '-- or your longest redelivery delay, in both')
		END;
	ELSIF LEAST(advice.longest, advice.storable) > in_force.configured THEN
		detail := detail || format(' idem_inbox.retention is set to %s, but idem_set_retention() has stored only %s, '
								   'which applies if a dump, a failover or pg_upgrade loses the setting.',
								   advice.longest, in_force.configured);
		hint := advice.store || ' -- unless the setting is temporary';
	ELSE
		status := 'ok';
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_retention_summary(record, record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_shorter_retention_finding(in_force record, advice record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	stored CONSTANT interval := COALESCE(in_force.configured, in_force.minimum);
	-- Unlike in_force.retention, this can be below the minimum.
	of_session CONSTANT interval :=
		(SELECT justify_hours(make_interval(secs => setting::int)) FROM pg_settings WHERE name = 'idem_inbox.retention');
	shorter text[];
	lengthen text[];
BEGIN
	-- A role's settings apply only to the sessions that log in as that role.
	SELECT array_agg(format('%s for %s', o.value, COALESCE('role ' || r.oid::regrole, 'this database')) ORDER BY o.setrole),
		   array_agg(concat('ALTER ', 'ROLE ' || r.oid::regrole || ' IN ', advice.set_clause) ORDER BY o.setrole)
	INTO shorter, lengthen
	FROM idem_inbox_private._idem_retention_overrides() o LEFT JOIN pg_roles r ON r.oid = o.setrole
	WHERE o.retention < stored AND (o.setrole = 0 OR o.is_of_worker OR r.rolcanlogin);
	IF of_session < stored AND in_force.source IN ('configuration file', 'command line') THEN
		shorter := shorter || format('%s for the server', of_session);
		lengthen := lengthen || ('ALTER ' || advice.set_clause);
	END IF;
	IF shorter IS NULL THEN
		RETURN;
	END IF;

	status := 'warning';
	detail := format(CASE WHEN in_force.minimum = stored
						  THEN 'Only the minimum keeps records for %s, because idem_inbox.retention is %s.'
						  ELSE 'idem_set_retention() has stored %s, but records can expire earlier, because idem_inbox.retention is %s.' END,
					 stored, array_to_string(shorter, ' and '));
	hint := concat_ws(' ', array_to_string(lengthen, ' '), advice.store, '-- unless the shorter value is meant; then store that');
	RETURN NEXT;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_shorter_retention_finding(record, record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_worker_retention_finding(in_force record, advice record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	has_worker CONSTANT bool := current_setting('idem_inbox.worker')::bool AND
		(current_setting('idem_inbox.max_consumers', true) IS NOT NULL OR current_setting('idem_inbox.autostart', true) = 'on');
	worker_role regrole;
	of_worker interval;
BEGIN
	SELECT o.setrole, GREATEST(o.retention, in_force.minimum) INTO worker_role, of_worker
	FROM idem_inbox_private._idem_retention_overrides() o WHERE o.is_of_worker;
	IF FOUND AND has_worker AND
	   (LEAST(of_worker, advice.storable) IS DISTINCT FROM in_force.configured OR advice.lengthen_setting IS NOT NULL) THEN
		status := 'warning';
		detail := format('The worker applies a retention of %s, from a setting of role %s that other roles do not see.',
						 of_worker, worker_role);
		hint := concat_ws(' ', CASE WHEN of_worker < advice.safe THEN format('ALTER ROLE %s IN %s', worker_role, advice.set_clause) END,
						  advice.lengthen_setting, advice.store);
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_worker_retention_finding(record, record) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_invalid_retention_findings(in_force record)
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	caller CONSTANT name := COALESCE(NULLIF(current_setting('role'), 'none'), session_user);
BEGIN
	IF (SELECT bool_and(has_table_privilege(reader, 'pg_file_settings', 'SELECT') AND
						has_function_privilege(reader, 'pg_show_all_file_settings()', 'EXECUTE'))
		FROM unnest(ARRAY[caller, current_user]) reader) THEN
		RETURN QUERY
			SELECT 'warning', format('The setting %s = %L is not valid, and is ignored.', f.name, f.setting),
				   format('-- Correct line %s of %s, and reload.', f.sourceline, f.sourcefile)
			FROM pg_file_settings f
			WHERE f.name = 'idem_inbox.retention' AND f.error IS NOT NULL;
		IF FOUND THEN
			RETURN;
		END IF;
	END IF;

	-- Other roles must not learn what the files contain, or where they are.
	IF in_force.ignored IS NULL AND
	   NOT idem_inbox_private._idem_is_valid_setting('idem_inbox.retention', idem_inbox_private._idem_ignored_retention()) AND
	   NOT EXISTS (SELECT FROM idem_inbox_private._idem_stored_settings() s WHERE s.is_retention AND NOT s.is_valid) THEN
		status := 'warning';
		detail := 'The setting idem_inbox.retention of the server or of this session is not valid, and is ignored.';
		hint := '-- Remove it, and reload or reconnect. First follow the hints of idem_health() in the other databases, '
				'where it may keep records. If it was meant as a retention, call idem_set_retention().';
		RETURN NEXT;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_invalid_retention_findings(record) FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	in_force CONSTANT record := idem_inbox_private._idem_retention_in_force();
	advice CONSTANT record := idem_inbox_private._idem_retention_advice(in_force);
BEGIN
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_setting_findings(
		CASE WHEN in_force.ignored IS NOT NULL THEN advice.set_clause END);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_retention_summary(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_shorter_retention_finding(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_worker_retention_finding(in_force, advice);
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_invalid_retention_findings(in_force);
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';

--
-- The check "privileges" names pg_write_all_data.
--

--
-- The hint of the check "retries" moves the views and functions along with the tables.
--
CREATE OR REPLACE FUNCTION idem_health_retries()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	-- The shared hint gives the tables back to the extension's owner.  If their role also has views
	-- or functions, as after pg_upgrade, those must follow, or they could no longer reach the tables.
	SELECT h.status, h.detail, h.hint || COALESCE(E'\n' || (
		SELECT string_agg(format(E'ALTER %s %s OWNER TO %s;\n', upper(o.type), o.identity, e.extowner::regrole), '' ORDER BY o.identity) ||
			   '-- If their previous owner uses the inbox itself, call idem_grant() for it afterwards. '
			   'Before you drop that role, read in the manual how to replace the extension''s owner.'
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_shdepend s ON (s.classid, s.objid, s.deptype) = (d.classid, d.objid, 'o')
			 JOIN pg_database db ON db.oid = s.dbid AND db.datname = current_database(),
			 pg_identify_object(d.classid, d.objid, 0) o
		WHERE starts_with(h.hint, 'ALTER TABLE ') AND e.extname = 'idem_inbox' AND NOT pg_has_role(s.refobjid, e.extowner, 'USAGE')
		  AND o.type IN ('function', 'procedure', 'view', 'foreign table', 'schema')), '')
	FROM idem_inbox_private._idem_health_retries() h
$$;
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';

COMMENT ON FUNCTION idem_invalidate() IS
'internal: a trigger that invalidates what backends have cached of this table';
COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
'advanced: creates a consumer or changes its policy; NULL leaves a value unchanged. owner: the role whose members may act for it. renew: whether a duplicate restarts the retention. Errors: 42501 unless the caller belongs to both the old and the new owner, 42704 for an unknown role';
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'advanced: for operators, waits for open claims, then removes a consumer; its records are hidden, and expire as usual. unfinished: also forget its unfinished records. Errors: 42704 for an unknown consumer, 55000 if it has unfinished records or unsent messages';
COMMENT ON FUNCTION idem_replace_ring() IS
'internal: a trigger that replaces the existing row with an inserted one';
COMMENT ON FUNCTION idem_text_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_filter_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_clock() IS
'internal: the current time, for the view idem_inbox';
COMMENT ON FUNCTION idem_records_handler() IS
'internal: the foreign-data wrapper behind the view idem_inbox';
COMMENT ON FUNCTION idem_filter_rows() IS
'internal: the size of history''s filters in bytes, as generation 2, which is ready if there are any; the other generations are off';
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'internal: for generation 2, whether the filters say that history has no record of the message; false for 1 and 3, and without history. Error: 22023 for another generation';
COMMENT ON FUNCTION idem_check() IS
'advanced: reads all of history and reports missing or damaged rows, and records that a lookup would not find; no row means that all is well';
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'core: claims a message for a consumer in the transaction that does the work; do that work only if the outcome is claimed. fingerprint: see idem_fingerprint(). max_wait: how long to wait for another transaction that holds the message. Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer if auto_register is off, 42501 for another owner''s consumer, 25006 when read-only, 40001 if the transaction must be retried';
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'advanced: claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'advanced: claims a batch as idem_claim() would, and returns a row for each element, in the order given. It locks in key order, so overlapping batches of one consumer do not deadlock. max_wait covers the whole call. Errors: 22004 for a NULL id, 2202E for multidimensional arrays or different lengths, else as idem_claim()';
COMMENT ON FUNCTION idem_claims() IS
'advanced: the claims of this transaction in the order in which they were made; two_phase: by idem_begin()';
COMMENT ON FUNCTION idem_require_claim() IS
'advanced: a row or statement trigger that refuses a write in a transaction that holds no claim of the consumers named as arguments (none: of any consumer), nor has taken over or completed one of their messages; catches work on a second connection. Error: 55000';
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'advanced: withdraws a claim of this transaction, so that the message is processed when redelivered; false if there is no such claim. Roll its work back to a savepoint first';
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'core: completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 for the wrong attempt, otherwise as idem_claim()';
COMMENT ON FUNCTION idem_finish(jsonb) IS
'advanced: completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 42501 for a result with a claim of another role''s consumer';
COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
'advanced: starts a two-phase record for a side effect outside the database, and returns the outcome and the attempt number, which is the fencing token of further calls. Call it in FROM, because (idem_begin(...)).* calls it twice. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'advanced: restarts the lease of an attempt, and returns its end. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'advanced: returns the next attempt number to exactly one caller once a lease has expired, and otherwise NULL. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_takeover_next(text, int4, interval) IS
'advanced: takes over the oldest records whose leases have expired, skipping locked ones. claimed_by describes the previous holder';
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'advanced: ends an attempt whose side effect certainly did not happen, so that the message can be claimed again; false if none is in progress. Errors: 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'advanced: whether a completed record of the message has committed; use it before idem_claim(), never instead of it. Works on a hot standby';
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'advanced: the record of a message, or no row. state: completed, in_progress, needs_reconciliation or abandoned. Works on a hot standby';
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'advanced: the result stored with a completed record, or NULL. Works on a hot standby';
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'advanced: adds a completed record from another inbox; false if the message already has one. The retention counts from the import. Errors: 22008 if received_at is infinite, else as idem_claim()';
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'advanced: for operators, forgets a record, so that its message is processed again; false if there is none';
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'advanced: for operators, forgets a consumer''s completed records by time or by id, lists them in idem_resolution, and counts them. two_phase: include two-phase records. dry_run: only count. Error: 22004 if both received_from and message_ids are NULL';
COMMENT ON FUNCTION idem_fingerprint(jsonb) IS
'core: a 16-byte digest of a payload that ignores key order, whitespace and number formatting';
COMMENT ON FUNCTION idem_fingerprint(text) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(bytea) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(json) IS
'core: the fingerprint of the payload converted to jsonb';
COMMENT ON FUNCTION idem_cloudevent_id(jsonb) IS
'advanced: the message id of a CloudEvent: source and id as a JSON array, which together identify the event (CloudEvents 1.0, "id"). Error: 22023 if either is missing or empty';
COMMENT ON FUNCTION idem_short_id(text) IS
'advanced: the id unchanged or, if it exceeds 1024 bytes, its SHA-256 digest; apply it exactly once in every call';
COMMENT ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) IS
'core: stores an outgoing message under this transaction''s claim, stream position or completed attempt, and returns the id to publish it with after the commit. message_id, consumer: choose among several claims. Errors: 55000 without a claim, 21000 with several, 23505 if a message with the same id_name is unsent, 54000 for a body above 16 MB or headers above 1 MB';
COMMENT ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) IS
'advanced: as idem_send(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) IS
'advanced: stores an outgoing message without a claim, and returns its id; those with the same ordering_key leave in order';
COMMENT ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) IS
'advanced: as idem_enqueue(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'superseded: use idem_unsent_ready(). Returns the unsent messages of a claim, but ignores parking, relays and streams';
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'advanced: the committed, unsent messages of a claim in order, up to the first that is parked or left to a relay; for a stream position, those of earlier positions come first';
COMMENT ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) IS
'advanced: leases due messages, at most one of each queue; commit, publish them in any order, then call idem_sent() or idem_unsent_report()';
COMMENT ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) IS
'advanced: extends the leases of these tries, and returns the ids that the caller still holds';
COMMENT ON FUNCTION idem_unsent_release(text, uuid[], int4[]) IS
'advanced: gives leases back without counting a failure, and returns how many';
COMMENT ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) IS
'advanced: ends a lease with a failure, and schedules the next try or parks the message; false if the try is no longer current';
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'advanced: deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
COMMENT ON FUNCTION idem_unsent_age(text) IS
'advanced: the age of a sender''s oldest unsent message; zero if it has none, and NULL if it is not registered';
COMMENT ON FUNCTION idem_has_due(text, bool, interval, text[], text[], bool) IS
'advanced: whether a take would find a stored message, or a lease an outgoing one; locked and leased messages do not count';
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'advanced: takes a consumer''s due messages in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'advanced: records why a message could not be published, and parks it if retry is false; false if the id is unknown';
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'superseded: use idem_unsent_take(). Locks a consumer''s oldest unsent messages until the commit, and ignores failures and streams';
COMMENT ON FUNCTION idem_separate_decisions() IS
'internal: a trigger that moves a loaded decision by a microsecond if its key is taken, since versions before 1.3 had no key';
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'advanced: stores a message as parked, so that its copies are duplicates and idem_attention lists it; false if it already has a record. Errors: 22004 without a reason, else as idem_claim()';
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'advanced: dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'advanced: after a rollback: stores a message as a dead letter that idem_retry_take() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'superseded: use idem_retry_take(). Takes due dead letters without a lease, and so does not notice a process that died';
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'advanced: claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_claim_position(text, int8, text, int8, interval) IS
'advanced: claims a position of an ordered stream in the transaction that does the work: claimed above the stored position, otherwise duplicate. after: the position that the caller saw before this one; out_of_order unless the stream has reached it. max_wait and errors: as idem_claim()';
COMMENT ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) IS
'advanced: idem_claim_position() for pipelines: returns claimed or raises an error. Errors: ID001 duplicate (acknowledge), ID002 busy, ID006 out of order (retry later), 55000 instead of ID001 if this transaction has moved the stream (redeliver)';
COMMENT ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) IS
'advanced: claims strictly ascending positions of one stream with a single write, and returns the outcome of each. after: the position before the first. Errors: 22023 if they do not ascend, 2202E for a multidimensional array, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) IS
'advanced: dead-letters a position that always fails. claimed: the stream moves past it, and idem_attention lists it as stream@position; duplicate, out_of_order: nothing changes. Errors: 22004 without a reason, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_position(text, text) IS
'advanced: the last claimed position of a stream, or NULL; resume reading after it. Works on a hot standby';
COMMENT ON FUNCTION idem_import_position(text, int8, text) IS
'advanced: for a migration, marks this position and all earlier ones as processed, without a claim. False if the stream has already reached it; never moves a stream back';
COMMENT ON FUNCTION idem_rewind(text, int8, text) IS
'advanced: for operators, lets this position and all later ones be claimed again; 0 removes the stream. False if the stream has not reached the position. Recorded in idem_resolution';
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL cause, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_undo_dismissal(text, timestamptz) IS
'advanced: for operators, reopens the letters of one row of idem_dismissals, records that in idem_resolution, and returns how many. Errors: 22004 for a NULL time, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) IS
'advanced: for operators, replaces the body or the headers of an open letter, keeps the original, and records that in idem_resolution; false if no letter is open. Errors: 0A000 for a stream position or a two-phase attempt, 22004 if both are NULL';
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'superseded: use idem_settle(). Applies complete, abandon, forget or dismiss to whichever entries a message has in idem_attention; true if anything changed';
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'advanced: for operators, acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt';
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 without a key, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) IS
'advanced: as idem_claim(), but out_of_order instead of claimed while the key has an open letter; then call idem_receive() and idem_set_key(). Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_set_key(anycompatible, text, text) IS
'advanced: in the transaction of idem_receive() or idem_fail(): puts the letter last in its key''s line, unless it has a place; false if no letter is open. Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) IS
'advanced: stores a message for the retry loop, due after the interval; false if it has been processed. The first claim that commits deletes it. Errors: 22004 without a body, 54000 for a body above 16 MB or headers above 1 MB, 55000 after a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_take(text, int4, interval, int4) IS
'advanced: takes a consumer''s due dead letters under a lease; commit, process each after idem_claim_retry(), and report a failure with idem_fail(). max_unreported: how many rows may have was_reported false';
COMMENT ON FUNCTION idem_postpone(anycompatible, text, interval) IS
'advanced: makes the next try of an open letter due after the delay; false if it is parked or not open';
COMMENT ON FUNCTION idem_set_schedule(text, interval, interval, interval) IS
'advanced: sets when a consumer''s dead letters and unsent messages are retried; NULL is the default, 10 seconds, 10 minutes and 6 hours. Errors: 22023 for an impossible schedule, else as idem_claim()';
COMMENT ON FUNCTION idem_deliver(anycompatible, text, bytea, text, text, text, interval, text) IS
'core: claims or stores a message. If it returns claimed, run the handler and call idem_done(); '
'in any case, commit and acknowledge. origin: new, redelivered or stored. fingerprint: bytes, json '
'or none. Errors: 42601 for a bad option, 55000 while another delivery is unfinished, else as idem_claim()';
COMMENT ON FUNCTION idem_done() IS
'core: says that the handler has finished, which lets a claim of idem_deliver() commit. '
'Error: 25000 unless this transaction holds an unfinished delivery';
COMMENT ON FUNCTION idem_defer(anycompatible, text, bytea, text, text, text, text, text, text) IS
'core: after a rollback, stores a failed message for idem_take(), or parks it; returns stored, '
'parked or duplicate. code: the error''s SQLSTATE. Errors: as idem_deliver()';
COMMENT ON FUNCTION idem_take(text, interval, bool) IS
'core: takes at most one stored message that is due; commit, then pass it to idem_deliver() with '
'the origin stored. suspects: false in all but one loop of a process. Error: 42601 for a bad time_limit';
COMMENT ON FUNCTION idem_text(bytea) IS
'advanced: any bytes as a key or a reason: their text if they are UTF-8, otherwise the escape format';
COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns on the guards if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';
COMMENT ON FUNCTION idem_note_consumer() IS
'internal: a trigger that applies a change of idem_consumer to idem_manifest';
COMMENT ON FUNCTION idem_note_load() IS
'internal: a trigger that makes open sessions notice loaded rows';
COMMENT ON FUNCTION idem_load_problem() IS
'advanced: the first contradiction between idem_manifest and idem_consumer, for which a consumer is refused with 55000; NULL if there is none';
COMMENT ON FUNCTION idem_load_warning() IS
'internal: for idem_health(), a sign that idem_consumer was not loaded, or NULL';
COMMENT ON FUNCTION idem_accept_load() IS
'advanced: continues with the loaded data as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. Also replaces damaged filters. False if there was nothing to accept. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';
COMMENT ON FUNCTION idem_maintain() IS
'advanced: takes one maintenance step without waiting, and returns the last thing it did, or else waiting or nothing. Schedule it where no background worker runs. Error: 25006 when read-only';
COMMENT ON FUNCTION idem_pack() IS
'advanced: packs every completed record now, except those that open transactions hold, and returns how many; the portable edition packs nothing';
COMMENT ON FUNCTION idem_next_step() IS
'internal: for the view idem_generation, the next step (pack, vacuum or expire), how long until it is due and, if it waits for snapshots, the transaction that they must see';
COMMENT ON FUNCTION idem_autostart_worker(bool) IS
'core: for a superuser, has the background worker maintain this database on a server that does not preload the library. Error: 42501 for any other role';
COMMENT ON FUNCTION idem_stats_rows() IS
'internal: the counters behind the view idem_stats, by the consumer''s number';
COMMENT ON FUNCTION idem_stream_stats_rows() IS
'internal: the counters behind the view idem_stream_stats';
COMMENT ON FUNCTION idem_failing_rows() IS
'internal: the list behind the view idem_failing';
COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
'advanced: how often and when claims of a message were rolled back since it last succeeded; see idem_failing. Errors: 55000 unless the library is preloaded, else as idem_claim()';
COMMENT ON FUNCTION idem_stats_reset(text) IS
'advanced: resets the counters and failures of a consumer or, with NULL, of the whole database. Errors: 42501 for another owner''s consumer, or for NULL unless the caller owns the extension, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least; in the extension, the setting idem_inbox.retention overrides it';
COMMENT ON FUNCTION idem_get_retention(text) IS
'advanced: how long a consumer''s records are kept at least';
COMMENT ON PROCEDURE idem_erase(text, anycompatiblearray, bool) IS
'advanced: for operators, deletes the records, results, dead letters, mismatches and decisions of these messages, which can then be processed again; with everything, those of all the consumer''s messages, and its stream positions. idem_resolution gets only the number of records. Errors: 22023 unless exactly one of message_ids and everything is given, 42704 for an unknown consumer, 55000 for unfinished attempts or unsent messages and on a subscriber, else as idem_claim()';
COMMENT ON FUNCTION idem_health_maintenance() IS
'internal: for idem_health(), whether maintenance runs and makes progress';
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';
COMMENT ON FUNCTION idem_health_ring() IS
'internal: for idem_health(), tables that are missing or in conflict after a load, or on a subscriber';
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';
COMMENT ON FUNCTION idem_version() IS
'advanced: the version of the library or of the portable edition; extversion in pg_extension is that of the extension''s SQL objects';
COMMENT ON FUNCTION idem_health_version() IS
'internal: for idem_health(), whether the SQL objects match the library';
COMMENT ON FUNCTION idem_index_rows() IS
'internal: for idem_health(), the indexes that should exist, and the statements that create them';
COMMENT ON FUNCTION idem_health_indexes() IS
'internal: for idem_health(), missing, invalid and redefined indexes';
COMMENT ON FUNCTION idem_health_triggers() IS
'internal: for idem_health(), triggers that are missing or disabled, or that pg_restore --disable-triggers has reset, harmful foreign keys, and guards that a copy has lost';
COMMENT ON FUNCTION idem_health_publications() IS
'internal: for idem_health(), publications that contain only part of the inbox, or a table without a replica identity';
COMMENT ON FUNCTION idem_health_privileges() IS
'internal: for idem_health(), roles that may write the tables directly or lack a newer object, missing owners of consumers, and row security';
COMMENT ON FUNCTION idem_health_casts() IS
'internal: for idem_health(), implicit casts that conflict with the operators on idem_id';
COMMENT ON FUNCTION idem_health_persistence() IS
'internal: for idem_health(), unlogged tables and sequences, added columns, and access methods other than heap';
COMMENT ON FUNCTION idem_health() IS
'core: checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
COMMENT ON FUNCTION idem_health_citus() IS
'internal: for idem_health(), an inbox that is not set up for Citus, and tables of it that Citus manages';

--
-- Every function's comment begins with its rank: core, advanced, superseded or internal.
-- The private functions and those of the id types get theirs here; the update runs this too.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	routine record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR routine IN
		SELECT p.oid::regprocedure AS signature, comment
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid),
			 coalesce(obj_description(p.oid, 'pg_proc'), 'part of idem_inbox') comment
		WHERE e.extname = 'idem_inbox' AND p.proname ~ '^(_idem_|idem_message_id|text$)'
		  AND NOT starts_with(comment, 'internal: ')
	LOOP
		EXECUTE format('COMMENT ON ROUTINE %s IS %L', routine.signature, 'internal: ' || routine.comment);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Privileges on new relations that depend on the database.  This must follow
-- all DDL; the update runs it too.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	outside pg_catalog.text;
	this_transaction pg_catalog.xid;
	new_relations pg_catalog.oid[];
	new_functions pg_catalog.oid[];
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;
	SELECT array_agg(objid) FILTER (WHERE classid = 'pg_class'::regclass),
		   array_agg(objid) FILTER (WHERE classid = 'pg_proc'::regclass)
	INTO new_relations, new_functions
	FROM pg_depend
	WHERE (refclassid, refobjid, deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
	  AND xmin = this_transaction;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_class c
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE c.oid = ANY (new_relations)
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT' AND c.relnamespace = inbox.home
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for private functions, or those that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.oid = ANY (new_functions)
		  AND (p.pronamespace <> inbox.home OR p.prosecdef AND NOT starts_with(p.proname, 'idem_health_'))
		  AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_class c
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE c.oid = ANY (new_relations)
		  AND c.relkind IN ('r', 'v', 'f', 'S') AND c.relnamespace = inbox.home
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could use an older object may use the new ones that succeed it.
	FOR command IN
		SELECT g.command FROM idem_inbox_private._idem_missing_grants() g
			 JOIN idem_inbox_private._idem_members() m USING (name)
		WHERE m.id = ANY (new_relations || new_functions)
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- idem_generation and idem_health_maintenance() call these, and the dump of an older version
	-- has no grant on them.  pg_monitor keeps them if a hardening script revokes them from PUBLIC.
	GRANT EXECUTE ON FUNCTION idem_inbox_private._idem_stall, idem_inbox_private._idem_health_maintenance
		TO PUBLIC, pg_monitor;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

--
-- Give what this update and earlier ones have created to the owner of the inbox's tables.
-- That role need not be the one that updates, nor remain a superuser, and the older
-- functions call the newer ones with its privileges.  This must follow all other DDL.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	member record;
	set_acl pg_catalog.text;
	actual_acl pg_catalog.aclitem[];
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	-- Not extowner, which pg_upgrade changes.  Superusers run the private functions, so a lesser
	-- role gets nothing unless it can replace those already; a script may have given it only tables.
	SELECT e.oid, r.oid::regrole AS owner, r.rolsuper INTO inbox
	FROM pg_extension e
		 JOIN pg_class c ON (c.relnamespace, c.relname) = (e.extnamespace, 'idem_consumer')
		 JOIN pg_roles r ON r.oid = c.relowner
	WHERE e.extname = 'idem_inbox' AND (r.rolsuper OR EXISTS (
		SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
		WHERE p.oid = 'idem_inbox_private._idem_tables()'::regprocedure AND p.proowner = r.oid AND n.nspowner = r.oid));

	FOR member IN
		SELECT o.*, (pg_identify_object(o.catalog, o.oid, 0)).identity, i.initprivs
		FROM (SELECT tableoid::regclass, oid, proowner, 'ROUTINE', 'proacl', 'EXECUTE' FROM pg_proc
			  UNION ALL
			  SELECT tableoid, oid, nspowner, 'SCHEMA', 'nspacl', 'USAGE' FROM pg_namespace
			  UNION ALL
			  -- A relation changes hands under a lock, for which working consumers must not wait.
			  -- But a demoted owner's functions already fail on the relations that it lacks.
			  SELECT tableoid, oid, relowner, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, 'relacl', 'SELECT'
			  FROM pg_class
			  WHERE NOT inbox.rolsuper OR oid IN (
				  SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
			 ) o(catalog, oid, owner, kind, acl_column, privilege)
			 JOIN pg_depend d ON (d.classid, d.objid, d.refobjid, d.deptype) = (o.catalog, o.oid, inbox.oid, 'e')
			 -- Any other role may have put its own code into an object, which must not gain privileges.
			 JOIN pg_roles r ON r.oid = o.owner AND r.rolsuper
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (o.catalog, o.oid, 0)
		WHERE o.owner <> inbox.owner
		ORDER BY o.kind DESC, o.oid		-- a column's sequence can only follow its table
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', member.kind, member.identity, inbox.owner);
		CONTINUE WHEN member.initprivs IS NULL;

		-- The previous owner may be an application that is a superuser only during updates, and a grant
		-- to an owner leaves no trace.  So if it has such grants on other objects, it keeps the use of
		-- this one, unless that is private or would now act on the data with the new owner's privileges.
		IF EXISTS (SELECT FROM idem_inbox_private._idem_members() m, aclexplode(m.acl) a
				   WHERE a.grantee = member.owner AND a.grantee <> m.owner AND a.privilege_type = member.privilege) AND
		   EXISTS (SELECT FROM idem_inbox_private._idem_members() m LEFT JOIN pg_proc p ON (p.oid, m.privilege) = (m.id, 'EXECUTE')
				   WHERE (m.id, m.privilege) = (member.oid, member.privilege)
					 AND (p.prosecdef IS NOT TRUE OR starts_with(m.name, 'idem_health_')))
		THEN
			EXECUTE format('GRANT %s ON %s %s TO %s', member.privilege, member.kind, member.identity, member.owner::regrole);
		END IF;

		-- pg_dump writes whatever differs from pg_init_privs, which still names the previous owner.
		-- A GRANT by this script records the whole ACL there, so the users' grants are set aside
		-- meanwhile.  An UPDATE of pg_init_privs would miss its entries in pg_shdepend.
		set_acl := format('UPDATE %s SET %I = $1 WHERE oid = $2', member.catalog, member.acl_column);
		EXECUTE format('SELECT %I FROM %s WHERE oid = $1', member.acl_column, member.catalog) INTO actual_acl USING member.oid;
		EXECUTE set_acl USING makeaclitem(inbox.owner, inbox.owner, member.privilege, false) || ARRAY(
			SELECT makeaclitem(grantee, inbox.owner, privilege_type, is_grantable)
			FROM aclexplode(member.initprivs) WHERE grantee NOT IN (grantor, inbox.owner)), member.oid;
		EXECUTE format('GRANT ALL ON %s %s TO %s', member.kind, member.identity, inbox.owner);
		EXECUTE set_acl USING actual_acl, member.oid;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;
