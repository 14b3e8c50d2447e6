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
	WHERE proname = ANY ('{idem_send_text, idem_unsent_ready, idem_unsent_take, idem_unsent_fail, idem_separate_decisions, _idem_change_mark, _idem_adopt_record, idem_fail, idem_retry_next, idem_claim_retry, idem_replay, idem_settle, idem_erase, idem_health_retries, idem_execute_outside_extension, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.3: %s', conflicts),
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
-- History.  Existing segments stay as they are, without a range of received_at.
--
ALTER TABLE idem_ring ADD last_segment_id int8, ADD packed_records int8;
COMMENT ON TABLE idem_ring IS
'the state of maintenance, one row; every change of history updates it';
COMMENT ON COLUMN idem_ring.counted_at IS
'when maintenance last ran';
COMMENT ON COLUMN idem_ring.skipped IS
'how far the inbox''s clock is behind the system clock';
COMMENT ON COLUMN idem_ring.turned_at IS
'moments at which time had been skipped, and in turned_skipped how much by then';
COMMENT ON COLUMN idem_ring.current_age IS
'time counted since the inbox was last empty; no record counts as older';
COMMENT ON COLUMN idem_ring.previous_age IS
'time counted since history was last vacuumed and settled entries trimmed';
COMMENT ON COLUMN idem_ring.packing_table IS
'the table that is being packed: 1 to 3 for a generation, 4 for idem_kept, 5 for idem_record';
COMMENT ON COLUMN idem_ring.packing_block IS
'the block of that table at which packing continues';
COMMENT ON COLUMN idem_ring.vacuum_after IS
'the first transaction whose deleted rows have yet to be vacuumed';
COMMENT ON COLUMN idem_ring.due_in IS
'time from the last run to the next step; negative while that is overdue';
COMMENT ON COLUMN idem_ring.configured_retention IS
'what idem_set_retention() stored; applies unless idem_inbox.retention is set';
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only an explicit idem_inbox.retention shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
COMMENT ON COLUMN idem_ring.last_segment_id IS
'the highest id that a segment or group has had';
COMMENT ON COLUMN idem_ring.packed_records IS
'how many records history had when this row was written; a subscriber compares it with its own';
ALTER TABLE idem_history_segment ADD first_received int8, ADD last_received int8;

CREATE OR REPLACE VIEW idem_inbox AS
	SELECT r.message_id,
		   r.consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
			   WHEN r.completed_at IS NOT NULL THEN 'completed'
			   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
			   ELSE 'needs_reconciliation'
		   END AS state,
		   r.received_at,
		   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
		   r.attempt,
		   CASE WHEN r.completed_at IS NULL THEN r.lease_until END AS lease_until,
		   r.fingerprint,
		   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result,
		   (r.completed_at IS NOT NULL AND r.lease_until OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz) IS TRUE AS dead_letter
	FROM idem_all_records r;
COMMENT ON VIEW idem_inbox IS
'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; a condition on message_id avoids reading all of them';

--
-- Failures of outgoing messages; see schema/shared
--
-- These columns are NULL in a new message, so that they cost it nothing.
ALTER TABLE idem_outbox
	ALTER body DROP NOT NULL,
	ADD COLUMN stream text COLLATE "C",
	ADD COLUMN stream_position int8,
	ADD COLUMN due_at timestamptz,
	ADD COLUMN retry_until timestamptz,
	ADD COLUMN delay interval,
	ADD COLUMN failures int4,
	ADD COLUMN taken bool,
	ADD COLUMN parked bool,
	ADD COLUMN error text;

-- NULLS FIRST gives it an order that idem_outbox_age cannot provide.
CREATE INDEX idem_outbox_new ON idem_outbox (consumer_id, stored_at NULLS FIRST) WHERE due_at IS NULL;

CREATE INDEX idem_outbox_due ON idem_outbox (consumer_id, due_at) WHERE due_at IS NOT NULL;

CREATE INDEX idem_outbox_stream ON idem_outbox (consumer_id, stream, stream_position, stored_at) WHERE stream IS NOT NULL;

CREATE FUNCTION idem_send_text(
	destination text, body text, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_ready(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
REVOKE ALL ON FUNCTION idem_unsent_ready(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_take(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes int8 DEFAULT 16777216,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz, OUT failures int4, OUT stream text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
REVOKE ALL ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) FROM PUBLIC;

CREATE FUNCTION idem_unsent_fail(id uuid, reason text, retry bool DEFAULT true) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_unsent_fail(uuid, text, bool) FROM PUBLIC;

CREATE FUNCTION idem_separate_decisions() RETURNS trigger
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	taken bool;
BEGIN
	LOOP
		EXECUTE format('SELECT true FROM %s WHERE (resolved_at, consumer, message_id) = ($1, $2, $3)', TG_RELID::regclass)
		INTO taken USING NEW.resolved_at, NEW.consumer, NEW.message_id;
		EXIT WHEN taken IS NULL OR NOT isfinite(NEW.resolved_at);
		NEW.resolved_at := NEW.resolved_at + '1 microsecond';
	END LOOP;
	RETURN NEW;
END
$$;
REVOKE ALL ON FUNCTION idem_separate_decisions() FROM PUBLIC;
CREATE TRIGGER idem_separate_decisions BEFORE INSERT ON idem_resolution
	FOR EACH ROW EXECUTE FUNCTION idem_separate_decisions();
ALTER TABLE idem_resolution ENABLE ALWAYS TRIGGER idem_separate_decisions;

-- Rows that share a key are inserted again, so that the trigger separates them.
-- The temporary index keeps its lookups from scanning the table.
CREATE INDEX idem_resolution_time ON idem_resolution (resolved_at);
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	decisions pg_catalog.regclass := 'idem_resolution';
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	EXECUTE format($q$
		WITH copy AS (
			DELETE FROM %1$s WHERE ctid = ANY (ARRAY(
				SELECT unnest((array_agg(ctid ORDER BY ctid))[2:]) FROM %1$s
				GROUP BY resolved_at, consumer, message_id HAVING count(*) > 1))
			RETURNING *)
		INSERT INTO %1$s TABLE copy$q$, decisions);
	PERFORM set_config('search_path', script_path, true);
END
$$;
DROP INDEX idem_resolution_time;
ALTER TABLE idem_resolution
	ADD CONSTRAINT idem_resolution_pkey PRIMARY KEY (resolved_at, consumer, message_id);

COMMENT ON TABLE idem_quarantine IS
'deliveries whose fingerprint differs from the record''s, counted; also dead letters of older versions, with an empty fingerprint, until they move to idem_letter. Read idem_attention. A row is deleted two retentions after it was settled';
--
-- Dead letters
--
CREATE TABLE idem_letter (
	settled_at		timestamptz,
	first_at		timestamptz NOT NULL,
	last_at			timestamptz NOT NULL,
	due_at			timestamptz,
	retry_until		timestamptz,
	delay			interval,
	deliveries		int8 NOT NULL,
	failures		int4 NOT NULL,
	consumer_id		int4 NOT NULL,
	superseded		int4 NOT NULL,
	message_id		idem_id COLLATE "C" NOT NULL,
	kind			text NOT NULL,
	reason			text NOT NULL,
	role			text,
	application_name text,
	client_addr		text,
	fingerprint		bytea,
	offered			bytea,
	headers			jsonb,
	payload			jsonb,
	body			bytea,
	CONSTRAINT idem_letter_pkey PRIMARY KEY (consumer_id, message_id, superseded)
) USING heap;
SELECT pg_catalog.pg_extension_config_dump('idem_letter', '');

CREATE INDEX idem_letter_due ON idem_letter (consumer_id, due_at) WHERE due_at IS NOT NULL AND settled_at IS NULL;

CREATE INDEX idem_quarantine_letters ON idem_quarantine (consumer_id, last_at)
	WHERE fingerprint OPERATOR(pg_catalog.=) ''::pg_catalog.bytea;

-- For schema/shared, which cannot reach a record with SQL.
CREATE FUNCTION _idem_change_mark(consumer_id int4, message_id text, change text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_change_mark' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION _idem_adopt_record(consumer_id int4, message_id text, failed_at timestamptz) RETURNS text
	AS 'MODULE_PATHNAME', 'idem_adopt_record' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_fail(
	message_id anycompatible, consumer text, reason text, body bytea,
	headers jsonb DEFAULT NULL, fingerprint bytea DEFAULT NULL, retry bool DEFAULT true
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) FROM PUBLIC;

CREATE FUNCTION idem_retry_next(
	consumer text, how_many int4 DEFAULT 10,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb, OUT failures int4, OUT reason text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10;
REVOKE ALL ON FUNCTION idem_retry_next(text, int4) FROM PUBLIC;

CREATE FUNCTION idem_claim_retry(message_id anycompatible, consumer text, max_wait interval DEFAULT NULL)
	RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_claim_retry(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_replay(
	consumer text, message_ids anycompatiblearray DEFAULT NULL::text[], since timestamptz DEFAULT NULL
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_settle(message_id anycompatible, consumer text, entry text, action text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_settle(anycompatible, text, text, text) FROM PUBLIC;

--
-- Erasing data
--
CREATE PROCEDURE idem_erase(
	consumer text, message_ids anycompatiblearray DEFAULT NULL::text[], everything bool DEFAULT false
) AS 'MODULE_PATHNAME' LANGUAGE C;
REVOKE ALL ON PROCEDURE idem_erase(text, anycompatiblearray, bool) FROM PUBLIC;
CREATE FUNCTION idem_health_retries()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT CASE WHEN stalled IS NULL THEN 'ok' ELSE 'warning' END,
			   format('Messages being retried: %%s. Parked: %%s.', retrying, parked) ||
			   COALESCE(' Retries have been due for over ten minutes for: ' || stalled || '.', ''),
			   CASE WHEN stalled IS NOT NULL THEN $1 END
		FROM (SELECT count(*) FILTER (WHERE state = 'retrying'), count(*) FILTER (WHERE state = 'parked'),
					 string_agg(DISTINCT consumer, ', ') FILTER (WHERE state = 'retrying' AND COALESCE(due_at, since) < now() - interval '10 min')
			  FROM %s.idem_attention) entries(retrying, parked, stalled)$q$, home)
	USING format('SELECT * FROM %s.idem_attention WHERE state = ''retrying''; -- then start the application''s retry loop or sweeper', home);
END
$$;
REVOKE ALL ON FUNCTION idem_health_retries() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_retries() TO pg_monitor;

--
-- A role that could use an older function may use those that succeed it.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	command pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox FROM pg_extension WHERE extname = 'idem_inbox';
	FOR command IN
		WITH member AS (
			SELECT COALESCE(p.proname, c.relname) AS name, COALESCE(p.proacl, c.relacl) AS acl,
				   COALESCE(p.proowner, c.relowner) AS owner,
				   COALESCE('EXECUTE ON FUNCTION ' || p.oid::regprocedure, 'SELECT ON ' || c.oid::regclass) AS privilege
			FROM pg_depend d
				 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
				 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			WHERE d.refobjid = inbox.oid AND d.deptype = 'e'
		)
		SELECT DISTINCT format('GRANT %s TO %s', heir.privilege, COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM (VALUES ('dead', 'fail'), ('dead', 'retry_next'), ('dead', 'claim_retry'), ('send', 'send_text'),
					 ('unsent', 'unsent_ready'), ('unsent_next', 'unsent_take'), ('sent', 'unsent_fail'),
					 ('resolve', 'settle'), ('resolve', 'replay'), ('quarantine', 'letter')) v(older, newer)
			 JOIN member model ON model.name = 'idem_' || v.older
			 JOIN member heir ON heir.name = 'idem_' || v.newer,
			 aclexplode(model.acl) a
		WHERE a.privilege_type IN ('EXECUTE', 'SELECT') AND a.grantee NOT IN (model.owner, 'pg_database_owner'::regrole)
	LOOP
		EXECUTE format('CALL %s.idem_execute_outside_extension($1)', inbox.home) USING command;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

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
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT'
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for functions that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_depend d JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid), aclexplode(p.proacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND p.prosecdef AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND c.relkind IN ('r', 'v', 'f', 'S')
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could read every table, as for backups or replication, must be
	-- able to read the new ones too, or its next pg_dump would fail.
	FOR command IN
		WITH member AS (
			SELECT c.oid, c.relkind, c.relowner, c.relacl, d.xmin = this_transaction AS is_new
			FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND c.relkind IN ('r', 'S')
		), reader AS (
			SELECT a.grantee
			FROM member m, aclexplode(m.relacl) a
			WHERE NOT m.is_new AND m.relkind = 'r' AND a.privilege_type = 'SELECT'
			  AND a.grantee NOT IN (0, m.relowner, 'pg_database_owner'::regrole)
			GROUP BY a.grantee
			HAVING count(DISTINCT m.oid) = (SELECT count(*) FROM member WHERE NOT is_new AND relkind = 'r')
		)
		SELECT format('GRANT SELECT ON %s TO %s', m.oid::regclass, r.grantee::regrole)
		FROM member m, reader r
		WHERE m.is_new
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);
