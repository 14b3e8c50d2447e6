--
-- Dismissing a cause leaves out effects whose outcome is unknown, a redo warns if it cannot be
-- performed, and idem_attention shows the bodies of outgoing messages.
--
-- @lock idem_attention

-- @shared admin/settling.shared.sql

-- @shared outbox/decisions.shared.sql

-- @shared watch/attention.shared.sql
