-- Removes the portable edition of idem_inbox, WITH ALL ITS RECORDS, from the
-- schema that the parameter idem.schema names, by default the current one.
-- Changes nothing if another object depends on it.

DO $$
DECLARE
	target pg_catalog.text := pg_catalog.current_schema();
	caller_path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
	routines pg_catalog.text;
BEGIN
	-- With the schema in search_path, another role's overloads could be called.
	PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
	target := coalesce(nullif(current_setting('idem.schema', true), ''), target);
	SELECT string_agg(oid::regprocedure::text, ', ') INTO routines FROM pg_proc
	WHERE pronamespace = to_regnamespace(quote_ident(target))
	  AND obj_description(oid, 'pg_proc') LIKE '%part of idem_inbox, portable edition%';
	IF routines IS NULL THEN
		RAISE undefined_object USING
			MESSAGE = format('schema "%s" does not hold the portable edition of idem_inbox', target),
			HINT = 'Name its schema with SET LOCAL idem.schema, in the same transaction as this file.';
	END IF;
	-- Older versions lack some of these, and so does an inbox that a schema tool has damaged.
	-- prepare-move.sql lists the same relations and types.
	EXECUTE format('DROP TRIGGER IF EXISTS idem_separate_decisions ON %1$I.idem_resolution;
		DROP TRIGGER IF EXISTS idem_delete_received ON %1$I.idem_letter;
		DROP TRIGGER IF EXISTS idem_assign_place ON %1$I.idem_outbox;
		DROP TRIGGER IF EXISTS idem_join_citus ON %1$I.idem_record;
		DROP TRIGGER IF EXISTS idem_join_citus ON %1$I.idem_stream;
		DROP TRIGGER IF EXISTS idem_require_finish ON %1$I.idem_record;
		DROP TRIGGER IF EXISTS idem_require_finish ON %1$I.idem_stream;
		DROP TRIGGER IF EXISTS idem_require_finish ON %1$I.idem_unfinished;
		DROP TRIGGER IF EXISTS idem_switch_guard ON %1$I.idem_setting;
		DROP TRIGGER IF EXISTS idem_note_waiver ON %1$I.idem_setting;
		DROP VIEW IF EXISTS %1$I.idem_inbox, %1$I.idem_attention, %1$I.idem_streams, %1$I.idem_dead_letters,
			%1$I.idem_failing_consumers, %1$I._idem_failing_consumers, %1$I.idem_lines, %1$I.idem_keyed_letters,
			%1$I.idem_ordering_keys, %1$I.idem_dismissals, %1$I.idem_causes, %1$I.idem_backlog, %1$I._idem_letters,
			%1$I._idem_senders;
		DROP ROUTINE %2$s;
		DROP TABLE IF EXISTS %1$I.idem_consumer, %1$I.idem_record, %1$I.idem_stream, %1$I.idem_quarantine,
			%1$I.idem_resolution, %1$I.idem_outbox, %1$I.idem_letter, %1$I.idem_wakeup,
			%1$I.idem_unfinished, %1$I.idem_setting, %1$I.idem_sweep, %1$I.idem_citus;
		DROP TYPE IF EXISTS %1$I.idem_outcome, %1$I.idem_omitted, %1$I._idem_counts', target, routines);
	PERFORM set_config('search_path', caller_path, true);
END
$$;
