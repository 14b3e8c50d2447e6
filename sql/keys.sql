--
-- Order per key
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW line AS
	SELECT key, string_agg(concat_ws(' ', message_id, state), ', ' ORDER BY place)
	FROM idem_keyed_letters GROUP BY key ORDER BY key;
CREATE VIEW health AS SELECT status, detail, hint FROM idem_health() WHERE detail LIKE 'Messages to be retried%';
CREATE FUNCTION store(key text, VARIADIC ids text[]) RETURNS bool LANGUAGE sql
AS $$ SELECT bool_and(idem_receive(id, 'c', 'x') AND idem_set_key(id, 'c', key)) FROM unnest(ids) id $$;
CREATE FUNCTION park(key text, id text) RETURNS bool LANGUAGE sql
AS $$ SELECT idem_fail(id, 'c', 'bug', 'x', retry => false) AND idem_set_key(id, 'c', key) $$;
CREATE FUNCTION work() RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(message_id, ' ' ORDER BY message_id), 'nothing')
	FROM idem_retry_take('c') WHERE idem_claim_retry(message_id, 'c') = 'claimed' $$;

-- arguments
SELECT idem_claim_in_order('m', 'c', NULL);
SELECT idem_claim_in_order('m', 'c', '');
SELECT idem_set_key('m', 'c', repeat('k', 1025));
SELECT idem_set_key('m', 'unknown', 'k');
SELECT idem_claim_in_order(1, 'c', repeat('k', 1024), '\x01', '1 s'), idem_set_key(1, 'c', 'k');

-- a failure holds back its own key only, and other outcomes come first
SELECT idem_fail('a', 'c', 'down', 'x'), idem_set_key('a', 'c', 'k');
SELECT idem_claim_in_order('b', 'c', 'k'), idem_claim_in_order('b', 'c', 'k', max_wait => '1 s'), idem_seen('b', 'c');
SELECT idem_claim_in_order('x', 'c', 'K'), idem_claim_in_order('b', 'other', 'k');
SELECT idem_claim_in_order('a', 'c', 'k'), idem_claim_in_order(1, 'c', 'k'), idem_claim_in_order(1, 'c', 'k', '\x02');
SELECT store('k', 'b', 'c', 'd', 'b'), idem_set_key('c', 'c', 'another');
TABLE line;
SELECT key, message_id, state, cause, waiting, held FROM idem_lines;

-- nothing makes a held letter run early
SELECT idem_claim('b', 'c'), idem_claim_retry('b', 'c'), idem_claim_in_order('b', 'c', 'k'),
	   idem_claim_in_order('b', 'c', 'another'), (idem_begin('b', 'c')).outcome;
SELECT idem_postpone('b', 'c', '0'), idem_replay('c', '{b}'::text[]), idem_settle('b', 'c', 'letter', 'replay');
SELECT idem_correct('c', 'c', 'y'), idem_fail('d', 'c', 'down', 'x'), idem_replay('c', '{c,d}'::text[]);
SELECT work(), (SELECT count(*) FROM idem_retry_take('c'));

-- it is never overdue, belongs to no cause, and uses up no schedule
SELECT idem_fail('d', 'c', 'down', 'x'), idem_fail('a', 'c', 'down', NULL, retry => false), idem_age('2 days');
TABLE health;
SELECT message_id FROM idem_attention WHERE entry = 'letter';
SELECT received, retrying, parked, held FROM idem_backlog WHERE consumer = 'c';
SELECT idem_settle_cause('c', 'letter', 'down', 'dismiss');
SELECT work(), work();
SELECT message_id, is_last FROM idem_retry_take('c');
SELECT idem_claim_retry('d', 'c');

-- the mismatch holds nothing
SELECT idem_claim_in_order('e', 'c', 'k');
SELECT work();
SELECT count(*) FROM idem_wakeup;

-- a letter that was parked or delayed when it was placed still is at the front
SELECT idem_reset(), store('k', 'a'), park('k', 'b');
SELECT idem_receive('c', 'c', 'x', after => '1 day'), idem_set_key('c', 'c', 'k');
SELECT work(), work();
TABLE line;
SELECT idem_settle('b', 'c', 'letter', 'forget'), work();
SELECT idem_age('1 day'), work();

-- a restored letter returns to its place, even if the line has been empty since
SELECT idem_reset(), park('k', 'a'), idem_settle('a', 'c', 'letter', 'dismiss'), store('k', 'b', 'c', 'd');
SELECT idem_settle('c', 'c', 'letter', 'dismiss');
SELECT sum(idem_undo_dismissal(consumer, dismissed_at)) FROM idem_dismissals;
TABLE line;
SELECT work(), idem_replay('c', '{a}'::text[]), work(), work(), work(), work();

-- places keep rising when the clock has gone back
SELECT idem_reset(), store('k', 'z');
UPDATE idem_letter SET place = 2 * place;
SELECT store('k', 'y', 'x');
TABLE line;

-- a claim that is released or fails wakes nothing
SELECT idem_claim_retry('z', 'c'), idem_release('z', 'c');
SELECT idem_claim_retry('z', 'c'), idem_fail('z', 'c', 'down', NULL, retry => false);
SELECT work();

-- a first letter without a body admits its copy
SELECT idem_reset(), store('k', 'a'), idem_fail('b', 'c', 'too large', NULL), idem_set_key('b', 'c', 'k'), store('k', 'c');
SELECT idem_claim_in_order('b', 'c', 'k'), work(), work();
SELECT idem_claim_in_order('b', 'c', 'k');
SELECT work();

-- other notes do not delay a line that drains
SELECT idem_reset(), store('k', 'a', 'b'), work(), park('blocked', 'p');
SELECT bool_and(store('blocked', n::text)) FROM generate_series(1, 300) n;
SELECT work();

-- health reports a note that nobody takes, and a lost one, which a replay repairs
SELECT idem_reset(), store('k', 'a', 'b', 'c'), work();
TABLE health;
SELECT idem_age('11 min');
TABLE health;
DELETE FROM idem_wakeup;
SELECT work();
TABLE health;
SELECT hint FROM health \gexec
SELECT work();

-- so does the key's next message, which overtakes nothing
DELETE FROM idem_wakeup;
SELECT store('k', 'd'), work();

-- erasing takes the key along, and the line moves on
SELECT idem_reset(), park('k', 'a'), store('k', 'b'), work(), store('secret', 's');
CALL idem_erase('c', '{a,s}'::text[]);
SELECT key FROM idem_wakeup WHERE key IS NOT NULL UNION SELECT key FROM idem_letter;
SELECT status FROM health;
SELECT work();

-- new headers keep what a runner has stored with them
SELECT idem_fail('h', 'c', 'bug', 'x', '{"old": 1, "$idem_key": "k", "$idem_properties": {"type": "a"}}');
SELECT idem_correct('h', 'c', headers => '{"new": 2, "$idem_properties": {"type": "b"}}');
SELECT headers FROM idem_letter WHERE message_id = 'h' AND superseded = 0;

-- order does not depend on the index
DROP INDEX idem_letter_line;
SELECT idem_reset(), store('k', 'a', 'b', 'c');
SELECT idem_claim_in_order('x', 'c', 'k'), idem_claim_in_order('x', 'c', 'free'), work(), work();

-- unregistering leaves no line and no note
CALL idem_unregister('c', unfinished => true);
SELECT count(*), (SELECT count(*) FROM idem_wakeup) FROM idem_letter WHERE settled_at IS NULL;

DROP VIEW line, health;
DROP FUNCTION store, park, work;
DROP EXTENSION idem_inbox;
