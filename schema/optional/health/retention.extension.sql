--
-- The check "retention" of idem_health()
--
CREATE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	store CONSTANT text := 'SELECT %s.idem_set_retention(%L); -- %s';
	inbox record;
BEGIN
	PERFORM idem_inbox_private._idem_require_own_tables('{}');
	EXECUTE format('SELECT * FROM %s.idem_generation LIMIT 1', home) INTO inbox;

	status := 'warning';
	detail := format('The retention is %s (source: %s).%s', inbox.retention, inbox.retention_source,
					 ' The minimum is ' || inbox.min_retention || '.');
	IF inbox.retention < '1 hour' THEN
		detail := detail || ' That is under an hour.';
		hint := format(store, home, '14 days', 'or your longest redelivery delay');
	ELSIF inbox.retention_source = 'stored' AND inbox.configured_retention IS NOT NULL THEN
		detail := detail || format(' idem_set_retention() has stored %s, but a restore or a setting has lengthened that.',
								   inbox.configured_retention) ||
			COALESCE((SELECT string_agg(' ' || s.description, '') FROM idem_inbox_private._idem_retention_settings() s
					  WHERE s.retention >= inbox.retention), '');
		hint := format(store, home, LEAST(inbox.retention, '68 years'), 'or pass the shorter value, if that is meant');
	ELSE
		status := 'ok';
	END IF;
	RETURN NEXT;
	-- A shorter value does no harm, so only the one that this session has is reported.
	RETURN QUERY SELECT 'warning', s.description || ' It is ignored, because only idem_set_retention() shortens the retention.', s.removal
				 FROM idem_inbox_private._idem_retention_settings() s
					  JOIN pg_settings own ON own.name = 'idem_inbox.retention' AND own.source <> 'default'
				 WHERE s.retention < inbox.retention AND extract(epoch FROM s.retention)::int8::text = own.setting;
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_setting_findings();
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention and its source, and settings that are ignored';
REVOKE ALL ON FUNCTION idem_health_retention() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_retention() TO pg_monitor;
