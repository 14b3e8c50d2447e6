-- Settles many effects with an unknown outcome by the provider's log, in one transaction.
-- See "Settling many by the provider's log" in docs/packages/side-effects.md.
--
--     psql -X -d DATABASE -v provider_keys=provider.log -v consumer=orders -v effect=email -f idem_inbox_settle.sql
--
--     -v provider_keys=FILE   the log of the calls that the provider has accepted
--     -v consumer=NAME        the consumer or sender that made those calls
--     -v effect=NAME          the effect that this provider performs
--     -v log_start=TIME       the period for which the log is complete; without it, nothing is redone
--     -v log_end=TIME
--     -v apply=yes            without this, the script only counts
--     -v schema=NAME          the inbox, if the database has several
--
-- An effect is done if its idempotency key is anywhere in the log.  Otherwise it is redone if the period
-- includes the whole time from its first attempt to the end of its lease.  If a restore has carried the
-- effect over, that is the time from the original attempt to the restore.
--
-- This needs an operator who acts for the consumer, and version 1.9 or later of either edition.

\set ON_ERROR_STOP on
\set QUIET on
\set SHOW_CONTEXT never
\pset pager off
\if :{?provider_keys} \else \set provider_keys '' \endif
\if :{?consumer} \else \set consumer '' \endif
\if :{?effect} \else \set effect '' \endif
\if :{?log_start} \else \set log_start '' \endif
\if :{?log_end} \else \set log_end '' \endif
\if :{?apply} \else \set apply no \endif
\if :{?schema} \else \set schema '' \endif

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL search_path = pg_catalog;
SET LOCAL standard_conforming_strings = on;
SET LOCAL statement_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL jit = off;
SET LOCAL client_min_messages = warning;

---- Checking the arguments and the role

CREATE TEMP TABLE given ON COMMIT DROP AS
SELECT :'provider_keys'::text AS file, :'consumer'::text AS consumer, :'effect'::text AS effect, :'schema'::text AS schema,
	   nullif(:'log_start', '')::timestamptz AS log_start, nullif(:'log_end', '')::timestamptz AS log_end,
	   :'apply'::bool AS apply;

DO $$
DECLARE
	argument given := (SELECT given FROM given);
	schemas name[] := ARRAY(
		SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE relname = 'idem_resolution' AND relkind = 'r' AND attname = 'entry'		-- since 1.9
		  AND argument.schema IN ('', nspname) ORDER BY 1);
BEGIN
	IF '' IN (argument.file, argument.consumer, argument.effect) THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the log, the consumer and the effect must be named',
			HINT = 'Add -v provider_keys=FILE, -v consumer=NAME and -v effect=NAME.';
	ELSIF num_nulls(argument.log_start, argument.log_end) = 1 OR argument.log_start >= argument.log_end THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the period needs a log_start and a later log_end';
	ELSIF argument.log_end > now() THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the period ends in the future',
			HINT = 'Give the time when the log was exported, with its time zone.';
	ELSIF cardinality(schemas) = 0 THEN
		RAISE undefined_object USING
			MESSAGE = format('found no inbox of version 1.9 or later in database "%s"', current_database()),
			HINT = 'Check the names of the database and the schema, or update the inbox.';
	ELSIF cardinality(schemas) > 1 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the database has several inboxes',
			DETAIL = format('Their schemas are %s.', array_to_string(schemas, ', ')),
			HINT = 'Add -v schema=NAME.';
	END IF;
	IF EXISTS (
		SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
		WHERE nspname = schemas[1] AND proname = 'idem_settle'
		  AND NOT (has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE')))
	THEN
		RAISE insufficient_privilege USING MESSAGE = format('role "%s" is not an operator of the inbox', current_user),
			HINT = 'Connect as a role that has the grants of idem_grant(role, ''operator'').';
	END IF;
	PERFORM set_config('search_path', quote_ident(schemas[1]), true);
END $$;

---- Reading the log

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

-- \lo_import is psql's only way to send a file's bytes without a shell.  read_log() removes the object.
\lo_import :provider_keys
CREATE TEMP TABLE log_line ON COMMIT DROP AS
SELECT number, follows_gap, uuids || unhyphenated AS keys FROM pg_temp.read_log(:'provider_keys', :LASTOID);
DROP FUNCTION pg_temp.read_log;
CREATE TEMP TABLE logged ON COMMIT DROP AS SELECT DISTINCT 'effect:' || key AS id FROM log_line, unnest(keys) key;
ANALYZE logged;

DO $$
DECLARE
	argument given := (SELECT given FROM given);
	gaps text := (SELECT string_agg(number::text, ', ' ORDER BY number) FROM log_line WHERE follows_gap);
BEGIN
	-- A record that a restore has made from a provider's file alone may have one of the provider's own ids.
	IF NOT EXISTS (SELECT FROM logged, idem_status(id, argument.consumer) WHERE fingerprint IS DISTINCT FROM 'from a log') THEN
		RAISE no_data_found USING
			MESSAGE = format('"%s" has no idempotency key of consumer "%s"', argument.file, argument.consumer),
			DETAIL = 'Nothing was changed.',
			HINT = 'Check the consumer''s name, and that the file has your keys and not the provider''s own ids. '
				   'If the provider accepted no call in that period, export a log that begins earlier.';
	ELSIF gaps IS NOT NULL THEN
		RAISE WARNING USING MESSAGE = format('"%s" has a gap at line %s', argument.file, gaps),
			DETAIL = 'It has zero bytes there, as after a crash, so accepted calls may be missing.',
			HINT = 'Redo only for a period that has no gap.';
	END IF;
END $$;

---- Settling

CREATE TEMP TABLE outgoing ON COMMIT DROP AS
SELECT 'effect:' || coalesce(headers #>> '{$idem_send,idempotency_key}', id::text) AS id,
	   bool_or(destination = :'effect') AS is_named, min(id::text COLLATE "C") AS first_message
FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = :'consumer' GROUP BY 1;
ANALYZE outgoing;

CREATE TEMP TABLE verdict ON COMMIT DROP AS
SELECT outgoing.id, first_message, s.attempt, began_at, s.lease_until,
	   CASE WHEN logged.id IS NOT NULL THEN 'done'
			WHEN began_at >= log_start AND s.lease_until <= log_end THEN 'redo' END AS action
FROM given CROSS JOIN outgoing LEFT JOIN logged USING (id),
	 idem_status(outgoing.id, given.consumer) s,
	 -- A restore keeps the time of the original attempt in the fingerprint.
	 coalesce(substring(encode(s.fingerprint, 'escape') FROM '^began (.*)')::timestamptz, s.received_at) began_at
WHERE is_named AND s.state = 'needs_reconciliation' AND outgoing.id ~ '^effect:[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$';

-- An effect that a restore has carried over has no outgoing message until its handler runs again.
SELECT count(*) FILTER (WHERE awaits_resend) AS to_resend, count(*) FILTER (WHERE awaits_resend IS NOT TRUE) AS left_out
FROM (SELECT starts_with(encode(s.fingerprint, 'escape'), 'began ') AND outgoing.id IS NULL AS awaits_resend
	  FROM (SELECT message_id::text AS id FROM idem_attention
			WHERE consumer = :'consumer' AND reason = 'lease ran out' AND starts_with(message_id::text, 'effect:')
			EXCEPT SELECT id FROM verdict) others LEFT JOIN outgoing USING (id),
		   idem_status(others.id, :'consumer') s) classified \gset

-- A dispatcher locks the outgoing messages in this order too, so the two do not deadlock.
DO $$
DECLARE
	effect record;
BEGIN
	FOR effect IN SELECT * FROM verdict, given WHERE apply AND action IS NOT NULL ORDER BY first_message LOOP
		IF NOT idem_settle(effect.id, effect.consumer, 'attempt ' || effect.attempt, effect.action) THEN
			UPDATE verdict SET action = 'skipped' WHERE id = effect.id;
		END IF;
	END LOOP;
END $$;

SELECT what AS "effects with an unknown outcome", how_many AS count FROM (VALUES
	(1, 'done, because the log has their keys', (SELECT count(*) FROM verdict WHERE action = 'done')),
	(2, 'redone, because the log covers their attempts', (SELECT count(*) FROM verdict WHERE action = 'redo')),
	(3, 'left, because no given period covers their attempts', (SELECT count(*) FROM verdict WHERE action IS NULL)),
	(4, 'skipped, because they were settled or tried again meanwhile', (SELECT count(*) FROM verdict WHERE action = 'skipped')),
	(5, 'others, with another name, a key that is not a UUID, or no outgoing message', :left_out),
	(6, 'carried over without their messages: resend, then run this again', nullif(:to_resend, 0))
	) summary(step, what, how_many) WHERE how_many IS NOT NULL ORDER BY step;

-- This cannot refuse, because a completed effect's record does not say which provider has performed it.
-- An effect that an operator has settled may have been canceled.  The console has the same check.
DO $$
DECLARE
	argument given := (SELECT given FROM given);
	lacking record;
BEGIN
	IF NOT EXISTS (SELECT FROM verdict WHERE action = 'redo') THEN
		RETURN;
	END IF;
	SELECT count(*) OVER () AS total, substr(id, 8) AS key, date_trunc('second', completed_at) AS completed_at INTO lacking
	FROM (SELECT message_id::text AS id, completed_at FROM idem_inbox
		  WHERE consumer = argument.consumer AND state = 'completed' AND attempt IS NOT NULL AND fingerprint IS NULL
			AND received_at >= argument.log_start AND completed_at <= argument.log_end) completed
	WHERE id ~ '^effect:[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'
	  AND NOT EXISTS (SELECT FROM logged WHERE logged.id = completed.id)
	  AND NOT EXISTS (SELECT FROM idem_resolution
					  WHERE consumer = argument.consumer AND message_id::text = id AND changed AND action IN ('done', 'complete'))
	ORDER BY completed.completed_at DESC LIMIT 1;
	IF FOUND THEN
		RAISE WARNING USING
			MESSAGE = format('"%s" lacks %s of the effects that were completed in that period', argument.file, lacking.total),
			DETAIL = format('The latest is %s, at %s. Unless they went to another provider, or a restore has recorded them, '
							'the log is incomplete, and a redo can repeat an effect.', lacking.key, lacking.completed_at),
			HINT = 'Export the log for the whole period, or give only the period for which it is complete.';
	END IF;
END $$;

SELECT count(*) > 0 AS has_left,
	   format('To redo those that are left, the log must be complete from %s until %s.', date_trunc('second', min(began_at)),
			  date_trunc('second', max(lease_until) + '0.999999 s')) AS needed
FROM verdict WHERE action IS NULL \gset
\if :has_left
	\echo :needed
\endif
SELECT CASE WHEN apply THEN 'The changes are committed.'
			ELSE 'Nothing was changed. To settle these effects, add -v apply=yes.' END AS last_line FROM given \gset
COMMIT;
\echo :last_line
