--
-- idem_inbox.autostart applies with preloading too, an idle inbox is healthy, and
-- idem_health() names the triggers that stop maintenance.
--
-- @replace idem_autostart_worker

-- @replace idem_inbox_private._idem_worker_is_declined

-- @replace idem_inbox_private._idem_describe_last_run

-- @create idem_inbox_private._idem_explain_triggers

-- @create idem_inbox_private._idem_awaits_traffic

-- @replace idem_inbox_private._idem_explain_absence

-- @replace idem_inbox_private._idem_health_maintenance

-- @replace idem_inbox_private._idem_writer_findings
