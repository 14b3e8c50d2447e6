-- Tells a restored inbox what has happened since its backup, in one transaction.  It can be repeated
-- until the consumers start.  See "Going back to an older backup" in docs/operations/backup.md.
--
--     psql -X -d RESTORED_DATABASE -v file=old-inbox-20300131-140500.tsv -f idem_inbox_carry_over.sql
--
--     -v file=FILE            what idem_inbox_save.sql has saved first since the consumers stopped
--     -v provider_keys=FILE   idempotency keys of effects that have happened, one on each line
--     -v consumer=NAME        the consumer or sender that performed those effects
--     -v own_records=FILE     operators' decisions, in the columns kind, consumer and id
--     -v schema=NAME          the inbox, if the database has several
--
-- This needs a role that is an operator and a consumer, and version 1.9 or later of either edition.
-- It changes the inbox only through the public functions.
--
-- provider_keys may be a list, a log or a spreadsheet's table, with one UUID on each line.  No other text on
-- a line is read, so delete the rows of failed calls.  An effect that is not in the file stays as it is.
--
-- own_records is a table in CSV and UTF-8, which may be given together with the other files.  In a
-- spreadsheet, format the ids as text, so that they keep their leading zeros.
--
--     kind,consumer,id
--     unsent,orders,order-17
--     effect,orders,effect:91b0c6de-3a52-07f4-c81d-5e6a2f90b7c3
--     dismissed,orders,order-18
--
--   unsent      An operator has deleted messages that this incoming message's handler had sent.  The script
--               deletes all of its unsent messages that the backup has.
--   effect      An operator has deleted this effect's message, which needs a row "unsent" too, or has canceled
--               the effect with "done".  Also use this kind for a performed effect whose key is not a UUID.
--   dismissed   An operator has dismissed this stored message for good.
--   wanted      An operator has undone its dismissal.  The script also reopens the messages that were
--               dismissed together with this one, unless you list those as "dismissed".  If a message was
--               dismissed and then reopened, list it only as "wanted", because "dismissed" always wins.
--
-- If you do not know a deleted effect's key, list its incoming message as "unsent".  If the script then reports
-- "will send again", list the message as "dismissed" too, or the effect will be performed.
--
-- Without the saved file, the script cannot know what was parked after the backup.  To keep such a message
-- waiting, run this as the consumer's role.  It returns "duplicate" if the inbox has the message as processed.
--
--     SELECT inbox.idem_defer('order-19', 'orders', convert_to('its body', 'UTF8'), reason => 'must wait', code => '22000');

\set ON_ERROR_STOP on
\set QUIET on
\set SHOW_CONTEXT never
\pset pager off
\if :{?file} \else \set file '' \endif
\if :{?provider_keys} \else \set provider_keys '' \endif
\if :{?consumer} \else \set consumer '' \endif
\if :{?own_records} \else \set own_records '' \endif
\if :{?schema} \else \set schema '' \endif

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL search_path = pg_catalog;
SET LOCAL standard_conforming_strings = on;
SET LOCAL statement_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL jit = off;
SET LOCAL client_min_messages = warning;

---- Checking the arguments and the role

SELECT set_config('idem_restore.schema', :'schema', true),
	   set_config('idem_restore.consumer', :'consumer', true),
	   set_config('idem_restore.has_keys', (:'provider_keys' <> '')::text, true),
	   set_config('idem_restore.files', concat(:'file', :'provider_keys', :'own_records'), true) \gset ignored_
SELECT :'file' <> '' AS has_file, :'provider_keys' <> '' AS has_keys, :'own_records' <> '' AS has_records \gset

DO $$
DECLARE
	schemas name[] := ARRAY(
		SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE relname = 'idem_resolution' AND relkind = 'r' AND attname = 'entry'		-- since 1.9
		  AND current_setting('idem_restore.schema') IN ('', nspname) ORDER BY 1);
	missing text;
	grantees text;
BEGIN
	IF current_setting('idem_restore.files') = '' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'no file is named',
			HINT = 'Add -v file=FILE, -v provider_keys=FILE or -v own_records=FILE.';
	ELSIF current_setting('idem_restore.has_keys')::bool <> (current_setting('idem_restore.consumer') <> '') THEN
		RAISE invalid_parameter_value USING MESSAGE = 'provider_keys and consumer must be given together',
			HINT = 'Name the file with -v provider_keys=FILE, and who performed its effects with -v consumer=NAME.';
	ELSIF cardinality(schemas) = 0 THEN
		RAISE undefined_object USING
			MESSAGE = format('found no inbox of version 1.9 or later in database "%s"', current_database()),
			HINT = 'Check the names of the database and the schema, or update the inbox.';
	ELSIF cardinality(schemas) > 1 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the database has several inboxes',
			DETAIL = format('Their schemas are %s.', array_to_string(schemas, ', ')),
			HINT = 'Add -v schema=NAME.';
	END IF;

	-- The role may be unable to read the inbox, so the hint's roles come from the catalog.  They are NULL
	-- if a function is granted to nobody, as after a restore without privileges.
	SELECT string_agg(DISTINCT kind, ' and ')
			   FILTER (WHERE NOT (has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE'))),
		   CASE WHEN bool_and(rolname IS NOT NULL) THEN string_agg(DISTINCT quote_ident(rolname), ', ') END
	INTO missing, grantees
	FROM (VALUES ('an operator', '{idem_settle, idem_import, idem_undo_dismissal, idem_correct}'::name[]),
				 ('a consumer', '{idem_begin, idem_complete, idem_fail, idem_dead, idem_dead_attempt, idem_set_key}')
		 ) needed(kind, functions)
	JOIN pg_proc p ON proname = ANY (functions) JOIN pg_namespace n ON n.oid = p.pronamespace
	LEFT JOIN pg_roles r ON r.oid IN (SELECT grantee FROM aclexplode(proacl)) AND r.oid <> proowner AND NOT rolsuper
	WHERE nspname = schemas[1];
	IF missing IS NOT NULL THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('role "%s" lacks the privileges of %s', current_user, missing),
			DETAIL = 'Nothing was changed.',
			HINT = coalesce('Connect as a role that is both an operator and a consumer, such as one made by '
							'CREATE ROLE restorer LOGIN IN ROLE ' || grantees || '. Drop that role afterwards.',
							'Repeat your setup or your grants, as the role that installed the inbox.') ||
				   ' If the application has a new role, first see "What needs repair" in docs/operations/troubleshooting.md.';
	END IF;
	PERFORM set_config('search_path', quote_ident(schemas[1]), true);
END $$;

---- Reading the files

-- What the files say.  The kinds are:
--
--   performed   the effect has happened
--   provider    the same, according to the provider
--   effect      an operator has deleted the effect's message
--   unknown     the effect has begun, and nobody knows whether it happened
--   unsent      an operator has deleted messages that were sent under this claim
--   dismissed   an operator has dismissed the stored message
--   wanted      the message is not dismissed, although the backup may say so
--   parked      the message waits for an operator
--   stored, mismatch, two-phase
--               another open stored message, or another two-phase record; these are only listed
CREATE TEMP TABLE fact (
	kind text, consumer text COLLATE "C", message_id text COLLATE "C",
	detail jsonb, body bytea, headers jsonb, payload jsonb) ON COMMIT DROP;
CREATE TEMP TABLE warning (step serial, message text, detail text, hint text) ON COMMIT DROP;
CREATE TEMP TABLE summary (step serial, what text, how_many bigint) ON COMMIT DROP;
CREATE TEMP TABLE question (what text, consumer text COLLATE "C", id text COLLATE "C", note text) ON COMMIT DROP;

-- The lines of a text file, in whatever way a spreadsheet or an editor has saved it.  If the file is
-- neither UTF-8 nor UTF-16, each byte outside ASCII becomes chr(26), since its meaning is unknown.
CREATE FUNCTION pg_temp.read_lines(file text, upload oid) RETURNS TABLE (line text, number bigint)
LANGUAGE plpgsql AS $$
DECLARE
	bytes bytea := lo_get(upload);
	content text;
BEGIN
	PERFORM lo_unlink(upload);
	IF substr(bytes, 1, 2) IN ('\xfffe', '\xfeff') THEN
		content := unistr(regexp_replace(encode(substr(bytes, 3), 'hex'), '(..)(..)',
			CASE substr(bytes, 1, 2) WHEN '\xfffe' THEN '\\\2\1' ELSE '\\\1\2' END, 'g'));
	ELSIF position('\x00'::bytea IN bytes) > 0 THEN
		RAISE bad_copy_file_format USING MESSAGE = format('"%s" is not a text file', file),
			HINT = 'Save it as CSV in UTF-8.';
	ELSE
		BEGIN
			content := convert_from(substr(bytes, CASE substr(bytes, 1, 3) WHEN '\xefbbbf' THEN 4 ELSE 1 END), 'UTF8');
		EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
			content := replace(encode(bytes, 'escape'), '\\', '\134');
			content := replace(regexp_replace(content, '\\[23][0-7][0-7]', chr(26), 'g'), '\134', '\');
		END;
	END IF;
	RETURN QUERY SELECT * FROM string_to_table(translate(replace(content, E'\r\n', E'\n'), E'\r', E'\n'), E'\n')
		WITH ORDINALITY;
END $$;

-- The UUIDs on each line of a provider's log, apart from those that lack their hyphens.  The pattern is
-- the same in the console, idem_inbox_carry_over.sql and idem_inbox_settle.sql.
--
-- A key is ASCII, so without the zero bytes it looks the same in UTF-8, UTF-16 and a mixture of both.  A long
-- run of zero bytes is a gap, where a crash has lost part of the file.  What follows it counts as another line.
CREATE FUNCTION pg_temp.read_log(file text, upload oid)
RETURNS TABLE (number bigint, line text, follows_gap bool, uuids text[], unhyphenated text[]) LANGUAGE plpgsql AS $$
DECLARE
	pattern CONSTANT text :=
		'[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?:^|[^0-9a-f]|\\u00..|%..)[0-9a-f]{32}(?![0-9a-f])';
	bytes bytea := lo_get(upload);
	content text;
BEGIN
	PERFORM lo_unlink(upload);
	IF substr(bytes, 1, 4) IN ('\x504b0304', '\xd0cf11e0') OR substr(bytes, 1, 2) = '\x1f8b' THEN
		RAISE bad_copy_file_format USING MESSAGE = format('"%s" is not a text file', file),
			HINT = 'Unpack it, or save the spreadsheet as CSV.';
	END IF;
	content := translate(replace(encode(bytes, 'escape'), '\\', '\134'), E'\f', ' ');
	content := replace(regexp_replace(content, '(?:\\000){4,}', E'\f', 'g'), '\000', '');
	content := replace(regexp_replace(content, '\\[23][0-7][0-7]', '?', 'g'), '\134', '\');
	content := translate(replace(content, E'\r\n', E'\n'), E'\r', E'\n');
	RETURN QUERY
		SELECT whole.number, part.line, part.number > 1, coalesce(matched.uuids, '{}'), coalesce(matched.others, '{}')
		FROM string_to_table(content, E'\n') WITH ORDINALITY whole(line, number),
			 string_to_table(whole.line, E'\f') WITH ORDINALITY part(line, number),
			 LATERAL (SELECT array_agg(DISTINCT key) FILTER (WHERE length(m[1]) = 36) AS uuids,
							 array_agg(DISTINCT key) FILTER (WHERE length(m[1]) <> 36) AS others
					  FROM regexp_matches(lower(part.line COLLATE "C"), pattern, 'g') m,
						   CAST(right(replace(m[1], '-', ''), 32)::uuid AS text) key) matched;
END $$;

-- Takes the one UUID on each line.  That needs no knowledge of the provider's columns, and also finds
-- the key in a Message-ID such as <91b0c6de-3a52-07f4-c81d-5e6a2f90b7c3@example.com>.  Any 32 digits
-- can be the key without its hyphens, so they count too.  A checksum's record stops no effect, and expires.
CREATE PROCEDURE pg_temp.read_keys(file text, upload oid, performer text) LANGUAGE plpgsql AS $$
DECLARE
	most_listed CONSTANT int := 10;		-- most lines of a mail server's log have no key
	entry record;
	found_keys bigint := 0;
	keyless bigint := 0;
BEGIN
	FOR entry IN
		SELECT line, number, uuids, ARRAY(SELECT DISTINCT unnest(uuids || unhyphenated)) AS keys
		FROM pg_temp.read_log(file, upload)
	LOOP
		IF cardinality(entry.uuids) > 1 THEN
			RAISE bad_copy_file_format USING MESSAGE = format('line %s of "%s" has several UUIDs', entry.number, file),
				DETAIL = format('Any of %s could be the idempotency key.', array_to_string(entry.uuids, ', ')),
				HINT = 'Delete the other columns, and put each idempotency key on a line of its own.';
		ELSIF entry.keys <> '{}' THEN
			INSERT INTO fact SELECT 'provider', performer, 'effect:' || unnest(entry.keys);
			found_keys := found_keys + cardinality(entry.keys);
		ELSIF entry.line ~ '[0-9]' THEN
			-- Unlike a heading, this may be a damaged key.
			keyless := keyless + 1;
			INSERT INTO question SELECT 'line without a key', performer, 'line ' || entry.number, left(entry.line, 60)
			WHERE keyless <= most_listed;
		END IF;
	END LOOP;
	INSERT INTO question SELECT 'line without a key', performer, 'more lines', keyless - most_listed || ' are not listed'
	WHERE keyless > most_listed;
	IF found_keys = 0 THEN
		RAISE bad_copy_file_format USING MESSAGE = format('"%s" has no idempotency key', file),
			DETAIL = 'An idempotency key looks like 91b0c6de-3a52-07f4-c81d-5e6a2f90b7c3.',
			HINT = 'Give keys of another form in own_records, with the kind "effect".';
	END IF;
	INSERT INTO summary (what, how_many) VALUES ('keys read from the provider''s file', found_keys);
END $$;

-- The cells of a line of CSV, or NULL if it is malformed.  Spaces count only within quotes.
CREATE FUNCTION pg_temp.split_cells(line text, separator text) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
	cell CONSTANT text := format('(?: *"((?:[^"]|"")*)" *|((?! *")[^%1$s]*))[%1$s]', separator);
BEGIN
	IF line || separator !~ ('^(?:' || cell || ')*$') THEN
		RETURN NULL;
	END IF;
	RETURN ARRAY(SELECT coalesce(replace(m[1], '""', '"'), btrim(m[2], E' \t'))
				 FROM regexp_matches(line || separator, cell, 'g') m);
END $$;

CREATE PROCEDURE pg_temp.read_records(file text, upload oid) LANGUAGE plpgsql AS $$
DECLARE
	kinds CONSTANT text[] := '{unsent, effect, dismissed, wanted}';
	entry record;
	separator text;
	cells text[];
	headings text[];
	columns int[];		-- where the kind, the consumer and the id are
	kind text;
	consumer text;
	id text;
	problem text;
	found_records bigint := 0;
BEGIN
	FOR entry IN SELECT * FROM pg_temp.read_lines(file, upload) WHERE line !~ '^[\s,;|"]*$' LOOP
		IF columns IS NULL THEN
			separator := coalesce(substring(entry.line FROM '[\t,;|]'), ',');
			headings := pg_temp.split_cells(lower(entry.line), separator);
			IF headings @> '{kind, consumer, id}' THEN
				columns := ARRAY[array_position(headings, 'kind'), array_position(headings, 'consumer'),
								 array_position(headings, 'id')];
				CONTINUE;
			END IF;
			-- A title has fewer cells than a decision.
			CONTINUE WHEN cardinality(array_remove(headings, '')) < 3 AND NOT headings && kinds;
			headings := NULL;
			columns := '{1, 2, 3}';
		END IF;

		cells := pg_temp.split_cells(entry.line, separator);
		kind := lower(cells[columns[1]]);
		consumer := cells[columns[2]];
		id := cells[columns[3]];
		IF kind = 'effect' AND id ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
			id := 'effect:' || lower(id);
		END IF;
		problem := CASE
			WHEN cells IS NULL THEN 'Its double quotes do not match, or a cell has a line break.'
			WHEN (kind = ANY (kinds)) IS NOT TRUE THEN 'Its kind is not unsent, effect, dismissed or wanted.'
			WHEN (consumer <> '' AND id <> '') IS NOT TRUE THEN 'It lacks the consumer or the id.'
			WHEN array_to_string(cells[coalesce(cardinality(headings), 3) + 1:], '') <> ''
				THEN 'It has too many columns. Put an id in double quotes if it contains the separator.'
			WHEN strpos(consumer || id, chr(26)) > 0 THEN 'It has a character that is not in UTF-8.'
			WHEN id ~ '^[0-9]([.,][0-9]+)?E[+][0-9]+$'
				THEN 'A spreadsheet has rounded its id. Format that column as text, and enter the id again.'
			WHEN kind = 'effect' AND NOT starts_with(id, 'effect:')
				THEN 'The id of an effect is "effect:" followed by its idempotency key.' END;
		IF problem IS NOT NULL THEN
			RAISE bad_copy_file_format USING
				MESSAGE = format('cannot use line %s of "%s": %s', entry.number, file, left(entry.line, 200)),
				DETAIL = problem, HINT = 'Save the file as CSV in UTF-8, with the headings kind, consumer and id.';
		END IF;
		INSERT INTO fact VALUES (kind, consumer, id, '{"own": true}');
		found_records := found_records + 1;
	END LOOP;
	IF found_records = 0 THEN
		RAISE bad_copy_file_format USING MESSAGE = format('"%s" has no decision', file),
			HINT = 'Save the file as CSV in UTF-8, with the headings kind, consumer and id.';
	END IF;
	INSERT INTO summary (what, how_many) VALUES ('decisions read from your own records', found_records);
END $$;

\if :has_file
	-- psql substitutes no variable within \copy, but a variable can hold the whole command.
	SELECT format('\copy fact FROM ''%s'' (ENCODING %L)', replace(:'file', '''', ''''''),
				  CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END) AS copy_file \gset
	:copy_file
	DO $$
	BEGIN
		IF ARRAY(SELECT (detail ->> 'entries')::bigint + 1 FROM fact WHERE kind = 'end') <>
		   ARRAY(SELECT count(*) FROM fact) THEN
			RAISE bad_copy_file_format USING MESSAGE = 'the old inbox''s file is incomplete or has been edited',
				HINT = 'Save the old database again, to a new file. Give your own decisions with -v own_records=FILE.';
		END IF;
	END $$;
	INSERT INTO summary (what, how_many) SELECT 'lines read from the old inbox''s file', count(*) FROM fact;

	-- The script of version 1.10 saved only the time.
	SELECT format('From: %s, saved at %s',
				  coalesce('database ' || (detail ->> 'database') || ' (host ' || (detail ->> 'host') ||
						   ', port ' || (detail ->> 'port') || ')', 'a database that the file does not name'),
				  date_trunc('second', (detail ->> 'saved_at')::timestamptz)) AS origin
	FROM fact WHERE kind = 'end' \gset

	-- A data-only restore brings these times along too.  Version 1.10 did not save them.
	INSERT INTO warning (message, detail, hint)
	SELECT format('database "%s" is not a backup of the saved inbox, or is older than all of its consumers', current_database()),
		   'None of its consumers was registered at the same time as one in the saved inbox.',
		   'Check the lines "From" and "To". If either is wrong, start no consumer until you have run this script '
		   'on the restored database, with the old database''s file.'
	FROM fact WHERE kind = 'end' AND jsonb_typeof(detail -> 'registered_at') = 'array' AND NOT EXISTS (
		SELECT FROM jsonb_array_elements_text(nullif(detail -> 'registered_at', 'null')) saved
		JOIN idem_consumer ON created_at = saved::timestamptz);

	-- A repeated run must not undo what an operator has decided here since the first.
	ANALYZE fact;
	DELETE FROM fact f USING idem_resolution r
	WHERE f.kind IN ('unknown', 'parked', 'wanted') AND (r.consumer, r.message_id::text) = (f.consumer, f.message_id)
	  AND r.changed AND r.action IN ('redo', 'abandon', 'replay', 'forget', 'dismiss')
	  AND r.resolved_at > (SELECT (detail ->> 'saved_at')::timestamptz FROM fact WHERE kind = 'end');
	DELETE FROM fact WHERE kind = 'end';
\endif
-- \lo_import is psql's only way to send a file's bytes without a shell.  read_lines() removes the object.
\if :has_keys
	\lo_import :provider_keys
	CALL pg_temp.read_keys(:'provider_keys', :LASTOID, :'consumer');
\endif
\if :has_records
	\lo_import :own_records
	CALL pg_temp.read_records(:'own_records', :LASTOID);
\endif
DROP ROUTINE pg_temp.read_keys, pg_temp.read_records, pg_temp.read_log, pg_temp.read_lines, pg_temp.split_cells;
ANALYZE fact;

---- Checking the consumers

DO $$
DECLARE
	named record;
	unregistered text[];
	forbidden text[];
BEGIN
	FOR named IN
		SELECT consumer, owner FROM (SELECT DISTINCT consumer FROM fact) f
		LEFT JOIN idem_consumer c ON c.name = f.consumer ORDER BY consumer
	LOOP
		IF named.owner IS NULL THEN
			unregistered := unregistered || format('"%s"', named.consumer);
			CONTINUE;
		END IF;
		-- The editions have different rules for the inbox's owner, so this asks.
		BEGIN
			PERFORM idem_seen(text 'any', named.consumer);
		EXCEPTION WHEN insufficient_privilege THEN
			forbidden := forbidden || format('"%s" (role %I)', named.consumer, named.owner);
		END;
	END LOOP;

	IF forbidden IS NOT NULL THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('role "%s" may not act for these consumers: %s', current_user, array_to_string(forbidden, ', ')),
			DETAIL = 'Nothing was changed.', HINT = 'Connect as a member of the roles that own them.';
	ELSIF unregistered IS NOT NULL THEN
		RAISE undefined_object USING
			MESSAGE = format('these consumers are not registered: %s', array_to_string(unregistered, ', ')),
			DETAIL = 'Nothing was changed.',
			HINT = 'Check their spelling. Register those that are newer than the backup with idem_register(name, owner => role).';
	END IF;
END $$;

---- Checking that the files belong here

CREATE TEMP VIEW letter AS
SELECT name AS consumer, message_id::text, settled_at, settled_as, due_at IS NULL AND leased_until IS NULL AS is_parked,
	   CASE WHEN kind = 'message' AND settled_at IS NULL THEN body END AS open_body
FROM idem_letter JOIN idem_consumer USING (consumer_id) WHERE superseded = 0;

-- A stored message's record stops a copy as a completed one does.
CREATE FUNCTION pg_temp.is_closed(state text) RETURNS bool LANGUAGE sql RETURN (state IN ('completed', 'stored')) IS TRUE;

-- The summary cannot tell, because it also counts what the other files change.  Nor is it zero for this
-- inbox's own file, since an old decision can get a record that it lacked.
\if :has_file
	INSERT INTO warning (message, detail, hint)
	SELECT 'the saved file has carried nothing over',
		   'This is a repeated run, or the wrong database or file, unless no effect or decision followed the backup.',
		   'Check the lines "From" and "To". Use the earliest save of the old database since the consumers stopped, '
		   'and connect to the restored database.'
	WHERE NOT EXISTS (
		SELECT FROM fact f LEFT JOIN letter l USING (consumer, message_id)
		LEFT JOIN LATERAL idem_status(message_id, consumer) s ON true
		WHERE f.detail IS DISTINCT FROM '{"own": true}' AND CASE f.kind
			WHEN 'performed' THEN NOT pg_temp.is_closed(s.state)
			WHEN 'effect' THEN NOT pg_temp.is_closed(s.state) AND (consumer, message_id) NOT IN (
				SELECT consumer, message_id::text FROM idem_resolution WHERE entry = 'effect')
			WHEN 'unknown' THEN s.state IS NULL OR s.state = 'abandoned'
				OR NOT pg_temp.is_closed(s.state) AND (f.detail ->> 'lease_until')::timestamptz > s.lease_until
			WHEN 'unsent' THEN (consumer, message_id) IN (
				SELECT name, message_id::text FROM idem_outbox JOIN idem_consumer USING (consumer_id))
			WHEN 'dismissed' THEN CASE WHEN l.consumer IS NULL THEN s.state IS NULL ELSE l.settled_at IS NULL END
			WHEN 'wanted' THEN l.settled_as = 'dismissed' AND (s.completed_at > l.settled_at) IS NOT TRUE
			WHEN 'parked' THEN CASE WHEN l.consumer IS NULL THEN NOT pg_temp.is_closed(s.state)
									ELSE l.settled_at IS NULL AND NOT l.is_parked END END);
\endif

-- A record that only a provider's file has made proves nothing, or a repeated slip would pass.
\if :has_keys
	WITH effect (consumer, message_id) AS (
		SELECT consumer, message_id::text FROM idem_inbox
		WHERE starts_with(message_id::text, 'effect:') AND fingerprint IS DISTINCT FROM 'from a log'
		UNION ALL
		SELECT name, 'effect:' || key FROM idem_outbox JOIN idem_consumer USING (consumer_id),
			jsonb_extract_path_text(headers, '$idem_send', 'idempotency_key') key WHERE key IS NOT NULL
		UNION ALL
		SELECT consumer, message_id FROM fact WHERE kind IN ('performed', 'effect', 'unknown')
	), compared AS (
		SELECT effect.consumer, count(logged.message_id) > 0 AS is_matched
		FROM effect LEFT JOIN fact logged ON logged.kind = 'provider' AND logged.message_id = effect.message_id
		GROUP BY 1
	)
	INSERT INTO warning (message, detail, hint)
	SELECT format('"%s" matches %s', :'provider_keys',
				  string_agg(format(CASE WHEN is_matched THEN 'effects of consumer "%s"' ELSE 'no effect of consumer "%s"' END,
									consumer), ', and ' ORDER BY is_matched, consumer)),
		   format('Its keys were recorded only for "%s". The consumer may be wrong, or the UUIDs may be the provider''s own ids. '
				  'The file may also begin too late.', :'consumer'),
		   coalesce('A shared log needs one run for each consumer, so also run this script for ' ||
					string_agg(format('"%s"', consumer), ', ' ORDER BY consumer) FILTER (WHERE is_matched) ||
					', unless you already have.',
					'Export your idempotency keys from a day before the backup, and run this script once for each '
					'consumer that they belong to.')
	FROM compared WHERE is_matched <> (consumer = :'consumer') HAVING count(*) > 0;
\endif

---- Effects

CREATE TEMP TABLE unsent_before ON COMMIT DROP AS SELECT id FROM idem_outbox;

-- idem_import() would be simpler, but its record is not a two-phase one, so idem_forget_many() would
-- forget it.  It would also leave a parked message, which a replay performs once the record has expired.
DO $$
DECLARE
	effect record;
	current record;
	note text;
	performed bigint := 0;
	canceled bigint := 0;
	unknown bigint := 0;
BEGIN
	FOR effect IN
		SELECT consumer, message_id, bool_or(kind IN ('performed', 'provider')) AS has_happened,
			   bool_or(kind = 'effect') AS is_canceled, bool_or(kind = 'message') AS has_message,
			   bool_and(kind = 'provider') AS is_only_logged,
			   min(detail ->> 'began_at') AS began_at, max((detail ->> 'lease_until')::timestamptz) AS lease_until
		FROM (SELECT kind, consumer, message_id, detail FROM fact
			  WHERE kind IN ('performed', 'provider', 'effect', 'unknown')
			  UNION ALL
			  SELECT 'message', name, 'effect:' || coalesce(headers #>> '{$idem_send,idempotency_key}', id::text), NULL
			  FROM idem_outbox JOIN idem_consumer USING (consumer_id)) known
		GROUP BY consumer, message_id HAVING bool_or(kind <> 'message') ORDER BY consumer, message_id
	LOOP
		SELECT state, attempt, lease_until INTO current FROM idem_status(effect.message_id, effect.consumer);
		CONTINUE WHEN pg_temp.is_closed(current.state);
		IF NOT FOUND OR current.state = 'abandoned' THEN
			-- The call may still arrive during the old lease, so was_done must not be asked before its end.
			-- The new record dates from now, but a redo by the provider's log needs the time of the call.  That
			-- goes into the fingerprint, which runners leave empty, a takeover keeps, and a redo clears.
			note := CASE WHEN effect.is_only_logged AND NOT FOUND THEN 'from a log' ELSE 'began ' || effect.began_at END;
			SELECT NULL::text AS state, attempt, effect.lease_until INTO current
			FROM idem_begin(effect.message_id, effect.consumer, convert_to(note, 'UTF8'),
							lease => greatest(effect.lease_until - clock_timestamp(), '0'));
			unknown := unknown + (NOT effect.has_happened AND NOT effect.is_canceled)::int;
		ELSIF effect.lease_until > current.lease_until THEN
			-- It was tried again after the backup, so a log that covers only the backup's attempt proves nothing.
			PERFORM idem_extend(effect.message_id, effect.consumer,
								greatest(effect.lease_until - clock_timestamp(), '0'), current.attempt);
		END IF;
		CONTINUE WHEN NOT effect.has_happened AND NOT effect.is_canceled;

		IF effect.has_message THEN
			PERFORM idem_settle(effect.message_id, effect.consumer, 'attempt ' || current.attempt, 'done');
		ELSE
			PERFORM idem_complete(effect.message_id, effect.consumer, attempt => current.attempt);
		END IF;
		performed := performed + effect.has_happened::int;
		canceled := canceled + (NOT effect.has_happened)::int;
	END LOOP;
	INSERT INTO summary (what, how_many) VALUES ('effects recorded as performed', performed),
		('effects recorded as canceled', canceled), ('effects recorded as unknown', unknown);
END $$;

SELECT count(idem_settle(message_id, consumer, 'unsent', 'discard'))
FROM (SELECT consumer, message_id FROM fact WHERE kind = 'unsent'
	  INTERSECT SELECT name, message_id::text FROM idem_outbox JOIN idem_consumer USING (consumer_id)
	  ORDER BY 1, 2) claims \gset ignored_

-- Recording an effect as performed or canceled has deleted its message too.
INSERT INTO summary (what, how_many)
SELECT 'unsent messages deleted', count(*) FROM (TABLE unsent_before EXCEPT SELECT id FROM idem_outbox) deleted;

---- Stored messages

-- The action 'restore' would park the messages that had only waited for their key.  This reopens all
-- that were dismissed together, so the last step dismisses again those that should stay so.
INSERT INTO summary (what, how_many)
SELECT 'dismissed messages reopened', coalesce(sum(idem_undo_dismissal(consumer, settled_at)), 0)
FROM (SELECT DISTINCT consumer, settled_at FROM letter JOIN (
		  SELECT consumer, message_id FROM fact WHERE kind = 'wanted'
		  EXCEPT SELECT consumer, message_id FROM fact WHERE kind = 'dismissed') wanted USING (consumer, message_id)
	  WHERE settled_as = 'dismissed' ORDER BY 1, 2) dismissals;

DO $$
DECLARE
	message record;
	current record;
	reason text;
	is_parked bool;
	parked bigint := 0;
BEGIN
	FOR message IN
		SELECT f.*, l.open_body <> f.body AS has_other_body FROM fact f LEFT JOIN letter l USING (consumer, message_id)
		WHERE kind = 'parked' AND (l.is_parked AND l.settled_at IS NULL) IS NOT TRUE
		ORDER BY (detail ->> 'place')::bigint, consumer, message_id
	LOOP
		reason := message.detail ->> 'reason';
		IF message.detail ->> 'kind' = 'attempt' THEN
			-- It must stay a two-phase record, or a replay could repeat its side effect.
			PERFORM idem_begin(message.message_id, message.consumer);
		END IF;
		SELECT attempt, state IN ('in_progress', 'needs_reconciliation') AS is_unfinished INTO current
		FROM idem_status(message.message_id, message.consumer);

		IF current.is_unfinished THEN
			is_parked := idem_dead_attempt(message.message_id, message.consumer, current.attempt, reason, message.payload);
		ELSIF message.body IS NULL THEN
			BEGIN
				is_parked := idem_dead(message.message_id, message.consumer, reason, message.payload);
			EXCEPTION WHEN object_not_in_prerequisite_state THEN
				-- The backup has an earlier message with this id and a fingerprint, so this one becomes a mismatch.
				is_parked := idem_fail(message.message_id, message.consumer, reason,
									   convert_to(message.payload::text, 'UTF8'), NULL,
									   idem_fingerprint(message.payload), retry => false);
			END;
		ELSIF message.has_other_body THEN
			-- It was corrected after the backup, and idem_fail() would keep that body only as a mismatch.
			PERFORM idem_correct(message.message_id, message.consumer, message.body, message.headers);
			is_parked := idem_fail(message.message_id, message.consumer, reason, NULL, retry => false);
		ELSE
			is_parked := idem_fail(message.message_id, message.consumer, reason, message.body, message.headers,
								   decode(message.detail ->> 'fingerprint', 'hex'), retry => false);
			-- The broker's copy lacks the correction, and a replay must not let that copy in.
			IF is_parked AND message.detail @> '{"corrected": true}' THEN
				PERFORM idem_correct(message.message_id, message.consumer, message.body, message.headers);
			END IF;
		END IF;
		IF is_parked AND message.detail ->> 'key' IS NOT NULL THEN
			PERFORM idem_set_key(message.message_id, message.consumer, message.detail ->> 'key');
		END IF;
		parked := parked + is_parked::int;
	END LOOP;
	INSERT INTO summary (what, how_many) VALUES ('messages parked again', parked);
END $$;

-- A message that the backup lacks gets a record, so that a resent copy is a duplicate.
INSERT INTO summary (what, how_many)
SELECT 'messages dismissed', count(*) FILTER (WHERE
	CASE WHEN is_open THEN idem_settle(message_id, consumer, 'letter', 'dismiss') ELSE idem_import(message_id, consumer) END)
FROM (SELECT DISTINCT consumer, message_id, l.consumer IS NOT NULL AND l.settled_at IS NULL AS is_open
	  FROM fact LEFT JOIN letter l USING (consumer, message_id) WHERE kind = 'dismissed' ORDER BY 1, 2) dismissed;

---- What needs a decision

CREATE TEMP TABLE unknown_outcome ON COMMIT DROP AS
SELECT consumer, a.message_id AS id,
	   concat_ws(', ', 'attempt ' || a.attempt, (detail ->> 'effect') || ' for ' || (detail ->> 'sent_by'),
				 'began ' || date_trunc('second', a.began_at)) AS note
FROM (SELECT consumer, message_id::text, attempt,
			 coalesce(substring(encode(fingerprint, 'escape') FROM '^began (.*)')::timestamptz, received_at) AS began_at
	  FROM idem_inbox
	  WHERE state IN ('in_progress', 'needs_reconciliation') AND starts_with(message_id::text, 'effect:')) a
LEFT JOIN (SELECT DISTINCT ON (consumer, message_id) * FROM fact WHERE kind = 'unknown') f USING (consumer, message_id);

-- A deletion that this inbox has logged was older than the backup, or has just been repeated.
INSERT INTO question
SELECT 'will send again', consumer, message_id,
	   CASE WHEN (consumer, message_id) IN (SELECT consumer, message_id FROM fact WHERE kind = 'unsent' AND detail IS NULL)
			THEN 'nothing to do if its handler sends only effects'
			ELSE 'nothing to do if its handler sends only effects, and your records list the deleted ones' END
FROM (SELECT consumer, message_id FROM fact WHERE kind = 'unsent'
	  EXCEPT SELECT consumer, message_id::text FROM idem_resolution WHERE entry = 'unsent' AND changed AND action <> 'replay') f
LEFT JOIN letter l USING (consumer, message_id) LEFT JOIN LATERAL idem_status(message_id, consumer) s ON true
WHERE s.state IS DISTINCT FROM 'completed' OR l.consumer IS NOT NULL AND l.settled_at IS NULL;

INSERT INTO question
SELECT 'two-phase record', consumer, message_id, (detail ->> 'state') || ' in the old database'
FROM fact LEFT JOIN LATERAL idem_status(message_id, consumer) s ON true
WHERE kind = 'two-phase'
  AND (s.state IS NULL OR s.state = 'abandoned' OR NOT pg_temp.is_closed(s.state) AND detail ->> 'state' = 'completed');

INSERT INTO question
SELECT 'only in the old database', consumer, message_id, 'stored message'
FROM (SELECT consumer, message_id FROM fact WHERE kind IN ('stored', 'parked')
	  EXCEPT SELECT consumer, message_id FROM letter WHERE settled_at IS NULL OR settled_as = 'dismissed') lacking
UNION ALL
SELECT 'only in the old database', consumer, message_id, 'mismatch'
FROM (SELECT consumer, message_id, detail ->> 'fingerprint' FROM fact WHERE kind = 'mismatch'
	  EXCEPT SELECT name, message_id::text, encode(fingerprint, 'hex')
	  FROM idem_quarantine JOIN idem_consumer USING (consumer_id)) lacking;
DROP VIEW letter;
DROP FUNCTION pg_temp.is_closed;

---- The report

-- The lists can be long, so the summary and the warnings come last.
SELECT EXISTS (TABLE question) AS has_questions, EXISTS (TABLE unknown_outcome) AS has_unknown,
	   format('To:   database %s (host %s, port %s)', current_database(), :'HOST', :'PORT') AS target \gset
\if :has_questions
	\echo 'Decide these before you start the consumers:'
	SELECT what AS "needs a decision", consumer, id, note FROM question ORDER BY what = 'line without a key', 1, 2, 3, 4;
	SELECT string_agg(format(E'For "%s":\n%s\n', what, advice), E'\n' ORDER BY what) AS advice FROM (VALUES
		('will send again',
		 E'  The handler will run again, and its messages for the broker will be published, even those that an\n'
		  '  operator had deleted. If they must not go out, add the line dismissed,CONSUMER,ID to a file, repeat\n'
		  '  this script with -v own_records=FILE, and redo the handler''s work in your tables yourself.'),
		('two-phase record',
		 E'  A resent message would repeat this side effect of your own code. To prevent that, call\n'
		  '  idem_import(id, consumer), and redo the work in your tables yourself. If that call returns false,\n'
		  '  the backup has the attempt unfinished, so settle the attempt with "complete".'),
		('only in the old database',
		 E'  Have the message resent. If nobody can, take its body from the old database''s idem_letter, or from\n'
		  '  idem_dead_letters for a mismatch, and publish that body under the same id.'),
		('line without a key',
		 '  The line was ignored. If it should have an idempotency key, correct it and repeat this script.')
		) advised(what, advice) WHERE what IN (SELECT what FROM question) \gset
	\echo :advice
\endif
\if :has_unknown
	\echo 'These effects have an unknown outcome, and can wait until the consumers have started:'
	SELECT consumer, id, note FROM unknown_outcome ORDER BY 1, 2, 3;
	\echo 'Settle such an effect with "done" if the provider''s log has its idempotency key. Use "redo" only if the'
	\echo 'log lacks the key, and is complete from the time in the note until the consumers stopped.\n'
\endif
INSERT INTO summary (what, how_many) VALUES
	('entries that need a decision before the start', (SELECT count(*) FROM question)),
	('unknown outcomes that need a decision later', (SELECT count(*) FROM unknown_outcome));
SELECT what AS summary, how_many AS count FROM summary ORDER BY step;
\if :has_file
	\echo :origin
\endif
\echo :target
DO $$
DECLARE
	doubt warning;
BEGIN
	FOR doubt IN SELECT * FROM warning ORDER BY step LOOP
		RAISE WARNING USING MESSAGE = doubt.message, DETAIL = doubt.detail, HINT = doubt.hint;
	END LOOP;
END $$;
COMMIT;
\echo The changes are committed.
