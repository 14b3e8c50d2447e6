---- The schedule of dead letters and unsent messages
--
-- The delay starts at "first" and doubles up to "longest".  The first try after
-- "give_up_after" is the last, and leaves the message parked.  By default the delays
-- are 10, 20, 40, 80, 160, 320, 600, 600, ... seconds, for 6 hours.
--
-- A row keeps its latest delay and its deadline, retry_until.  Both are NULL before
-- the schedule starts, and again after a replay.

-- A consumer's row, with the defaults filled in.
CREATE OR REPLACE FUNCTION @private@._idem_schedule(c int) RETURNS @private@.idem_consumer
LANGUAGE plpgsql STABLE AS $$
DECLARE
	s @private@.idem_consumer;
BEGIN
	SELECT * INTO s FROM @private@.idem_consumer WHERE consumer_id = c;
	s.first_delay := @private@._idem_exact(coalesce(s.first_delay, '10 seconds'));
	s.longest_delay := @private@._idem_exact(coalesce(s.longest_delay, '10 minutes'));
	s.give_up_after := @private@._idem_exact(coalesce(s.give_up_after, '6 hours'));
	RETURN s;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_next_delay(
	schedule @private@.idem_consumer, delay interval)
RETURNS interval LANGUAGE sql IMMUTABLE
RETURN least(greatest(2 * delay, (schedule).first_delay), (schedule).longest_delay);

-- Shortens a delay by up to a quarter, so that messages that failed together do not
-- return together.  It is never longer, because programs may wait for exactly the delay.
CREATE OR REPLACE FUNCTION @private@._idem_jitter(delay interval, is_first bool)
RETURNS interval LANGUAGE sql
RETURN CASE WHEN is_first THEN delay ELSE delay * (1 - random() / 4) END;

-- idem_set_schedule()
CREATE OR REPLACE FUNCTION @private@._idem_set_schedule(
	c int, first interval, longest interval, give_up interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	schedule @private@.idem_consumer;
BEGIN
	IF least(first, longest, give_up) <= '0' THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'first, longest and give_up_after must be positive',
			HINT = 'Pass NULL for the default.';
	ELSIF give_up < first THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'give_up_after must not be shorter than the first delay',
			DETAIL = format('The first delay would be %s, and give_up_after %s.', first, give_up),
			HINT = 'For a single retry, pass the same interval for both.';
	END IF;

	-- An update makes every session reload its consumers, so skip one that changes nothing.
	UPDATE @private@.idem_consumer
	SET first_delay = first, longest_delay = longest, give_up_after = give_up
	WHERE consumer_id = c
	  AND (first_delay, longest_delay, give_up_after) IS DISTINCT FROM (first, longest, give_up);

	schedule := @private@._idem_schedule(c);
	IF schedule.longest_delay < schedule.first_delay THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'the longest delay must not be shorter than the first',
			DETAIL = format('The first would be %s, and the longest %s.',
							schedule.first_delay, schedule.longest_delay),
			HINT = 'Pass both first and longest.';
	END IF;
END $$;
