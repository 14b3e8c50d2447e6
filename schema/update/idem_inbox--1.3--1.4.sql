-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE" to load this file. \quit

-- This is only a step towards version 1.16, whose script adds the shared functions and views,
-- the functions' comments and the missing grants.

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

-- The update from this version runs code of the database; see src/legacy/old_updates.c.
CREATE PROCEDURE idem_check_update() AS 'MODULE_PATHNAME' LANGUAGE C;
CALL idem_check_update();
DROP PROCEDURE idem_check_update();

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
DROP INDEX IF EXISTS idem_letter_due;
CREATE INDEX idem_letter_next ON idem_letter (consumer_id, due_at, first_at)
	WHERE due_at IS NOT NULL AND settled_at IS NULL;

ALTER TABLE idem_outbox ADD held bool, ADD cause text;
DROP INDEX IF EXISTS idem_outbox_due;
CREATE INDEX idem_outbox_next ON idem_outbox (consumer_id, held, due_at)
	WHERE due_at IS NOT NULL AND parked IS NULL;

--
-- For a loop that stores every failure, and for operators in an incident
--
CREATE FUNCTION idem_receive(
	message_id anycompatible, consumer text, body bytea, headers jsonb DEFAULT NULL,
	fingerprint bytea DEFAULT NULL, after interval DEFAULT '0'
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_retry_take(
	consumer text, how_many int4 DEFAULT 10, lease interval DEFAULT '1 min',
	max_unreported int4 DEFAULT NULL,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb,
	OUT failures int4, OUT reason text, OUT is_last bool, OUT was_reported bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10;
REVOKE ALL ON FUNCTION idem_retry_take(text, int4, interval, int4) FROM PUBLIC;

CREATE FUNCTION idem_postpone(message_id anycompatible, consumer text, delay interval) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_postpone(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_set_schedule(
	consumer text, first interval DEFAULT NULL, longest interval DEFAULT NULL,
	give_up_after interval DEFAULT NULL
) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_set_schedule(text, interval, interval, interval) FROM PUBLIC;

CREATE FUNCTION idem_settle_cause(
	consumer text, entry text, cause text, action text, until timestamptz DEFAULT NULL
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_correct(
	message_id anycompatible, consumer text, body bytea DEFAULT NULL, headers jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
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
-- What this edition provides for the shared functions; see also src/base/citus.c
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
CREATE OR REPLACE FUNCTION idem_health_publications()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_health_publishing()
$$;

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
REVOKE ALL ON FUNCTION idem_health_citus() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_citus() TO pg_monitor;

-- Default privileges do not apply to private objects.
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	private record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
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
$$;
