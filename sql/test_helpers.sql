--
-- idem_age() and idem_reset(), for the test suites of applications
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE ROLE regress_idem_tester;
SELECT idem_grant('regress_idem_tester', 'consumer'), idem_register('c', lease => '1 hour', owner => 'regress_idem_tester');
SET ROLE regress_idem_tester;
SELECT idem_reset();
SELECT idem_age('1 day');
RESET ROLE;
SELECT idem_grant('regress_idem_tester', 'test');

SET ROLE regress_idem_tester;
SELECT idem_claim('done', 'c', '\x01'), idem_claim_position('s', 7, 'c', after => -1), idem_dead('dead', 'c', 'poison');
SELECT idem_begin('running', 'c'), idem_begin('given up', 'c'), idem_abandon('given up', 'c', 1);

-- a lease runs out without waiting
SELECT idem_age('59 min');
SELECT outcome FROM idem_begin('running', 'c');
SELECT idem_age('1 min');
SELECT outcome FROM idem_begin('running', 'c');
RESET ROLE;
SELECT idem_settle('dead', 'c', 'attempt 1', 'complete');

-- every time moves by the same amount, whatever the calendar does
CREATE VIEW times AS
	SELECT 'received ' || message_id::text AS what, received_at AS at FROM idem_inbox
	UNION ALL SELECT 'completed ' || message_id::text, completed_at FROM idem_inbox
	UNION ALL SELECT 'lease ' || message_id::text, lease_until FROM idem_inbox
	UNION ALL SELECT reason, since FROM idem_attention
	UNION ALL SELECT stream, updated_at FROM idem_streams
	UNION ALL SELECT action, resolved_at FROM idem_resolution;
CREATE TABLE earlier AS TABLE times;
SET TIME ZONE 'Europe/Berlin';
SELECT idem_age('1 year 6 months 1 day 0.000001 s');
RESET TIME ZONE;
SELECT extract(epoch FROM earlier.at - times.at) - 541 * 86400, count(*)
FROM earlier JOIN times USING (what) WHERE earlier.at IS NOT NULL GROUP BY 1;
SELECT message_id::text, state FROM idem_inbox ORDER BY 1;

SELECT bool_and(created_at < now() - interval '1 year') AS consumers_are_older FROM idem_consumer;
SELECT idem_age(NULL);
SELECT idem_age('-1 s');
SELECT idem_age('1001 years');

-- resetting is part of the transaction
SET ROLE regress_idem_tester;
BEGIN;
SELECT idem_reset();
SELECT idem_claim('done', 'c');
ROLLBACK;
SELECT idem_claim('done', 'c', '\x02');
SELECT idem_reset();
RESET ROLE;
SELECT count(*) FROM times;
SELECT name, lease FROM idem_consumer;
SET ROLE regress_idem_tester;
SELECT idem_claim('done', 'c'), idem_begin('given up', 'c'), idem_claim_position('s', 1, 'c', after => -1);

-- maintenance expires what has aged, except unfinished records
DO $$
BEGIN
	FOR round IN 1..30 LOOP
		PERFORM idem_age('5 days');
		COMMIT;
		PERFORM idem_maintain();
		COMMIT;
	END LOOP;
END
$$;
SELECT idem_claim('done', 'c'), (idem_begin('given up', 'c')).outcome, idem_claim_position('s', 1, 'c', after => -1);
RESET ROLE;

DROP VIEW times;
DROP TABLE earlier;
DROP EXTENSION idem_inbox;
DROP OWNED BY regress_idem_tester;
DROP ROLE regress_idem_tester;
