--
-- idem_set_min_retention()
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE PROCEDURE pass(step interval, steps int) LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1..steps LOOP
		PERFORM idem_age(step);
		COMMIT;
		PERFORM idem_maintain();
		COMMIT;
	END LOOP;
END
$$;

SELECT idem_set_min_retention('30');
SELECT idem_set_min_retention('69 years');
SELECT idem_set_min_retention(NULL);

-- it shortens neither the default nor a stored retention
SELECT idem_set_min_retention('2 days'), idem_claim('m', 'c');
SELECT idem_get_retention('c') = '14 days';
SELECT status FROM idem_health() WHERE "check" = 'retention';
SELECT idem_set_retention('20 days'), idem_set_min_retention('3 days');
SELECT idem_get_retention('c') = '20 days';

-- it lengthens the retention, and only rises
SELECT idem_set_min_retention('30 days'), idem_set_min_retention('30 days');
SELECT idem_set_min_retention('7 days');
SELECT idem_set_retention('29 days');
\echo :LAST_ERROR_SQLSTATE
SELECT idem_set_retention('30');
SELECT status, detail ~ 'minimum' FROM idem_health() WHERE "check" = 'retention';
SELECT idem_set_retention('40 days'), idem_set_retention('30 days');
CALL pass('1 day', 29);
SELECT idem_seen('m', 'c');
CALL pass('1 day', 10);
SELECT idem_seen('m', 'c');

-- a test suite's reset keeps it
SELECT idem_claim('m', 'c');
SELECT idem_reset();
SELECT idem_claim('m', 'c');
SELECT idem_set_retention('1 day');

-- its removal alone shortens nothing
SELECT idem_set_min_retention(NULL);
SELECT idem_get_retention('c') = '30 days';
SELECT idem_set_retention('1 day');
CALL pass('8 hours', 30);
SELECT idem_seen('m', 'c');

BEGIN READ ONLY;
SELECT idem_set_min_retention('30 days');
ROLLBACK;

DROP PROCEDURE pass;
DROP EXTENSION idem_inbox;
