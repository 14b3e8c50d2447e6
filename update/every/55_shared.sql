DROP VIEW idem_inbox_private._idem_attention;

-- @include 55_shared.sql
