---- The record of a stored message, for the shared SQL

-- With "forget", lets the next copy be claimed; with "clear", leaves an ordinary
-- record.  False if the record is not marked.
CREATE OR REPLACE FUNCTION @schema@._idem_change_mark(c int, id text, change text) RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record;
BEGIN
	SELECT * INTO r FROM @schema@.idem_record
	WHERE consumer_id = c AND message_id = id COLLATE "C" AND completed_at IS NOT NULL AND lease_until = 'infinity' FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF change = 'forget' THEN
		RETURN @schema@._idem_remove(r);
	END IF;
	r.lease_until := NULL;
	IF NOT @schema@._idem_exists(r) THEN
		RETURN @schema@._idem_remove(r);
	END IF;
	-- Its retention starts now.
	UPDATE @schema@.idem_record SET lease_until = NULL, written_at = greatest(written_at, now() - interval '1 microsecond')
	WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id);
	RETURN true;
END $$;

-- Marks the record of a letter that an older version stored, and returns the
-- letter's kind.  NULL if the message has been claimed since it failed.
CREATE OR REPLACE FUNCTION @schema@._idem_adopt_record(c int, id text, failed_at timestamptz) RETURNS text
LANGUAGE sql AS $$
	INSERT INTO @schema@.idem_record AS r (written_at, received_at, completed_at, lease_until, consumer_id, message_id)
	VALUES (now(), now(), 'infinity', 'infinity', c, id)
	ON CONFLICT (consumer_id, message_id) DO UPDATE SET lease_until = 'infinity'
	WHERE r.completed_at = 'infinity' OR r.completed_at <= failed_at
	RETURNING CASE WHEN r.attempt IS NULL THEN 'message' ELSE 'attempt' END
$$;

-- Makes a marked record an ordinary completed one.  False if it is not marked.
CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_record(c int, id text, known bytea) RETURNS bool
LANGUAGE plpgsql AS $$
BEGIN
	-- The UPDATE would not wait for a transaction that is about to admit a copy.
	PERFORM FROM @schema@.idem_record r
	WHERE consumer_id = c AND message_id = id COLLATE "C" AND @schema@._idem_is_marked(r) FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	UPDATE @schema@.idem_record SET completed_at = received_at, fingerprint = known
	WHERE consumer_id = c AND message_id = id COLLATE "C"
	  AND completed_at = 'infinity' AND lease_until = 'infinity';
	RETURN @schema@._idem_change_mark(c, id, 'clear');
END $$;

-- False if there is no record, or another transaction holds it.
CREATE OR REPLACE FUNCTION @schema@._idem_try_lock_record(c int, id text) RETURNS bool
LANGUAGE plpgsql AS $$
BEGIN
	PERFORM FROM @schema@.idem_record
	WHERE consumer_id = c AND message_id = id COLLATE "C" FOR UPDATE SKIP LOCKED;
	RETURN FOUND;
END $$;

-- Whether there is a record that is unfinished or abandoned.
CREATE OR REPLACE FUNCTION @schema@._idem_is_reopened(c int, id text) RETURNS bool
LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (SELECT FROM @schema@.idem_record
				   WHERE consumer_id = c AND message_id = id COLLATE "C" AND isfinite(completed_at) IS NOT TRUE);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_is_unfinished(c int, id text) RETURNS bool
LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (SELECT FROM @schema@.idem_record
				   WHERE consumer_id = c AND message_id = id COLLATE "C" AND completed_at IS NULL);
END $$;
