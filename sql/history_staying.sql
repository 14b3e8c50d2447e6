--
-- Rows that cannot be packed are never due
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION claim(first int, last int) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM generate_series(first, last) i WHERE idem_claim(i, 'c') = 'claimed'
$$;

-- Shows how many segments ten messages add, with a step after each, and what is left to do.
CREATE PROCEDURE trickle(first int, OUT segments int, OUT step text) LANGUAGE plpgsql AS $$
DECLARE
	before int := (SELECT count(*) FROM idem_segments);
BEGIN
	FOR i IN first .. first + 9 LOOP
		PERFORM claim(i, i);
		COMMIT;
		CALL test.maintain();
	END LOOP;
	segments := (SELECT count(*) FROM idem_segments) - before;
	step := (SELECT CASE WHEN due_in > '0' OR vacuum_after IS NOT NULL THEN 'nothing is due' END FROM idem_ring);
END
$$;

-- forgotten records whose packed versions have expired
SELECT claim(1, 600);
SELECT idem_pack();
CALL test.maintain('13 days 23 hours');
SELECT claim(601, 1200);
SELECT idem_pack();
SELECT count(idem_forget(i, 'c')) FROM generate_series(1, 600) i;
CALL test.maintain('6 hours');
SELECT count(*) > 500 FROM idem_record;
CALL trickle(2000, NULL, NULL);
SELECT claim(1, 1200);

-- Open dead letters are neither packed nor expired, even over a packed record.
SELECT idem_reset();
SELECT claim(1, 600);
SELECT idem_pack();
INSERT INTO idem_record (received_at, completed_at, lease_until, consumer_id, message_id)
SELECT now(), now(), 'infinity', consumer_id, i::text FROM idem_consumer, generate_series(501, 1100) i;
SELECT idem_pack();
CALL test.maintain('1 day');
CALL trickle(2000, NULL, NULL);
CALL test.maintain('1 year');
SELECT count(*), min(message_id::int), max(message_id::int) FROM idem_inbox;
SELECT count(*) FROM idem_segments;
SELECT claim(501, 1100);

DROP PROCEDURE trickle;
DROP FUNCTION claim;
DROP EXTENSION idem_inbox;
