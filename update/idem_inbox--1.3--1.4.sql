-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.4'" to load this file. \quit

-- make joins the files in update/1.4 into this script; see update/assemble.awk.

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
	WHERE proname = ANY ('{idem_receive, idem_retry_take, idem_postpone, idem_set_schedule, idem_settle_cause, idem_correct, idem_inbox_private._idem_change_mark, idem_inbox_private._idem_dismiss_record, idem_inbox_private._idem_adopt_record, idem_inbox_private._idem_try_lock_record, idem_inbox_private._idem_require_usable, idem_inbox_private._idem_tables, idem_inbox_private._idem_members, idem_inbox_private._idem_reset_state, idem_inbox_private._idem_age_state, idem_inbox_private._idem_prepare_for_citus, idem_cause, idem_body_text, idem_grant, idem_reset, idem_age, idem_use_citus, idem_adopt_letters, idem_health_citus, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.4: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Lock all tables and views before changing any.  Claims take their locks in
-- no fixed order, so locking one at a time could deadlock, and the claim might
-- be the victim.  Instead, wait (subject to lock_timeout) only while holding
-- nothing.  If another relation is then busy, release all and wait for that.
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

ALTER TABLE idem_consumer
	ADD first_delay interval CHECK (first_delay > '0'),
	ADD longest_delay interval CHECK (longest_delay > '0'),
	ADD give_up_after interval CHECK (give_up_after > '0');
COMMENT ON TABLE idem_consumer IS
'consumers, numbered, with their policies; edit with idem_register() or plain SQL';
COMMENT ON COLUMN idem_consumer.retention IS
'how long records are kept if longer than idem_inbox.retention; NULL: as long as that setting says';
COMMENT ON COLUMN idem_consumer.lease IS
'lease of a two-phase attempt that names none; NULL: the setting idem_inbox.lease';
COMMENT ON COLUMN idem_consumer.owner IS
'the role whose members may act for this consumer, by name';
COMMENT ON COLUMN idem_consumer.renew IS
'whether a record''s retention restarts when a duplicate is delivered';
COMMENT ON COLUMN idem_consumer.created_at IS
'infinity: idem_unregister() is about to delete the consumer';
COMMENT ON COLUMN idem_consumer.tracked_since IS
'when version 1.1 or later first stored this row';
COMMENT ON COLUMN idem_consumer.first_delay IS
'with longest_delay and give_up_after, the schedule of idem_set_schedule(); NULL: the default';

ALTER TABLE idem_letter
	ADD received bool, ADD leased_until timestamptz, ADD unreported int4, ADD pending int4,
	ADD stale bool, ADD corrected bool, ADD settled_as text, ADD cause text;
COMMENT ON TABLE idem_letter IS
'dead letters; read idem_dead_letters or idem_attention. A row is deleted two retentions after it was settled';
COMMENT ON COLUMN idem_letter.due_at IS 'NULL if the letter is parked';
COMMENT ON COLUMN idem_letter.superseded IS '0 for the letter; higher for contents that a later delivery has replaced';
COMMENT ON COLUMN idem_letter.kind IS 'message, attempt or position; only a message is retried';
COMMENT ON COLUMN idem_letter.offered IS 'the fingerprint of the content that was taken last, or first if stale';
COMMENT ON COLUMN idem_letter.received IS 'stored by idem_receive(), and has not failed';
COMMENT ON COLUMN idem_letter.leased_until IS 'when the lease of an unreported idem_retry_take() ends';
COMMENT ON COLUMN idem_letter.unreported IS 'how many tries in a row idem_retry_take() took without a report';
COMMENT ON COLUMN idem_letter.pending IS 'how many tries were taken and not reported, and so may still claim it';
COMMENT ON COLUMN idem_letter.stale IS 'its content was replaced while a try was pending';
COMMENT ON COLUMN idem_letter.corrected IS 'its content is from idem_correct(), so no copy from the broker has it';
COMMENT ON COLUMN idem_letter.settled_as IS 'processed, dismissed or forgotten; NULL before version 1.4';
COMMENT ON COLUMN idem_letter.cause IS 'idem_cause(reason), stored so that grouping is cheap; NULL before version 1.4';
DROP INDEX IF EXISTS idem_letter_due;
CREATE INDEX idem_letter_next ON idem_letter (consumer_id, due_at, first_at)
	WHERE due_at IS NOT NULL AND settled_at IS NULL;

ALTER TABLE idem_outbox ADD held bool, ADD cause text;
COMMENT ON COLUMN idem_outbox.due_at IS
'NULL until the message is first taken; infinity if it is parked';
COMMENT ON COLUMN idem_outbox.held IS 'it waits for an earlier message of its claim or stream';
DROP INDEX IF EXISTS idem_outbox_due;
CREATE INDEX idem_outbox_next ON idem_outbox (consumer_id, held, due_at)
	WHERE due_at IS NOT NULL AND parked IS NULL;

COMMENT ON TABLE idem_resolution IS
'operators'' decisions, such as replays, dismissals and corrections, by whom and when; kept for twice idem_inbox.retention';
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'gives a message up that fails every time: from the commit on it is a duplicate, to be acknowledged, and idem_attention lists it with the reason, until somebody settles it with idem_settle(); false if it has a record already, which stays; reason and payload then go to its open mismatch, if any. payload: to process it later, if the broker will not have it any more. Errors: 22004 without a reason, else as idem_claim()';
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'for operators: makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'for operators: acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt';

--
-- For a loop that stores every failure, and for operators in an incident
--
CREATE FUNCTION idem_receive(
	message_id anycompatible, consumer text, body bytea, headers jsonb DEFAULT NULL,
	fingerprint bytea DEFAULT NULL, after interval DEFAULT '0'
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) IS
'stores a message for the retry loop, due after the interval; false if it has been processed. '
'The first claim that commits deletes it. Errors: 22004 without a body, 54000 for a body above '
'16 MB or headers above 1 MB, 55000 after a two-phase attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_retry_take(
	consumer text, how_many int4 DEFAULT 10, lease interval DEFAULT '1 min',
	max_unreported int4 DEFAULT NULL,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb,
	OUT failures int4, OUT reason text, OUT is_last bool, OUT was_reported bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10;
COMMENT ON FUNCTION idem_retry_take(text, int4, interval, int4) IS
'as idem_retry_next(), but a letter is not due again until its try is reported or the lease ends; '
'report a failure with idem_fail(). max_unreported: how many rows may have was_reported false';
REVOKE ALL ON FUNCTION idem_retry_take(text, int4, interval, int4) FROM PUBLIC;

CREATE FUNCTION idem_postpone(message_id anycompatible, consumer text, delay interval) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_postpone(anycompatible, text, interval) IS
'makes the next try of an open letter due after the delay; false if it is parked or not open';
REVOKE ALL ON FUNCTION idem_postpone(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_set_schedule(
	consumer text, first interval DEFAULT NULL, longest interval DEFAULT NULL,
	give_up_after interval DEFAULT NULL
) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_set_schedule(text, interval, interval, interval) IS
'sets when a consumer''s dead letters and unsent messages are retried; NULL is the default, '
'10 seconds, 10 minutes and 6 hours. Errors: 22023 for an impossible schedule, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_set_schedule(text, interval, interval, interval) FROM PUBLIC;

CREATE FUNCTION idem_settle_cause(
	consumer text, entry text, cause text, action text, until timestamptz DEFAULT NULL
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'for operators: replays or dismisses the messages of one row of idem_causes, records that in '
'idem_resolution, and returns how many; until: only those first stored by then. '
'Errors: 22004 for a NULL cause, 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_correct(
	message_id anycompatible, consumer text, body bytea DEFAULT NULL, headers jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) IS
'for operators: replaces the body or the headers of an open letter, keeps the original, and records '
'that in idem_resolution; false if no letter is open. Errors: 0A000 for a stream position or a '
'two-phase attempt, 22004 if both are NULL';
REVOKE ALL ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) FROM PUBLIC;

--
-- The private functions move to a schema of their own, and leave stubs behind.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	EXECUTE (
		SELECT 'DROP FUNCTION ' || string_agg(p.oid::regprocedure::text, ', ')
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		WHERE e.extname = 'idem_inbox' AND starts_with(p.proname, '_idem_'));
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- The schema of the private functions, and what this edition provides for them
--
-- Those functions run as the extension's owner, and PL/pgSQL looks their names up when
-- they run.  The inbox's schema is no safe place for that: it can be renamed, and in
-- the search_path other roles' overloads would be candidates.  So they have a schema of
-- their own, and reach the tables through views, which are bound at installation.
--
-- Tools such as Rails' schema.rb create every schema that they have seen, empty.
DROP SCHEMA IF EXISTS idem_inbox_private;
CREATE SCHEMA idem_inbox_private;
COMMENT ON SCHEMA idem_inbox_private IS 'internal to idem_inbox; do not rename it or grant on it';

CREATE VIEW idem_inbox_private._idem_consumer AS
SELECT consumer_id, name, first_delay, longest_delay, give_up_after FROM idem_consumer;

CREATE VIEW idem_inbox_private._idem_letter AS
SELECT settled_at, first_at, last_at, due_at, retry_until, delay, deliveries, failures,
	   consumer_id, superseded, message_id, kind, reason, role, application_name, client_addr,
	   fingerprint, offered, headers, payload, body,
	   received, leased_until, unreported, pending, stale, corrected, settled_as, cause
FROM idem_letter;

CREATE VIEW idem_inbox_private._idem_quarantine AS
SELECT consumer_id, message_id, fingerprint, known_fingerprint, deliveries, first_at, last_at,
	   delivered_to, dismissed_at
FROM idem_quarantine;

CREATE VIEW idem_inbox_private._idem_outbox AS
SELECT stored_at, id, consumer_id, message_id, destination, headers, body, stream, stream_position,
	   due_at, retry_until, delay, failures, taken, parked, error, held, cause
FROM idem_outbox;

-- SQL cannot reach a record, which may be packed; see src/letter/mark.c.
CREATE FUNCTION idem_inbox_private._idem_change_mark(c int4, id text, change text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_change_mark' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_dismiss_record(c int4, id text, known bytea) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_dismiss_record' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_adopt_record(c int4, id text, failed_at timestamptz)
	RETURNS text
	AS 'MODULE_PATHNAME', 'idem_adopt_record' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_try_lock_record(c int4, id text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_try_lock_record' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_require_usable() RETURNS void
	AS 'MODULE_PATHNAME', 'idem_require_usable' LANGUAGE C VOLATILE PARALLEL UNSAFE;

-- The tables and sequences.
CREATE FUNCTION idem_inbox_private._idem_tables() RETURNS regclass[] LANGUAGE sql STABLE AS $$
	SELECT extconfig::regclass[] FROM pg_extension WHERE extname = 'idem_inbox'
$$;

-- The routines and relations on which roles can have grants.
CREATE FUNCTION idem_inbox_private._idem_members()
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

-- In these two, the lock keeps maintenance from moving records between the tables.
CREATE FUNCTION idem_inbox_private._idem_reset_state() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	EXECUTE format('SELECT %s.idem_stats_reset(NULL::text)', home);
END
$$;

CREATE FUNCTION idem_inbox_private._idem_age_state(age interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			due_in = CASE WHEN packing_table IS NULL THEN due_in ELSE due_in - $1 END,
			turned_at = ARRAY(
				SELECT t - $1
				FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])$q$, home)
	USING age;
END
$$;

--
-- What this edition provides for schema/shared/80_citus.sql; see also src/base/citus.c
--
-- The table idem_citus gets a schema of its own.  In the inbox's, a GRANT ON ALL TABLES
-- would let other roles add triggers, which would run as the extension's owner.  In the
-- private one, the pg_dump of a backup role could not reach it.
CREATE FUNCTION idem_inbox_private._idem_prepare_for_citus() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	owner regrole := (SELECT nspowner FROM pg_namespace WHERE nspname = 'idem_inbox_citus');
BEGIN
	IF owner IS NULL THEN
		CREATE SCHEMA idem_inbox_citus;
	ELSIF NOT pg_has_role(owner::oid, current_user, 'USAGE') THEN
		RAISE duplicate_schema USING
			MESSAGE = format('schema "idem_inbox_citus" belongs to role %s', owner),
			HINT = 'Drop or rename it.';
	END IF;
	IF NOT has_schema_privilege('public', 'idem_inbox_citus', 'USAGE') THEN
		GRANT USAGE ON SCHEMA idem_inbox_citus TO PUBLIC;
	END IF;
END
$$;

--
-- The functions and views of schema/shared, which the portable edition has too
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
-- c is the consumer's number, and id is a message id.  docs/architecture.md draws
-- the states of a letter and of an unsent message.
--
-- The rules at the top of portable/idem_inbox.sql apply, and each edition fills in
-- the placeholders.  A PL/pgSQL body looks its names up when it runs, so it uses
-- the placeholder "private"; schema/54_private.sql says why.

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

-- An interval in seconds, so that its length does not depend on the time zone.
CREATE OR REPLACE FUNCTION @private@._idem_exact(span interval) RETURNS interval
LANGUAGE sql IMMUTABLE
RETURN make_interval(secs => date_part('epoch', least(span, '1000 years')));

-- The size of a value as it is sent; the empty path yields an uncompressed copy.
CREATE OR REPLACE FUNCTION @private@._idem_json_bytes(value jsonb) RETURNS bigint
LANGUAGE sql STABLE RETURN coalesce(pg_column_size(value #> ARRAY[]::text[]), 0);

-- src/letter/store.c has the same limit.
CREATE OR REPLACE FUNCTION @private@._idem_cut_reason(reason text) RETURNS text
LANGUAGE sql IMMUTABLE RETURN left(reason, 10000);

-- A body as the packages have always stored it in a payload.
CREATE OR REPLACE FUNCTION @private@._idem_as_payload(body bytea) RETURNS jsonb
LANGUAGE sql STABLE RETURN to_jsonb(encode(body, 'escape'));

CREATE OR REPLACE FUNCTION @private@._idem_attention_after() RETURNS interval
LANGUAGE sql STABLE RETURN @attention_after@;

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
CREATE OR REPLACE VIEW @private@._idem_letters AS
SELECT consumer_id, message_id, superseded, kind, first_at, settled_at, settled_as,
	   deliveries, failures, role, application_name, client_addr, headers, payload, body,
	   CASE WHEN settled_at IS NOT NULL THEN 'settled'
			WHEN superseded > 0 THEN 'superseded'
			WHEN due_at IS NULL AND NOT is_leased THEN 'parked'
			ELSE 'retrying' END AS state,
	   CASE WHEN settled_at IS NOT NULL THEN NULL
			WHEN is_leased THEN coalesce(due_at, leased_until)
			ELSE due_at END AS due_at,
	   coalesce(unreported_error, reason) AS error,
	   coalesce(unreported_error, cause, @schema@.idem_cause(reason)) AS cause,
	   received IS TRUE AND unreported_error IS NULL AS is_untried,
	   (received AND unreported_error IS NULL AND
		(due_at > moment - interval '10 minutes' OR settled_at IS NOT NULL)) IS TRUE AS is_waiting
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
	letter @private@.idem_letter;
	processed bytea := delivered;
	doubt text;
BEGIN
	UPDATE @private@.idem_letter SET settled_at = now(), settled_as = 'processed'
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	RETURNING * INTO letter;
	IF NOT FOUND THEN
		RETURN NULL;
	END IF;
	UPDATE @private@.idem_letter SET settled_at = now()
	WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL;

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

	-- A delivery that has locked the mismatch may be waiting for the record.
	PERFORM FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND fingerprint = processed AND dismissed_at IS NULL
	FOR UPDATE SKIP LOCKED;
	IF FOUND THEN
		PERFORM @private@._idem_dismiss_mismatch(c, id, processed);
	END IF;
	IF doubt IS NOT NULL THEN
		PERFORM @private@._idem_keep_mismatch(c, id, jsonb_build_object('reason', doubt),
			letter.body, letter.headers, letter.fingerprint, processed);
	END IF;
	RETURN processed;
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
BEGIN
	PERFORM @private@._idem_require_usable();
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = NEW.consumer_id AND message_id = NEW.message_id AND superseded = 0
	  AND received AND settled_at IS NOT NULL;
	PERFORM set_config('idem.deleted_received', 'yes', true);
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
	new_payload jsonb := failure -> 'payload';
	settled @private@.idem_letter;
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	wait interval;
BEGIN
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL
	RETURNING * INTO settled;
	-- Its payload may still help an operator, but must not be retried for lack of a body.
	IF NOT retry AND new_body IS NULL THEN
		new_payload := coalesce(new_payload, settled.payload);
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
			delivered, new_headers, new_payload, new_body,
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
	has_content bool := new_body IS NOT NULL OR failure -> 'payload' IS NOT NULL;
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
		reason = failure ->> 'reason', cause = @private@._idem_cause(failure ->> 'reason'),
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
	untried CONSTANT text := 'the message was received, but no retry loop has processed it';
	moment timestamptz := clock_timestamp();
	due timestamptz := moment + @private@._idem_exact(coalesce(after, '0'));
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
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, received, first_at, last_at, due_at,
		 deliveries, failures, reason, cause, role, application_name, client_addr,
		 fingerprint, headers, body)
	VALUES (c, id, 0, 'message', true, moment, moment, due, 1, 0, untried, untried,
			caller ->> 'role', caller ->> 'application_name', caller ->> 'client_addr',
			delivered, new_headers, new_body)
	ON CONFLICT DO NOTHING;
	RETURN CASE WHEN FOUND THEN 'stored' END;
END $$;

---- Taking letters for a retry

-- The due letters, in the order in which they were first stored.
--
-- Jitter shuffles their due times, and no index can serve both orders.  So this sorts
-- only the 100 that have been due longest, in addition to those wanted.  A replay gives
-- all its letters the same due time, and the index keeps those in order however many
-- they are.
--
-- Old letters that keep failing could then starve a newer one.  So a letter that became
-- due more than the longest delay after another does not overtake it.
CREATE OR REPLACE FUNCTION @private@._idem_due_letters(
	c int, how_many int, moment timestamptz, longest interval)
RETURNS SETOF text LANGUAGE plpgsql @index_order@ AS $$
BEGIN
	RETURN QUERY
	SELECT message_id::text
	FROM (SELECT message_id, first_at, due_at FROM @private@.idem_letter
		  WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL
		  ORDER BY due_at, first_at LIMIT how_many + bigint '100') due
	ORDER BY due_at - min(due_at) OVER () > longest, first_at;
END $$;

-- Counts a try of a locked letter and schedules the next, so that a crash needs no
-- repair.  Returns true if the schedule ends with this try.  lease: NULL for none.
--
-- The fifth leased try in a row is parked in advance, and a report takes that back.
-- The processes of those five are then presumed dead, and no longer pending.
CREATE OR REPLACE FUNCTION @private@._idem_start_try(
	letter @private@.idem_letter, schedule @private@.idem_consumer, lease interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	is_last bool := (letter.retry_until <= moment) IS TRUE;
	next_delay interval := @private@._idem_next_delay(schedule, letter.delay);
	wait interval := greatest(@private@._idem_jitter(next_delay, letter.delay IS NULL), lease);
	earlier int := coalesce(letter.pending, 0);
	in_a_row int := CASE WHEN lease IS NOT NULL THEN coalesce(letter.unreported, 0) + 1 END;
	parks bool := (in_a_row >= 5) IS TRUE;
BEGIN
	UPDATE @private@.idem_letter
	SET failures = failures + 1, last_at = moment, reason = letter.reason, cause = letter.cause,
		delay = next_delay, retry_until = coalesce(retry_until, moment + schedule.give_up_after),
		due_at = CASE WHEN NOT is_last AND NOT parks THEN moment + wait END,
		leased_until = moment + lease, unreported = in_a_row,
		pending = CASE WHEN parks THEN 0 ELSE earlier + 1 END,
		-- While an earlier try is pending, it has failed or may yet claim older content.
		received = CASE WHEN earlier = 0 THEN received END,
		stale = CASE WHEN earlier > 0 THEN stale END,
		offered = CASE WHEN earlier > 0 AND stale THEN offered ELSE fingerprint END
	WHERE consumer_id = letter.consumer_id AND message_id = letter.message_id AND superseded = 0;
	RETURN is_last;
END $$;

-- Takes due letters, as many as have 16 MB together but at least one.  It waits for no letter.
CREATE OR REPLACE FUNCTION @private@._idem_take_letters(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	letter @private@.idem_letter;
	id text COLLATE "C";
	taken int := 0;
	bytes bigint := 0;
BEGIN
	IF how_many IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many must not be null',
			HINT = 'Omit it for the default.';
	ELSIF how_many <= 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'how_many must be positive',
			HINT = 'Omit it for the default.';
	END IF;
	PERFORM @private@._idem_adopt_some_letters(c, 100);

	FOR id IN
		SELECT * FROM @private@._idem_due_letters(c, how_many, moment, schedule.longest_delay)
	LOOP
		SELECT * INTO letter FROM @private@.idem_letter l
		WHERE l.consumer_id = c AND l.message_id = id AND l.superseded = 0 FOR UPDATE SKIP LOCKED;
		-- Another process may have been faster.
		CONTINUE WHEN (letter.due_at <= moment AND letter.settled_at IS NULL) IS NOT TRUE;

		was_reported := letter.leased_until IS NULL;
		IF NOT was_reported THEN
			CONTINUE WHEN max_unreported = 0;
			max_unreported := max_unreported - 1;
			SELECT l.error, l.cause INTO letter.reason, letter.cause FROM @private@._idem_letters l
			WHERE l.consumer_id = c AND l.message_id = id AND l.superseded = 0;
		END IF;

		bytes := bytes + coalesce(octet_length(letter.body), 0) +
			@private@._idem_json_bytes(letter.headers) + @private@._idem_json_bytes(letter.payload);
		EXIT WHEN taken > 0 AND bytes > 16777216;

		is_last := @private@._idem_start_try(letter, schedule, lease);
		message_id := id;
		body := letter.body;
		headers := letter.headers;
		payload := letter.payload;
		failures := letter.failures;
		reason := letter.reason;
		RETURN NEXT;
		taken := taken + 1;
		EXIT WHEN taken = how_many;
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

---- The order of unsent messages
--
-- The messages of a stream, or else of a claim, form a queue and leave it in order.  A
-- message that is taken or parked blocks those behind it.  A sweeper that meets such a
-- message marks it as held, so that later sweeps do not read it again:
--
--     a1  taken, due again in a minute   blocks a2 and a3
--     a2  held                           deleting a1 wakes it
--     a3  new                            the next sweep holds it too
--     b1  new                            the next sweep takes it
--
-- A wake-up can be lost, for example to a snapshot that predates the hold.  So a held
-- message also has a due_at, when a sweeper looks at it again.  Version 1.3 held a
-- message by setting due_at to infinity instead, which now means only "parked".

-- The first messages of a stream, or of a claim if of_stream is NULL.  how_many: NULL for all.
CREATE OR REPLACE FUNCTION @private@._idem_front(
	c int, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox LANGUAGE plpgsql STABLE @index_order@ AS $$
BEGIN
	IF of_stream IS NOT NULL THEN
		RETURN QUERY SELECT * FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream
		ORDER BY stream_position, stored_at LIMIT how_many;
	ELSE
		-- With "=", idem_outbox_age would have the right order too.  The planner may choose
		-- it while the table is empty, and would then read all of the consumer's messages.
		RETURN QUERY SELECT * FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c
		ORDER BY message_id, stored_at LIMIT how_many;
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_is_held(held bool, due_at timestamptz, parked bool)
RETURNS bool LANGUAGE sql IMMUTABLE
RETURN (held OR due_at = 'infinity' AND parked IS NULL) IS TRUE;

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
RETURN coalesce(octet_length(body), 0) + @private@._idem_json_bytes(headers);

-- Makes held messages due.  Skipping those in use rules out deadlocks with other deletions.
CREATE OR REPLACE FUNCTION @private@._idem_unhold(ids uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox SET held = NULL, due_at = clock_timestamp()
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (ids) AND @private@._idem_is_held(held, due_at, parked)
		FOR UPDATE SKIP LOCKED));
END $$;

-- Wakes the front of a queue after a deletion.  It does not ask whether the queue is
-- still blocked: if two transactions delete a1 and a2 at once, each sees the other's.
CREATE OR REPLACE FUNCTION @private@._idem_wake(c int, of_stream text, of_claim text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	ids uuid[] := ARRAY(SELECT id FROM @private@._idem_front(c, of_stream, of_claim, 100)
						WHERE @private@._idem_is_held(held, due_at, parked));
BEGIN
	IF cardinality(ids) > 0 THEN
		BEGIN
			PERFORM @private@._idem_unhold(ids);
		EXCEPTION WHEN serialization_failure THEN
			-- Losing the wake-up only delays a message; losing the deletion repeats one.
			NULL;
		END;
	END IF;
END $$;

-- Wakes up to 100 messages that have been held long enough, and as many that version 1.3
-- held.  The limit keeps a long queue behind a parked message from being rewritten for ever.
CREATE OR REPLACE FUNCTION @private@._idem_wake_overdue(c int)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	ids uuid[];
BEGIN
	ids := ARRAY(SELECT id FROM @private@.idem_outbox
				 WHERE consumer_id = c AND parked IS NULL AND held AND due_at <= moment
				 ORDER BY due_at LIMIT 100);
	ids := ids || ARRAY(SELECT id FROM @private@.idem_outbox
						WHERE consumer_id = c AND parked IS NULL AND held IS NULL
						  AND due_at >= 'infinity'
						ORDER BY held, due_at LIMIT 100);
	IF cardinality(ids) > 0 THEN
		PERFORM @private@._idem_unhold(ids);
	END IF;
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
	bytes bigint := 0;
BEGIN
	IF part IS NOT NULL THEN
		FOR m IN SELECT * FROM @private@._idem_front(c, part[1], NULL::text, 101) LOOP
			EXIT WHEN m.stream_position >= part[2]::numeric;
			IF @private@._idem_blocks(m) OR earlier = 100 OR bytes > 16777216 THEN
				RETURN;
			END IF;
			RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
			earlier := earlier + 1;
			bytes := bytes + @private@._idem_outgoing_bytes(m.body, m.headers);
		END LOOP;
	END IF;

	-- A redelivery retries the claim's own messages, but after a minute it leaves them to
	-- a sweeper that has taken them.  Otherwise one that cannot be published would keep
	-- the incoming message from being acknowledged.
	FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, claim, NULL::int) LOOP
		EXIT WHEN m.parked;
		EXIT WHEN @private@._idem_blocks(m) AND m.stored_at <= clock_timestamp() - interval '1 min';
		RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
	END LOOP;
END $$;

---- Sweeping

-- Locks and returns messages that want to leave: new ones first, then those due again.
CREATE OR REPLACE FUNCTION @private@._idem_due_unsent(
	c int, how_many int, stored_before timestamptz)
RETURNS TABLE (id uuid, stream text, claim text) LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	fresh int;
BEGIN
	RETURN QUERY SELECT o.id, o.stream, o.message_id::text FROM @private@.idem_outbox o
	WHERE o.consumer_id = c AND o.due_at IS NULL AND o.stored_at <= stored_before
	ORDER BY o.stored_at NULLS FIRST LIMIT how_many FOR UPDATE SKIP LOCKED;
	GET DIAGNOSTICS fresh = ROW_COUNT;

	RETURN QUERY SELECT o.id, o.stream, o.message_id::text FROM @private@.idem_outbox o
	WHERE o.consumer_id = c AND o.parked IS NULL AND o.held IS NULL AND o.due_at <= moment
	ORDER BY o.held, o.due_at LIMIT how_many - fresh FOR UPDATE SKIP LOCKED;
END $$;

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
	SET failures = coalesce(failures, 0) + 1, taken = true, held = NULL,
		due_at = m.due_at, parked = m.parked, delay = m.delay, retry_until = m.retry_until
	WHERE id = m.id;
END $$;

-- idem_unsent_take().  It waits for no message.
--
-- A round groups some due messages by queue.  From the front of each queue it takes as
-- many as the queue had among them; if it meets one that blocks, it holds the rest.  If
-- a round has only held messages back, there is another and larger one.  A long backlog
-- is held over several calls, so that a statement_timeout cannot undo that work for ever.
CREATE OR REPLACE FUNCTION @private@._idem_take(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz, failures int, stream text)
LANGUAGE plpgsql AS $$
DECLARE
	started timestamptz := clock_timestamp();
	timeout interval := nullif(current_setting('statement_timeout'), '0');
	deadline timestamptz := started + least('1 second', timeout / 4);
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	stored_before timestamptz;
	round_size int := how_many;
	has_held bool;
	queue record;
	is_first bool;
	m @private@.idem_outbox;
	returned int := 0;
	bytes bigint := 0;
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
	stored_before := started - @private@._idem_exact(older_than);
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	LOOP
		has_held := false;
		FOR queue IN
			SELECT d.stream, min(d.claim) AS claim, array_agg(d.id) AS due
			FROM @private@._idem_due_unsent(c, round_size, stored_before) WITH ORDINALITY d
			GROUP BY d.stream, CASE WHEN d.stream IS NULL THEN d.claim END
			ORDER BY min(d.ordinality)
		LOOP
			is_first := true;
			FOR id IN SELECT f.id FROM @private@._idem_front(
				c, queue.stream, queue.claim, least(cardinality(queue.due), how_many)) f
			LOOP
				-- The lock keeps a blocking message from being deleted before the hold commits.
				SELECT * INTO m FROM @private@.idem_outbox o
				WHERE o.id = _idem_take.id FOR UPDATE SKIP LOCKED;
				EXIT WHEN NOT FOUND;
				queue.due := array_remove(queue.due, m.id);
				IF @private@._idem_blocks(m) THEN
					UPDATE @private@.idem_outbox o SET held = true, due_at = started + '10 minutes'
					WHERE o.id = ANY (queue.due);
					has_held := has_held OR FOUND;
					EXIT;
				END IF;

				bytes := bytes + @private@._idem_outgoing_bytes(m.body, m.headers);
				IF returned > 0 AND bytes > max_bytes THEN
					RETURN;
				END IF;
				PERFORM @private@._idem_start_publish(m, is_first, schedule, lease);
				RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text,
									m.stored_at, coalesce(m.failures, 0), m.stream;
				is_first := false;
				returned := returned + 1;
				IF returned = how_many THEN
					RETURN;
				END IF;
			END LOOP;
			IF has_held AND clock_timestamp() > deadline THEN
				RETURN;
			END IF;
		END LOOP;
		EXIT WHEN returned > 0 OR NOT has_held;
		round_size := greatest(how_many, 1000);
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

---- Operators' decisions on a letter

-- Restarts the schedule of a letter; false unless it is open and can be retried.
-- since: NULL, or the earliest first_at that is meant.
--
-- All letters of a statement get the same due time, so they return in their first order.
-- A running try keeps its lease.
CREATE OR REPLACE FUNCTION @private@._idem_replay_letter(c int, id text, since timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter
	SET due_at = greatest(statement_timestamp(), leased_until),
		delay = NULL, retry_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND kind = 'message' AND num_nonnulls(body, payload) > 0 AND (first_at < since) IS NOT TRUE
	  AND (received IS NULL OR NOT (
			SELECT is_waiting FROM @private@._idem_letters
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	RETURN FOUND;
END $$;

-- Closes a letter without processing it; false unless it is open.  Copies of a letter
-- that is 'dismissed' are duplicates, and the next copy of one that is 'forgotten' is claimed.
CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed(c int, id text, outcome text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz;
BEGIN
	IF outcome = 'dismissed' THEN
		PERFORM @private@._idem_dismiss_record(c, id, (
			SELECT fingerprint FROM @private@.idem_letter
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	ELSE
		PERFORM @private@._idem_change_mark(c, id, 'forget');
		PERFORM @private@._idem_change_mark(c, id, 'clear');
	END IF;

	moment := clock_timestamp();
	UPDATE @private@.idem_letter
	SET settled_at = moment, settled_as = outcome, received = NULL
	WHERE consumer_id = c AND message_id = id AND settled_at IS NULL;
	RETURN FOUND;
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
	RETURN FOUND;
END $$;

-- Undoes a dismissal, and leaves the letter parked.  False if the letter was not
-- dismissed, or if its message has been claimed since.
CREATE OR REPLACE FUNCTION @private@._idem_restore_letter(c int, id text)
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

	UPDATE @private@.idem_letter
	SET settled_at = NULL, settled_as = NULL, due_at = NULL, delay = NULL,
		leased_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND settled_at = letter.settled_at;
	IF NOT FOUND THEN
		-- The error takes the mark back.
		RAISE serialization_failure USING MESSAGE = 'the dead letter was changed concurrently';
	END IF;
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

-- Restarts their schedule, and returns how many there were.
CREATE OR REPLACE FUNCTION @private@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted uuid;
	replayed bigint := 0;
BEGIN
	FOR wanted IN SELECT DISTINCT unnest(ids) ORDER BY 1 LOOP
		UPDATE @private@.idem_outbox
		SET due_at = clock_timestamp(), parked = NULL, held = NULL, delay = NULL, retry_until = NULL
		WHERE id = wanted;
		replayed := replayed + FOUND::int;
	END LOOP;
	RETURN replayed;
END $$;

-- Deletes them, and returns how many there were.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted uuid;
	gone record;
	deleted bigint := 0;
BEGIN
	FOR wanted IN SELECT unnest(ids) ORDER BY 1 LOOP
		DELETE FROM @private@.idem_outbox WHERE id = wanted
		RETURNING consumer_id, stream, message_id::text INTO gone;
		CONTINUE WHEN NOT FOUND;
		PERFORM @private@._idem_wake(gone.consumer_id, gone.stream, gone.message_id);
		deleted := deleted + 1;
	END LOOP;
	RETURN deleted;
END $$;

-- Deletes what idem_attention lists under a claim; false if nothing.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	listed uuid[] := ARRAY(
		SELECT id FROM @private@._idem_front(c, NULL::text, claim, NULL::int)
		WHERE parked OR clock_timestamp() - stored_at >= @private@._idem_attention_after());
BEGIN
	RETURN @private@._idem_dismiss_unsent(listed) > 0;
END $$;

---- Settling an entry, a cause or all of a consumer's failures

-- Checks the arguments of idem_settle().  Returns the number in an attempt's entry.
CREATE OR REPLACE FUNCTION @private@._idem_check_entry(entry text, action text) RETURNS int
LANGUAGE plpgsql AS $$
DECLARE
	attempt int := substring(entry COLLATE "C" FROM '^attempt ([1-9][0-9]{0,8})$');
	actions text[] := CASE
		WHEN entry = 'letter' THEN '{replay,forget,dismiss,restore}'
		WHEN entry = 'unsent' THEN '{replay,dismiss}'
		WHEN entry COLLATE "C" ~ '^mismatch ([0-9a-f]{2})+$' THEN '{dismiss,forget}'
		WHEN attempt IS NOT NULL THEN '{complete,abandon}' END;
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
	END IF;
	RETURN @private@._idem_replay_unsent(ARRAY(
		SELECT m.id FROM @private@._idem_front(c, NULL::text, _idem_settle.id, NULL::int) m)) > 0;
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
			SELECT m.id FROM unnest(ids) named, @private@._idem_front(c, NULL::text, named, NULL::int) m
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

		IF action = 'dismiss' THEN
			settled := settled + @private@._idem_close_unprocessed(c, letter.id, 'dismissed')::int;
		ELSE
			settled := settled + @private@._idem_replay_letter(c, letter.id, NULL::timestamptz)::int;
		END IF;
	END LOOP;
	RETURN settled;
END $$;

-- idem_settle_cause().  until: NULL, or the latest time of first storing that is meant.
CREATE OR REPLACE FUNCTION @private@._idem_settle_cause(
	c int, entry text, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	unsent uuid[];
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
		RETURN @private@._idem_settle_letters(c, wanted, action, until);
	END IF;

	unsent := ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND coalesce(cause, @private@._idem_cause(error)) = wanted
		  AND (stored_at > until) IS NOT TRUE);
	IF action = 'dismiss' THEN
		RETURN @private@._idem_dismiss_unsent(unsent);
	END IF;
	RETURN @private@._idem_replay_unsent(unsent);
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
	   format('SELECT %s.idem_settle(%L, %L, %L, %s', @home@, message_id, c.name, entry, CASE
		   WHEN kind = 'unfinished'
				THEN $$'complete'); -- or 'abandon', if it certainly did not happen$$
		   WHEN kind = 'mismatch'
				THEN $$'dismiss'); -- or 'forget', and publish the new content again$$
		   WHEN kind = 'unsent'
				THEN $$'replay'); -- for the next sweep; or 'dismiss', which deletes them$$
		   WHEN kind = 'position' OR details -> 'stream' IS NOT NULL
				THEN $$'dismiss'); -- to process it, publish it again first$$
		   WHEN kind = 'no body'
				THEN $$'replay'); -- then publish it again; or 'dismiss', to leave it at that$$
		   WHEN kind = 'attempt'
				THEN $$'forget'); -- to process it when it is sent again; $$ ||
					 $$or 'dismiss', to leave it at that$$
		   ELSE $$'replay'); -- to process it by a retry or when it is sent again; $$ ||
				$$or 'dismiss', to leave it at that$$ END) AS resolve,
	   coalesce(error, details ->> 'reason') AS error,
	   CASE WHEN @reads_payloads@
			THEN coalesce(payload, details -> 'payload', to_jsonb(encode(body, 'escape')))
	   END AS payload,
	   state, failures, due_at, entry,
	   coalesce(cause, @schema@.idem_cause(coalesce(error, details ->> 'reason'))) AS cause,
	   CASE WHEN @reads_payloads@
			THEN @schema@.idem_body_text(body, coalesce(payload, details -> 'payload'))
	   END AS body_text
FROM (
	SELECT CASE WHEN lease_until > clock_timestamp() THEN 'in progress for long'
				ELSE 'lease ran out' END,
		   'unfinished', concat('attempt ', attempt), consumer_id, message_id::text COLLATE "C",
		   received_at, attempt, NULL::bigint, NULL::text, NULL::int, NULL::timestamptz,
		   NULL::text, NULL::text,
		   detail ->> 'role', detail ->> 'application_name', detail ->> 'client_addr',
		   NULL::jsonb, NULL::bytea, NULL::jsonb
	FROM (@unfinished@) r
	WHERE (lease_until > clock_timestamp()) IS NOT TRUE
	   OR clock_timestamp() - received_at >= @attention_after@
	UNION ALL
	SELECT CASE WHEN is_untried THEN 'overdue' ELSE 'given up' END,
		   CASE WHEN kind = 'message' AND num_nonnulls(body, payload) = 0 THEN 'no body' ELSE kind END,
		   'letter', consumer_id, message_id, first_at, NULL, deliveries, state, failures, due_at,
		   error, cause, role, application_name, client_addr, payload, body, NULL
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0 AND NOT is_waiting
	UNION ALL
	SELECT 'mismatch', 'mismatch', 'mismatch ' || encode(fingerprint, 'hex'), consumer_id,
		   message_id, first_at, NULL, deliveries, NULL, NULL, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint <> ''
	UNION ALL
	-- Letters of versions before 1.3
	SELECT 'given up', 'older', 'letter', consumer_id,
		   message_id, first_at, NULL, deliveries, 'parked', 1, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint = ''
	UNION ALL
	SELECT 'unsent', 'unsent', 'unsent', consumer_id, message_id, min(stored_at), NULL, NULL,
		   CASE WHEN bool_or(parked) THEN 'parked' WHEN min(next_try) = 'infinity' THEN 'held'
				WHEN max(failures) > 0 THEN 'retrying' END,
		   coalesce(max(failures), 0),
		   CASE WHEN bool_or(parked) IS NULL THEN nullif(min(next_try), 'infinity') END,
		   (array_agg(error ORDER BY stored_at) FILTER (WHERE error IS NOT NULL))[1],
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL
	FROM @schema@.idem_outbox,
		 LATERAL (SELECT CASE WHEN held THEN 'infinity' ELSE due_at END) o(next_try)
	WHERE parked OR clock_timestamp() - stored_at >= @attention_after@
	GROUP BY consumer_id, message_id
) entries (reason, kind, entry, consumer_id, message_id, since, attempt, deliveries, state,
		   failures, due_at, error, cause, role, application_name, client_addr,
		   payload, body, details)
JOIN @schema@.idem_consumer c USING (consumer_id);
COMMENT ON VIEW @schema@.idem_attention IS
'unfinished attempts, mismatches, open dead letters, and messages that are parked or long unsent, '
'each with the statement that settles it';

CREATE OR REPLACE VIEW @schema@.idem_dead_letters AS
SELECT message_id, c.name AS consumer, error,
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
	FROM @private@._idem_letters WHERE NOT is_waiting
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

CREATE OR REPLACE VIEW @schema@.idem_backlog AS
SELECT c.name AS consumer,
	   count(*) FILTER (WHERE kind = 'received') AS received,
	   count(*) FILTER (WHERE kind = 'retrying') AS retrying,
	   count(*) FILTER (WHERE kind = 'parked') AS parked,
	   count(*) FILTER (WHERE kind = 'mismatch') AS mismatches,
	   count(*) FILTER (WHERE kind = 'unsent') AS unsent,
	   min(since) AS oldest_at
FROM @schema@.idem_consumer c LEFT JOIN (
	SELECT consumer_id, CASE WHEN is_waiting THEN 'received' ELSE state END, first_at
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0
	UNION ALL
	SELECT consumer_id, CASE fingerprint WHEN '' THEN 'parked' ELSE 'mismatch' END, first_at
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL
	UNION ALL
	SELECT consumer_id, 'unsent', stored_at FROM @schema@.idem_outbox
) stored (consumer_id, kind, since)
USING (consumer_id) GROUP BY c.name;
COMMENT ON VIEW @schema@.idem_backlog IS
'for each consumer, how many messages are stored and not yet processed or sent';

---- Granting access
--
-- Each edition lists its objects in _idem_members().  A name that an edition lacks is ignored.

CREATE OR REPLACE FUNCTION @schema@.idem_grant(role name, kind text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, version}';
	consumer text[] := lookups || '{
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register, set_schedule,
		fail, receive, retry_next, retry_take, claim_retry, postpone,
		send, send_text, unsent, unsent_next, unsent_ready, unsent_take, unsent_fail, sent}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, causes, backlog, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows}';
	operator text[] := monitor || lookups || '{
		register, set_schedule, unregister, require_claim, resolve, forget, forget_many, rewind,
		replay, settle, settle_cause, correct, erase, import, import_position,
		set_retention, maintain, pack, stats_reset, check, filter_rows, filter_denies,
		inbox, dead_letters, letter, outbox, quarantine, resolution, consumer, setting}';
	test text[] := '{reset, age, maintain}';

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test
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
			HINT = 'Use consumer, operator, monitor, backup, replication or test.';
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
		   OR kind IN ('backup', 'replication') AND m.is_stored
	LOOP
		EXECUTE format('GRANT %s TO %I', granted, role);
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
			('send', '{send_text}'), ('unsent', '{unsent_ready}'),
			('unsent_next', '{unsent_take}'), ('sent', '{unsent_fail}'),
			('resolve', '{settle, replay}'), ('settle', '{settle_cause, correct}'),
			('health_privileges', '{health_retries, health_citus}'),
			('attention', '{causes, backlog}'),
			('load_problem', '{load_warning}'), ('quarantine', '{letter}')) s(older, newer)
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

CREATE OR REPLACE FUNCTION @private@._idem_health_publishing(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH member AS (
		SELECT p.pubname, c.oid::regclass::text AS relation, c.relname, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   p.puballtables OR n.oid IS NOT NULL OR r.oid IS NOT NULL AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_class c CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relkind = 'r'
	), publication AS (
		SELECT pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubname, all_operations
		-- The outbox alone is for change data capture, not for a copy of the inbox.
		HAVING bool_or(published AND relname <> 'idem_outbox')
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I ADD TABLE %s; -- then refresh its subscriptions',
				  pubname, missing)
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
	FROM @private@._idem_missing_grants() GROUP BY grantee
$$;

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
		ARRAY['@private@.idem_letter', '@private@.idem_quarantine', '@private@.idem_outbox']::regclass[]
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
	WHEN SQLSTATE 'ID001' THEN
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

CREATE OR REPLACE FUNCTION @private@._idem_health_retries(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET enable_seqscan = on SET jit = off AS $$
DECLARE
	overdue timestamptz := clock_timestamp() - interval '10 minutes';
	entries record;
	stalled text;
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_health_refusal();
	IF FOUND THEN
		RETURN;
	END IF;

	SELECT count(*) FILTER (WHERE state = 'retrying') AS retrying,
		   count(*) FILTER (WHERE state = 'parked') AS parked,
		   array_agg(DISTINCT consumer) FILTER (
			   WHERE state = 'retrying' AND coalesce(due_at, since) < overdue) AS stalled
	INTO entries FROM @private@.idem_attention;

	-- A sweeper would have looked at some of the held messages again.
	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled FROM @private@.idem_consumer
	WHERE name = ANY (entries.stalled) OR consumer_id IN (
		SELECT consumer_id FROM @private@.idem_outbox
		WHERE @private@._idem_is_held(held, due_at, parked)
		GROUP BY consumer_id HAVING max(CASE WHEN held THEN due_at ELSE stored_at END) < overdue);

	status := 'ok';
	detail := format('Messages being retried: %s. Parked: %s.', entries.retrying, entries.parked);
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Retries have been due for over ten minutes for: %s.', detail, stalled);
		hint := format('SELECT * FROM %s.idem_backlog; '
					   '-- then start the application''s retry loop or sweeper', @home@);
	END IF;
	RETURN NEXT;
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
	script := replace(script, '@settings@',
		'SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off');
	script := replace(script, '@index_order@', 'SET enable_sort = off SET enable_bitmapscan = off');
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
	EXECUTE format('CREATE VIEW idem_inbox_private._idem_attention AS
					SELECT consumer, state, since, due_at FROM %s.idem_attention', home);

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
'the first line of an error, with ids, numbers and quoted values masked; see idem_causes';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'for the extension''s owner: grants a role what a consumer, operator, monitor, backup, replication '
'or test suite needs, including USAGE on the schema';
COMMENT ON FUNCTION idem_reset() IS
'for tests: deletes the messages of all consumers and resets the counters; '
'consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'for tests: makes everything stored that much older, leases included; '
'idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'for the extension''s owner, on a Citus coordinator: makes claims commit atomically with the work '
'on other nodes, and refuses claims on those nodes';

GRANT SELECT ON idem_causes, idem_backlog TO pg_monitor;

--
-- The private functions of version 1.3, as stubs.  After GRANT ... ON ALL FUNCTIONS a dump
-- of that version names them, and restoring it would fail without them.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	body pg_catalog.text := $body$BEGIN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied for an internal function';
	END$body$;
	stub pg_catalog.text;
	grantees pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';
	FOREACH stub IN ARRAY ARRAY[
		'_idem_adopt_letter(int, text)',
		'_idem_adopt_letters(int, text[])',
		'_idem_adopt_record(int, text, timestamptz)',
		'_idem_adopt_some_letters(int, int)',
		'_idem_as_payload(bytea)',
		'_idem_blocks(timestamptz, bool)',
		'_idem_change_mark(int, text, text)',
		'_idem_check_entry(text, text)',
		'_idem_close_letter(int, text, bytea, bool)',
		'_idem_dismiss_all_letters(int)',
		'_idem_dismiss_letters(int, text[])',
		'_idem_dismiss_listed_unsent(int, text)',
		'_idem_dismiss_mismatch(int, text, bytea)',
		'_idem_exact(interval)',
		'_idem_keep_mismatch(int, text, jsonb, bytea, jsonb, bytea, bytea)',
		'_idem_messages(uuid[])',
		'_idem_next_delay(interval)',
		'_idem_queue(int, text, text, bigint)',
		'_idem_ready(int, text)',
		'_idem_reopen_letter(int, text)',
		'_idem_replay(int, text[], timestamptz)',
		'_idem_replay_letters(int, text[], timestamptz)',
		'_idem_replay_unsent(uuid[])',
		'_idem_require(bool, text, text, text)',
		'_idem_retry_next(int, int)',
		'_idem_retry_until(timestamptz)',
		'_idem_settle(int, text, text, text)',
		'_idem_settle_letter(int, text, text)',
		'_idem_store_letter(int, text, text, jsonb, bytea, jsonb, bytea, bool, bool)',
		'_idem_take(int, int, interval, interval, bigint)',
		'_idem_take_round(int, int, timestamptz, interval, bigint)',
		'_idem_unsent_fail(int, uuid, text, bool)',
		'_idem_wake(int, text, text)']
	LOOP
		stub := home || '.' || stub;
		EXECUTE format('CREATE FUNCTION %s RETURNS void LANGUAGE plpgsql '
					   'SET search_path = pg_catalog, pg_temp AS %L', stub, body);
		EXECUTE format('COMMENT ON FUNCTION %s IS %L', stub, 'unused; dumps of version 1.3 name it');

		SELECT concat_ws(', ', 'PUBLIC', string_agg(a.grantee::regrole::text, ', ')) INTO grantees
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.oid = stub::regprocedure AND a.grantee NOT IN (0, p.proowner);
		EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', stub, grantees);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- The letters of versions before 1.3 move to idem_letter, and their records are marked.
--
CREATE PROCEDURE idem_adopt_letters() AS 'MODULE_PATHNAME' LANGUAGE C;
CALL idem_adopt_letters();
DROP PROCEDURE idem_adopt_letters();

CREATE OR REPLACE FUNCTION idem_health_retries()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_health_retries()
$$;
COMMENT ON FUNCTION idem_health_retries() IS
'for idem_health(): whether failed messages can be stored and retried, how many there are, and due retries that no application takes';
CREATE OR REPLACE FUNCTION idem_health_triggers()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT 'warning',
		   format('Trigger %I on %I %s.', t.tgname, c.relname,
				  CASE t.tgenabled WHEN 'D' THEN 'is disabled'
								   WHEN 'O' THEN 'does not fire during replication'
								   ELSE 'fires only during replication' END),
		   format('ALTER TABLE %s %s TRIGGER %I;', c.oid::regclass,
				  CASE installed.mode WHEN 'O' THEN 'ENABLE'
									  WHEN 'R' THEN 'ENABLE REPLICA'
									  ELSE 'ENABLE ALWAYS' END,
				  t.tgname)
	FROM pg_extension e
		 JOIN pg_class c ON c.oid = ANY (e.extconfig)
		 JOIN pg_trigger t ON t.tgrelid = c.oid,
		 LATERAL (SELECT CASE t.tgname
							 WHEN 'idem_delete_received' THEN 'O'
							 WHEN 'idem_invalidate' THEN 'O'
							 WHEN 'idem_invalidate_row' THEN 'R'
							 WHEN 'idem_note_consumer' THEN 'A'
							 WHEN 'idem_note_load' THEN 'A'
							 WHEN 'idem_note_truncate' THEN 'A'
							 WHEN 'idem_replace_ring' THEN 'A'
							 WHEN 'idem_separate_decisions' THEN 'A'
						 END::"char") installed(mode)
	WHERE e.extname = 'idem_inbox' AND t.tgenabled <> installed.mode AND t.tgenabled <> 'A'
$$;
COMMENT ON FUNCTION idem_health_triggers() IS
'for idem_health(): triggers that are disabled, or that pg_restore --disable-triggers has reset';
CREATE OR REPLACE FUNCTION idem_health_publications()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_health_publishing()
$$;
COMMENT ON FUNCTION idem_health_publications() IS
'for idem_health(): publications that contain only part of the inbox, or a table without a replica identity';
CREATE OR REPLACE FUNCTION idem_health_privileges()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH writer AS (
		SELECT COALESCE(quote_ident(r.rolname), 'PUBLIC') AS grantee,
			   CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind,
			   string_agg(DISTINCT a.privilege_type, ', ') AS privileges,
			   string_agg(DISTINCT c.oid::regclass::text, ', ') AS relations
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig),
			 LATERAL (SELECT c.relacl
					  UNION ALL
					  SELECT attacl FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped) acl(items),
			 aclexplode(acl.items) a
			 LEFT JOIN pg_roles r ON r.oid = a.grantee
		WHERE e.extname = 'idem_inbox' AND a.grantee <> c.relowner
		  AND a.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'TRIGGER', 'USAGE')
		GROUP BY 1, 2
	)
	SELECT 'warning', format('Role %s may write to %s.', grantee, relations),
		   format('REVOKE %s ON %s %s FROM %s CASCADE;', privileges, kind, relations, grantee)
	FROM writer
	UNION ALL
	SELECT 'warning', format('Role %I may write to all tables through pg_write_all_data.', r.rolname),
		   format('REVOKE pg_write_all_data FROM %I;', r.rolname)
	FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member
	WHERE m.roleid = 'pg_write_all_data'::regrole AND NOT r.rolsuper
	UNION ALL
	SELECT 'warning',
		   format('Row security is enabled on %s, so pg_dump fails or omits rows unless its role bypasses it.',
				  string_agg(c.relname, ', ' ORDER BY c.relname)),
		   string_agg(format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY;', c.oid::regclass), E'\n' ORDER BY c.relname)
	FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
	WHERE e.extname = 'idem_inbox' AND c.relrowsecurity
	HAVING count(*) > 0
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_health_grants()
$$;
COMMENT ON FUNCTION idem_health_privileges() IS
'for idem_health(): roles that may write the tables directly or lack a newer object, and row security';
CREATE OR REPLACE FUNCTION idem_health_persistence()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_health_persistence()
$$;
COMMENT ON FUNCTION idem_health_persistence() IS
'for idem_health(): unlogged tables and sequences';

--
-- The check of idem_health() that runs only where Citus is installed
--
CREATE FUNCTION idem_health_citus()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_health_citus()
$$;
COMMENT ON FUNCTION idem_health_citus() IS
'for idem_health(): an inbox that is not set up for Citus, and tables of it that Citus manages';
REVOKE ALL ON FUNCTION idem_health_citus() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_citus() TO pg_monitor;

CREATE OR REPLACE FUNCTION idem_health()
	RETURNS TABLE ("check" text, status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 10
	SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '250ms'
	SET jit = off
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	no_finding text;
BEGIN
	FOR "check", no_finding IN VALUES
		('maintenance', NULL),
		('retention', NULL),
		('indexes', 'All indexes are present and valid.'),
		('triggers', 'All triggers are enabled.'),
		('ring', 'No restore is incomplete or in conflict.'),
		('version', NULL),
		('publications', 'No publication contains only part of the inbox.'),
		('privileges', 'Only the owner and superusers may write to the tables.'),
		('casts', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'All tables and sequences are logged.'),
		('retries', NULL),
		('citus', 'Citus has no nodes.')
	LOOP
		CONTINUE WHEN "check" = 'citus' AND to_regclass('pg_catalog.pg_dist_partition') IS NULL;
		-- Grants made for an older version lack these functions.
		CONTINUE WHEN "check" IN ('retries', 'citus') AND
			NOT has_function_privilege(format('%s.idem_health_%s()', home, "check"), 'EXECUTE');
		BEGIN
			EXECUTE format($q$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning'
							ELSE 'ok' END,
					   COALESCE(string_agg(detail, E'\n' ORDER BY status, detail), $1),
					   string_agg(hint, E'\n' ORDER BY status, detail)
				FROM %s.idem_health_%s()$q$, home, "check")
			INTO status, detail, hint USING no_finding;
		EXCEPTION
			WHEN insufficient_privilege THEN
				RAISE insufficient_privilege USING MESSAGE = SQLERRM,
					HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
			WHEN lock_not_available THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := format('SELECT * FROM %s.idem_health_%s(); -- shows the full error', home, "check");
		END;
		RETURN NEXT;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_health() IS
'checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';

REVOKE ALL ON FUNCTION idem_use_citus() FROM PUBLIC;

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

	-- Nor are they meant for functions that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.oid = ANY (new_functions)
		  AND p.prosecdef AND NOT starts_with(p.proname, 'idem_health_') AND a.grantee <> p.proowner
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

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

--
-- Warn about what the extension cannot decide for the user.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	finding record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	SELECT string_agg(DISTINCT a.grantee::regrole::text, ', ') AS roles INTO finding
	FROM pg_default_acl def, aclexplode(def.defaclacl) a
	WHERE def.defaclrole = quote_ident(current_user)::regrole AND def.defaclobjtype = 'f'
	  AND def.defaclnamespace IN (0, home::oid) AND a.grantee NOT IN (0, def.defaclrole);
	IF finding.roles IS NOT NULL THEN
		RAISE WARNING 'default privileges grant EXECUTE on functions of extension "idem_inbox" to %', finding.roles
		USING DETAIL = 'These roles may be able to register consumers, claim messages and run maintenance.',
			  HINT = 'Revoke EXECUTE on the idem_* functions from roles that do not consume messages.';
	END IF;

	-- pg_write_all_data applies to every table and needs no warning here.
	FOR finding IN EXECUTE format($q$
		SELECT * FROM %s.idem_health_privileges()
		WHERE NOT starts_with(hint, 'REVOKE pg_write_all_data') AND NOT starts_with(hint, 'GRANT')$q$, home)
	LOOP
		RAISE WARNING 'a role has write access to the data of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Consumers need no table privileges. Unless this is intended, run: ' || finding.hint;
	END LOOP;

	FOR finding IN EXECUTE format('SELECT * FROM %s.idem_health_casts()', home) LOOP
		RAISE WARNING 'an implicit cast conflicts with the operators of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Create the extension in a schema outside the search_path. For an inbox that is in use, idem_health() shows how to move only the operators.';
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;
