/* idem_inbox--1.0--1.1.sql */

-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE" to load this file. \quit

-- This is only a step towards version 1.16, whose script adds the shared functions and views,
-- the functions' comments and the missing grants.

--
-- A user's function with one of the new names could capture calls, because
-- PostgreSQL prefers an exact argument type.  A user's idem_complete() without
-- required arguments would become ambiguous.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	conflicts pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	WITH routine AS (
		SELECT p.oid::regprocedure::text AS signature, p.proname,
			   p.pronargs - p.pronargdefaults AS required, d.objid IS NOT NULL AS member
		FROM pg_extension e
			 JOIN pg_proc p ON p.pronamespace = e.extnamespace
			 LEFT JOIN pg_depend d
			   ON (d.classid, d.objid, d.refobjid, d.deptype) = (p.tableoid, p.oid, e.oid, 'e')
		WHERE e.extname = 'idem_inbox'
	), added(proname) AS (
		SELECT unnest('{
			idem_accept_load, idem_claim_position, idem_claim_position_strict,
			idem_claim_positions, idem_clock, idem_dead_position,
			idem_execute_outside_extension, idem_health, idem_health_casts,
			idem_health_indexes, idem_health_maintenance, idem_health_persistence,
			idem_health_privileges, idem_health_publications, idem_health_retention,
			idem_health_ring, idem_health_triggers, idem_health_version,
			idem_index_rows, idem_load_problem, idem_note_load, idem_position,
			idem_release, idem_rewind, idem_stream_stats_rows}'::name[])
		UNION ALL
		-- These are new only to the early layout.
		SELECT unnest('{
			idem_check, idem_claim_strict, idem_dead, idem_failures,
			idem_filter_denies, idem_filter_rows, idem_finish, idem_forget_many,
			idem_short_id, idem_unregister}'::name[])
		EXCEPT
		SELECT proname FROM routine WHERE member
	)
	SELECT string_agg(signature, ', ' ORDER BY signature) INTO conflicts
	FROM routine
	WHERE NOT member
	  AND (proname IN (TABLE added) OR (proname = 'idem_complete' AND required = 0));

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.1: %s', conflicts),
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
-- Two releases call themselves 1.0.  The files 1*_early_*.sql convert the
-- earlier layout, which has no idem_kept, to that of idem_inbox--1.0.sql.
--
-- Some functions and views have to be dropped and created again.  This step
-- saves their privileges and detaches what users built on them.  The following
-- steps run only if it has created pg_temp.idem_saved_privilege.
--
DO $early$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	dependent record;
BEGIN
	IF EXISTS (
		SELECT FROM pg_catalog.pg_extension
		WHERE extname OPERATOR(pg_catalog.=) 'idem_inbox'
		  AND pg_catalog.to_regclass('idem_kept')::pg_catalog.oid
			  OPERATOR(pg_catalog.=) ANY (extconfig))
	THEN
		RETURN;
	END IF;

	-- Dependent objects follow a rename.
	ALTER FUNCTION idem_complete(jsonb) RENAME TO idem_finish;
	ALTER VIEW idem_generation RENAME COLUMN "table" TO relation;

	SET LOCAL search_path = pg_catalog, pg_temp;

	CREATE PROCEDURE pg_temp.idem_execute_outside_extension(command text)
		AS 'MODULE_PATHNAME' LANGUAGE C;

	-- The extension's routines and relations, and the relations' columns.
	CREATE TEMP VIEW idem_member AS
		SELECT o.*
		FROM (SELECT tableoid, oid, proname, ''::name, 'ROUTINE ' || oid::regprocedure,
					 proowner, COALESCE(proacl, acldefault('f', proowner))
			  FROM pg_proc
			  UNION ALL
			  SELECT tableoid, oid, relname, '', 'TABLE ' || oid::regclass,
					 relowner, COALESCE(relacl, acldefault('r', relowner))
			  FROM pg_class WHERE relpersistence <> 't'
			  UNION ALL
			  SELECT c.tableoid, c.oid, relname, attname,
					 'TABLE ' || c.oid::regclass, relowner, attacl
			  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
			  WHERE relpersistence <> 't' AND NOT attisdropped
			 ) o(classid, objid, name, attname, target, owner, acl)
			 JOIN pg_depend d USING (classid, objid)
			 JOIN pg_extension e ON e.oid = d.refobjid
		WHERE d.deptype = 'e' AND e.extname = 'idem_inbox';

	CREATE TEMP TABLE idem_saved_privilege AS
		SELECT * FROM pg_temp.idem_member
		WHERE name IN ('idem_claim', 'idem_claim_many', 'idem_begin',
					   'idem_complete', 'idem_seen', 'idem_status', 'idem_result',
					   'idem_extend', 'idem_takeover', 'idem_abandon',
					   'idem_resolve', 'idem_forget', 'idem_import',
					   'idem_register', 'idem_failing_rows',
					   'idem_inbox', 'idem_attention', 'idem_failing',
					   'idem_ring', 'idem_quarantine', 'idem_resolution');

	-- Dependent views and SQL functions get an empty body for now, so they
	-- keep their OID, privileges and own dependents.  Callers of a function
	-- whose result changes stay attached and make the update fail.
	CREATE TEMP TABLE idem_saved_dependent AS
		WITH dependency AS (
			SELECT d.classid, d.objid
			FROM pg_depend d
				 JOIN pg_temp.idem_saved_privilege s
				   ON (s.classid, s.objid) = (d.refclassid, d.refobjid)
			GROUP BY d.classid, d.objid
			HAVING NOT bool_or(s.name IN ('idem_begin', 'idem_failing_rows'))
		)
		SELECT head || 'SELECT ' || COALESCE(nulls, '') AS detach,
			   head || query AS attach,
			   format('%s SELECT %s FROM (%s) v', head, casts, query) AS attach_with_casts
		FROM dependency d
			 JOIN pg_rewrite r ON (r.tableoid, r.oid) = (d.classid, d.objid)
			 JOIN pg_class v ON v.oid = r.ev_class,
			 format('CREATE OR REPLACE VIEW %s %s AS ', v.oid::regclass,
					'WITH (' || array_to_string(v.reloptions, ', ') || ')') head,
			 rtrim(pg_get_viewdef(v.oid), ';') query,
			 LATERAL (
				SELECT string_agg(format('NULL::%s AS %I', type, attname), ', ' ORDER BY attnum),
					   string_agg(format('%2$I::%1$s AS %2$I', type, attname), ', ' ORDER BY attnum)
				FROM pg_attribute,
					 concat(format_type(atttypid, atttypmod),
							' COLLATE ' || NULLIF(attcollation, 0)::regcollation) type
				WHERE attrelid = v.oid) c(nulls, casts)
		WHERE v.relkind = 'v' AND r.ev_type = '1'
		  AND (v.tableoid, v.oid) NOT IN (SELECT classid, objid FROM pg_temp.idem_saved_privilege)
		UNION ALL
		SELECT format('CREATE OR REPLACE %s %s.%I(%s) %s LANGUAGE sql AS %L',
					  CASE p.prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END,
					  p.pronamespace::regnamespace, p.proname,
					  pg_get_function_arguments(p.oid),
					  'RETURNS ' || pg_get_function_result(p.oid), ''),
			   pg_get_functiondef(p.oid), NULL
		FROM dependency d JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		WHERE p.prosqlbody IS NOT NULL;

	FOR dependent IN SELECT * FROM pg_temp.idem_saved_dependent LOOP
		CALL pg_temp.idem_execute_outside_extension(dependent.detach);
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$early$;

--
-- Early layout: drop the views whose column types change, and replace the
-- functions whose signatures change.
--
DO $early$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	routine record;
	dependents pg_catalog.text;
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	DROP VIEW idem_inbox, idem_attention, idem_failing;
	DROP FUNCTION idem_begin(text, text, bytea, interval, interval),
		idem_register(text, interval, interval, name),
		idem_failing_rows();

	-- In the remaining ones, only the type of the message id changes.
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR routine IN
		SELECT s.target, pg_get_functiondef(p.oid) AS definition,
			   obj_description(p.oid, 'pg_proc') AS comment
		FROM pg_temp.idem_saved_privilege s
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (s.classid, s.objid)
	LOOP
		EXECUTE 'DROP ' || routine.target;
		EXECUTE replace(replace(routine.definition,
								'(message_id text,', '(message_id anycompatible,'),
						'(message_ids text[],', '(message_ids anycompatiblearray,');
		EXECUTE format('COMMENT ON %s IS %L',
					   replace(replace(routine.target, '(text,', '(anycompatible,'),
							   '(text[],', '(anycompatiblearray,'),
					   routine.comment);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);

	CREATE FUNCTION idem_begin(
		message_id anycompatible, consumer text,
		fingerprint bytea DEFAULT NULL, lease interval DEFAULT NULL,
		max_wait interval DEFAULT NULL,
		OUT outcome idem_outcome, OUT attempt int4
	) RETURNS record
		AS 'MODULE_PATHNAME', 'idem_begin_attempt'
		LANGUAGE C VOLATILE PARALLEL UNSAFE;

	CREATE FUNCTION idem_register(
		consumer text, retention interval DEFAULT NULL,
		lease interval DEFAULT NULL, owner name DEFAULT NULL,
		renew bool DEFAULT NULL
	) RETURNS void
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

	CREATE FUNCTION idem_failing_rows(
		OUT consumer text, OUT message_id idem_message_id,
		OUT times int8, OUT first_at timestamptz, OUT last_at timestamptz
	) RETURNS SETOF record
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;

	CREATE FUNCTION idem_clock() RETURNS timestamptz
		AS 'clock_timestamp' LANGUAGE internal STABLE STRICT PARALLEL SAFE;

	CREATE FUNCTION idem_claim_strict(
		message_id anycompatible, consumer text,
		fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
	) RETURNS idem_outcome
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

	CREATE FUNCTION idem_dead(
		message_id anycompatible, consumer text,
		reason text, payload jsonb DEFAULT NULL
	) RETURNS bool
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

	CREATE PROCEDURE idem_forget_many(
		consumer text,
		received_from timestamptz DEFAULT NULL, received_to timestamptz DEFAULT NULL,
		message_ids anycompatiblearray DEFAULT NULL::text[],
		two_phase bool DEFAULT false, dry_run bool DEFAULT false,
		INOUT records int8 DEFAULT NULL
	)
		AS 'MODULE_PATHNAME' LANGUAGE C;

	CREATE FUNCTION idem_short_id(id text) RETURNS text
		AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;

	CREATE PROCEDURE idem_unregister(consumer text, unfinished bool DEFAULT false)
		AS 'MODULE_PATHNAME' LANGUAGE C;

	CREATE FUNCTION idem_filter_rows(
		OUT generation int4, OUT state text, OUT bytes int8
	) RETURNS SETOF record
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

	CREATE FUNCTION idem_filter_denies(
		generation int4, consumer text, message_id anycompatible
	) RETURNS bool
		AS 'MODULE_PATHNAME', 'idem_filter_denies_sql'
		LANGUAGE C VOLATILE PARALLEL UNSAFE;

	CREATE FUNCTION idem_check(
		OUT relation text, OUT consumer_id int4, OUT message_id text, OUT problem text
	) RETURNS SETOF record
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

	CREATE FUNCTION idem_failures(
		message_id anycompatible, consumer text,
		OUT times int8, OUT first_at timestamptz, OUT last_at timestamptz
	) RETURNS record
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
EXCEPTION WHEN dependent_objects_still_exist THEN
	GET STACKED DIAGNOSTICS dependents = PG_EXCEPTION_DETAIL;
	RAISE dependent_objects_still_exist USING
		MESSAGE = 'cannot update extension "idem_inbox" because other objects depend on parts that change',
		DETAIL = dependents,
		HINT = 'Drop these objects, update the extension, and create them again.';
END
$early$;

--
-- Early layout: add the domain idem_id, its operators and the access methods.
--
DO $early$
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	CREATE DOMAIN idem_id AS text;

	CREATE FUNCTION idem_message_id_eq_uuid(idem_id, uuid) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_uuid_eq(uuid, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_eq_int8(idem_id, int8) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_int8_eq(int8, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_ne_uuid(idem_id, uuid) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_uuid_ne(uuid, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_ne_int8(idem_id, int8) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE FUNCTION idem_message_id_int8_ne(int8, idem_id) RETURNS bool
		LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
		RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
	CREATE OPERATOR = (
		LEFTARG = idem_id, RIGHTARG = uuid,
		FUNCTION = idem_message_id_eq_uuid, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR = (
		LEFTARG = uuid, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_uuid_eq, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR = (
		LEFTARG = idem_id, RIGHTARG = int8,
		FUNCTION = idem_message_id_eq_int8, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR = (
		LEFTARG = int8, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_int8_eq, COMMUTATOR = =, NEGATOR = <>,
		RESTRICT = eqsel, JOIN = eqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = idem_id, RIGHTARG = uuid,
		FUNCTION = idem_message_id_ne_uuid, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = uuid, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_uuid_ne, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = idem_id, RIGHTARG = int8,
		FUNCTION = idem_message_id_ne_int8, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);
	CREATE OPERATOR <> (
		LEFTARG = int8, RIGHTARG = idem_id,
		FUNCTION = idem_message_id_int8_ne, COMMUTATOR = <>, NEGATOR = =,
		RESTRICT = neqsel, JOIN = neqjoinsel
	);

	CREATE OPERATOR FAMILY idem_id_ops USING btree;
	ALTER OPERATOR FAMILY idem_id_ops USING btree ADD
		OPERATOR 3 = (idem_id, uuid), OPERATOR 3 = (uuid, idem_id),
		OPERATOR 3 = (idem_id, int8), OPERATOR 3 = (int8, idem_id);

	CREATE FUNCTION idem_filter_handler(internal) RETURNS index_am_handler
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
	CREATE ACCESS METHOD idem_filter TYPE INDEX HANDLER idem_filter_handler;
	CREATE OPERATOR CLASS idem_filter_int4_ops
		DEFAULT FOR TYPE int4 USING idem_filter AS STORAGE int4;
	CREATE OPERATOR CLASS idem_filter_message_id_ops
		DEFAULT FOR TYPE idem_message_id USING idem_filter AS STORAGE idem_message_id;

	CREATE FUNCTION idem_text_handler(internal) RETURNS index_am_handler
		AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
	CREATE ACCESS METHOD idem_text TYPE INDEX HANDLER idem_text_handler;
	CREATE OPERATOR CLASS idem_text_text_ops
		DEFAULT FOR TYPE text USING idem_text AS
		OPERATOR 1 pg_catalog.= (text, text),
		OPERATOR 1 = (idem_id, uuid), OPERATOR 1 = (idem_id, int8);
	CREATE OPERATOR CLASS idem_text_int4_ops
		DEFAULT FOR TYPE int4 USING idem_text AS
		OPERATOR 1 pg_catalog.= (int4, int4);
END
$early$;

--
-- Early layout: convert the tables.  The generations are not rewritten.
--
DO $early$
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	ALTER TABLE idem_consumer ADD renew bool NOT NULL DEFAULT false;
	ALTER TABLE idem_quarantine
		ALTER message_id TYPE idem_id COLLATE "C" USING message_id::text;
	ALTER TABLE idem_resolution
		ALTER message_id TYPE idem_id USING message_id::text;

	-- The library reads idem_ring by column position, and two new columns belong
	-- in the middle.  Shift the others in place: a new table would drop out of
	-- publications and subscriptions.  Maintenance recomputes the horizons.
	DROP TRIGGER idem_invalidate ON idem_ring;
	DROP TRIGGER idem_replace_ring ON idem_ring;
	COMMENT ON COLUMN idem_ring.skipped IS NULL;
	COMMENT ON COLUMN idem_ring.turned_at IS NULL;
	ALTER TABLE idem_ring
		ALTER current_age DROP DEFAULT, ALTER current_age DROP NOT NULL,
		ALTER previous_age DROP DEFAULT, ALTER previous_age DROP NOT NULL,
		ALTER skipped DROP DEFAULT, ALTER skipped DROP NOT NULL,
		ALTER turned_at DROP DEFAULT, ALTER turned_at DROP NOT NULL,
		ALTER turned_skipped DROP DEFAULT, ALTER turned_skipped DROP NOT NULL,
		ALTER counted_at DROP DEFAULT, ALTER counted_at DROP NOT NULL,
		ALTER opened_at DROP DEFAULT, ALTER opened_at DROP NOT NULL,
		ADD spare_1 timestamptz,
		ADD spare_2 timestamptz;
	ALTER TABLE idem_ring
		ALTER horizon TYPE bool USING false,
		ALTER snapshot_horizon TYPE bool USING false,
		ALTER current_age TYPE xid8 USING NULL,
		ALTER previous_age TYPE xid8 USING NULL,
		ALTER skipped TYPE interval USING current_age,
		ALTER turned_at TYPE interval USING previous_age,
		ALTER turned_skipped TYPE interval USING skipped,
		ALTER counted_at TYPE timestamptz[] USING turned_at,
		ALTER opened_at TYPE interval[] USING turned_skipped,
		ALTER sealed_at TYPE timestamptz USING counted_at,
		ALTER spare_1 TYPE timestamptz USING opened_at,
		ALTER spare_2 TYPE timestamptz USING sealed_at;
	ALTER TABLE idem_ring RENAME horizon TO look_in_kept;
	ALTER TABLE idem_ring RENAME snapshot_horizon TO filter_collects;
	ALTER TABLE idem_ring RENAME current_age TO horizon;
	ALTER TABLE idem_ring RENAME previous_age TO snapshot_horizon;
	ALTER TABLE idem_ring RENAME skipped TO current_age;
	ALTER TABLE idem_ring RENAME turned_at TO previous_age;
	ALTER TABLE idem_ring RENAME turned_skipped TO skipped;
	ALTER TABLE idem_ring RENAME counted_at TO turned_at;
	ALTER TABLE idem_ring RENAME opened_at TO turned_skipped;
	ALTER TABLE idem_ring RENAME sealed_at TO counted_at;
	ALTER TABLE idem_ring RENAME spare_1 TO opened_at;
	ALTER TABLE idem_ring RENAME spare_2 TO sealed_at;
	ALTER TABLE idem_ring
		ALTER look_in_kept SET NOT NULL, ALTER look_in_kept SET DEFAULT false,
		ALTER filter_collects SET NOT NULL, ALTER filter_collects SET DEFAULT false,
		ALTER current_age SET NOT NULL, ALTER current_age SET DEFAULT '0',
		ALTER previous_age SET NOT NULL, ALTER previous_age SET DEFAULT '0',
		ALTER skipped SET NOT NULL, ALTER skipped SET DEFAULT '0',
		ALTER turned_at SET NOT NULL, ALTER turned_at SET DEFAULT '{}',
		ALTER turned_skipped SET NOT NULL, ALTER turned_skipped SET DEFAULT '{}',
		ALTER counted_at SET NOT NULL, ALTER counted_at SET DEFAULT pg_catalog.clock_timestamp(),
		ALTER opened_at SET NOT NULL, ALTER opened_at SET DEFAULT pg_catalog.clock_timestamp(),
		ADD departures int8 NOT NULL DEFAULT 0,
		ADD search_phase int2 NOT NULL DEFAULT 0 CHECK (search_phase BETWEEN 0 AND 3),
		ADD search_policies int8 NOT NULL DEFAULT 0,
		ADD search_consumer int4 NOT NULL DEFAULT 0,
		ADD search_received_at timestamptz,
		ADD search_message_id idem_message_id,
		ADD kept_block int8 CHECK (kept_block BETWEEN 0 AND 4294967295);
	CREATE TRIGGER idem_invalidate
		AFTER INSERT OR DELETE OR TRUNCATE
		   OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
		FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();

	CREATE TRIGGER idem_replace_ring
		BEFORE INSERT OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
		FOR EACH ROW EXECUTE FUNCTION idem_replace_ring();
	ALTER TABLE idem_ring ENABLE ALWAYS TRIGGER idem_replace_ring;

	CREATE SEQUENCE idem_departures;
	PERFORM pg_catalog.pg_extension_config_dump('idem_departures', '');

	CREATE TABLE idem_kept (
		received_at		timestamptz NOT NULL,
		completed_at	timestamptz,
		lease_until		timestamptz,
		consumer_id		int4 NOT NULL,
		attempt			int4,
		message_id		idem_message_id NOT NULL,
		fingerprint		bytea,
		detail			jsonb,
		CONSTRAINT idem_kept_pkey PRIMARY KEY (consumer_id, message_id)
	) USING heap;
	PERFORM pg_catalog.pg_extension_config_dump('idem_kept', '');

	CREATE INDEX idem_generation_1_filter ON idem_generation_1
		USING idem_filter (consumer_id, message_id);
	CREATE INDEX idem_generation_2_filter ON idem_generation_2
		USING idem_filter (consumer_id, message_id);
	CREATE INDEX idem_generation_3_filter ON idem_generation_3
		USING idem_filter (consumer_id, message_id);

	CREATE INDEX idem_generation_1_text ON idem_generation_1
		USING idem_text ((message_id::text), consumer_id);
	CREATE INDEX idem_generation_2_text ON idem_generation_2
		USING idem_text ((message_id::text), consumer_id);
	CREATE INDEX idem_generation_3_text ON idem_generation_3
		USING idem_text ((message_id::text), consumer_id);
	CREATE INDEX idem_kept_text ON idem_kept
		USING idem_text ((message_id::text), consumer_id);
END
$early$;

--
-- Early layout: create the dropped views again.
--
DO $early$
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	CREATE VIEW idem_inbox AS
		SELECT r.message_id::idem_id AS message_id,
			   c.name AS consumer,
			   CASE
				   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
				   WHEN r.completed_at IS NOT NULL THEN 'completed'
				   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
				   ELSE 'needs_reconciliation'
			   END AS state,
			   r.received_at,
			   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
			   r.attempt,
			   r.lease_until,
			   r.fingerprint,
			   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result
		FROM (SELECT * FROM idem_generation_1
			  UNION ALL
			  SELECT * FROM idem_generation_2
			  UNION ALL
			  SELECT * FROM idem_generation_3
			  UNION ALL
			  SELECT * FROM idem_kept) r
			 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) r.consumer_id
		WHERE r.completed_at IS NULL
		   OR r.completed_at OPERATOR(pg_catalog.>) '-infinity'::pg_catalog.timestamptz;

	CREATE VIEW idem_attention AS
		WITH home AS (
			SELECT e.extnamespace::pg_catalog.regnamespace AS schema
			FROM pg_catalog.pg_extension e
			WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
		)
		SELECT CASE
				   WHEN r.lease_until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp()
				   THEN 'in progress for long'
				   ELSE 'lease ran out'
			   END AS reason,
			   r.message_id::idem_id AS message_id,
			   c.name AS consumer,
			   r.received_at AS since,
			   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) r.received_at AS age,
			   r.attempt,
			   NULL::int8 AS deliveries,
			   r.detail OPERATOR(pg_catalog.->>) 'role' AS role,
			   r.detail OPERATOR(pg_catalog.->>) 'application_name' AS application_name,
			   r.detail OPERATOR(pg_catalog.->>) 'client_addr' AS client_addr,
			   pg_catalog.format('SELECT %s.idem_resolve(%L, %L, ''complete''); -- or ''abandon'', if it certainly did not happen',
								 home.schema, r.message_id, c.name) AS resolve,
			   NULL::text AS error,
			   NULL::jsonb AS payload
		FROM (SELECT * FROM idem_generation_1 WHERE completed_at IS NULL
			  UNION ALL
			  SELECT * FROM idem_generation_2 WHERE completed_at IS NULL
			  UNION ALL
			  SELECT * FROM idem_generation_3 WHERE completed_at IS NULL) r
			 CROSS JOIN home
			 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) r.consumer_id
		WHERE r.lease_until IS NULL
		   OR r.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
		   OR r.received_at OPERATOR(pg_catalog.+) idem_attention_after() OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
		UNION ALL
		SELECT CASE WHEN q.given_up THEN 'given up' ELSE 'mismatch' END,
			   q.message_id, c.name, q.first_at,
			   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) q.first_at,
			   NULL, q.deliveries,
			   q.delivered_to OPERATOR(pg_catalog.->>) 'role',
			   q.delivered_to OPERATOR(pg_catalog.->>) 'application_name',
			   q.delivered_to OPERATOR(pg_catalog.->>) 'client_addr',
			   pg_catalog.format(CASE
									 WHEN q.given_up THEN 'SELECT %s.idem_resolve(%L, %L, ''forget''); -- to process it when it is sent again; or ''dismiss'', to leave it at that'
									 ELSE 'SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- or ''forget'', to process the new content'
								 END,
								 home.schema, q.message_id, c.name),
			   q.delivered_to OPERATOR(pg_catalog.->>) 'reason',
			   CASE WHEN pg_catalog.has_table_privilege(q.tableoid, 'SELECT')
					THEN q.delivered_to OPERATOR(pg_catalog.->) 'payload' END
		FROM (SELECT tableoid, *, fingerprint OPERATOR(pg_catalog.=) '' AS given_up
			  FROM idem_quarantine) q
			 CROSS JOIN home
			 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) q.consumer_id
		WHERE q.dismissed_at IS NULL;

	CREATE VIEW idem_failing AS
		SELECT f.consumer, f.message_id::idem_id AS message_id, f.times, f.first_at, f.last_at
		FROM idem_failing_rows() f;
END
$early$;

--
-- Early layout: the comments of idem_inbox--1.0.sql that are missing or differ.
--
DO $early$
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	COMMENT ON DOMAIN idem_id IS
	'a message''s id for people: text, and comparable with a uuid or a number';
	COMMENT ON OPERATOR = (idem_id, uuid) IS 'the id is the UUID, in its canonical text';
	COMMENT ON OPERATOR = (uuid, idem_id) IS 'the id is the UUID, in its canonical text';
	COMMENT ON OPERATOR = (idem_id, int8) IS 'the id is the number''s digits';
	COMMENT ON OPERATOR = (int8, idem_id) IS 'the id is the number''s digits';
	COMMENT ON OPERATOR <> (idem_id, uuid) IS 'the id is not the UUID';
	COMMENT ON OPERATOR <> (uuid, idem_id) IS 'the id is not the UUID';
	COMMENT ON OPERATOR <> (idem_id, int8) IS 'the id is not the number';
	COMMENT ON OPERATOR <> (int8, idem_id) IS 'the id is not the number';
	COMMENT ON OPERATOR FAMILY idem_id_ops USING btree IS
	'what comparisons of a message''s id mean in one of rows; not for indexes';
	COMMENT ON COLUMN idem_consumer.renew IS
	'whether a record''s retention begins anew when a duplicate is delivered';
	COMMENT ON COLUMN idem_consumer.created_at IS
	'infinity: idem_unregister() is about to delete the consumer';
	COMMENT ON COLUMN idem_ring.skipped IS
	'time that passed without being counted as age, since the ring began';
	COMMENT ON COLUMN idem_ring.turned_at IS
	'when the latest turns were, and in turned_skipped what had been skipped by then';
	COMMENT ON COLUMN idem_ring.departures IS
	'what idem_departures stood at when snapshot_horizon was stored';
	COMMENT ON COLUMN idem_ring.search_phase IS
	'how far the search for records that outlive the sealed generation has come: 0 not begun, 1 unfinished records, 2 those of consumers that are kept longer, 3 ended; the other search_ columns say to which entry, and by which policies';
	COMMENT ON COLUMN idem_ring.look_in_kept IS
	'whether claims look into idem_kept, too';
	COMMENT ON COLUMN idem_ring.filter_collects IS
	'whether all who insert into the sealed generation know that its filter collects';
	COMMENT ON COLUMN idem_ring.kept_block IS
	'from which block on idem_kept is yet to be looked through for what has expired; NULL: not before the next turn';
	COMMENT ON SEQUENCE idem_departures IS
	'counts the records that left their generation before it was emptied; for idem_maintain()';
	COMMENT ON FUNCTION idem_filter_handler(internal) IS
	'the access method idem_filter';
	COMMENT ON ACCESS METHOD idem_filter IS
	'a filter of keys that tells claims which messages a sealed generation certainly lacks; not for queries';
	COMMENT ON TABLE idem_kept IS
	'finished records of consumers whose retention is longer than idem_inbox.retention; read the view idem_inbox';
	COMMENT ON FUNCTION idem_text_handler(internal) IS
	'the access method idem_text';
	COMMENT ON ACCESS METHOD idem_text IS
	'finds records by their id''s text in the table''s unique index; holds nothing itself';
	COMMENT ON TABLE idem_quarantine IS
	'deliveries whose fingerprint differs from the record''s, counted, and messages that were given up, with an empty fingerprint; read idem_attention, settle with idem_resolve(). A row not delivered again for twice idem_inbox.retention is deleted';
	COMMENT ON TABLE idem_resolution IS
	'decisions taken with idem_resolve(), and what idem_forget_many() forgot, by whom and when; kept for twice idem_inbox.retention';
	COMMENT ON FUNCTION idem_replace_ring() IS
	'trigger: a state that is inserted takes the place of the one that is there, and whoever writes one forgets its horizons';
	COMMENT ON FUNCTION idem_clock() IS
	'the current time, for the view idem_inbox';
	COMMENT ON VIEW idem_inbox IS
	'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; filter on message_id and consumer to use the index';
	COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
	'claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
	COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
	'phase one of a two-phase record, for a side effect outside the database: in progress once committed, and committed synchronously. attempt: the fencing token of the further calls, NULL unless claimed. lease: how long a redelivery is told in_progress (NULL: the consumer''s, else idem_inbox.lease). fingerprint, max_wait and errors: as idem_claim(). Call it in FROM: (idem_begin(...)).* calls it twice';
	COMMENT ON FUNCTION idem_finish(jsonb) IS
	'declares the one-transaction claims of this transaction finished and stores the result with them; returns how many they are. Errors: 54000 for a result with more than 1000 claims, 42501 for a result with a claim that another role made, for a consumer that is not the current one''s';
	COMMENT ON FUNCTION idem_status(anycompatible, text) IS
	'the record of a message as one row, no row without a record: state completed, in_progress or needs_reconciliation, times, attempt (NULL: it has no number), lease and the stored result; or, as abandoned, the number that an attempt has left which was given up. Also on a hot standby';
	COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
	'the side effect certainly did not happen: gives the attempt up, so that the message can be claimed again, with the next number; false if there is none or it is completed. attempt: the fencing token; NULL: not checked. Errors: 55000 at another attempt, else as idem_claim()';
	COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
	'gives a message up that fails every time: from the commit on it is a duplicate, to be acknowledged, and idem_attention lists it with the reason, until somebody settles it with idem_resolve(); false if it has a record already, which stays. payload: to process it later, if the broker will not have it any more. Errors: 22004 without a reason, else as idem_claim()';
	COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
	'a person''s decision on what idem_attention lists, recorded with role and time in idem_resolution: complete (the side effect happened), abandon (it certainly did not), forget (process the message again), dismiss (leave it at that: a delivery with other content, or a message that was given up); true if it changed anything. Errors: 22023 for another action, P0002 to complete without a record, else as idem_claim()';
	COMMENT ON VIEW idem_attention IS
	'what a person should look at: attempts whose lease ran out, attempts in progress for longer than idem_inbox.attention_after, deliveries with other content, messages that were given up (error: why; payload: only for who may read idem_quarantine); who claimed or delivered, as of then, and the call that resolves each';
	COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
	'for the administrator: forgets the record, so that the message is processed again, with the next attempt''s number if it had one; false without a record';
	COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
	'for the administrator: forgets finished records of a consumer, so that their messages are processed again: those received from received_from on and before received_to (NULL, or later: the call''s begin), of the messages named, if any are. In batches, each committed by itself, with a row in idem_resolution for each record; records: how many. two_phase: those with an attempt''s number, too; dry_run: only count. Errors: 22004 if both received_from and message_ids are NULL, 25001 in a transaction block unless it is a dry run, else as idem_claim()';
	COMMENT ON FUNCTION idem_short_id(text) IS
	'an id that may be too long, such as a mail''s Message-ID: up to 1024 bytes as it is, else its digest (SHA-256). No two ids give one. Pass each call of a consumer the same: what the producer sent, shortened once';
	COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
	'creates a consumer or changes its policy; what is NULL stays as it is, in a new consumer as the settings say. retention: how long its records are kept if longer than idem_inbox.retention; lease: of attempts that name none; owner: the role whose members may act for it, of a new consumer the current role; renew: whether retention begins anew at each duplicate. To go back to a setting, set the column of idem_consumer to NULL. Errors: 42501 if the current role is no member of the present or the new owner, 42704 for an unknown role';
	COMMENT ON PROCEDURE idem_unregister(text, bool) IS
	'for the administrator: a consumer goes, with its policy and counters; its records are no longer shown and go with their generation. Waits for the transactions that are open; meanwhile claims for it are error 55006, afterwards they are a new consumer''s. unfinished: forget its records that are not completed. Errors: 42704 for an unknown consumer, 55000 if it has such records and unfinished is not set, 25001 in a transaction block, else as idem_claim()';
	COMMENT ON FUNCTION idem_maintain() IS
	'takes one maintenance step and says which: opened (the next generation, or the table of records that are kept longer), sealed (the current one), filtered (a step was taken to build the filter of the sealed generation), moved (a batch of records that outlive the sealed generation), emptied (the sealed generation), expired (a part of the records that are kept longer: those whose time is over were deleted), waiting (a step is due, but a transaction or a lock is in its way), nothing (no step is due). Waits for nobody; in a transaction block it takes one step, whose locks last until the block ends. For those who cannot preload the worker. Error: 25006 when read-only';
	COMMENT ON FUNCTION idem_filter_rows() IS
	'the filters of the generations: off (not built), collecting (being built) or ready, and their size in bytes';
	COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
	'whether the filter of generation 1, 2 or 3 says that it certainly has no record of the message; false also if it is not ready. Error: 22023 for another generation';
	COMMENT ON FUNCTION idem_check() IS
	'what should not be: the records of sealed generations that their filter denies. No row: all is well. Reads the whole of each such generation';
	COMMENT ON VIEW idem_generation IS
	'the ring''s generations: role (current, next, previous, spare; kept: no generation, but where records of consumers with a longer retention are kept, if there are any), since when, the age that counts towards retention, rows (estimated) and bytes; for the one that the next maintenance step changes, that step and what it waits for; for the current one, when maintenance last ran';
	COMMENT ON VIEW idem_stats IS
	'counters per consumer of this database, since the server''s start or idem_stats_reset(). Empty unless the library is in shared_preload_libraries. claimed: committed claims; rolled_back: claims that were not; duplicate to mismatch: answers given; waits, waited_ms: for other open transactions; completed, taken_over, abandoned: of two-phase records; expired: records of these claims that went with their generation, and those that were kept longer, when they are deleted. A transaction counts when it ends, a prepared one when it is prepared. consumer NULL: all that found no place in idem_inbox.max_consumers, of all databases';
	COMMENT ON FUNCTION idem_failing_rows() IS
	'the list behind the view idem_failing';
	COMMENT ON VIEW idem_failing IS
	'messages whose claims were rolled back, and not committed since: times, first and last. A handler that always fails shows here. Empty unless the library is in shared_preload_libraries; the idem_inbox.max_failing messages that failed most often, since the server''s start or idem_stats_reset()';
	COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
	'how often claims of a message were rolled back since the last that was committed, and when; one row, 0 if none is known: see idem_failing for what is. For a handler that has failed, after its ROLLBACK, to decide about idem_dead(). Errors: 55000 unless the library is in shared_preload_libraries, else as idem_claim()';
END
$early$;

--
-- Early layout: restore owners, privileges and dependent objects.
--
DO $early$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	object record;
	command pg_catalog.text;
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	SET LOCAL search_path = pg_catalog, pg_temp;

	-- New objects get the owner and privileges that installation would give them.
	FOR object IN
		SELECT m.target, m.name, COALESCE(s.owner, ring.owner)::regrole AS owner
		FROM pg_temp.idem_member m
			 LEFT JOIN pg_temp.idem_saved_privilege s USING (classid, name, attname)
			 JOIN pg_temp.idem_saved_privilege ring
			   ON ring.name = 'idem_ring' AND ring.attname = ''
		WHERE m.attname = ''
		  AND (m.objid <> s.objid OR m.name IN (
			   'idem_kept', 'idem_departures', 'idem_claim_strict', 'idem_dead',
			   'idem_failures', 'idem_forget_many', 'idem_unregister',
			   'idem_short_id', 'idem_check', 'idem_filter_rows',
			   'idem_filter_denies', 'idem_filter_handler', 'idem_text_handler'))
	LOOP
		EXECUTE format('ALTER %s OWNER TO %s', object.target, object.owner);
		IF starts_with(object.target, 'ROUTINE') THEN
			EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', object.target);
		END IF;
		IF object.name IN ('idem_attention', 'idem_failing') THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', object.target);
		ELSIF object.name = 'idem_failing_rows' THEN
			EXECUTE format('GRANT EXECUTE ON %s TO pg_monitor', object.target);
		END IF;
	END LOOP;

	-- Replay the saved privileges, each as its grantor.
	FOR object IN
		SELECT m.target, m.acl, s.acl AS saved_acl,
			   '(' || quote_ident(NULLIF(attname, '')) || ')' AS columns
		FROM pg_temp.idem_member m
			 LEFT JOIN pg_temp.idem_saved_privilege s USING (classid, name, attname)
		WHERE name IN (SELECT name FROM pg_temp.idem_saved_privilege)
		  AND m.acl IS DISTINCT FROM s.acl
		ORDER BY attname
	LOOP
		FOR command IN
			SELECT format('REVOKE ALL %s ON %s FROM %s CASCADE', object.columns, object.target,
						  COALESCE(NULLIF(grantee, 0)::regrole::text, 'PUBLIC'))
			FROM aclexplode(object.acl) GROUP BY grantee
			UNION ALL
			SELECT format('SET LOCAL ROLE %s; GRANT %s %s ON %s TO %s %s; SET LOCAL ROLE %L',
						  grantor::regrole, privilege_type, object.columns, object.target,
						  COALESCE(NULLIF(grantee, 0)::regrole::text, 'PUBLIC'),
						  CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END,
						  current_setting('role'))
			FROM aclexplode(object.saved_acl)
		LOOP
			CALL pg_temp.idem_execute_outside_extension(command);
		END LOOP;
	END LOOP;

	FOR object IN SELECT * FROM pg_temp.idem_saved_dependent LOOP
		BEGIN
			CALL pg_temp.idem_execute_outside_extension(object.attach);
		EXCEPTION WHEN invalid_table_definition THEN
			-- The view returns a message_id, whose type has changed.
			CALL pg_temp.idem_execute_outside_extension(object.attach_with_casts);
		END;
	END LOOP;

	DROP TABLE pg_temp.idem_saved_privilege, pg_temp.idem_saved_dependent;
	DROP VIEW pg_temp.idem_member;
	DROP PROCEDURE pg_temp.idem_execute_outside_extension(text);
	PERFORM set_config('search_path', script_path, true);

	RAISE WARNING 'some calls of the early 1.0 release of idem_inbox have changed' USING
		DETAIL = 'idem_begin() now returns (outcome, attempt), idem_complete() returns a boolean instead of a count, attempt numbers continue after idem_abandon(), and idem_inbox.lease defaults to 5min instead of 0.',
		HINT = 'Adapt the programs that make these calls before you start them again.';
END
$early$;

--
-- Completing and releasing one-transaction claims
--

-- An overload of idem_complete would make its name ambiguous in GRANT, so the
-- message id gets a default instead.
CREATE TYPE idem_omitted AS ENUM ();
COMMENT ON TYPE idem_omitted IS
'internal: distinguishes an omitted argument from an explicit NULL';

CREATE OR REPLACE FUNCTION idem_complete(
	message_id anycompatible DEFAULT NULL::idem_omitted, consumer text DEFAULT NULL,
	result jsonb DEFAULT NULL, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_release(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_fingerprint(payload json) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_json'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;

REVOKE ALL ON FUNCTION idem_release(anycompatible, text), idem_fingerprint(json)
FROM PUBLIC;

--
-- Ordered streams: one row per stream and consumer
--

-- The columns that change are adjacent, which keeps an update's WAL record
-- short.  The fillfactor leaves room for HOT updates.
CREATE TABLE idem_stream (
	stream_position	int8 NOT NULL,
	updated_at		timestamptz NOT NULL,
	consumer_id		int4 NOT NULL,
	stream			text COLLATE "C" NOT NULL,
	CONSTRAINT idem_stream_pkey PRIMARY KEY (consumer_id, stream)
) USING heap WITH (fillfactor = 70);
COMMENT ON TABLE idem_stream IS
'the last claimed position of each stream and consumer; read the view idem_streams';
SELECT pg_catalog.pg_extension_config_dump('idem_stream', '');

-- This also makes running sessions look up the new table.
ALTER TYPE idem_outcome ADD VALUE 'out_of_order';
COMMENT ON TYPE idem_outcome IS
'outcome of a claim: claimed = do the work, commit, acknowledge; duplicate = acknowledge; busy, in_progress, out_of_order = retry later; needs_reconciliation = ask the external system first; mismatch = dead-letter and alert';

CREATE VIEW idem_streams AS
	SELECT s.stream, c.name AS consumer, s.stream_position, s.updated_at
	FROM idem_stream s
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id;
COMMENT ON VIEW idem_streams IS
'the last claimed position of each stream and consumer, and when it last changed';

CREATE FUNCTION idem_claim_position(
	stream text, stream_position int8, consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_claim_position_strict(
	stream text, stream_position int8, consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_claim_positions(
	stream text, stream_positions int8[], consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL,
	OUT stream_position int8, OUT outcome idem_outcome
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_dead_position(
	stream text, stream_position int8, consumer text,
	reason text, payload jsonb DEFAULT NULL, after int8 DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_position(stream text, consumer text) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_rewind(stream text, stream_position int8, consumer text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

-- idem_stats_rows() cannot gain a column without breaking its callers.
CREATE FUNCTION idem_stream_stats_rows(OUT consumer_id int4, OUT out_of_order int8)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;

CREATE VIEW idem_stream_stats AS
	SELECT c.name AS consumer, s.out_of_order
	FROM idem_stream_stats_rows() s
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id
	WHERE c.name IS NOT NULL OR s.consumer_id IS NULL;
COMMENT ON VIEW idem_stream_stats IS
'out_of_order outcomes per consumer; collected and reset with idem_stats, which counts the other outcomes';

REVOKE ALL ON FUNCTION
	idem_claim_position(text, int8, text, int8, interval),
	idem_claim_position_strict(text, int8, text, int8, interval),
	idem_claim_positions(text, int8[], text, int8, interval),
	idem_dead_position(text, int8, text, text, jsonb, int8),
	idem_position(text, text),
	idem_rewind(text, int8, text),
	idem_stream_stats_rows()
FROM PUBLIC;
GRANT SELECT ON idem_streams, idem_stream_stats TO pg_monitor;
GRANT EXECUTE ON FUNCTION idem_stream_stats_rows() TO pg_monitor;

--
-- What an inbox needs to know after a restore or a replication cutover
--
ALTER TABLE idem_ring
	ADD COLUMN retention interval,
	ADD COLUMN paused text,
	ADD COLUMN reader_round int4,
	ADD COLUMN readers int8[];

-- A restore applies the default only if the dump is older than 1.1.
ALTER TABLE idem_consumer
	ADD COLUMN tracked_since timestamptz NOT NULL DEFAULT pg_catalog.now();

-- No key, so that no load into this table is ever rejected.
CREATE TABLE idem_manifest (
	stamp		int8 NOT NULL,
	kind		text NOT NULL,
	relation	text NOT NULL,
	consumer_id	int4,
	name		text,
	since		timestamptz,
	retention	interval,
	renew		bool,
	row_count	int8,
	hops		int4,
	adopted		bool
) USING heap;
ALTER TABLE idem_manifest REPLICA IDENTITY FULL;

-- A dump adds the retention setting and, as of its snapshot, the consumers, the
-- ids that only records still have, and each table's row count.  The counts
-- come last, so a restore that has them has the rest.  Rows about earlier loads
-- get one more hop.  Stored consumers stay only if a pending load brought them.
--
-- The schema may be renamed, so the condition cannot name our tables.
-- ts_stat() runs the queries; unlike query_to_xml(), it is in every build.
-- It keeps distinct words in an unbalanced tree, hence the random prefix.
-- The join matches nothing: it is a UNION that tolerates added columns.
SELECT pg_catalog.pg_extension_config_dump('idem_manifest', $condition$
stored FULL JOIN (
	SELECT 0::int8 AS stamp, added.*, substring(word, '[|](.*)') AS name
	FROM pg_extension e
		JOIN pg_class t ON t.oid = ANY (e.extconfig)
		JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relname = 'idem_consumer'
		JOIN (VALUES
			('manifest',
			 $$SELECT kind, relation, name, since, row_count, hops + 1 AS hops, adopted
			   FROM %1$s WHERE hops IS NOT NULL$$),
			('consumer',
			 $$SELECT 'state' AS kind, %2$L AS relation, consumer_id, name,
					  created_at AS since, retention, renew FROM %1$s$$),
			('ring',
			 $$SELECT 'state' AS kind, %2$L AS relation, NULL AS name, setting AS retention
			   FROM pg_settings WHERE name = 'idem_inbox.retention' AND source <> 'default'$$),
			('consumer|generation|kept|stream',
			 $$WITH owner AS (SELECT consumer_id, count(*) FROM %1$s GROUP BY 1)
			   SELECT 'dumped' AS kind, %2$L AS relation, NULL::int4 AS consumer_id,
					  NULL AS name, sum(count) AS row_count, 0 AS hops FROM owner
			   UNION ALL
			   SELECT 'state', 'idem_consumer', consumer_id, NULL, NULL, NULL
			   FROM owner LEFT JOIN %3$s c USING (consumer_id) WHERE c.name IS NULL$$)
		) part(tables, query) ON t.relname ~ tables AND t.relkind = 'r',
		ts_stat(CASE WHEN has_table_privilege(t.oid, 'SELECT') AND has_table_privilege(c.oid, 'SELECT')
			THEN format($$SELECT array_to_tsvector(ARRAY[concat(gen_random_uuid(),
							  to_jsonb(r) - 'name', '|' || name)]) FROM (%s) r$$,
						format(query, t.oid::regclass, t.relname, c.oid::regclass)) END),
		jsonb_to_record(substring(word, '[{][^|]*')::jsonb)
			added(kind text, relation text, consumer_id int4, since timestamptz,
				  retention interval, renew bool, row_count int8, hops int4, adopted bool)
	WHERE e.extname = 'idem_inbox'
) dumped USING (stamp, kind, relation, consumer_id, name, since, retention, renew, row_count, hops, adopted)
WHERE stored.hops IS NULL AND (stored.name IS NULL OR stored.stamp = 0)
ORDER BY hops DESC, relation, consumer_id, kind, stamp, since, row_count, name, retention, renew$condition$);

-- Like those on the tables of records, these indexes store nothing and count
-- loaded rows even while triggers are disabled.  No query matches the constant.
CREATE INDEX idem_consumer_load ON idem_consumer
	USING idem_text ((''::text), consumer_id);
CREATE INDEX idem_stream_load ON idem_stream
	USING idem_text ((''::text), consumer_id);
CREATE INDEX idem_manifest_load ON idem_manifest
	USING idem_text ((''::text), consumer_id);

CREATE FUNCTION idem_note_load() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

-- Claims do not fire these triggers.
DO $$
DECLARE
	suffix pg_catalog.text;
BEGIN
	FOREACH suffix IN ARRAY ARRAY['ring', 'manifest', 'consumer', 'generation_1',
								  'generation_2', 'generation_3', 'kept', 'stream']
	LOOP
		EXECUTE pg_catalog.format('
			CREATE TRIGGER idem_note_load AFTER INSERT ON idem_%1$s
				FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
			ALTER TABLE idem_%1$s ENABLE ALWAYS TRIGGER idem_note_load', suffix);
	END LOOP;
END
$$;

-- Records of unregistered consumers must not look like a partial load.  The
-- recursion reads one index entry per id and table.  On a subscriber, the
-- trigger also lists the tables that are subscribed.
INSERT INTO idem_manifest (stamp, kind, relation, consumer_id)
	WITH RECURSIVE record AS NOT MATERIALIZED (
		SELECT consumer_id FROM idem_generation_1
		UNION ALL SELECT consumer_id FROM idem_generation_2
		UNION ALL SELECT consumer_id FROM idem_generation_3
		UNION ALL SELECT consumer_id FROM idem_kept
	), owner(id) AS (
		SELECT pg_catalog.min(consumer_id) FROM record
		UNION ALL
		SELECT (SELECT pg_catalog.min(consumer_id) FROM record
				WHERE consumer_id OPERATOR(pg_catalog.>) id)
		FROM owner WHERE id IS NOT NULL
	)
	SELECT 0, 'state', 'idem_consumer', id
	FROM (SELECT id FROM owner WHERE id IS NOT NULL
		  EXCEPT SELECT consumer_id FROM idem_consumer) unregistered;

CREATE FUNCTION idem_load_problem(OUT problem text, OUT hint text) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_accept_load() RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;

REVOKE ALL ON FUNCTION idem_note_load(), idem_load_problem(), idem_accept_load() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_problem() TO pg_monitor;

--
-- The checks of idem_health() that read the inbox's state.  A check returns one
-- row per finding.  The schema is looked up on each call, as it can be renamed.
--
CREATE FUNCTION idem_health_maintenance()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	ring record;
	tolerance interval;
	preloaded bool;
	worker_on bool;
BEGIN
	EXECUTE format($q$
		SELECT max(maintained_at) AS maintained_at, max(paused) AS paused,
			   max(subscription) AS subscription, max(waits_for) AS waits_for,
			   max(age - retention) AS overdue
		FROM %s.idem_generation$q$, home) INTO ring;

	IF ring.paused IS NOT NULL THEN
		detail := format('Maintenance is paused: %s.', rtrim(ring.paused, '.'));
		IF ring.subscription IS NULL THEN
			hint := format('SELECT %s.idem_maintain(); -- once the ring check is ok', home);
		ELSE
			SELECT format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', s.subname)
			INTO hint
			FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
			WHERE d.datname = current_database() AND s.subname = ring.subscription
			  AND NOT s.subenabled;
		END IF;
		status := CASE WHEN hint IS NULL THEN 'ok' ELSE 'warning' END;
		RETURN NEXT;
		RETURN;
	END IF;

	-- Reading the view has loaded the library, which defines these settings.
	tolerance := 10 * current_setting('idem_inbox.naptime')::interval;
	worker_on := current_setting('idem_inbox.worker');
	preloaded := current_setting('shared_preload_libraries') ~ '[[:<:]]idem_inbox[[:>:]]';

	status := 'ok';
	detail := concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', ring.maintained_at) || '.',
				 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN NOT preloaded THEN 'Without idem_inbox in shared_preload_libraries, a scheduler must call idem_maintain().'
			WHEN NOT worker_on THEN 'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END);
	IF ring.maintained_at IS NULL OR ring.maintained_at < clock_timestamp() - tolerance THEN
		status := 'warning';
		hint := concat_ws(E'\n',
			CASE WHEN preloaded AND NOT worker_on
				 THEN E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();' END,
			format('SELECT %s.idem_maintain();', home));
	ELSIF ring.overdue > tolerance AND ring.waits_for ~ '^(prepared |transaction|lock )' THEN
		status := 'warning';
		detail := format('The next step is %s overdue and waits for: %s.',
						 justify_hours(date_trunc('second', ring.overdue)), ring.waits_for);
		hint := COALESCE(
			'SELECT pg_terminate_backend(' ||
				substring(ring.waits_for FROM '^(?:transaction of|lock held by) pid ([0-9]+)') ||
				', 60000); -- rolls back that session''s transaction',
			(SELECT format('ROLLBACK PREPARED %L; -- or COMMIT PREPARED, as its coordinator decided', gid)
			 FROM pg_prepared_xacts
			 WHERE starts_with(ring.waits_for, format('prepared transaction %L,', gid))
			 LIMIT 1),
			'SELECT slot_name, active, xmin FROM pg_replication_slots WHERE xmin IS NOT NULL;');
	END IF;
	RETURN NEXT;
END
$$;

CREATE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	retention interval;
	source text;
BEGIN
	EXECUTE format('SELECT retention, retention_source FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source;

	status := 'ok';
	detail := format('The retention is %s (source: %s).', retention, source);
	IF source = 'stored' THEN
		status := 'warning';
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := format('ALTER DATABASE %I SET idem_inbox.retention = %L; -- applies to new sessions',
					   current_database(), extract(epoch FROM retention)::int8 || 's');
	END IF;
	RETURN NEXT;
END
$$;

CREATE FUNCTION idem_health_ring()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT 'error', 'The inbox is only partly loaded: ' || problem || '. ' || hint, $1
		FROM %s.idem_load_problem() WHERE problem IS NOT NULL$q$, home)
	USING format('SELECT %s.idem_accept_load(); -- only if the load cannot be repeated: messages may be processed twice', home);
END
$$;

CREATE FUNCTION idem_health_version()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	objects text := (SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox');
	library text;
	objects_number int4[];
	library_number int4[];
BEGIN
	EXECUTE format('SELECT %s.idem_version()', home) INTO library;
	objects_number := regexp_match(objects, '^([0-9]+)\.([0-9]+)');
	library_number := regexp_match(library, '^([0-9]+)\.([0-9]+)');

	status := 'ok';
	detail := format('The SQL objects are version %s, and the library is version %s.', objects, library);
	IF objects_number < library_number THEN
		status := 'warning';
		hint := 'ALTER EXTENSION idem_inbox UPDATE;';
	ELSIF objects_number > library_number THEN
		status := 'error';
		hint := format('SELECT %s.idem_version(); -- after installing the new library and restarting the server', home);
	END IF;
	RETURN NEXT;
END
$$;

--
-- The checks of idem_health() that read only the system catalogs.  extconfig
-- lists all of the extension's tables and sequences.
--
CREATE FUNCTION idem_index_rows(
	OUT relation regclass, OUT name text, OUT required bool, OUT statement text,
	OUT redefined bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C STABLE PARALLEL SAFE ROWS 20;

CREATE FUNCTION idem_health_indexes()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT CASE WHEN x.required THEN 'error' ELSE 'warning' END,
			   'Index ' || x.name || CASE WHEN i.indexrelid IS NULL THEN ' is missing.'
										  WHEN x.redefined THEN ' has the wrong definition.'
										  ELSE ' is not valid.' END,
			   CASE WHEN i.indexrelid IS NULL THEN x.statement
					WHEN x.redefined THEN
						'BEGIN; ' ||
						COALESCE('ALTER TABLE ' || x.relation || ' DROP CONSTRAINT ' || quote_ident(k.conname),
								 'DROP INDEX ' || i.indexrelid::regclass) ||
						'; ' || x.statement || ' COMMIT;'
					ELSE 'REINDEX INDEX ' || i.indexrelid::regclass || ';' END
		FROM %s.idem_index_rows() x
			 LEFT JOIN pg_class c ON c.relname = x.name::name AND c.relnamespace = $1
			 LEFT JOIN pg_index i ON i.indexrelid = c.oid AND i.indrelid = x.relation
			 LEFT JOIN pg_constraint k ON k.conrelid = i.indrelid AND k.conindid = i.indexrelid
									  AND k.contype <> 'f'
		WHERE i.indisvalid IS NOT TRUE OR x.redefined$q$, home)
	USING home;

	RETURN QUERY
		SELECT 'warning',
			   format('Index %I is left over from a failed REINDEX CONCURRENTLY.', c.relname),
			   format('DROP INDEX CONCURRENTLY %s;', c.oid::regclass)
		FROM pg_extension e
			 JOIN pg_index i ON i.indrelid = ANY (e.extconfig)
			 JOIN pg_class c ON c.oid = i.indexrelid
		WHERE e.extname = 'idem_inbox' AND NOT i.indisvalid AND c.relname ~ '_cc(new|old)[0-9]*$'
		  AND NOT EXISTS (SELECT FROM pg_stat_progress_create_index p
						  WHERE p.datname = current_database() AND p.relid = i.indrelid);
END
$$;

CREATE FUNCTION idem_health_triggers()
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
							 WHEN 'idem_invalidate' THEN 'O'
							 WHEN 'idem_invalidate_row' THEN 'R'
							 WHEN 'idem_note_load' THEN 'A'
							 WHEN 'idem_replace_ring' THEN 'A'
						 END::"char") installed(mode)
	WHERE e.extname = 'idem_inbox' AND t.tgenabled <> installed.mode AND t.tgenabled <> 'A'
$$;

CREATE FUNCTION idem_health_publications()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH member AS (
		SELECT p.pubname, c.oid::regclass::text AS relation, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   p.puballtables OR n.oid IS NOT NULL OR r.oid IS NOT NULL AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE e.extname = 'idem_inbox'
	), publication AS (
		SELECT pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubname, all_operations
		HAVING bool_or(published)
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I ADD TABLE %s; -- then refresh its subscriptions', pubname, missing)
	FROM publication WHERE missing IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I has a row filter or column list on %s.', pubname, filtered),
		   format('BEGIN; ALTER PUBLICATION %1$I DROP TABLE %2$s; ALTER PUBLICATION %1$I ADD TABLE %2$s; COMMIT; -- then copy the inbox to its subscribers again',
				  pubname, filtered)
	FROM publication WHERE filtered IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I does not publish all operations.', pubname),
		   format('ALTER PUBLICATION %I SET (publish = %L); -- then copy the inbox to its subscribers again',
				  pubname, 'insert, update, delete, truncate')
	FROM publication WHERE NOT all_operations
	UNION ALL
	SELECT DISTINCT 'error', format('%s is published but has no replica identity.', relation),
		   format('ALTER TABLE %s REPLICA IDENTITY %s;', relation,
				  CASE WHEN has_key THEN 'DEFAULT' ELSE 'FULL' END)
	FROM member WHERE published AND (relreplident = 'n' OR (relreplident = 'd' AND NOT has_key))
$$;

CREATE FUNCTION idem_health_privileges()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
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
$$;

-- idem_id is a domain, so its operators are candidates for every string.  They
-- compete with the operator that an implicit cast would otherwise select.
CREATE FUNCTION idem_health_casts()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH path(role, setting) AS (
		SELECT 0::oid, 'public'
		UNION ALL
		SELECT to_regrole(quote_ident(session_user)), reset_val
		FROM pg_settings WHERE name = 'search_path'
		UNION ALL
		SELECT s.setrole, substring(item FROM '^search_path=(.*)')
		FROM pg_db_role_setting s, unnest(s.setconfig) item
		WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
	), searched AS (
		SELECT COALESCE(replace(m[1], '""', '"'), lower(m[2])) AS schema
		FROM path LEFT JOIN pg_roles r ON r.oid = path.role,
			 regexp_matches(path.setting, '"((?:[^"]|"")*)"|([^[:space:],"]+)', 'g') m
		-- A monitoring role runs none of the application's queries.
		WHERE r.oid IS NULL OR r.rolsuper OR NOT pg_has_role(r.oid, 'pg_monitor', 'USAGE')
	), conflict AS (
		SELECT format('%s to %s', c.castsource::regtype, c.casttarget::regtype) AS description, t.operand
		FROM pg_cast c,
			 (VALUES ('uuid'::regtype, '{uuid}'::regtype[]),
					 ('int8', '{int2,int4,int8,numeric,float4,float8}')) t(operand, comparable),
			 unnest('{text,varchar,bpchar}'::regtype[]) string
		WHERE c.castcontext = 'i'
		  AND (c.castsource = string AND c.casttarget = ANY (t.comparable) OR
			   c.castsource = t.operand AND c.casttarget = string)
	)
	SELECT 'warning',
		   format('With an implicit cast from %s, comparisons can fail with "operator is not unique" while schema %I is in the search_path.',
				  string_agg(DISTINCT c.description, ' or '), n.nspname),
		   E'CREATE SCHEMA IF NOT EXISTS idem_operators;\n' ||
		   string_agg(DISTINCT format('ALTER OPERATOR %s SET SCHEMA idem_operators;', o.oid::regoperator), E'\n')
	FROM pg_extension e
		 JOIN pg_type id ON id.typnamespace = e.extnamespace AND id.typname = 'idem_id'
		 JOIN pg_operator o ON o.oprname IN ('=', '<>') AND id.oid IN (o.oprleft, o.oprright)
		 JOIN pg_namespace n ON n.oid = o.oprnamespace
		 JOIN conflict c ON c.operand IN (o.oprleft, o.oprright)
	WHERE e.extname = 'idem_inbox' AND n.nspname IN (SELECT schema FROM searched)
	GROUP BY n.nspname
$$;

CREATE FUNCTION idem_health_persistence()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT 'error', format('%I is unlogged and would be reset by a crash.', c.relname),
		   format('ALTER %s %s SET LOGGED;',
				  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass)
	FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
	WHERE e.extname = 'idem_inbox' AND c.relpersistence <> 'p'
$$;

--
-- idem_health() returns one row per check, even if the inbox is locked or too
-- damaged for some of the checks to run.
--
CREATE FUNCTION idem_health()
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
		('ring', 'The ring is consistent with the data.'),
		('version', NULL),
		('publications', 'No publication contains only part of the inbox.'),
		('privileges', 'Only the owner and superusers may write to the tables.'),
		('casts', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'All tables and sequences are logged.')
	LOOP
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
					HINT = 'idem_health() requires the privileges of pg_monitor.';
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

REVOKE ALL ON FUNCTION
	idem_health(), idem_health_maintenance(), idem_health_retention(),
	idem_health_indexes(), idem_health_triggers(), idem_health_ring(),
	idem_health_version(), idem_health_publications(), idem_health_privileges(),
	idem_health_casts(), idem_health_persistence(), idem_index_rows()
FROM PUBLIC;
GRANT EXECUTE ON FUNCTION
	idem_health(), idem_health_maintenance(), idem_health_retention(),
	idem_health_indexes(), idem_health_triggers(), idem_health_ring(),
	idem_health_version(), idem_health_publications(), idem_health_privileges(),
	idem_health_casts(), idem_health_persistence(), idem_index_rows()
TO pg_monitor;

--
-- Privileges on the extension's objects.  This must follow all DDL.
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
	-- it stays and is reported below.  The views are not updatable.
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
			  AND def.defaclobjtype = c.relkind,
			 aclexplode(def.defaclacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT'
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT g.statement, g.acl <> COALESCE(i.initprivs, g.owner_acl)
		FROM (SELECT c.tableoid, c.oid, c.relacl,
					 acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner),
					 format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass)
			  FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			  WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND c.relkind IN ('r', 'v', 'S')
			  UNION ALL
			  SELECT p.tableoid, p.oid, p.proacl, NULL,
					 format('GRANT EXECUTE ON FUNCTION %s TO pg_monitor', p.oid::regprocedure)
			  FROM pg_proc p
			  WHERE p.oid = format('%s.idem_version()', inbox.home)::regprocedure
			 ) g(class, object, acl, owner_acl, statement)
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (g.class, g.object, 0)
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
