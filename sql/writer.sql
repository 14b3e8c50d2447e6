--
-- The extension's writes behave like the same SQL statements
--
CREATE EXTENSION idem_inbox;
SELECT idem_register('c');
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on

-- Triggers fire in the usual order, with WHEN, UPDATE OF and transition tables.
CREATE FUNCTION trace() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	RAISE NOTICE '%: % % % on %', TG_NAME, TG_WHEN, TG_OP, TG_LEVEL, TG_TABLE_NAME;
	IF TG_NAME = 'transition' THEN
		RAISE NOTICE 'inserted %', (SELECT array_agg(message_id) FROM inserted);
	END IF;
	RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
END $$;
BEGIN;
CREATE TRIGGER a BEFORE INSERT OR UPDATE OR DELETE ON idem_record EXECUTE FUNCTION trace();
CREATE TRIGGER b BEFORE INSERT OR UPDATE OR DELETE ON idem_record FOR EACH ROW EXECUTE FUNCTION trace();
CREATE TRIGGER c AFTER INSERT OR UPDATE OR DELETE ON idem_record FOR EACH ROW EXECUTE FUNCTION trace();
CREATE TRIGGER d AFTER INSERT OR UPDATE OR DELETE ON idem_record EXECUTE FUNCTION trace();
CREATE TRIGGER of_detail AFTER UPDATE OF detail ON idem_record FOR EACH ROW EXECUTE FUNCTION trace();
CREATE TRIGGER of_attempt AFTER UPDATE OF attempt ON idem_record FOR EACH ROW EXECUTE FUNCTION trace();
CREATE TRIGGER when_m2 AFTER INSERT ON idem_record FOR EACH ROW WHEN (NEW.message_id = 'm-2') EXECUTE FUNCTION trace();
CREATE TRIGGER transition AFTER INSERT ON idem_record REFERENCING NEW TABLE AS inserted EXECUTE FUNCTION trace();
SELECT idem_claim('m-1', 'c');
SELECT idem_finish('1');
SELECT * FROM idem_claim_many(ARRAY['m-1', 'm-2'], 'c');
SELECT idem_forget('m-1', 'c');
SET LOCAL session_replication_role = replica;
SELECT idem_claim('m-3', 'c');
ROLLBACK;

-- The other tables fire them too, whatever the trigger is called.
BEGIN;
SELECT format('CREATE TRIGGER idem_audit AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION trace()', t)
FROM unnest('{idem_consumer,idem_ring,idem_letter,idem_resolution}'::text[]) t \gexec
SELECT idem_register('d', lease => '1 min');
SELECT idem_dead('m-1', 'c', 'poison');
SELECT idem_settle('m-1', 'c', 'letter', 'dismiss');
SELECT idem_maintain();
ROLLBACK;

-- A trigger may edit a result, but not undo or redirect the write.
CREATE FUNCTION meddle() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	CASE current_setting('test.meddle') || ' ' || TG_WHEN
		WHEN 'skip BEFORE' THEN RETURN NULL;
		WHEN 'key BEFORE' THEN NEW.message_id := 'other';
		WHEN 'state BEFORE' THEN NEW.completed_at := 'infinity';
		WHEN 'result BEFORE' THEN NEW.detail := '"redacted"';
		WHEN 'delete AFTER' THEN DELETE FROM idem_record WHERE message_id = NEW.message_id;
		ELSE NULL;
	END CASE;
	RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
END $$;
SELECT idem_claim('done', 'c'), idem_begin('begun', 'c');
CREATE TRIGGER early BEFORE INSERT OR UPDATE OR DELETE ON idem_record FOR EACH ROW EXECUTE FUNCTION meddle();
CREATE TRIGGER late AFTER INSERT ON idem_record FOR EACH ROW EXECUTE FUNCTION meddle();
\set VERBOSITY default
SET test.meddle = 'skip';
SELECT idem_claim('m-1', 'c');
\echo :LAST_ERROR_SQLSTATE
SELECT idem_complete('begun', 'c');
SELECT idem_forget('done', 'c');
SET test.meddle = 'key';
SELECT idem_claim('m-1', 'c');
SET test.meddle = 'state';
SELECT idem_claim('m-1', 'c');
SET test.meddle = 'delete';
SELECT idem_claim('m-1', 'c');
SET test.meddle = 'result';
SELECT idem_complete('begun', 'c', '"secret"');
SELECT message_id, state, result FROM idem_inbox ORDER BY 1;
\set VERBOSITY terse
DROP FUNCTION meddle, trace CASCADE;

-- Constraints
TRUNCATE idem_record;
ALTER TABLE idem_record ALTER fingerprint SET NOT NULL;
SELECT idem_claim('m-1', 'c');
ALTER TABLE idem_record ALTER fingerprint DROP NOT NULL,
	ADD CONSTRAINT mine CHECK (message_id <> 'bad' AND detail <> '0');
SELECT idem_claim('bad', 'c');
SELECT * FROM idem_claim_many(ARRAY['bad', 'm-1'], 'c');
SELECT idem_claim('m-1', 'c'), idem_finish('0');
CREATE TABLE allowed (digest bytea PRIMARY KEY);
ALTER TABLE idem_record DROP CONSTRAINT mine,
	ADD CONSTRAINT mine FOREIGN KEY (fingerprint) REFERENCES allowed;
SELECT idem_claim('m-1', 'c', 'x');
ALTER TABLE idem_record DROP CONSTRAINT mine,
	ADD CONSTRAINT mine UNIQUE (fingerprint) DEFERRABLE INITIALLY DEFERRED;
BEGIN;
SELECT idem_claim('m-1', 'c', 'x'), idem_claim('m-2', 'c', 'x');
COMMIT;
ALTER TABLE idem_record DROP CONSTRAINT mine;
DROP TABLE allowed;

-- A partition's bounds
BEGIN;
CREATE TABLE parent (LIKE idem_record) PARTITION BY LIST (consumer_id);
TRUNCATE idem_record;
ALTER TABLE parent ATTACH PARTITION idem_record FOR VALUES IN (0);
SELECT idem_claim('m-1', 'c');
ROLLBACK;

-- Generated columns
BEGIN;
ALTER TABLE idem_record ADD total int GENERATED ALWAYS AS (coalesce(detail::int, 0) + 1) STORED;
SELECT idem_claim('m-1', 'c');
SELECT total FROM idem_record;
SELECT idem_finish('41');
SELECT total FROM idem_record;
ROLLBACK;

-- A published table needs a replica identity.
SET client_min_messages = error;
CREATE PUBLICATION writer FOR TABLE idem_record;
RESET client_min_messages;
ALTER TABLE idem_record REPLICA IDENTITY NOTHING;
SELECT idem_claim('m-1', 'c'), idem_finish('1');
SELECT idem_claim('m-1', 'c'), idem_forget('m-1', 'c');
DROP PUBLICATION writer;

-- What cannot be honored is an error.
\set VERBOSITY default
BEGIN;
CREATE RULE nothing AS ON INSERT TO idem_record DO INSTEAD NOTHING;
SELECT idem_claim('m-1', 'c');
ROLLBACK;
BEGIN;
CREATE RULE nothing AS ON DELETE TO idem_record DO INSTEAD NOTHING;
SELECT idem_claim('m-1', 'c');
ALTER TABLE idem_record DISABLE RULE nothing;
SELECT idem_forget('m-1', 'c');
ALTER TABLE idem_record ENABLE RULE nothing;
SELECT idem_claim('m-1', 'c'), idem_forget('m-1', 'c');
ROLLBACK;
BEGIN;
CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler;
ALTER TABLE idem_record SET ACCESS METHOD other;
SELECT idem_claim('m-1', 'c');
ROLLBACK;
BEGIN;
ALTER TABLE idem_record DROP CONSTRAINT idem_record_pkey;
CREATE INDEX idem_record_pkey ON idem_record (consumer_id, message_id);
SELECT idem_claim('m-1', 'c');
ROLLBACK;
BEGIN;
ALTER TABLE idem_record DROP CONSTRAINT idem_record_pkey, ADD PRIMARY KEY (message_id, consumer_id);
SELECT idem_claim('m-1', 'c');
ROLLBACK;
BEGIN;
DROP INDEX idem_record_unfinished;
CREATE INDEX idem_record_unfinished ON idem_record (consumer_id, received_at);
SELECT idem_claim('m-1', 'c');
SELECT idem_takeover_next('c');
ROLLBACK;

-- A stale copy of the key, such as an invalid index that pg_repack skipped
BEGIN;
SELECT idem_claim('m-1', 'c');
CREATE UNIQUE INDEX stale ON idem_record (consumer_id, (replace(message_id::text, '1', '2')::idem_message_id));
UPDATE pg_index SET indkey = '4 6', indexprs = NULL WHERE indexrelid = 'stale'::regclass;
COMMIT;
\connect
SELECT idem_claim('m-2', 'c');
DROP INDEX stale;
SELECT message_id FROM idem_inbox;

-- Losing the race for the key, however often, is no sign of such an index.
BEGIN;
CREATE FUNCTION overtake() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO idem_record SELECT NEW.*;
	RETURN NEW;
END $$;
CREATE TRIGGER overtake BEFORE INSERT ON idem_record FOR EACH ROW WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION overtake();
SELECT idem_claim('lost-' || i, 'c'), count(*) FROM generate_series(1, 101) i GROUP BY 1;
ROLLBACK;

-- lastval() stays the application's.
CREATE TEMP SEQUENCE orders START 500;
SELECT nextval('orders'), idem_register('new'), lastval();

DROP EXTENSION idem_inbox;
