--
-- A function that has been removed names its successor
--
CREATE EXTENSION idem_inbox;
CREATE ROLE regress_idem_retired;
SELECT idem_grant('regress_idem_retired', 'application');
SET ROLE regress_idem_retired;
\set SHOW_CONTEXT never
SELECT * FROM idem_retry_next('c');
\echo :LAST_ERROR_SQLSTATE
SELECT * FROM idem_unsent('m', 'c');
\echo :LAST_ERROR_SQLSTATE
SELECT * FROM idem_unsent_next('c');
\echo :LAST_ERROR_SQLSTATE
SELECT idem_resolve('m', 'c', 'dismiss');
\echo :LAST_ERROR_SQLSTATE
RESET ROLE;
SELECT * FROM idem_filter_rows();
SELECT idem_filter_denies(1, 'c', 'm');

DROP EXTENSION idem_inbox;
DROP OWNED BY regress_idem_retired;
DROP ROLE regress_idem_retired;
