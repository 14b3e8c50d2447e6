--
-- The findings of the checks "maintenance" and "retention" have names.
--
-- @replace idem_inbox_private._idem_health_maintenance

-- @create idem_inbox_private._idem_held_retention

-- @create idem_inbox_private._idem_retention_in_force

-- @create idem_inbox_private._idem_retention_overrides

-- @create idem_inbox_private._idem_retention_advice

-- @create idem_inbox_private._idem_retention_summary

-- @create idem_inbox_private._idem_shorter_retention_finding

-- @create idem_inbox_private._idem_worker_retention_finding

-- @create idem_inbox_private._idem_invalid_retention_findings

-- @replace idem_health_retention

--
-- The check "privileges" names pg_write_all_data.
--
-- @shared health/health.shared.sql

--
-- The hint of the check "retries" moves the views and functions along with the tables.
--
-- @replace idem_health_retries
