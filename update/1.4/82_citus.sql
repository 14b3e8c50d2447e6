-- @include 83_health_citus.sql

-- @replace idem_health(

REVOKE ALL ON FUNCTION idem_use_citus() FROM PUBLIC;
