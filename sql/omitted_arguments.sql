--
-- An omitted or NULL argument never has the dangerous meaning
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SELECT idem_register('c');

-- NULL, which an aggregate yields for no rows, does not stand for all messages
SELECT idem_fail('m', 'c', 'bug', 'x', retry => false), idem_set_key('m', 'c', 'k'), idem_import('done', 'c', now() - interval '1 min');
SELECT idem_replay('c', (SELECT array_agg(message_id::text) FROM idem_attention WHERE error = 'timeout'));
SELECT idem_replay('c', since => NULL);
SELECT idem_settle_cause('c', 'letter', 'bug', 'dismiss', NULL);
SELECT idem_dismiss_line('c', 'k', NULL);
CALL idem_forget_many('c', '-infinity', message_ids => NULL::text[]);
CALL idem_forget_many('c', '-infinity', NULL);
CALL idem_forget_many('c');
-- neither does an empty array, or one that resembles the default
SELECT idem_replay('c', '{}'::text[]), idem_replay('c', '[0:0]={other}'::text[]);
SELECT idem_replay('c', '{""}'::text[]);
CALL idem_forget_many('c', '-infinity', message_ids => '{}'::text[]);
SELECT state, idem_seen('done', 'c') FROM idem_attention;
-- omitting it does
SELECT idem_replay('c'), idem_settle_cause('c', 'letter', 'bug', 'replay'), idem_dismiss_line('c', 'k');
CALL idem_forget_many('c', '-infinity');
SELECT message_id FROM idem_resolution WHERE action = 'replay' ORDER BY resolved_at;

-- without its number, a process acts only on the first attempt
SELECT (idem_begin('pay', 'c', lease => '0')).attempt, idem_takeover('pay', 'c', '1 hour');
SELECT idem_abandon('pay', 'c');
SELECT idem_extend('pay', 'c', '0');
SELECT idem_complete('pay', 'c');
SELECT idem_dead_attempt('pay', 'c', NULL, 'refused');
SELECT outcome FROM idem_begin('pay', 'c');
SELECT idem_complete('pay', 'c', attempt => 2), idem_abandon('pay', 'c');
SELECT (idem_begin('first', 'c')).attempt, idem_extend('first', 'c', '1 hour') > now(), idem_abandon('first', 'c');

-- a sweeper gets no effect and nothing behind one, in a claim, a stream or a key
CREATE FUNCTION effect(key text, ordering_key text DEFAULT NULL) RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_build_object('$idem_send', jsonb_strip_nulls(jsonb_build_object('idempotency_key', key, 'ordering_key', ordering_key)))
$$;
BEGIN;
SELECT idem_claim('order', 'c');
SELECT count(idem_send(name, '', effect(key))) FROM (VALUES ('before', NULL), ('pay', 'a'), ('after', NULL)) v(name, key);
SELECT idem_complete();
COMMIT;
BEGIN;
SELECT idem_claim_position('s', 0, 'c'), idem_send('pay in stream', '', effect('b')) IS NOT NULL, idem_complete();
COMMIT;
BEGIN;
SELECT idem_claim_position('s', 1, 'c'), idem_send('after in stream', '') IS NOT NULL, idem_complete();
COMMIT;
SELECT count(idem_enqueue('c', name, '', effect(key, 'k'))) FROM (VALUES ('pay in key', 'c'), ('after in key', NULL)) v(name, key);
CREATE VIEW ready AS
	SELECT claim, destination FROM unnest('{order,s@0,s@1}'::text[]) claim, idem_unsent_ready(claim, 'c');
TABLE ready;
-- a runner asks for them
BEGIN;
SET LOCAL idem.effects = on;
TABLE ready;
COMMIT;
SELECT destination, idem_sent(ARRAY[id]) FROM idem_unsent_take('c', older_than => '0');
SELECT count(*) FROM idem_unsent_take('c', older_than => '0');
TABLE ready;
-- once a relay has performed them, the sweeper goes on
SELECT destination, idem_sent(ARRAY[id])
FROM idem_unsent_lease('c', older_than => '0', destinations => '{pay,pay in stream,pay in key}', effects => true) ORDER BY 1;
SELECT destination FROM idem_unsent_take('c', older_than => '0') ORDER BY 1;

DROP VIEW ready;
DROP FUNCTION effect;
DROP EXTENSION idem_inbox;
