-- The old and the new consumers of 241_exit_under_load.pl.  A message is a number, which determines its
-- id and its consumer.

CREATE TABLE effect (message int);
CREATE INDEX ON effect (message);
CREATE TABLE acknowledgment (message int, had_effect bool);
CREATE INDEX ON acknowledgment (message);
-- The code that each of pgbench's clients should run, and the code that it runs.
CREATE TABLE process (client int PRIMARY KEY, deployed text, running text);
GRANT SELECT, INSERT, UPDATE ON effect, acknowledgment, process TO app;

-- The code "new" uses idem_inbox.  The others are the usual ways to use a table.
CREATE FUNCTION is_new(code text, id anyelement, consumer text) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	CASE code
	WHEN 'new' THEN
		CASE inbox.idem_claim(id, consumer)
		WHEN 'claimed' THEN RETURN true;
		WHEN 'duplicate' THEN RETURN false;
		END CASE;
	WHEN 'conflict' THEN
		INSERT INTO "InboxMessages" VALUES (id, consumer) ON CONFLICT DO NOTHING;
	WHEN 'probe' THEN
		PERFORM pg_advisory_xact_lock(hashtext(id || consumer));
		INSERT INTO "InboxMessages" SELECT id, consumer
		WHERE NOT EXISTS (SELECT FROM "InboxMessages" WHERE ("MessageId", "Consumer") = (id, consumer));
	WHEN 'catch' THEN
		BEGIN
			INSERT INTO "InboxMessages" VALUES (id, consumer);
		EXCEPTION WHEN unique_violation THEN
			RETURN false;
		END;
	END CASE;
	RETURN FOUND;
END $$;

CREATE FUNCTION deliver(code text, message int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	-- As text, this would not survive a cast to uuid.
	id "InboxMessages"."MessageId"%TYPE := upper(md5((message / 2)::text)::uuid::text);
	consumer text := CASE message % 2 WHEN 0 THEN 'inventory.reserve-stock' ELSE 'billing' END;
BEGIN
	IF is_new(code, id, consumer) THEN
		INSERT INTO effect VALUES (message);
		IF code = 'new' THEN
			ASSERT inbox.idem_complete(id, consumer);
		END IF;
	END IF;
END $$;

CREATE PROCEDURE redeliver_all(code text) LANGUAGE plpgsql AS $$
DECLARE
	acknowledged int;
BEGIN
	FOR acknowledged IN SELECT DISTINCT message FROM acknowledgment LOOP
		PERFORM deliver(code, acknowledged);
		COMMIT;
	END LOOP;
END $$;
