--
-- idem_manifest gets a comment, and perhaps a row, for which no consumer waits.  This step must follow
-- schema/update/every/05_locks.sql, because a comment locks its table.
--
-- @lock idem_manifest SHARE UPDATE EXCLUSIVE

-- @comment idem_manifest (
