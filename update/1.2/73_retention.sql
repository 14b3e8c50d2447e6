ALTER TABLE idem_ring ADD COLUMN configured_retention interval;
-- @comment idem_ring
-- @replace idem_generation
-- @include 73_retention.sql
-- @replace idem_health_maintenance
-- @replace idem_health_retention
-- @replace idem_health
