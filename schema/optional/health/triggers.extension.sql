--
-- The triggers that idem_health() expects
--
-- For _idem_trigger_findings(): the triggers that the shared SQL does not create.
CREATE FUNCTION idem_inbox_private._idem_triggers()
	RETURNS TABLE (relation text, name text, enabled text, definition text) LANGUAGE sql IMMUTABLE
AS $$
	SELECT 'idem_' || unnest(tables::text[]), name, enabled,
		   concat_ws(' ', 'TRIGGER', name, events, 'ON %1$s FOR EACH', level, 'EXECUTE FUNCTION %2$s.' || routine || '()')
	FROM (VALUES
		('{consumer, history_segment}', 'idem_invalidate', 'O',
		 'AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE', 'STATEMENT', 'idem_invalidate'),
		('{ring}', 'idem_invalidate', 'O',
		 'AFTER INSERT OR DELETE OR TRUNCATE OR UPDATE OF current, next_open, previous_sealed, look_in_kept',
		 'STATEMENT', 'idem_invalidate'),
		('{consumer, ring, history_segment}', 'idem_invalidate_row', 'R',
		 'AFTER INSERT OR UPDATE OR DELETE', 'ROW', 'idem_invalidate'),
		('{generation_1, generation_2, generation_3, kept}', 'idem_invalidate_row', 'R',
		 'AFTER INSERT', 'ROW WHEN (NEW.ctid OPERATOR(pg_catalog.<) ''(1,0)'')', 'idem_invalidate'),
		('{ring}', 'idem_replace_ring', 'A',
		 'BEFORE INSERT OR UPDATE OF current, next_open, previous_sealed, look_in_kept', 'ROW', 'idem_replace_ring'),
		('{resolution}', 'idem_separate_decisions', 'A', 'BEFORE INSERT', 'ROW', 'idem_separate_decisions'),
		('{consumer}', 'idem_note_consumer', 'A', 'AFTER UPDATE OR DELETE', 'ROW', 'idem_note_consumer'),
		('{consumer}', 'idem_note_truncate', 'A', 'AFTER TRUNCATE', 'STATEMENT', 'idem_note_consumer'),
		('{ring, manifest, consumer, generation_1, generation_2, generation_3, kept, stream}', 'idem_note_load', 'A',
		 'AFTER INSERT', 'STATEMENT', 'idem_note_load')) t(tables, name, enabled, events, level, routine)
$$;
