-- @replace idem_set_retention

-- @replace idem_inbox_private._idem_age_state
