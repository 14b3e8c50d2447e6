--
-- A message that its handler never gets done is given up: idem_dead()
--
CREATE EXTENSION idem_inbox;
CREATE ROLE regress_idem_dead;
CREATE ROLE regress_idem_monitor IN ROLE pg_monitor;
GRANT EXECUTE ON FUNCTION idem_claim, idem_dead TO regress_idem_dead;
CREATE VIEW attention AS
SELECT reason, message_id, consumer, attempt, deliveries, error, payload, resolve FROM idem_attention ORDER BY message_id;

-- the handler has rolled back
BEGIN;
SELECT idem_claim('m-1', 'billing');
ROLLBACK;
SELECT idem_dead('m-1', 'billing', 'division by zero', '{"order": 1, "note": "a \"b\" \\ c"}');
-- from now on it is to be acknowledged
SELECT idem_claim('m-1', 'billing'), idem_claim('m-1', 'billing', '\x01'), idem_seen('m-1', 'billing');
SELECT state, attempt, result FROM idem_status('m-1', 'billing');
SELECT * FROM attention \gx
SELECT role = current_user AS role, age < '1 min' AS age FROM idem_attention;
-- once is enough
SELECT idem_dead('m-1', 'billing', 'again');
-- nor does it change what has been processed, or is in progress
SELECT idem_claim('m-2', 'billing'), (idem_begin('m-3', 'billing', lease => '1 hour')).outcome;
SELECT idem_dead('m-2', 'billing', 'late');
SELECT idem_dead('m-3', 'billing', 'late');
SELECT message_id FROM attention;

-- it is processed after all
SELECT idem_settle('m-1', 'billing', 'letter', 'forget');
SELECT message_id FROM attention;
SELECT idem_claim('m-1', 'billing');
-- and given up again; then left at that
SELECT idem_forget('m-1', 'billing');
SELECT idem_dead('m-1', 'billing', E'two\nlines');
SELECT deliveries, error, payload FROM attention;
SELECT idem_settle('m-1', 'billing', 'letter', 'dismiss');
SELECT message_id FROM attention;
SELECT idem_claim('m-1', 'billing');
SELECT message_id, action, changed FROM idem_resolution ORDER BY resolved_at;

-- rolled back, nothing has happened
BEGIN;
SELECT idem_dead('m-4', 'billing', 'no');
ROLLBACK;
SELECT idem_claim('m-4', 'billing');
-- in the transaction of its claim, whose work went with a savepoint
BEGIN;
SELECT idem_claim('m-5', 'billing');
SAVEPOINT work;
ROLLBACK TO work;
SELECT idem_dead('m-5', 'billing', 'work failed');
COMMIT;
BEGIN;
SAVEPOINT work;
SELECT idem_claim('m-6', 'billing');
ROLLBACK TO work;
SELECT idem_dead('m-6', 'billing', 'work failed');
COMMIT;
-- it is no claim without work
SET idem_inbox.require_finish = on;
SELECT idem_dead('m-7', 'billing', 'work failed');
RESET idem_inbox.require_finish;
-- after attempts that were abandoned, their number goes on
SELECT idem_begin('m-8', 'billing'), idem_abandon('m-8', 'billing'), idem_dead('m-8', 'billing', 'refused');
SELECT state, attempt FROM idem_status('m-8', 'billing');
SELECT message_id, reason, error FROM attention;
-- beside other content under the same id
SELECT idem_claim('m-9', 'billing', '\x01'), idem_claim('m-9', 'billing', '\x02');
SELECT message_id, reason FROM attention WHERE message_id = 'm-9';

-- who may
SELECT idem_register('returns', owner => 'regress_idem_monitor');
SET ROLE regress_idem_dead;
SELECT idem_dead('m-1', 'mail', 'no address', '"secret"');
SELECT idem_dead('m-10', 'returns', 'not mine');
\echo :LAST_ERROR_SQLSTATE
RESET ROLE;
-- the error and the payload are for those who may read the table
SELECT error, payload FROM idem_attention WHERE consumer = 'mail';
SET ROLE regress_idem_monitor;
SELECT error, payload FROM idem_attention WHERE consumer = 'mail';
RESET ROLE;

-- errors
SELECT idem_dead('m-10', 'billing', NULL);
\echo :LAST_ERROR_SQLSTATE
BEGIN READ ONLY;
SELECT idem_dead('m-10', 'billing', 'x');
\echo :LAST_ERROR_SQLSTATE
ROLLBACK;

DROP VIEW attention;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_dead, regress_idem_monitor;
