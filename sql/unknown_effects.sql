--
-- An effect whose outcome is unknown keeps its message, and idem_attention shows the body of that message
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on

CREATE VIEW remaining AS SELECT string_agg(destination, ' ' ORDER BY destination) FROM idem_outbox;
CREATE FUNCTION enqueue(key text) RETURNS bool LANGUAGE sql AS $$
	SELECT idem_enqueue('c', key, convert_to('to ' || key, 'UTF8'),
						jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', key))) IS NOT NULL
$$;

-- two effects have timed out, of which only one has an unfinished attempt, and a third has ended in a crash
SELECT idem_register('c'), idem_register('other');
SELECT enqueue('unknown'), enqueue('refused'), enqueue('crashed');
SELECT outcome FROM unnest('{unknown,crashed}'::text[]) key, idem_begin('effect:' || key, 'c', lease => '0');
SELECT idem_unsent_fail(id, E'timeout\nThe outcome of effect:' || destination || ' is unknown', retry => false)
FROM idem_outbox WHERE destination <> 'crashed';
SELECT entry, body_text, payload, effect_error FROM idem_attention ORDER BY 2;

-- an attempt of the same name shows no other consumer's message
SELECT outcome FROM idem_begin('effect:unknown', 'other', lease => '0');
SELECT entry, body_text FROM idem_attention WHERE consumer = 'other';

-- dismissing their cause leaves the unknown one out, so that a redo has something to perform
SELECT cause, messages FROM idem_causes;
SELECT idem_settle_cause(consumer, entry, cause, 'dismiss') FROM idem_causes;
SELECT idem_settle_cause(consumer, entry, cause, 'dismiss') FROM idem_causes;
TABLE remaining;
SELECT idem_settle('effect:crashed', 'c', 'attempt 1', 'done'), idem_settle('effect:unknown', 'c', 'attempt 1', 'redo');
SELECT convert_from(body, 'UTF8') FROM idem_unsent_lease('c', effects => true);

-- a redo without a message clears the entry, and warns
SELECT idem_settle('effect:unknown', 'other', 'attempt 1', 'redo');
SELECT count(*) FROM idem_attention WHERE consumer = 'other';

-- no message belongs to an attempt that is not an effect's
SELECT outcome FROM idem_begin('payment', 'other', lease => '0');
SELECT idem_settle('payment', 'other', 'attempt 1', 'redo');

-- an entry for unsent messages shows the oldest, or else the one whose error it shows
TRUNCATE idem_outbox;
BEGIN;
SELECT idem_claim('m', 'c');
SELECT idem_send('a', 'first') IS NOT NULL;
SELECT idem_send('b', 'second') IS NOT NULL;
SELECT idem_send('c', 'third') IS NOT NULL;
SELECT idem_complete();
COMMIT;
SELECT idem_age('1 day');
SELECT entry, error, body_text FROM idem_attention WHERE message_id = 'm';
SELECT idem_unsent_fail(id, 'refused', retry => false) FROM idem_outbox WHERE destination = 'b';
SELECT entry, error, body_text FROM idem_attention WHERE message_id = 'm';

-- an operator sees both kinds of body, and a monitor neither
SELECT enqueue('again'), outcome FROM idem_begin('effect:again', 'c', lease => '0');
CREATE ROLE regress_idem_operator;
CREATE ROLE regress_idem_monitor;
SELECT idem_grant('regress_idem_operator', 'operator'), idem_grant('regress_idem_monitor', 'monitor');
SET ROLE regress_idem_operator;
SELECT entry, body_text, payload FROM idem_attention ORDER BY 1;
SET ROLE regress_idem_monitor;
SELECT entry, body_text, payload FROM idem_attention ORDER BY 1;
RESET ROLE;

DROP VIEW remaining;
DROP FUNCTION enqueue;
DROP OWNED BY regress_idem_operator, regress_idem_monitor;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_operator, regress_idem_monitor;
