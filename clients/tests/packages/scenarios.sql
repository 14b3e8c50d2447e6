-- What scenarios.json works on, and its format.  The Python, Node.js and .NET
-- packages each have a runner for it.
--
-- A runner loads this file once.  For each scenario it calls start_scenario(),
-- registers a new consumer, runs the steps, and compares "effects" and "dead"
-- with the functions below, and "published" with the bodies that its publish
-- callback accepted.  A missing list is empty.  "only" names the runners that a
-- scenario applies to, and one with "checklist" also runs under the guards of
-- docs/start/production.md.  In SQL, $consumer stands for the name as a literal.
--
-- A step has one of these keys:
--   other		SQL for a second session, which has the inbox on its search path
--   process	a message
--   batch		a list of messages
--   act		a message whose work is a side effect: it runs on the second session
--   retry		the "work" of the handler with which due letters are retried
--   sweep		true: sweeps with an age of zero
--   check		SQL for the second session that must return true
-- and may have:
--   expect		"VERDICT OUTCOME" for each message, or "VERDICT error" if there is
--				an error, or "refused" if the call must raise; for retry and sweep,
--				the number returned, or "error"
--   meanwhile	SQL for the second session, run concurrently with the call
--   max_wait, retry_for	options, in milliseconds
--   attempts, fingerprint	options
--   enclosed	true: the caller has a transaction open, and rolls it back
--   publish	"fails": the publish callback raises; "invalid": InvalidMessage
--   was_done	the reconciliation callback's answer; there is none if missing
--
-- A message has "id" (a string, an integer, {"uuid": ...} or {"hex": bytes}), or
-- "stream", "position" and "after".  "body" is its content, and "headers" maps
-- names to strings or {"hex": bytes}.  The handler inserts the body into effect,
-- and then does each item of "work":
--   throw			raises an ordinary exception
--   refuse			raises the error of a refused connection
--   invalid, later	raise InvalidMessage and RetryLater
--   send			sends the body to the destination "out"
--   send null		sends no body
--   send headers	sends the body with the message's headers
--   swallow SQL	runs the statement and ignores its error
--   SQL			runs the statement
--
-- A missing body is recorded as "null".  A retried or published message with
-- the header h is recorded as BODY|VALUE, with bytes in hexadecimal.
--
-- docs/packages/python.md describes the policy.

CREATE TABLE effect (body text NOT NULL);
CREATE TABLE at_commit (statement text NOT NULL);
CREATE SEQUENCE calls;

CREATE FUNCTION start_scenario() RETURNS void LANGUAGE sql AS $$
	DELETE FROM effect;
	SELECT setval('calls', 1, false);
$$;

CREATE FUNCTION effects() RETURNS text[] LANGUAGE sql
RETURN ARRAY(SELECT body FROM effect ORDER BY body COLLATE "C");

CREATE FUNCTION dead(consumer_name text) RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
	RETURN ARRAY(SELECT payload #>> '{}' FROM idem_attention
				 WHERE consumer = consumer_name AND payload IS NOT NULL
				 ORDER BY payload #>> '{}' COLLATE "C");
END $$;

-- Raises the error in the scenario's first calls.
CREATE FUNCTION fail(code text, times int DEFAULT 1000) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF nextval('calls') <= times THEN
		RAISE 'planned failure' USING ERRCODE = code;
	END IF;
END $$;

CREATE FUNCTION die() RETURNS void LANGUAGE sql AS $$
	SELECT pg_terminate_backend(pg_backend_pid());
	SELECT pg_sleep(60);
$$;

CREATE FUNCTION run_statement() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE NEW.statement;
	RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER run AFTER INSERT ON at_commit
	DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_statement();

-- Waits until a session is blocked by this one, and returns its pid.
CREATE FUNCTION blocked() RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	waiter int;
BEGIN
	FOR i IN 1..6000 LOOP
		SELECT pid INTO waiter FROM pg_locks
		WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid));
		IF FOUND THEN
			RETURN waiter;
		END IF;
		PERFORM pg_sleep(0.01);
	END LOOP;
	RAISE 'no session was blocked';
END $$;
