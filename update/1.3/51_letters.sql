-- @comment idem_quarantine
-- @include 51_letters.sql

-- @include 55_shared.sql
