--
-- The check of idem_health() that runs only where Citus is installed
--
CREATE FUNCTION idem_health_citus()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	RETURN QUERY SELECT * FROM idem_inbox_private._idem_health_citus();
END
$$;
COMMENT ON FUNCTION idem_health_citus() IS
'internal: for idem_health(), an inbox that is not set up for Citus, and tables of it that Citus manages';
REVOKE ALL ON FUNCTION idem_health_citus() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_citus() TO pg_monitor;
