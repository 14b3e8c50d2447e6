-- The states that a committed row of idem_letter can have, in both editions.
-- This query returns the rows that have none of them, so it should return nothing.
SELECT consumer_id, message_id, superseded, state
FROM idem_letter l,
	 LATERAL (SELECT kind = 'message' AND num_nonnulls(body, payload) = 1) content(can_retry),
	 LATERAL (SELECT CASE WHEN superseded > 0 THEN 'earlier content'
						  WHEN settled_at IS NOT NULL THEN 'settled'
						  WHEN leased_until IS NOT NULL THEN 'leased'
						  WHEN due_at IS NULL THEN 'parked'
						  WHEN received AND failures = 0 THEN 'received'
						  ELSE 'scheduled' END) named(state)
WHERE (
	CASE state
		-- Stored by idem_receive(), and never taken.
		WHEN 'received' THEN can_retry AND num_nonnulls(delay, retry_until, offered) = 0
							 AND coalesce(pending, 0) = 0
		WHEN 'scheduled' THEN can_retry
		-- Taken and not reported.  It has no due time if it is parked when the lease ends.
		WHEN 'leased' THEN can_retry AND failures > 0 AND pending IS NOT NULL
						   AND coalesce(due_at >= leased_until, last_at >= retry_until OR unreported = 5)
		-- Any open letter can be parked, but a received one only after a try.
		WHEN 'parked' THEN received IS NULL OR failures > 0
		-- It keeps the columns that it had while open.  A received one is deleted instead.
		WHEN 'settled' THEN received IS NULL
		-- It has no schedule, and is open only while a letter that has failed is.
		WHEN 'earlier content' THEN
			num_nonnulls(due_at, delay, retry_until, offered, received, leased_until, pending,
						 stale, corrected, key) = 0
			AND (settled_at IS NOT NULL OR EXISTS (
				SELECT FROM idem_letter latest
				WHERE latest.consumer_id = l.consumer_id AND latest.message_id = l.message_id
				  AND latest.superseded = 0 AND latest.settled_at IS NULL AND latest.received IS NULL))
	END

	-- These hold in every state.  Versions before 1.4 left settled_as and cause NULL.
	AND kind IN ('message', 'attempt', 'position')
	AND superseded >= 0 AND deliveries > 0 AND failures >= 0
	AND num_nonnulls(body, payload) <= 1
	AND (delay IS NULL OR delay > '0' AND retry_until IS NOT NULL)
	AND (pending IS NULL OR pending BETWEEN 0 AND failures)
	AND (unreported IS NULL OR unreported BETWEEN 1 AND 5 AND leased_until IS NOT NULL)
	AND (stale IS NULL OR stale AND pending IS NOT NULL)
	AND (corrected IS NOT TRUE OR num_nonnulls(body, payload) = 1)
	AND (received IS NULL OR
		 received AND can_retry AND num_nonnulls(payload, stale, corrected) = 0)
	AND (settled_as IS NULL OR
		 settled_as IN ('processed', 'superseded', 'dismissed', 'forgotten') AND settled_at IS NOT NULL)
	AND (settled_as IS DISTINCT FROM 'superseded' OR fingerprint IS NOT NULL)

	-- A letter in any open state can also be held.  Then something must be left to wake it.
	AND num_nonnulls(key, place, held) IN (0, 3)
	AND (held IS NOT TRUE OR settled_at IS NOT NULL
		 OR EXISTS (SELECT FROM idem_letter front
					WHERE front.consumer_id = l.consumer_id AND front.key = l.key
					  AND front.settled_at IS NULL AND NOT front.held AND front.place <= l.place)
		 OR EXISTS (SELECT FROM idem_wakeup note
					WHERE note.consumer_id = l.consumer_id
					  AND (note.key IS NULL OR note.key = l.key AND note.place <= l.place)))
) IS NOT TRUE
