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
	WHERE proname = ANY ('{idem_deliver, idem_done, idem_defer, idem_take, idem_inbox_private._idem_fail_text, idem_inbox_private._idem_receive_text, idem_inbox_private._idem_dead_text, idem_error_text, idem_body_text, idem_text, idem_cause, idem_grant, idem_reset, idem_age, idem_use_citus, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.7: %s', conflicts),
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

--
-- A whole consumer in four calls; see src/inbox/deliver.c
--
-- None is overloaded: with a pair for text and bytea, one binary argument would change the
-- meaning of an untyped id.  Results are text, because some drivers return false as "f".
--
CREATE FUNCTION idem_deliver(
	message_id anycompatible, consumer text, body bytea, headers text DEFAULT NULL,
	key text DEFAULT NULL, origin text DEFAULT 'new', time_limit interval DEFAULT '1 min',
	fingerprint text DEFAULT 'bytes'
) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_deliver(anycompatible, text, bytea, text, text, text, interval, text) FROM PUBLIC;

CREATE FUNCTION idem_done() RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_done() FROM PUBLIC;

CREATE FUNCTION idem_defer(
	message_id anycompatible, consumer text, body bytea, headers text DEFAULT NULL,
	key text DEFAULT NULL, origin text DEFAULT 'new', reason text DEFAULT NULL,
	code text DEFAULT NULL, fingerprint text DEFAULT 'bytes'
) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_defer(anycompatible, text, bytea, text, text, text, text, text, text) FROM PUBLIC;

CREATE FUNCTION idem_take(
	consumer text, time_limit interval DEFAULT '1 min', suspects bool DEFAULT true,
	OUT message_id text, OUT body bytea, OUT headers text, OUT failures int4
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
REVOKE ALL ON FUNCTION idem_take(text, interval, bool) FROM PUBLIC;

-- For the shared functions.
CREATE FUNCTION idem_inbox_private._idem_fail_text(
	message_id text, consumer text, reason text, body bytea, headers jsonb, fingerprint bytea, retry bool
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_fail_text' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_receive_text(
	message_id text, consumer text, body bytea, headers jsonb, fingerprint bytea, after interval
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_receive_text' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_dead_text(message_id text, consumer text, reason text, payload jsonb)
	RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_dead_text' LANGUAGE C VOLATILE PARALLEL UNSAFE;
DROP FUNCTION IF EXISTS idem_inbox_private._idem_hold(tid[], uuid[], interval);

COMMENT ON TABLE idem_outbox IS
'messages stored by idem_send() and not yet deleted by idem_sent(), with the id of the claim that sent them; they never expire';
COMMENT ON COLUMN idem_outbox.due_at IS
'when a relay may take it; NULL if it is left to its handler for now, and infinity if it is parked';
COMMENT ON COLUMN idem_outbox.taken IS 'its latest try was counted, and no error has been reported for it';
COMMENT ON COLUMN idem_outbox.held IS 'it waits for an earlier message of its ordering key, stream or claim';
COMMENT ON COLUMN idem_outbox.place IS 'ascends within an ordering key; 0 once the message has been taken, so that it stays first';
COMMENT ON COLUMN idem_outbox.leased_until IS
'the end of its latest lease, if it was taken as the only message of its queue';
COMMENT ON COLUMN idem_outbox.tries IS 'how often it was taken; unlike failures, this never decreases';
