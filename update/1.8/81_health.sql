-- @replace idem_health_privileges

-- @replace idem_health_persistence
