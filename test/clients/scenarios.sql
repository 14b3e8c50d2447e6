-- What scenarios.json works on, and its format.  The Python, Node.js and .NET
-- packages each have a runner for it.
--
-- A runner loads this file once.  For each scenario it calls start_scenario(),
-- registers a new consumer, runs the steps, and compares "effects" and "dead"
-- with the functions below, and "published" with the bodies that its publish
-- callback accepted.  A missing list is empty.  "only" names the runners that a
-- scenario applies to.  In SQL, $consumer stands for the name as a literal.
--
-- A step has one of these keys:
--   other		SQL for a second session, which has the inbox on its search path
--   process	a message
--   batch		a list of messages
--   act		a message whose work is a side effect: it runs on the second session
-- and may have:
--   expect		"VERDICT OUTCOME" for each message, or "VERDICT error" without an
--				outcome, or "refused" if the call must raise
--   meanwhile	SQL for the second session, run concurrently with the call
--   max_wait	in milliseconds
--   enclosed	true: the caller has a transaction open, and rolls it back
--   publish	"fails": the publish callback raises
--   was_done	the reconciliation callback's answer; there is none if missing
--
-- A message has "id" (a string, an integer, {"uuid": ...} or {"hex": bytes}), or
-- "stream", "position" and "after".  "body" is its content.  The handler inserts
-- the body into effect, and then does each item of "work":
--   throw			raises an ordinary exception
--   send			sends the body to the destination "out"
--   swallow SQL	runs the statement and ignores its error
--   SQL			runs the statement
--
-- The policy, which the .NET runner has to apply itself:
--   mismatch, an invalid id, SQLSTATE class 22		dead-lettered at once
--   40001, 40P01									repeated, and not counted
--   a lost connection, SQLSTATE classes 53, 57P	retry
--   any error of a side effect or of publishing	retry
--   any other error								dead-lettered after 3 attempts
-- A dead letter's payload is to_jsonb(encode(body, 'escape')).  It gets a
-- substitute id if its own is invalid.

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
