---- The state of a letter
--
-- A letter is the row of idem_letter with superseded = 0; higher numbers hold its
-- earlier contents.  While it is open, its record carries a mark, lease_until =
-- infinity.  Lock the record before the letter.  Each edition has its own functions
-- for records: _idem_change_mark(), _idem_dismiss_record(), _idem_adopt_record() and
-- _idem_try_lock_record().

-- What the clock adds to the stored columns.  Nothing runs when a lease runs out or a
-- received message becomes overdue, so readers have to work that out.
-- is_waiting: it needs no operator, because it was received lately or is merely held.
CREATE OR REPLACE VIEW @private@._idem_letters AS
SELECT consumer_id, message_id, superseded, kind, first_at, settled_at, settled_as,
	   deliveries, failures, role, application_name, client_addr, headers, payload, body,
	   CASE WHEN settled_at IS NOT NULL THEN 'settled'
			WHEN superseded > 0 THEN 'superseded'
			WHEN due_at IS NULL AND NOT is_leased THEN 'parked'
			WHEN held THEN 'held'
			ELSE 'retrying' END AS state,
	   CASE WHEN settled_at IS NOT NULL OR held THEN NULL
			WHEN is_leased THEN coalesce(due_at, leased_until)
			ELSE due_at END AS due_at,
	   coalesce(unreported_error, reason) AS error,
	   coalesce(unreported_error, cause, @schema@.idem_cause(reason)) AS cause,
	   received IS TRUE AND unreported_error IS NULL AS is_untried,
	   (received AND unreported_error IS NULL AND
		(due_at > moment - interval '10 minutes' OR settled_at IS NOT NULL) OR
		held AND settled_at IS NULL AND (due_at IS NOT NULL OR is_leased)) IS TRUE AS is_waiting,
	   key, place, held
FROM (SELECT clock_timestamp()) clock(moment), @schema@.idem_letter,
	 LATERAL (SELECT (leased_until > moment) IS TRUE,
					 CASE WHEN leased_until <= moment AND settled_at IS NULL
						  THEN 'the last try was never reported, so its process probably died' END
			 ) lease(is_leased, unreported_error);

-- Copies the letter's content to a row of its own, before the caller replaces it.
CREATE OR REPLACE FUNCTION @private@._idem_supersede(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	number int;
BEGIN
	SELECT max(superseded) + 1 INTO number
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id;

	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures,
		 reason, cause, role, application_name, client_addr, fingerprint, headers, payload, body)
	SELECT c, id, number, kind, first_at, last_at, deliveries, failures,
		   reason, cause, role, application_name, client_addr, fingerprint, headers, payload, body
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;

	-- A process that took the old content may still claim the letter; see _idem_close_letter().
	UPDATE @private@.idem_letter SET stale = true
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND pending > 0;
END $$;
