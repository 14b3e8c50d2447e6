--
-- History.  Existing segments stay as they are, without a range of received_at.
--
ALTER TABLE idem_ring ADD last_segment_id int8, ADD packed_records int8;
-- @comment idem_ring
ALTER TABLE idem_history_segment ADD first_received int8, ADD last_received int8;
