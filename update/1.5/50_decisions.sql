-- @create idem_undo_dismissal

-- @create idem_inbox_private._idem_resolution
