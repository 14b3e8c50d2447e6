--
-- An undo keeps the letters' schedules, and idem_causes does not depend on statistics.
--
-- @lock idem_causes

-- @shared letter/decisions.shared.sql

-- @shared inbox/settling.shared.sql

-- @shared watch/causes.shared.sql
