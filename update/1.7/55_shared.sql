DROP VIEW idem_inbox_private._idem_attention;
DROP FUNCTION idem_inbox_private._idem_hold(tid[], uuid[], interval);

-- @include 55_shared.sql
