--
-- Undoing the dismissal of a cause, and erasing what a decision quotes
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on

SELECT count(idem_fail(i, 'c', 'status code 404', 'x', retry => i = 1)) FROM generate_series(1, 4) i;
SELECT idem_fail(5, 'c', 'status code 503', 'x', retry => false), idem_fail(6, 'c', 'bug', 'x');
SELECT idem_fail(1, 'other', 'status code 404', 'x');

-- each decision is listed by itself, even if one statement made them
SELECT sum(idem_settle_cause(consumer, entry, cause, 'dismiss')) FROM idem_causes WHERE cause !~ '503';
SELECT consumer, cause, messages FROM idem_dismissals ORDER BY 1, 2;

-- undoing one leaves out a message that was processed since, and resumes retries
SELECT idem_forget(4, 'c');
SELECT idem_claim(4, 'c');
CREATE TABLE mistake AS SELECT * FROM idem_dismissals WHERE consumer = 'c' AND cause ~ '404';
SELECT idem_undo_dismissal('other', dismissed_at) FROM mistake;
SELECT idem_undo_dismissal(consumer, dismissed_at) FROM mistake;
SELECT idem_undo_dismissal(consumer, dismissed_at) FROM mistake;
SELECT consumer, message_id, state FROM idem_attention ORDER BY 1, 2;
SELECT idem_claim_retry(1, 'c'), idem_claim_retry(4, 'c');
SELECT consumer, message_id, changed FROM idem_resolution WHERE action = 'restore' ORDER BY resolved_at;
SELECT idem_reset();

-- an undo gives each letter back its due time and its schedule, whatever state it was in
SELECT idem_set_schedule('c', first => '1 hour', longest => '2 hours');
SELECT idem_receive('postponed', 'c', 'x'), idem_receive('running', 'c', 'x');
SELECT count(*) FROM idem_retry_take('c', lease => '1 hour');
SELECT idem_postpone('postponed', 'c', '1 day'), idem_receive('crashed', 'c', 'x');
SELECT message_id FROM idem_retry_take('c', lease => '0');
SELECT idem_fail('scheduled', 'c', 'down', 'x'), idem_fail('parked', 'c', 'down', 'x', retry => false);
SELECT idem_receive('tomorrow', 'c', 'x', after => '1 day');
SELECT idem_fail('first', 'c', 'down', 'x'), idem_set_key('first', 'c', 'k');
SELECT idem_receive('behind', 'c', 'x', after => '1 day'), idem_set_key('behind', 'c', 'k');
CREATE VIEW schedule AS
SELECT message_id::text, due_at, delay, retry_until, failures, received, held, leased_until, unreported
FROM idem_letter WHERE settled_at IS NULL;
CREATE TABLE earlier AS TABLE schedule;
SELECT idem_dismiss_line('c', 'k');
SELECT count(*) FROM earlier WHERE idem_settle(message_id, 'c', 'letter', 'dismiss');
SELECT sum(idem_undo_dismissal(consumer, dismissed_at)) FROM idem_dismissals;
-- only the try that the dismissal has ended loses its lease
SELECT message_id, s.due_at = e.due_at, s.leased_until
FROM schedule s JOIN earlier e USING (message_id) WHERE s IS DISTINCT FROM e;
SELECT message_id, state FROM idem_attention ORDER BY 1;
SELECT count(*) FROM idem_retry_take('c');

-- a single letter that is restored is parked instead
SELECT idem_settle('tomorrow', 'c', 'letter', 'dismiss'), idem_settle('tomorrow', 'c', 'letter', 'restore');
SELECT due_at, received FROM schedule WHERE message_id = 'tomorrow';
DROP VIEW schedule;
DROP TABLE earlier;
SELECT idem_reset();

-- erasure also finds a cause that the message no longer has
SELECT count(idem_fail(name, 'c', 'no account for ' || name, 'x')) FROM unnest('{Ann,Bob}'::text[]) name;
SELECT idem_fail('Cy', 'other', 'no account for Cy', 'x');
SELECT sum(idem_settle_cause(consumer, entry, cause, 'replay')) FROM idem_causes;
SELECT idem_fail('Ann', 'c', 'no card for Ann', NULL);
SELECT idem_settle_cause('c', 'letter', 'no card for Ann', 'dismiss');
CALL idem_erase('c', ARRAY['Ann']);
SELECT action, message_id FROM idem_resolution ORDER BY 1, 2;

-- errors and privileges
\set VERBOSITY sqlstate
SELECT idem_undo_dismissal('c', NULL);
SELECT idem_undo_dismissal('misspelled', now());
CREATE ROLE regress_idem_operator;
SELECT idem_grant('regress_idem_operator', 'operator');
SET ROLE regress_idem_operator;
SELECT count(*) FROM idem_dismissals;
SELECT idem_undo_dismissal('c', now());
RESET ROLE;

DROP TABLE mistake;
DROP OWNED BY regress_idem_operator;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_operator;
