---- The triggers that idem_health() expects

-- For _idem_trigger_findings(): the triggers that the shared SQL does not create.
CREATE OR REPLACE FUNCTION @schema@._idem_triggers()
RETURNS TABLE (relation text, name text, enabled text, definition text) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	VALUES ('idem_resolution', 'idem_separate_decisions', 'A', 'TRIGGER idem_separate_decisions BEFORE INSERT ON %s '
			'FOR EACH ROW EXECUTE FUNCTION %s._idem_separate_decisions()'),
		   ('idem_setting', 'idem_note_waiver', 'O', 'TRIGGER idem_note_waiver BEFORE UPDATE OF require_finish ON %s '
			'FOR EACH ROW EXECUTE FUNCTION %s._idem_note_waiver()')
	UNION ALL
	SELECT g.relation, 'idem_require_finish', 'O', g.definition FROM @schema@._idem_guard_triggers() g;
END $$;
