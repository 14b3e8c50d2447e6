--
-- An effect has one entry and is retried while its window lasts, no ready-made action deletes
-- a message, an open stored message is not "completed", and errors are as secret as bodies.
--
-- @lock _idem_failing_consumers
-- @lock _idem_senders
-- @lock idem_attention
-- @lock idem_backlog
-- @lock idem_causes
-- @lock idem_dead_letters
-- @lock idem_dismissals
-- @lock idem_failing_consumers
-- @lock idem_inbox
-- @lock idem_keyed_letters
-- @lock idem_lines
-- @lock idem_ordering_keys

-- @replace idem_inbox AS

-- @shared letter/lines.shared.sql

-- @shared outbox/decisions.shared.sql

-- @shared outbox/leasing.shared.sql

-- @shared outbox/sweeping.shared.sql

-- @shared watch/attention.shared.sql

-- @shared watch/backlog.shared.sql

-- @shared watch/causes.shared.sql

-- @shared watch/failing_consumers.shared.sql
