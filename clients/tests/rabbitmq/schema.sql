-- What the handlers have seen, in order.  No unique key, so that work that is done twice shows.
CREATE TABLE done (place serial, queue text, id text, properties jsonb, key text);

-- A handler's work.  It waits while a test holds the lock that the job names.
CREATE FUNCTION work(queue text, id text, job text, properties text, key text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(hashtext(job::jsonb ->> 'gate'));
    INSERT INTO done VALUES (DEFAULT, queue, id, properties::jsonb, key);
END
$$;
