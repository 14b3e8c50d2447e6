--
-- Each finding about maintenance is a function, and the worker's error has a code.
--
-- @create idem_inbox_private._idem_is_preloaded

-- @create idem_inbox_private._idem_last_error_cause

-- @create idem_inbox_private._idem_pause_finding

-- @create idem_inbox_private._idem_worker_is_declined

-- @create idem_inbox_private._idem_describe_last_run

-- @create idem_inbox_private._idem_remove_additions

-- @create idem_inbox_private._idem_explain_absence

-- @create idem_inbox_private._idem_overdue_finding

-- @create idem_inbox_private._idem_unused_space_finding

-- @create idem_inbox_private._idem_writer_findings

-- @replace idem_inbox_private._idem_health_maintenance

-- @replace idem_health_maintenance

-- @shared health/catalog.shared.sql
