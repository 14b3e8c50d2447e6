ALTER TABLE idem_resolution ADD entry text;

-- @comment idem_resolution

-- @create idem_inbox_private._idem_log_effect
