--
-- Claims look for a missing segment only if idem_ring.packed_records disagrees with the
-- segments.  Before 1.7, maintenance stored that sum even if one was missing.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	is_damaged pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	-- Claims are waiting, so read only one block of each segment.
	EXECUTE format($q$
		WITH RECURSIVE used(id) AS (
			SELECT min(segment_id) FROM %1$s.idem_history_block
			UNION ALL
			SELECT (SELECT min(segment_id) FROM %1$s.idem_history_block WHERE segment_id > used.id)
			FROM used WHERE used.id IS NOT NULL
		)
		SELECT EXISTS (SELECT id FROM used WHERE id IS NOT NULL
					   EXCEPT SELECT segment_id FROM %1$s.idem_history_segment)$q$, home)
	INTO is_damaged;

	IF is_damaged THEN
		-- Assigning to "current" fires the trigger that makes open sessions check again.
		EXECUTE format('UPDATE %s.idem_ring SET packed_records = NULL, current = current WHERE only_row', home);
		RAISE WARNING 'a segment of the inbox''s history is missing, so claims will be refused'
		USING DETAIL = 'Its messages would be processed again if they were redelivered.',
			  HINT = format('Restore the inbox from a complete backup, or accept the loss with SELECT %s.idem_accept_load().', home);
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;
