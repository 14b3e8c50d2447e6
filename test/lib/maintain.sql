-- The tests' maintenance loop.  Regression and isolation tests get it from
-- test/lib/launcher, TAP tests from IdemTest::create_maintenance_loop.
SET client_min_messages = warning;
CREATE SCHEMA IF NOT EXISTS test;

-- Makes everything older by "age", then takes steps until none is left.  It does
-- not wait for vacuuming, which any snapshot on the server can delay.
CREATE OR REPLACE PROCEDURE test.maintain(age interval DEFAULT NULL)
LANGUAGE plpgsql AS $$
DECLARE
	step text;
BEGIN
	IF age IS NOT NULL THEN
		PERFORM idem_age(age);
		COMMIT;
	END IF;
	FOR i IN 1 .. 6000 LOOP
		-- A step would give up if autovacuum or the worker had this lock.
		LOCK idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		step := idem_maintain();
		COMMIT;
		IF step IN ('nothing', 'waiting') THEN
			RETURN;
		END IF;
	END LOOP;
	RAISE 'maintenance does not end: %', step;
END
$$;

-- idem_pack() without output.
CREATE OR REPLACE PROCEDURE test.pack() LANGUAGE plpgsql AS 'BEGIN PERFORM idem_pack(); END';
