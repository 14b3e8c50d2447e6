--
-- NULL no longer stands for all messages, and only a runner or a relay gets effects.
--
-- @replace idem_replay

-- @replace idem_settle_cause

-- @replace idem_dismiss_line

-- @replace idem_forget_many

-- @shared inbox/settling.shared.sql

-- @shared outbox/queues.shared.sql

-- @shared outbox/sweeping.shared.sql
