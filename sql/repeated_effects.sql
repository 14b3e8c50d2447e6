--
-- What idem_attention and idem_health() say about an effect whose outcome is unknown
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW attempts AS
	SELECT message_id::text, reason, state, due_at > now() AS is_ahead, error, cause, effect_error
	FROM idem_attention WHERE attempt IS NOT NULL ORDER BY 1;
CREATE VIEW retries AS SELECT status, detail, hint FROM idem_health() WHERE "check" = 'retries';

-- Does what a runner does when a call raises an error.  With seconds, it has an idempotency window.
CREATE FUNCTION fail(key text, answer text, seconds int, retry bool DEFAULT true, after interval DEFAULT NULL)
RETURNS bool LANGUAGE sql AS $$
	SELECT idem_begin('effect:' || key, 'c', lease => '0');
	SELECT idem_unsent_report('c', idem_enqueue('c', 'email', '',
			jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', key))), 0,
		format(E'%s\nThe outcome of effect:%s is unknown%s', answer, key, coalesce(
			'. A runner may repeat the call within ' || seconds || ' seconds of the first.',
			' until the provider or an operator settles it.')), retry, after)
$$;
SELECT idem_set_schedule('c', '5 min');

SELECT fail('repeated', 'OSError: 503', 3000);
SELECT fail('no window', 'OSError: 503', NULL);
SELECT fail('parked', 'InvalidMessage: 422', 3000, retry => false);
SELECT fail('due too late', 'RetryLater: 429', 3000, after => '1 hour');
SELECT fail('quoted', 'OSError: A runner may repeat the call within 3000 seconds of the first.', NULL);
TABLE attempts;
TABLE retries;
SELECT resolve FROM idem_attention WHERE state = 'retrying';

-- if no runner tries it, it is reported once, and no hint advises a sweeper
SELECT idem_age('20 min');
SELECT * FROM attempts WHERE state = 'retrying';
TABLE retries;

-- it needs an operator again when the window ends, even if no runner notices
SELECT idem_age('30 min');
SELECT state, due_at, resolve FROM idem_attention WHERE message_id = 'effect:repeated';
SELECT idem_reset();

-- a running repetition is no slow attempt, but the effect has been unsent for long, in one entry
SELECT fail('repeated', 'OSError: 503', 86340);
SELECT idem_age('2 hours');
SELECT idem_takeover('effect:repeated', 'c', '1 min');
TABLE attempts;
SELECT reason, state FROM idem_attention ORDER BY 1;
SELECT detail FROM retries;
SELECT idem_reset();

-- an effect has one entry until its attempt is gone, and the other entry of its claim cannot delete it
BEGIN;
SELECT idem_claim('order', 'c');
SELECT count(idem_send(key, '', jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', key, 'ordering_key', key))))
FROM unnest('{unknown,refused}'::text[]) key;
SELECT idem_complete();
COMMIT;
SELECT outcome FROM idem_begin('effect:unknown', 'c', lease => '0');
SELECT idem_unsent_fail(id, destination, false) FROM idem_outbox;
SELECT message_id, entry, error FROM idem_attention ORDER BY 2;
SELECT idem_settle('order', 'c', 'unsent', 'dismiss');
SELECT idem_settle('order', 'c', 'unsent', 'skip');
SELECT idem_settle('order', 'c', 'unsent', 'skip');
SELECT message_id, entry, (SELECT string_agg(destination, ' ') FROM idem_outbox) FROM idem_attention;
SELECT idem_settle('effect:unknown', 'c', 'attempt 1', 'abandon');
SELECT message_id, entry FROM idem_attention;
SELECT idem_settle('order', 'c', 'unsent', 'skip');
SELECT idem_reset();

-- the schedule does not end within the window, and a report says when it has
SELECT fail('window', 'OSError: 503', 86340), fail('no window', 'OSError: 503', NULL), idem_age('7 hours');
CREATE VIEW outgoing AS SELECT headers #>> '{$idem_send,idempotency_key}' AS key, parked FROM idem_outbox ORDER BY 1;
SELECT headers #>> '{$idem_send,idempotency_key}', idem_unsent_report('c', id, try, error)
FROM idem_unsent_lease('c', effects => true) ORDER BY 1;
TABLE outgoing;
-- nor does a runner's crash end it there
SELECT idem_age('1 hour');
SELECT count(*) FROM idem_unsent_lease('c', effects => true);
SELECT idem_age('1 hour');
SELECT count(*) FROM idem_unsent_lease('c', effects => true);
TABLE outgoing;
-- a report that asks for parking is true, even after the schedule's end
SELECT idem_age('7 hours');
SELECT idem_unsent_report('c', id, try, 'the window has ended', false) FROM idem_unsent_lease('c', effects => true);
TABLE outgoing;
DROP VIEW outgoing;
SELECT idem_reset();

-- neither a refusal of an earlier attempt nor another consumer's error is this attempt's answer
SELECT idem_unsent_fail(idem_enqueue('c', 'email', '', '{"$idem_send": {"idempotency_key": "crashed"}}'), 'RetryLater: 429');
SELECT outcome FROM idem_begin('effect:crashed', 'c', lease => '0');
SELECT outcome, fail('shared', 'OSError: 503', 3000) FROM idem_begin('effect:shared', 'other', lease => '0');
SELECT consumer, message_id, state, effect_error FROM idem_attention ORDER BY 1, 2;
SELECT idem_reset();

-- an unmarked message goes by its own id
SELECT count(idem_enqueue('c', 'email', ''));
SELECT outcome, idem_unsent_fail(id, format(E'OSError: 503\nThe outcome of effect:%s is unknown', id))
FROM idem_outbox, idem_begin('effect:' || id, 'c', lease => '0');
SELECT state, effect_error FROM idem_attention;

DROP VIEW attempts, retries;
DROP FUNCTION fail;
DROP EXTENSION idem_inbox;
