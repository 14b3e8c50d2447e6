--
-- A consumer's retention is the longer of its own and the inbox's
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SELECT idem_get_retention('c') = '14 days';
SELECT idem_set_retention('2 days'), idem_get_retention('c') = '2 days';
SELECT idem_register('c', retention => '30 days'), idem_get_retention('c') = '30 days';
SELECT idem_set_retention('40 days'), idem_get_retention('c') = '40 days';
DROP EXTENSION idem_inbox;
