-- @replace idem_generation

-- @replace idem_set_retention

-- @replace idem_health_retention
