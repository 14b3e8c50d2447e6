--
-- Open failures get the causes of the new idem_cause().  A subscriber gets them from its publisher.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	BEGIN
		PERFORM idem_inbox_private._idem_require_usable();
		IF NOT EXISTS (SELECT FROM pg_subscription_rel
					   WHERE srrelid = ANY (idem_inbox_private._idem_tables())) THEN
			PERFORM idem_inbox_private._idem_regroup();
		END IF;
	EXCEPTION WHEN insufficient_privilege THEN
		-- Another role controls a table, which idem_health() reports.  The older causes stay.
		NULL;
	END;
	PERFORM set_config('search_path', script_path, true);
END
$$;
