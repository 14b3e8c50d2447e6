-- @create idem_inbox_private._idem_column_findings

-- @replace idem_health_persistence

-- @replace idem_health_triggers
