-- The tests' maintenance loop.  Regression and isolation tests get it from
-- test/lib/launcher, TAP tests from IdemTest::create_maintenance_loop.
SET client_min_messages = warning;
CREATE SCHEMA IF NOT EXISTS test;

-- Takes one step, or with "wanted" all steps up to that one.  It retries
-- because another transaction, such as autovacuum's, may be in the way; pass
-- tries => 1 to see 'waiting'.  "age" is given to the generations before each try.
CREATE OR REPLACE PROCEDURE test.maintain(
	tries int DEFAULT 6000, wanted text DEFAULT NULL, age interval DEFAULT NULL,
	INOUT step text DEFAULT NULL
) LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1 .. tries LOOP
		IF age IS NOT NULL THEN
			UPDATE idem_ring SET current_age = age, previous_age = age;
			COMMIT;
		END IF;
		step := idem_maintain();
		COMMIT;
		EXIT WHEN COALESCE(step = wanted, step <> 'waiting');
		PERFORM pg_sleep(0.01) WHERE step = 'waiting';
	END LOOP;
	ASSERT wanted IS NULL OR step = wanted, step;
END
$$;

-- Lets the retention pass and takes one step.
CREATE OR REPLACE PROCEDURE test.turn(tries int DEFAULT 6000, INOUT step text DEFAULT NULL)
LANGUAGE plpgsql AS $$
BEGIN
	CALL test.maintain(tries, NULL, '1 year', step);
END
$$;

-- Takes steps up to the wanted one, and prints nothing.
CREATE OR REPLACE PROCEDURE test.turn_until(wanted text, age interval DEFAULT '1 year')
LANGUAGE plpgsql AS $$
DECLARE
	step text;
BEGIN
	CALL test.maintain(6000, wanted, age, step);
END
$$;
