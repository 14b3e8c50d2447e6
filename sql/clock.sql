--
-- The inbox's clock: neither downtime nor a clock jump expires a record
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SELECT idem_set_retention('10 h');
SHOW idem_inbox.naptime;

-- As if the system clock had moved on without a maintenance run.
CREATE PROCEDURE jump(distance interval) LANGUAGE plpgsql AS $$
BEGIN
	UPDATE idem_ring SET counted_at = counted_at - distance,
		turned_at = ARRAY(SELECT t - distance FROM unnest(turned_at) t);
	UPDATE idem_record SET received_at = received_at - distance, completed_at = completed_at - distance;
	UPDATE idem_history_segment SET packed_at = packed_at - distance;
	COMMIT;
	CALL test.maintain();
END
$$;
CREATE PROCEDURE start() LANGUAGE plpgsql AS $$
BEGIN
	PERFORM idem_reset(), idem_claim('packed', 'c');
	COMMIT;
	CALL test.pack();
	PERFORM idem_claim('row', 'c');
	CALL test.maintain('5 hours');
END
$$;
CREATE VIEW records AS SELECT ARRAY(SELECT message_id FROM idem_inbox ORDER BY 1);

-- Up to ten naptimes count.
CALL start();
CALL jump('9 min');
SELECT current_age BETWEEN '5 h 9 min' AND '5 h 11 min', skipped FROM idem_ring;

-- A long outage makes no record older, nor a later one younger.
CALL start();
CALL jump('24000 hours');
SELECT idem_claim('later', 'c');
CALL test.maintain('4 hours 40 min');
TABLE records;
CALL test.maintain('1 hour');
TABLE records;
CALL test.maintain('4 hours 10 min');
TABLE records;
CALL test.maintain('1 hour');
TABLE records;

-- A row that is packed after the outage keeps its age.
CALL start();
CALL jump('24000 hours');
CALL test.pack();
CALL test.maintain('4 hours 40 min');
TABLE records;
CALL test.maintain('1 hour');
TABLE records;

-- After a jump back, a row's time is ambiguous, so its retention starts again.
CALL start();
CALL jump('-24000 hours');
CALL test.maintain('4 hours 50 min');
TABLE records;
CALL test.maintain('1 hour');
TABLE records;
CALL test.pack();
CALL test.maintain('11 hours');
TABLE records;

-- The clock is set ahead by mistake, and corrected.
CALL start();
CALL jump('24000 hours');
CALL jump('-24000 hours');
CALL test.maintain('4 hours 40 min');
TABLE records;
CALL test.maintain('6 hours');
TABLE records;

-- It is set back by mistake, and corrected.
CALL start();
CALL jump('-24000 hours');
SELECT idem_claim('meanwhile', 'c');
CALL jump('24000 hours');
CALL test.maintain('4 hours 40 min');
TABLE records;
CALL test.maintain('6 hours');
TABLE records;

-- It is behind only between two runs, so maintenance never sees the wrong time.
CREATE PROCEDURE set_back(distance interval) LANGUAGE sql AS $$
	UPDATE idem_ring SET counted_at = counted_at + distance,
		turned_at = ARRAY(SELECT t + distance FROM unnest(turned_at) t);
	UPDATE idem_record SET received_at = received_at + distance, completed_at = completed_at + distance,
		lease_until = lease_until + distance;
$$;
SELECT idem_reset(), idem_register('renewing', renew => true);
SELECT idem_claim('renewed', 'renewing'), idem_begin('completed', 'c');
CALL test.maintain('8 hours');
CALL set_back('8 hours');
SELECT idem_claim('renewed', 'renewing'), idem_complete('completed', 'c'), idem_claim('claimed', 'c');
CALL set_back('-8 hours');
CALL test.maintain('9 hours');
TABLE records;
CALL test.maintain('3 hours');
TABLE records;

-- Every run skips time, more often than there are marks to remember it.
SELECT idem_set_retention('30 h');
CALL start();
CREATE PROCEDURE seldom(runs int) LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1..runs LOOP
		CALL jump('1 hour');
	END LOOP;
END
$$;
CALL seldom(145);
TABLE records;
CALL seldom(20);
TABLE records;

-- The ends of time, as plain SQL may write them.
CALL start();
UPDATE idem_ring SET counted_at = 'infinity';
CALL test.maintain();
TABLE records;
UPDATE idem_ring SET counted_at = '-infinity';
CALL test.maintain();
TABLE records;

-- Without the state, the retention starts again.
CALL start();
CALL test.maintain('20 hours');
DELETE FROM idem_ring;
SELECT idem_set_retention('30 h');
CALL test.maintain();
CALL test.maintain('29 hours');
TABLE records;

DROP VIEW records;
DROP PROCEDURE jump, set_back, start, seldom;
DROP EXTENSION idem_inbox;
