-- @create idem_inbox_private._idem_blocking_locks

-- @create idem_inbox_private._idem_triggers
