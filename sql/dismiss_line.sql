--
-- Dismissing a key's whole line, and what a dismissal releases
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on

CREATE FUNCTION store(id text, key text, error text DEFAULT NULL, consumer text DEFAULT 'c')
RETURNS bool LANGUAGE sql AS $$
	SELECT CASE WHEN error IS NULL THEN idem_receive(id, consumer, 'x')
				ELSE idem_fail(id, consumer, error, 'x', retry => false) END;
	SELECT idem_set_key(id, consumer, key);
$$;
CREATE VIEW line AS
SELECT message_id, state, cause FROM idem_keyed_letters WHERE consumer = 'c' AND key = 'k' ORDER BY place;

SELECT store('z', 'k', 'unknown plan'), store('y', 'k'), store('x', 'k', 'bad'), store('w', 'k');
SELECT store('other', 'K', 'bug'), store('z', 'k', 'bug', consumer => 'other');
SELECT count(*) FROM idem_retry_take('c');
TABLE line;

-- one decision, which leaves other keys and consumers alone
SELECT idem_dismiss_line('c', 'k');
SELECT idem_dismiss_line('c', 'k');
SELECT consumer, key FROM idem_lines ORDER BY 1;
SELECT cause, messages FROM idem_dismissals;
SELECT message_id, action, changed FROM idem_resolution ORDER BY resolved_at;
SELECT idem_claim_in_order('y', 'c', 'k'), idem_claim_in_order('new', 'c', 'k');

-- one undo brings back the same line, ahead of a letter that has come since
SELECT store('later', 'k');
SELECT idem_undo_dismissal(consumer, dismissed_at) FROM idem_dismissals;
TABLE line;
SELECT count(*) FROM idem_retry_take('c');
SELECT idem_settle('z', 'c', 'letter', 'replay');
SELECT message_id, idem_claim_retry(message_id, 'c') FROM idem_retry_take('c');
SELECT message_id, idem_claim_retry(message_id, 'c') FROM idem_retry_take('c');
SELECT count(*) FROM idem_dead_letters WHERE message_id = 'y';

-- until spares later letters, and the next take returns the first of them
SELECT idem_dismiss_line('c', 'k', until => (SELECT since FROM idem_keyed_letters WHERE message_id = 'w'));
SELECT message_id FROM idem_retry_take('c', lease => '1 hour');

-- released letters do not wait for the notes of lines that have ended
SELECT count(store('first-' || i, 'key-' || i, 'unknown type')) FROM generate_series(100, 499) i;
SELECT count(store('next-' || i, 'key-' || i)) FROM unnest('{100, 300, 499}'::int[]) i;
SELECT count(*) FROM idem_retry_take('c', 1000);
SELECT idem_settle_cause('c', 'letter', 'unknown type', 'dismiss');
SELECT message_id FROM idem_retry_take('c') ORDER BY 1;

SELECT idem_dismiss_line('c', NULL);
SELECT idem_dismiss_line('misspelled', 'k');

DROP VIEW line;
DROP FUNCTION store;
DROP EXTENSION idem_inbox;
