-- Saves what an inbox knows to a file, which idem_inbox_carry_over.sql applies to a restored backup.
-- See "Going back to an older backup" in docs/operations/backup.md.
--
--     psql -X -d OLD_DATABASE -v file=old-inbox-$(date -u +%Y%m%d-%H%M%S).tsv -f idem_inbox_save.sql
--
-- Stop the consumers and relays first, or the file misses their last effects.  This refuses to replace an
-- earlier file, which may be the only record of those effects.  That check needs a POSIX shell.
-- Add -v schema=NAME if the database has several inboxes.
--
-- This needs an operator, and version 1.9 or later of either edition.  It also runs on a standby that has
-- caught up, so it can create nothing, and for any operator, so it calls no function that checks a consumer's owner.

\set ON_ERROR_STOP on
\set QUIET on
\set SHOW_CONTEXT never
\if :{?file} \else \set file '' \endif
\if :{?schema} \else \set schema '' \endif

-- psql cannot test for a file by itself.  It expands ~/ in a file's name, and the shell's quotes prevent that.
\set is_taken `name=:'file'; case $name in '~/'*) name=$HOME${name#?};; esac; test -s "$name" && echo yes`

BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY;
SET LOCAL search_path = pg_catalog;
SET LOCAL statement_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL jit = off;
SELECT set_config('idem_restore.file', :'file', true), set_config('idem_restore.schema', :'schema', true),
	   set_config('idem_restore.is_taken', :'is_taken', true) \gset ignored_

DO $$
DECLARE
	schemas name[] := ARRAY(
		SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE relname = 'idem_resolution' AND relkind = 'r' AND attname = 'entry'		-- since 1.9
		  AND current_setting('idem_restore.schema') IN ('', nspname) ORDER BY 1);
BEGIN
	IF current_setting('idem_restore.file') = '' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'no file is named', HINT = 'Add -v file=FILE, with a name that no earlier save has.';
	ELSIF current_setting('idem_restore.is_taken') = 'yes' THEN
		RAISE duplicate_file USING MESSAGE = format('file "%s" already exists', current_setting('idem_restore.file')),
			DETAIL = 'It may be the only record of what has happened since the backup.',
			HINT = 'If the old database has been saved to it, use it as it is. Otherwise choose another name.';
	ELSIF cardinality(schemas) = 0 THEN
		RAISE undefined_object USING
			MESSAGE = format('found no inbox of version 1.9 or later in database "%s"', current_database()),
			HINT = 'Check the names of the database and the schema, or update the inbox.';
	ELSIF cardinality(schemas) > 1 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the database has several inboxes',
			DETAIL = format('Their schemas are %s.', array_to_string(schemas, ', ')),
			HINT = 'Add -v schema=NAME, and save each inbox to a file of its own.';
	END IF;
	IF NOT has_schema_privilege(schemas[1], 'USAGE') OR EXISTS (
		SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE nspname = schemas[1] AND NOT has_table_privilege(c.oid, 'SELECT') AND relname IN (
			'idem_inbox', 'idem_consumer', 'idem_letter', 'idem_outbox', 'idem_quarantine', 'idem_resolution'))
	THEN
		RAISE insufficient_privilege USING MESSAGE = format('role "%s" is not an operator of the inbox', current_user),
			HINT = 'Connect as a role that has the grants of idem_grant(role, ''operator'').';
	END IF;
	PERFORM set_config('search_path', quote_ident(schemas[1]), true);
END $$;

-- SQL_ASCII cannot be converted.
SELECT CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END AS file_encoding,
	   current_database() AS database \gset

-- A row has a kind, a consumer, an id, details, and a parked message's body, headers and payload.
COPY (
	WITH two_phase AS MATERIALIZED (
		-- An abandoned attempt has had no effect, so it must not keep the effect from being performed.
		-- If an earlier restore has carried an attempt over, its fingerprint says when it really began.
		SELECT consumer, message_id::text, state, received_at, lease_until,
			   substring(encode(fingerprint, 'escape') FROM '^began (.*)') AS carried_start,
			   starts_with(message_id::text, 'effect:') AS is_effect
		FROM idem_inbox
		WHERE (attempt IS NOT NULL OR starts_with(message_id::text, 'effect:'))
		  AND state <> 'abandoned' AND NOT dead_letter
	), unsent AS (
		SELECT name AS consumer, message_id::text, destination,
			   'effect:' || coalesce(headers #>> '{$idem_send,idempotency_key}', id::text) AS record_id
		FROM idem_outbox JOIN idem_consumer USING (consumer_id)
	), letter AS NOT MATERIALIZED (
		SELECT c.name AS consumer, l.*,
			   l.due_at IS NULL AND (l.leased_until > now()) IS NOT TRUE AND l.kind <> 'position' AS is_parked
		FROM idem_letter l JOIN idem_consumer c USING (consumer_id) WHERE superseded = 0
	), fact (kind, consumer, message_id, detail) AS (
		SELECT CASE WHEN is_effect THEN 'performed' ELSE 'two-phase' END, consumer, message_id,
			   CASE WHEN NOT is_effect THEN jsonb_build_object('state', state) END
		FROM two_phase WHERE state = 'completed' OR NOT is_effect
		UNION ALL
		SELECT 'unknown', r.consumer, r.message_id,
			   jsonb_build_object('began_at', coalesce(r.carried_start::timestamptz, r.received_at),
								  'lease_until', r.lease_until, 'effect', u.destination, 'sent_by', u.message_id)
		FROM two_phase r LEFT JOIN unsent u ON (u.consumer, u.record_id) = (r.consumer, r.message_id)
		WHERE is_effect AND state <> 'completed'
		UNION ALL
		-- The kinds 'effect' and 'unsent'.  A decision on a whole cause names no claim, and a claim
		-- that still has unsent messages must keep them.
		SELECT *, NULL FROM (
			SELECT entry, consumer, message_id::text FROM idem_resolution
			WHERE entry IN ('effect', 'unsent') AND changed AND action <> 'replay'
			  AND message_id::text !~ '^messages: [0-9]+(,|$)'
			EXCEPT SELECT 'unsent', consumer, message_id FROM unsent
		) deleted WHERE consumer IN (SELECT name FROM idem_consumer)
		UNION ALL
		-- A dismissed message is wanted after all if it has been processed since.
		SELECT CASE WHEN settled_as = 'dismissed' AND (r.completed_at > settled_at) IS NOT TRUE
					THEN 'dismissed' ELSE 'wanted' END, l.consumer, l.message_id::text, NULL
		FROM letter l LEFT JOIN idem_inbox r
			ON settled_as = 'dismissed' AND r.consumer = l.consumer AND r.message_id = l.message_id
		UNION ALL
		SELECT 'stored', consumer, message_id::text, NULL FROM letter WHERE settled_at IS NULL AND NOT is_parked
		UNION ALL
		SELECT 'mismatch', name, message_id::text, jsonb_build_object('fingerprint', encode(fingerprint, 'hex'))
		FROM idem_quarantine JOIN idem_consumer USING (consumer_id) WHERE dismissed_at IS NULL
	), entry AS MATERIALIZED (
		SELECT *, NULL::bytea AS body, NULL::jsonb AS headers, NULL::jsonb AS payload FROM fact
		UNION ALL
		SELECT 'parked', consumer, message_id::text,
			   jsonb_build_object('kind', kind, 'reason', reason, 'fingerprint', encode(fingerprint, 'hex'),
								  'corrected', corrected, 'key', key, 'place', place),
			   body, headers, payload
		FROM letter WHERE settled_at IS NULL AND is_parked
	)
	SELECT * FROM entry
	UNION ALL
	-- The count exposes a file that was cut short.  A backup keeps the times when the consumers were registered.
	SELECT 'end', NULL, NULL,
		   jsonb_build_object('entries', count(*), 'saved_at', now(),
							  'database', current_database(), 'host', :'HOST', 'port', :'PORT',
							  'registered_at', (SELECT jsonb_agg(DISTINCT created_at) FROM idem_consumer)), NULL, NULL, NULL
	FROM entry
) TO STDOUT (ENCODING :'file_encoding') \g :file

\set rows :ROW_COUNT
COMMIT;
\echo Saved the inbox of database :database (host :HOST, port :PORT) to :file (:rows lines).
