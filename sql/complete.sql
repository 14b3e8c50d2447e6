--
-- idem_finish(): declares this transaction's claims finished
--
CREATE EXTENSION idem_inbox;

-- counts and stores
BEGIN;
SELECT idem_finish();
SELECT idem_claim('m-1', 'inventory.reserve');
SELECT idem_claim('m-2', 'inventory.reserve');
SELECT idem_finish('{"reserved": 2}'::jsonb);
SELECT idem_finish('{"reserved": 3}'::jsonb);
SELECT idem_claim('m-3', 'inventory.reserve');
SELECT idem_finish();
SELECT idem_finish();
COMMIT;
SELECT message_id, state, attempt, result FROM idem_inbox ORDER BY message_id;
-- a duplicate can answer as the first one did
SELECT idem_claim('m-1', 'inventory.reserve');
SELECT result FROM idem_status('m-1', 'inventory.reserve');
-- nothing is left for the next transaction
SELECT idem_finish();
BEGIN;
SELECT idem_claim('m-4', 'inventory.reserve');
ROLLBACK;
SELECT idem_finish();

-- a duplicate is no claim, nor is the first phase of a two-phase record
BEGIN;
SELECT idem_claim('m-1', 'inventory.reserve');
SELECT idem_begin('m-5', 'inventory.reserve');
SELECT idem_finish('"done"'::jsonb);
COMMIT;
SELECT state, result FROM idem_status('m-5', 'inventory.reserve');

-- savepoints: what was rolled back is neither claimed nor declared
BEGIN;
SELECT idem_claim('s-1', 'inventory.reserve');
SAVEPOINT s;
SELECT idem_claim('s-2', 'inventory.reserve');
ROLLBACK TO SAVEPOINT s;
SELECT idem_finish('1'::jsonb);
COMMIT;
BEGIN;
SELECT idem_claim('s-3', 'inventory.reserve');
SAVEPOINT s;
SELECT idem_claim('s-4', 'inventory.reserve');
SELECT idem_finish('2'::jsonb);
ROLLBACK TO SAVEPOINT s;
SELECT idem_finish('3'::jsonb);
SELECT idem_finish('4'::jsonb);
COMMIT;
BEGIN;
SAVEPOINT s;
SELECT idem_claim('s-5', 'inventory.reserve');
SAVEPOINT t;
SELECT idem_claim('s-6', 'inventory.reserve');
RELEASE SAVEPOINT t;
SELECT idem_finish('5'::jsonb);
RELEASE SAVEPOINT s;
SELECT idem_finish('6'::jsonb);
SAVEPOINT s;
SELECT idem_claim('s-7', 'inventory.reserve');
RELEASE SAVEPOINT s;
SELECT idem_finish('7'::jsonb);
COMMIT;
-- declared in a savepoint that is released, then rolled back with its parent
BEGIN;
SELECT idem_claim('s-8', 'inventory.reserve');
SAVEPOINT s;
SAVEPOINT t;
SELECT idem_finish('8'::jsonb);
RELEASE SAVEPOINT t;
ROLLBACK TO SAVEPOINT s;
SELECT idem_finish('9'::jsonb);
COMMIT;
SELECT message_id, result FROM idem_inbox WHERE message_id >= 's-' ORDER BY message_id;

-- claims that were forgotten meanwhile
BEGIN;
SELECT idem_claim('g-1', 'inventory.reserve');
SELECT idem_claim('g-2', 'inventory.reserve');
SELECT idem_forget('g-1', 'inventory.reserve');
SELECT idem_finish('1'::jsonb) AS completed;
COMMIT;
SELECT message_id, result FROM idem_inbox WHERE message_id >= 'g-' AND message_id < 'h';

-- idem_finish() after each claim; a savepoint undoes its result, and the forgetting too
BEGIN;
SELECT max(finished) FROM (SELECT idem_claim('many-' || i, 'inventory.reserve'), idem_finish() AS finished
						   FROM generate_series(1, 1100) i) each_claim;
SAVEPOINT s;
SELECT idem_forget('many-7', 'inventory.reserve'), idem_finish('1');
ROLLBACK TO s;
SELECT idem_finish();
SELECT idem_forget('many-7', 'inventory.reserve'), idem_finish('2');
SELECT idem_claim('many-7', 'inventory.reserve'), idem_finish('3');
SELECT result, count(*) FROM idem_inbox WHERE message_id::text LIKE 'many-%' GROUP BY 1 ORDER BY 1;
ROLLBACK;

-- several consumers, in PL/pgSQL with a handler
DO $$
BEGIN
	ASSERT idem_claim('h-1', 'inventory.reserve') = 'claimed';
	BEGIN
		ASSERT idem_claim('h-1', 'mail.confirm') = 'claimed';
		RAISE division_by_zero;
	EXCEPTION WHEN division_by_zero THEN
		NULL;
	END;
	ASSERT idem_claim('h-1', 'billing.charge') = 'claimed';
	ASSERT idem_finish('"h"'::jsonb) = 2;
END
$$;
SELECT consumer, result FROM idem_inbox WHERE message_id = 'h-1' ORDER BY consumer;

-- claims before and after packing
BEGIN;
SELECT idem_claim('r-1', 'inventory.reserve');
CALL test.pack();
SELECT idem_claim('r-2', 'inventory.reserve');
SELECT idem_finish('"r"'::jsonb);
COMMIT;
SELECT message_id, result FROM idem_inbox WHERE message_id LIKE 'r-%' ORDER BY message_id;

-- a result for any number of claims; those that have one keep it
BEGIN;
SELECT count(*) FROM generate_series(1, 2001) i
WHERE idem_claim('n-' || i, 'inventory.reserve') = 'claimed';
SAVEPOINT s;
SELECT idem_finish('"undone"'::jsonb);
ROLLBACK TO SAVEPOINT s;
SELECT idem_finish();
SELECT idem_claim('n-2002', 'inventory.reserve'), idem_complete(result => '"open"');
SELECT idem_finish('"all"'::jsonb);
SELECT idem_claim('n-2003', 'inventory.reserve'), idem_finish('"later"'::jsonb);
SELECT idem_release('n-2003', 'inventory.reserve');
SELECT idem_claim('n-2004', 'inventory.reserve'), idem_finish('"last"'::jsonb);
COMMIT;
SELECT result, count(*) FROM idem_inbox
WHERE message_id >= 'n-' AND message_id < 'o' GROUP BY 1 ORDER BY 1;

-- one id for two consumers is two claims
BEGIN;
SELECT idem_claim('shared', 'first'), idem_claim('shared', 'second');
SELECT idem_complete('shared', 'first', '1'), idem_complete('shared', 'second', '2');
COMMIT;
SELECT idem_result('shared', 'first'), idem_result('shared', 'second');

DROP EXTENSION idem_inbox;
