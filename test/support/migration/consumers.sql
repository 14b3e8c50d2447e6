-- The old and the new consumers of 241_exit_under_load.pl.  A message is a number, which determines its
-- id and its consumer.

CREATE TABLE effect (message int);
CREATE INDEX ON effect (message);
CREATE TABLE acknowledgment (message int, had_effect bool);
CREATE INDEX ON acknowledgment (message);
-- The code that each of pgbench's clients should run, and the code that it runs.
CREATE TABLE process (client int PRIMARY KEY, deployed text, running text);
GRANT SELECT, INSERT, UPDATE ON effect, acknowledgment, process TO app;

CREATE FUNCTION id_of(message int) RETURNS "InboxMessages"."MessageId"%TYPE LANGUAGE plpgsql AS $$
BEGIN
	RETURN upper(md5((message / 2)::text)::uuid::text);		-- as text, this would not survive a cast to uuid
END $$;

CREATE FUNCTION consumer_of(message int) RETURNS text
RETURN CASE message % 2 WHEN 0 THEN 'inventory.reserve-stock' ELSE 'billing' END;

-- The code "update" commits an unfinished row before the work's transaction.
CREATE FUNCTION announce(code text, message int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF code = 'update' THEN
		INSERT INTO "InboxMessages" VALUES (id_of(message), consumer_of(message), NULL) ON CONFLICT DO NOTHING;
	END IF;
END $$;

-- The codes "new" and "new_uuid" use idem_inbox.  The others are the usual ways to use a table.
CREATE FUNCTION is_new(code text, id anyelement, consumer text) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	CASE code
	WHEN 'new', 'new_uuid' THEN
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
	WHEN 'update' THEN
		BEGIN
			UPDATE "InboxMessages" SET "ProcessedAt" = now()
			WHERE ("MessageId", "Consumer") = (id, consumer) AND "ProcessedAt" IS NULL;
		EXCEPTION WHEN unique_violation THEN
			RETURN false;
		END;
	END CASE;
	RETURN FOUND;
END $$;

CREATE FUNCTION deliver(code text, message int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	consumer text := consumer_of(message);
BEGIN
	IF (CASE code WHEN 'new_uuid' THEN is_new(code, id_of(message)::uuid, consumer) ELSE is_new(code, id_of(message), consumer) END) THEN
		INSERT INTO effect VALUES (message);
		IF code IN ('new', 'new_uuid') THEN
			ASSERT inbox.idem_complete();
		END IF;
	END IF;
END $$;

CREATE PROCEDURE redeliver_all(code text) LANGUAGE plpgsql AS $$
DECLARE
	acknowledged int;
BEGIN
	FOR acknowledged IN SELECT DISTINCT message FROM acknowledgment LOOP
		PERFORM announce(code, acknowledged);
		COMMIT;
		PERFORM deliver(code, acknowledged);
		COMMIT;
	END LOOP;
END $$;
