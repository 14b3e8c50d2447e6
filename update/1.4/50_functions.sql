-- @comment idem_resolution
-- @comment idem_dead
-- @comment idem_replay
-- @comment idem_settle

-- @include 53_runner.sql
