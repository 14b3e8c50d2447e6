---- Retrying dead letters

-- Takes due letters, as many as have 16 MB together but at least one.  Taking
-- counts the try and schedules the next, so a crash needs no repair.
CREATE OR REPLACE FUNCTION @schema@._idem_retry_next(c int, how_many int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int, reason text)
LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_require(how_many IS NOT NULL, '22004', 'how_many must not be null', 'Omit it for the default.'),
		   @schema@._idem_require(how_many > 0, '22023', 'how_many must be positive', 'Omit it for the default.'),
		   @schema@._idem_adopt_some_letters(c, 100);
	WITH due AS (
		SELECT l.message_id::text, l.due_at, coalesce(octet_length(l.body), pg_column_size(l.payload)) AS bytes
		FROM @schema@.idem_letter l
		WHERE l.consumer_id = c AND l.due_at <= (SELECT clock_timestamp()) AND l.settled_at IS NULL
		ORDER BY l.due_at LIMIT how_many FOR UPDATE SKIP LOCKED
	), chosen AS (
		SELECT array_agg(d.message_id ORDER BY n) AS ids
		FROM (SELECT *, row_number() OVER w AS n, sum(bytes) OVER w AS total FROM due
			  WINDOW w AS (ORDER BY due_at ROWS UNBOUNDED PRECEDING)) d
		WHERE n = 1 OR total <= 16777216
	), taken AS (
		UPDATE @schema@.idem_letter l
		SET failures = l.failures + 1, offered = l.fingerprint, last_at = clock_timestamp(),
			delay = @schema@._idem_next_delay(l.delay), retry_until = @schema@._idem_retry_until(l.retry_until),
			due_at = CASE WHEN clock_timestamp() < @schema@._idem_retry_until(l.retry_until)
						  THEN clock_timestamp() + @schema@._idem_next_delay(l.delay) END
		WHERE l.consumer_id = c AND l.message_id = ANY ((TABLE chosen)::text[]) AND l.superseded = 0
		RETURNING l.message_id::text, l.body, l.headers, l.payload, l.failures - 1, l.reason)
	SELECT * FROM taken t ORDER BY array_position((TABLE chosen), t.message_id);
END;

-- Restarts the schedule of the letters that can be retried; returns how many.
CREATE OR REPLACE FUNCTION @schema@._idem_replay_letters(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH replayed AS (
		UPDATE @schema@.idem_letter SET due_at = clock_timestamp(), delay = NULL, retry_until = NULL
		WHERE consumer_id = c AND superseded = 0 AND message_id = ANY (ARRAY(
			-- Key order keeps overlapping calls from deadlocking.
			SELECT message_id::text FROM @schema@.idem_letter
			WHERE consumer_id = c AND message_id = ANY (ids) AND superseded = 0 AND settled_at IS NULL
			  AND kind = 'message' AND num_nonnulls(body, payload) > 0 AND (first_at < since) IS NOT TRUE
			ORDER BY message_id FOR UPDATE))
		RETURNING 1)
	SELECT count(*) FROM replayed;
END;
