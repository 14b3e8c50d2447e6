-- The tests' maintenance procedures.  Regression and isolation tests get them from
-- test/support/launcher, TAP tests from IdemTest::create_maintenance_loop.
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

-- Advances the inbox's clock.  Unlike idem_age(), this ends no lease, waits for
-- no claim and rewrites no record.  Without the new mark, rows written before the
-- next step would age by this much too.  Old marks go, to stay below IDEM_MAX_MARKS.
CREATE OR REPLACE PROCEDURE test.advance_clock(elapsed interval)
LANGUAGE plpgsql AS $$
BEGIN
	LOCK idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
	UPDATE idem_ring
	SET skipped = skipped - elapsed,
		current_age = current_age + elapsed,
		previous_age = previous_age + elapsed,
		turned_at = turned_at[cardinality(turned_at) - 90:] || clock_timestamp(),
		turned_skipped = turned_skipped[cardinality(turned_at) - 90:] || (skipped - elapsed);
END
$$;

-- idem_pack() without output.
CREATE OR REPLACE PROCEDURE test.pack() LANGUAGE plpgsql AS 'BEGIN PERFORM idem_pack(); END';

-- Begins a spec's permutation.  Emptying the inbox is much quicker than creating it.
CREATE OR REPLACE PROCEDURE test.empty_inbox() LANGUAGE plpgsql AS $$
BEGIN
	CREATE EXTENSION IF NOT EXISTS idem_inbox;
	PERFORM idem_reset();
	DELETE FROM idem_consumer;
END
$$;

-- A slower form for the specs about storage.  It leaves no dead rows, and also
-- resets the state of maintenance and the consumers' ids.
CREATE OR REPLACE PROCEDURE test.truncate_inbox() LANGUAGE plpgsql AS $$
BEGIN
	CREATE EXTENSION IF NOT EXISTS idem_inbox;
	EXECUTE (SELECT format('TRUNCATE %s RESTART IDENTITY', string_agg(c.oid::regclass::text, ', '))
			 FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
			 WHERE e.extname = 'idem_inbox' AND c.relkind = 'r');
END
$$;
