--
-- The tables get only comments, which make no consumer wait.  This step must follow
-- update/every/05_locks.sql, because a comment locks its table.
--
-- @lock idem_generation
-- @lock idem_consumer SHARE UPDATE EXCLUSIVE
-- @lock idem_manifest SHARE UPDATE EXCLUSIVE
-- @lock idem_resolution SHARE UPDATE EXCLUSIVE
-- @lock idem_ring SHARE UPDATE EXCLUSIVE

-- @comment idem_consumer (

-- @comment idem_manifest (

-- @comment idem_resolution (

-- @comment idem_ring (
