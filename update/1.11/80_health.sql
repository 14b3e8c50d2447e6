-- @create idem_inbox_private._idem_health_maintenance

-- @replace idem_health_maintenance

-- @replace idem_health_retention

-- @replace idem_health_triggers
