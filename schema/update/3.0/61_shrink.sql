--
-- Maintenance notes when it has shrunk idem_record, in a column that was unused.
--
-- @lock idem_ring SHARE UPDATE EXCLUSIVE

-- @comment idem_ring (

-- @replace idem_inbox_private._idem_age_state
