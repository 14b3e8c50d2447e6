-- The stopwatches of large_inbox.sh, for the inbox of inbox.sql.

CREATE TABLE timed_step (step bigint GENERATED ALWAYS AS IDENTITY, seconds numeric);

-- This replaces the procedure that the fill calls, so the fill's merges are timed too.
CREATE OR REPLACE PROCEDURE maintain() LANGUAGE plpgsql AS $$
DECLARE
	before timestamptz;
	done text;
BEGIN
	LOOP
		before := clock_timestamp();
		done := idem_maintain();
		COMMIT;
		EXIT WHEN done IN ('nothing', 'waiting');
		INSERT INTO timed_step (seconds) VALUES (extract(epoch FROM clock_timestamp() - before));
		COMMIT;
	END LOOP;
END
$$;

CREATE FUNCTION claimant() RETURNS text LANGUAGE sql IMMUTABLE RETURN :'consumer';

CREATE PROCEDURE time_claims(first bigint, stride bigint, claims int, expected text,
							 INOUT microseconds numeric DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
	before timestamptz := clock_timestamp();
	outcome text;
BEGIN
	FOR i IN 0 .. claims - 1 LOOP
		outcome := idem_claim(id(first + i * stride), claimant());
		ASSERT outcome = expected, format('a claim returned %s instead of %s', outcome, expected);
		IF outcome = 'claimed' THEN
			PERFORM idem_complete();
		END IF;
		COMMIT;
	END LOOP;
	microseconds := extract(epoch FROM clock_timestamp() - before) * 1e6 / claims;
END
$$;
