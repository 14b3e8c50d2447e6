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
	WHERE proname = ANY ('{idem_enqueue, idem_enqueue_text, idem_unsent_lease, idem_unsent_renew, idem_unsent_release, idem_unsent_report, idem_unsent_age, idem_dismiss_line, idem_error_text, idem_body_text, idem_cause, idem_grant, idem_reset, idem_age, idem_use_citus, idem_get_retention, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.6: %s', conflicts),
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
-- Ordering keys and leases of outgoing messages; see schema/shared
--
ALTER TABLE idem_outbox
	ADD COLUMN ordering_key text COLLATE "C",
	ADD COLUMN place int8,
	ADD COLUMN leased_until timestamptz,
	ADD COLUMN tries int4;

-- Taking a message adds a second entry to these indexes.  Without room for it, a backlog's
-- pages would be searched for dead entries, deduplicated and split while it drains.
ALTER INDEX idem_outbox_pkey SET (fillfactor = 45);
ALTER INDEX idem_outbox_claim SET (fillfactor = 45);
ALTER INDEX idem_outbox_age SET (fillfactor = 45);

CREATE INDEX idem_outbox_ordered ON idem_outbox (consumer_id, ordering_key, place)
	WHERE ordering_key IS NOT NULL;

-- The expression is _idem_is_effect().
CREATE INDEX idem_outbox_route ON idem_outbox
	(consumer_id, ((jsonb_typeof(headers -> '$idem_send' -> 'idempotency_key') = 'string') IS TRUE),
	 destination COLLATE "C", due_at, stored_at)
	WHERE held IS NULL AND parked IS NULL;

CREATE FUNCTION idem_enqueue(
	sender text, destination text, body bytea, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) FROM PUBLIC;

CREATE FUNCTION idem_enqueue_text(
	sender text, destination text, body text, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_lease(
	sender text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes int8 DEFAULT 16777216,
	destinations text[] DEFAULT NULL, excluded text[] DEFAULT NULL, effects bool DEFAULT false,
	OUT id uuid, OUT try int4, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT ordering_key text, OUT message_id text, OUT stored_at timestamptz, OUT failures int4, OUT error text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
REVOKE ALL ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) FROM PUBLIC;

CREATE FUNCTION idem_unsent_renew(sender text, ids uuid[], tries int4[], lease interval DEFAULT '1 min')
	RETURNS uuid[]
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) FROM PUBLIC;

CREATE FUNCTION idem_unsent_release(sender text, ids uuid[], tries int4[]) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_unsent_release(text, uuid[], int4[]) FROM PUBLIC;

CREATE FUNCTION idem_unsent_report(
	sender text, id uuid, try int4, reason text, retry bool DEFAULT true, after interval DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) FROM PUBLIC;

CREATE FUNCTION idem_unsent_age(sender text) RETURNS interval
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_unsent_age(text) FROM PUBLIC;

CREATE OR REPLACE VIEW idem_inbox_private._idem_outbox AS
SELECT stored_at, id, consumer_id, message_id, destination, headers, body, stream, stream_position,
	   due_at, retry_until, delay, failures, taken, parked, error, held, cause,
	   ordering_key, place, leased_until, tries, ctid
FROM idem_outbox;

DROP FUNCTION IF EXISTS idem_inbox_private._idem_due_unsent, idem_inbox_private._idem_front,
	idem_inbox_private._idem_unhold, idem_inbox_private._idem_wake;

CREATE FUNCTION idem_dismiss_line(consumer text, key text, until timestamptz DEFAULT NULL) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_dismiss_line(text, text, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_get_retention(consumer text) RETURNS interval
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_get_retention(text) FROM PUBLIC;
