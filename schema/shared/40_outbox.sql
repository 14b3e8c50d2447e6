---- Taking unsent messages
--
-- The messages of a stream, or else of a claim, form a queue, and leave it in
-- order.  due_at is NULL until a message is first taken.  It is infinity for one
-- that is parked, and for one that is held behind a message that is not due, so
-- that neither is read again and again.  Deleting a message wakes those behind it.

-- The first messages of a queue.  Each condition fits the order of only one index.
CREATE OR REPLACE FUNCTION @schema@._idem_queue(c int, of_stream text, of_claim text, how_many bigint)
RETURNS TABLE (id uuid, due_at timestamptz, parked bool, stream_position bigint, stored_at timestamptz, bytes bigint)
LANGUAGE sql STABLE ROWS 1 @plans@
BEGIN ATOMIC
	SELECT q.id, q.due_at, q.parked, q.stream_position, q.stored_at,
		   coalesce(octet_length(q.body), 0)::bigint + coalesce(pg_column_size(q.headers), 0)
	FROM ((SELECT * FROM @schema@.idem_outbox o WHERE o.consumer_id = c AND o.stream = of_stream
		   ORDER BY o.stream_position, o.stored_at LIMIT how_many)
		  UNION ALL
		  (SELECT * FROM @schema@.idem_outbox o
		   WHERE of_stream IS NULL AND o.message_id BETWEEN of_claim AND of_claim AND o.consumer_id = c
		   ORDER BY o.message_id, o.stored_at LIMIT how_many)) q;
END;

-- Whether a message holds back those behind it.
CREATE OR REPLACE FUNCTION @schema@._idem_blocks(due_at timestamptz, parked bool) RETURNS bool
LANGUAGE sql RETURN parked IS TRUE OR (isfinite(due_at) AND due_at > clock_timestamp()) IS TRUE;

CREATE OR REPLACE FUNCTION @schema@._idem_messages(ids uuid[])
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text, stored_at timestamptz,
			   failures int, stream text)
LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT o.id, o.destination, o.body, o.headers, o.message_id::text, o.stored_at, o.failures, o.stream
	FROM unnest(ids) wanted, LATERAL (SELECT * FROM @schema@.idem_outbox o WHERE o.id = wanted OFFSET 0) o;
END;

-- Examines how_many due messages, new ones first, and takes as many from the
-- fronts of their queues.  It waits for no lock.  Returns the ids in order; an
-- empty array if it has only held messages back; NULL if there was nothing to do.
CREATE OR REPLACE FUNCTION @schema@._idem_take_round(
	c int, how_many int, stored_before timestamptz, lease interval, max_bytes bigint)
RETURNS uuid[] LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH fresh AS (
		SELECT id, stream, message_id FROM @schema@.idem_outbox
		WHERE consumer_id = c AND due_at IS NULL AND stored_at <= stored_before
		ORDER BY stored_at NULLS FIRST LIMIT how_many FOR UPDATE SKIP LOCKED
	), again AS (
		SELECT id, stream, message_id FROM @schema@.idem_outbox
		WHERE consumer_id = c AND due_at <= (SELECT clock_timestamp())
		ORDER BY due_at LIMIT how_many FOR UPDATE SKIP LOCKED
	), queue AS (
		SELECT stream, CASE WHEN stream IS NULL THEN message_id::text END AS claim, min(rank) AS rank, array_agg(id) AS due
		FROM (SELECT *, row_number() OVER () AS rank FROM (TABLE fresh UNION ALL TABLE again LIMIT how_many) d) d
		GROUP BY 1, 2
	), front AS MATERIALIZED (
		-- blocks is NULL for a message that another transaction holds.
		SELECT q.rank, q.due, m.ordinality AS n, m.id, m.bytes, @schema@._idem_blocks(l.due_at, l.parked) OR l.unknown AS blocks
		FROM queue q
			 CROSS JOIN @schema@._idem_queue(c, q.stream, q.claim, cardinality(q.due)::bigint) WITH ORDINALITY m
			 LEFT JOIN LATERAL (SELECT o.due_at, o.parked, false AS unknown FROM @schema@.idem_outbox o
								WHERE o.id = m.id FOR UPDATE SKIP LOCKED) l ON true
	), free AS (
		SELECT id, n, row_number() OVER w AS place, sum(bytes) OVER w AS total
		FROM (SELECT *, bool_and(blocks IS FALSE) OVER (PARTITION BY rank ORDER BY n) AS is_free FROM front) f
		WHERE is_free WINDOW w AS (ORDER BY rank, n)
	), chosen AS (
		SELECT array_agg(id ORDER BY place) AS ids, array_agg(id) FILTER (WHERE n = 1) AS firsts
		FROM free WHERE place = 1 OR total <= max_bytes
	), taken AS (
		-- Only the first of a queue is sure to be tried, so only its schedule advances.
		UPDATE @schema@.idem_outbox o
		SET failures = coalesce(o.failures, 0) + 1, taken = true, (delay, retry_until, parked, due_at) = (
			SELECT CASE WHEN is_first THEN next_delay ELSE o.delay END,
				   CASE WHEN is_first THEN @schema@._idem_retry_until(o.retry_until) ELSE o.retry_until END,
				   nullif(is_last_try, false),
				   CASE WHEN is_last_try THEN 'infinity' ELSE clock_timestamp() + greatest(lease, next_delay) END
			FROM (SELECT o.id = ANY (firsts), o.id = ANY (firsts) AND o.retry_until <= clock_timestamp(),
						 @schema@._idem_next_delay(o.delay) FROM chosen) s(is_first, is_last_try, next_delay))
		WHERE o.id = ANY ((SELECT ids FROM chosen)::uuid[])
	), held AS (
		UPDATE @schema@.idem_outbox o SET due_at = 'infinity'
		WHERE o.id = ANY (ARRAY(
			SELECT unnest(due) FROM (SELECT DISTINCT ON (rank) due FROM front WHERE blocks) b
			EXCEPT SELECT id FROM free EXCEPT SELECT id FROM front WHERE blocks))
		RETURNING 1)
	SELECT coalesce(ids, CASE WHEN EXISTS (TABLE held) THEN '{}'::uuid[] END) FROM chosen;
END;

-- idem_unsent_take().  Holding back a very long queue is spread over several
-- calls, so that a statement_timeout cannot undo it for ever.
CREATE OR REPLACE FUNCTION @schema@._idem_take(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text, stored_at timestamptz,
			   failures int, stream text)
LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_require(num_nulls(how_many, older_than, lease, max_bytes) = 0, '22004',
				'how_many, older_than, lease and max_bytes must not be null', 'Omit them for the defaults.'),
		   @schema@._idem_require(least(how_many, max_bytes) > 0 AND least(older_than, lease) >= '0', '22023',
				'how_many and max_bytes must be positive, and older_than and lease must not be negative',
				'Omit them for the defaults.');
	WITH RECURSIVE round(ids, started) AS (
		SELECT '{}'::uuid[], clock_timestamp()
		UNION ALL
		SELECT @schema@._idem_take_round(c, how_many, started - @schema@._idem_exact(older_than),
										 @schema@._idem_exact(lease), max_bytes), started
		FROM round WHERE ids = '{}' AND clock_timestamp() < started + '5 seconds')
	SELECT m.id, m.destination, m.body, m.headers, m.message_id, m.stored_at, m.failures - 1, m.stream
	FROM @schema@._idem_messages((SELECT max(ids) FROM round)) m;
END;

-- idem_unsent_ready().  A redelivery retries the claim's own messages, but after a
-- minute it leaves them to a sweeper that has taken them.  Otherwise one that cannot
-- be published would keep its cause from being acknowledged, and block that queue.
CREATE OR REPLACE FUNCTION @schema@._idem_ready(c int, claim text)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text, stored_at timestamptz)
LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH earlier AS MATERIALIZED (
		SELECT q.id, q.ordinality AS n,
			   @schema@._idem_blocks(q.due_at, q.parked) OR q.ordinality > 100 OR
			   sum(q.bytes) OVER (ORDER BY q.ordinality) - q.bytes > 16777216 AS stops
		FROM regexp_match(claim COLLATE "C", '^(.+)@([0-9]{1,19})$') part,
			 @schema@._idem_queue(c, part[1], NULL::text, 101::bigint) WITH ORDINALITY q
		WHERE q.stream_position < part[2]::numeric
	), listed AS (
		SELECT id, bool_or(stops) OVER w AS stopped, row_number() OVER w AS place
		FROM (SELECT 1 AS part, * FROM earlier
			  UNION ALL
			  SELECT 2, q.id, q.ordinality, q.parked IS TRUE OR
					 @schema@._idem_blocks(q.due_at, q.parked) AND q.stored_at <= clock_timestamp() - interval '1 minute'
			  FROM @schema@._idem_queue(c, NULL::text, claim, NULL::bigint) WITH ORDINALITY q) u
		WINDOW w AS (ORDER BY part, n))
	SELECT m.id, m.destination, m.body, m.headers, m.message_id, m.stored_at
	FROM @schema@._idem_messages(ARRAY(SELECT l.id FROM listed l WHERE NOT stopped ORDER BY place)) m;
END;

-- Makes held messages due, unless the first of their queue still holds them back.
CREATE OR REPLACE FUNCTION @schema@._idem_wake(c int, of_stream text, of_claim text)
RETURNS void LANGUAGE sql @plans@
BEGIN ATOMIC
	UPDATE @schema@.idem_outbox SET due_at = clock_timestamp()
	WHERE due_at + '0' = 'infinity' AND parked IS NULL AND id = ANY (ARRAY(
		SELECT q.id FROM @schema@._idem_queue(c, of_stream, of_claim, 100::bigint) q
		WHERE (SELECT NOT @schema@._idem_blocks(f.due_at, f.parked)
			   FROM @schema@._idem_queue(c, of_stream, of_claim, 1::bigint) f)));
END;

-- idem_unsent_fail().  A try is counted when the message is taken, or else here.
CREATE OR REPLACE FUNCTION @schema@._idem_unsent_fail(c int, failed uuid, reason text, retry bool)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_require(num_nulls(failed, reason, retry) = 0, '22004', 'id, reason and retry must not be null',
								  'Pass the message''s id and the publisher''s error.');
	WITH noted AS (
		UPDATE @schema@.idem_outbox o
		SET error = reason, failures = coalesce(o.failures, 0) + (o.taken IS NULL)::int, taken = NULL,
			retry_until = @schema@._idem_retry_until(o.retry_until), (parked, due_at) = (
				SELECT CASE WHEN parks THEN true ELSE o.parked END, CASE WHEN parks THEN 'infinity' ELSE o.due_at END
				FROM (SELECT NOT retry OR o.taken IS NULL AND o.retry_until <= clock_timestamp()) p(parks))
		WHERE o.id = failed AND o.consumer_id + 0 = c RETURNING 1)
	SELECT EXISTS (TABLE noted);
END;

-- Restarts the schedule of unsent messages; returns how many.
CREATE OR REPLACE FUNCTION @schema@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH replayed AS (
		UPDATE @schema@.idem_outbox SET due_at = clock_timestamp(), parked = NULL, delay = NULL, retry_until = NULL
		-- In the order of idem_sent(), to avoid a deadlock.
		WHERE id = ANY (ARRAY(SELECT id FROM @schema@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE))
		RETURNING 1)
	SELECT count(*) FROM replayed;
END;

-- Deletes what idem_attention lists under a claim; false if nothing.
CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH deleted AS (
		DELETE FROM @schema@.idem_outbox
		WHERE message_id = claim AND consumer_id + 0 = c AND (parked OR clock_timestamp() - stored_at >= @attention_after@)
		RETURNING stream
	), woken AS MATERIALIZED (SELECT @schema@._idem_wake(c, stream, claim) FROM (SELECT DISTINCT stream FROM deleted) d)
	SELECT count(*) > 0 FROM woken;
END;
