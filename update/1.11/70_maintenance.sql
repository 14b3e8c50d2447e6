-- @create idem_inbox_private._idem_last_error

-- @create idem_inbox_private._idem_stall

-- @replace idem_generation
