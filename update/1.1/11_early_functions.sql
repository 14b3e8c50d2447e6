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

