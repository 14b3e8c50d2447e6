--
-- idem_failing_consumers shows an outage, and nothing less
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW listed AS
	SELECT consumer, entry, messages, recent, cause FROM idem_failing_consumers ORDER BY 1, 2;
CREATE VIEW retries AS SELECT status, detail, hint FROM idem_health() WHERE "check" = 'retries';

-- a fresh failure, a few bad messages and a backlog are no outage
SELECT count(idem_fail(n, 'down', CASE n WHEN 1 THEN 'bug' ELSE 'timeout' END, 'x')) FROM generate_series(1, 10) n;
SELECT count(idem_fail(n, 'few', 'bug', 'x')) FROM generate_series(1, 9) n;
SELECT count(idem_receive(n, 'busy', 'x')) FROM generate_series(1, 20) n;
TABLE listed;
SELECT idem_age('5 min'), idem_fail('new', 'down', 'timeout', 'x'), idem_fail('new', 'few', 'bug', 'x');
TABLE listed;

-- health names the consumer, but a readiness check that wants "ok" still passes
TABLE retries;

-- it ends when the retries succeed
SELECT count(idem_claim_retry(message_id, 'down')) FROM idem_retry_take('down');
TABLE listed;
TABLE retries;
SELECT idem_reset();

-- parked letters count for an hour; failed publishing and tries that kill the process count too
SELECT count(idem_fail(n, 'parks', 'bug', 'x', retry => false)) FROM generate_series(1, 10) n;
SELECT count(idem_receive(n, 'dies', 'x')), count(idem_receive(n, 'stopped', 'x')) FROM generate_series(1, 10) n;
SELECT count(*) FROM idem_retry_take('dies');
SELECT count(idem_send('q', 'x', NULL, n, 'sends')) FROM generate_series(1, 10) n WHERE idem_claim(n, 'sends') = 'claimed';
SELECT count(idem_unsent_fail(id, 'no broker')) FROM idem_unsent_take('sends', 10, '0');
SELECT idem_age('5 min');
TABLE listed;
SELECT idem_age('1 hour');

-- monitors may read it, and consumers may not
CREATE ROLE regress_idem_watcher;
SELECT idem_grant('regress_idem_watcher', 'consumer');
SET ROLE regress_idem_watcher;
TABLE idem_failing_consumers;
RESET ROLE;
SELECT idem_grant('regress_idem_watcher', 'monitor');
SELECT consumer, cause FROM idem_failing_consumers ORDER BY 1;
SET ROLE regress_idem_watcher;
SELECT consumer, cause FROM idem_failing_consumers ORDER BY 1;
SET ROLE pg_monitor;
SELECT count(*) FROM idem_failing_consumers;
RESET ROLE;

DROP VIEW listed, retries;
DROP OWNED BY regress_idem_watcher;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_watcher;
