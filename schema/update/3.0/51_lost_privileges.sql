--
-- The functions that affect all consumers refuse other roles while they have no ACL.
--
-- @shared citus/citus.shared.sql

-- @shared maintenance/min_retention.shared.sql

-- @shared setup/test_helpers.shared.sql
