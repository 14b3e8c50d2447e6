--
-- The comment and grants of idem_health(), which is in health.shared.sql
--
COMMENT ON FUNCTION idem_health() IS
'core: checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
REVOKE ALL ON FUNCTION idem_health() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health() TO pg_monitor;
