-- Guards against misuse: claims that were not completed, writes without a claim.
CREATE EXTENSION idem_inbox;
SELECT idem_register('orders'), idem_register('billing');
CREATE TABLE work (message_id text, amount int);

--
-- idem_inbox.require_finish
--
SET idem_inbox.require_finish = on;
SELECT idem_claim('c-1', 'orders');
BEGIN;
SELECT idem_claim('c-1', 'orders');
INSERT INTO work VALUES ('c-1', 1);
COMMIT;
SELECT count(*) FROM work WHERE message_id = 'c-1';
SELECT idem_seen('c-1', 'orders');
BEGIN;
SELECT idem_claim('c-1', 'orders');
SELECT idem_finish();
COMMIT;
SELECT idem_seen('c-1', 'orders');
-- no claim of its own: nothing to complete
BEGIN;
SELECT idem_claim('c-1', 'orders');
COMMIT;
-- what is claimed after the call needs another
BEGIN;
SELECT idem_claim('c-2', 'orders'), idem_claim('c-2', 'billing');
SELECT idem_finish('{"ok": true}');
SELECT idem_claim('c-3', 'orders');
COMMIT;
BEGIN;
SELECT idem_claim('c-2', 'orders');
SELECT idem_finish();
SELECT idem_claim('c-3', 'billing');
SELECT idem_finish();
COMMIT;
-- a rollback to a savepoint takes the call back, or the claim
BEGIN;
SELECT idem_claim('c-4', 'orders');
SAVEPOINT s;
SELECT idem_finish();
ROLLBACK TO s;
COMMIT;
BEGIN;
SELECT idem_claim('c-4', 'orders');
SELECT idem_finish();
SAVEPOINT s;
SELECT idem_claim('c-5', 'orders');
ROLLBACK TO s;
SAVEPOINT s;
SELECT idem_claim('c-6', 'orders');
SELECT idem_finish();
RELEASE s;
COMMIT;
BEGIN;
SAVEPOINT s;
SELECT idem_claim('c-7', 'orders');
RELEASE s;
COMMIT;
-- a handler that swallows its own error
DO $$
BEGIN
	PERFORM idem_claim('c-8', 'orders');
	BEGIN
		PERFORM 1 / 0;
		PERFORM idem_finish();
	EXCEPTION WHEN division_by_zero THEN
		NULL;
	END;
END
$$;
SELECT idem_seen('c-8', 'orders');
-- many
BEGIN;
SELECT count(*) FROM idem_claim_many(ARRAY(SELECT 'd-' || i FROM generate_series(1, 1100) i), 'orders');
SELECT idem_finish();
COMMIT;
BEGIN;
SELECT count(*) FROM idem_claim_many(ARRAY(SELECT 'd-' || i FROM generate_series(1, 2200) i), 'orders');
COMMIT;
-- a two-phase record is completed in a transaction of its own
SELECT idem_begin('c-9', 'orders');
SELECT idem_complete('c-9', 'orders');
-- a claim can be completed by its id
BEGIN;
SELECT idem_claim('c-10', 'orders');
SELECT idem_complete('c-10', 'orders');
COMMIT;
-- what counts is the setting at the commit
BEGIN;
SELECT idem_claim('c-11', 'orders');
SET LOCAL idem_inbox.require_finish = off;
COMMIT;
RESET idem_inbox.require_finish;

--
-- idem_claims()
--
SELECT * FROM idem_claims();
BEGIN;
SELECT idem_claim('s-2', 'orders'), idem_begin('s-1', 'billing'), idem_claim('s-2', 'orders');
SAVEPOINT s;
SELECT idem_claim('s-3', 'orders');
SELECT * FROM idem_claims();
ROLLBACK TO s;
SELECT * FROM idem_claims() WITH ORDINALITY;
COMMIT;
SELECT * FROM idem_claims();

--
-- idem_require_claim()
--
CREATE TABLE ledger (amount int);
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON ledger
	FOR EACH ROW EXECUTE FUNCTION idem_require_claim('billing', 'billing.refund');
INSERT INTO ledger VALUES (1);
BEGIN;
SELECT idem_claim('t-1', 'billing');
INSERT INTO ledger VALUES (1), (2);
UPDATE ledger SET amount = 3 WHERE amount = 2;
DELETE FROM ledger WHERE amount = 1;
COMMIT;
TABLE ledger;
UPDATE ledger SET amount = 4;
DELETE FROM ledger;
TABLE ledger;
-- another consumer's claim, a duplicate, a claim that was rolled back
BEGIN;
SELECT idem_claim('t-1', 'orders');
UPDATE ledger SET amount = 4;
ROLLBACK;
BEGIN;
SELECT idem_claim('t-1', 'billing');
UPDATE ledger SET amount = 4;
ROLLBACK;
BEGIN;
SAVEPOINT s;
SELECT idem_claim('t-2', 'billing');
ROLLBACK TO s;
UPDATE ledger SET amount = 4;
ROLLBACK;
-- after it was released
BEGIN;
SAVEPOINT s;
SELECT idem_claim('t-2', 'billing.refund');
RELEASE s;
UPDATE ledger SET amount = 4;
COMMIT;
-- a two-phase message: with its beginning, its take-over, its completion
BEGIN;
SELECT idem_begin('t-3', 'billing');
UPDATE ledger SET amount = 5;
COMMIT;
BEGIN;
SELECT idem_takeover('t-3', 'billing');
UPDATE ledger SET amount = 6;
COMMIT;
BEGIN;
SELECT idem_complete('t-3', 'billing', attempt => 2);
UPDATE ledger SET amount = 7;
COMMIT;
BEGIN;
SELECT idem_complete('t-3', 'billing', attempt => 2);
UPDATE ledger SET amount = 8;
COMMIT;
TABLE ledger;
DROP TRIGGER guard ON ledger;
-- statements, of any consumer, TRUNCATE too; an empty statement is one
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON ledger
	FOR EACH STATEMENT EXECUTE FUNCTION idem_require_claim();
TRUNCATE ledger;
DELETE FROM ledger WHERE false;
BEGIN;
SELECT idem_claim('t-4', 'whatever');
INSERT INTO ledger VALUES (9);
TRUNCATE ledger;
INSERT INTO ledger VALUES (9);
COMMIT;
DROP TRIGGER guard ON ledger;
-- afterwards, and at the commit
CREATE TRIGGER guard AFTER UPDATE ON ledger
	FOR EACH ROW EXECUTE FUNCTION idem_require_claim('unknown consumer');
UPDATE ledger SET amount = 10;
DROP TRIGGER guard ON ledger;
CREATE CONSTRAINT TRIGGER guard AFTER UPDATE ON ledger
	DEFERRABLE INITIALLY DEFERRED
	FOR EACH ROW EXECUTE FUNCTION idem_require_claim('orders', 'billing', 'shipping');
UPDATE ledger SET amount = 11;
BEGIN;
UPDATE ledger SET amount = 12;
SELECT idem_claim('t-5', 'orders');
COMMIT;
TABLE ledger;
-- not a trigger
SELECT idem_require_claim();
-- who writes needs no right to the consumer, and gets none
CREATE ROLE regress_idem_writer;
GRANT UPDATE ON ledger TO regress_idem_writer;
SET ROLE regress_idem_writer;
UPDATE ledger SET amount = 13;
SELECT * FROM idem_claims();
CREATE TEMP TABLE mine (i int);
CREATE TRIGGER guard BEFORE INSERT ON mine
	FOR EACH ROW EXECUTE FUNCTION idem_require_claim();
RESET ROLE;

DROP OWNED BY regress_idem_writer;
DROP ROLE regress_idem_writer;
DROP TABLE work, ledger;

-- the extension goes with the claim
SET idem_inbox.require_finish = on;
DO $$ BEGIN PERFORM idem_claim('x-1', 'orders'); DROP EXTENSION idem_inbox; END $$;
