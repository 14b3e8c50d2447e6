--
-- idem_set_schedule(), and jitter
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW schedules AS SELECT name, first_delay, longest_delay, give_up_after FROM idem_consumer ORDER BY 1;

-- it applies to one consumer's letters and unsent messages
SELECT idem_set_schedule('c', '1 hour', '3 hours', '8 hours'), idem_register('other');
TABLE schedules;
SELECT idem_fail('m', 'c', 'down', 'x'), idem_fail('m', 'other', 'down', 'x');
SELECT idem_claim('sender', 'c'), idem_send('q', 'x') IS NOT NULL;
SELECT count(*) FROM idem_unsent_take('c', older_than => '0');
CREATE FUNCTION wait(age interval) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	PERFORM idem_age(age);
	RETURN concat_ws(' ', (SELECT count(idem_fail(message_id, 'c', 'down', NULL)) FROM idem_retry_take('c', lease => '0')), (SELECT count(*) FROM idem_unsent_take('c')),
					 (SELECT count(idem_fail(message_id, 'other', 'down', NULL)) FROM idem_retry_take('other', lease => '0')));
END $$;
SELECT age, wait(age) FROM unnest('{59 min, 1 min, 89 min, 31 min, 134 min, 46 min, 3 hours, 1 day}'::interval[]) age;
SELECT consumer, entry, state FROM idem_attention ORDER BY 1, 2;

-- NULL is the default, and a reset keeps the schedule
SELECT idem_set_schedule('c', longest => '1 min'), idem_reset();
TABLE schedules;

-- jitter shortens each delay but the first, by up to a quarter
SELECT count(idem_fail(i, 'other', 'down', 'x')) FROM generate_series(1, 200) i;
SELECT DISTINCT due_at - last_at FROM idem_letter;
SELECT idem_age('10 s'), (SELECT count(*) FROM idem_retry_take('other', 200, lease => '0'));
SELECT min(due_at - last_at) BETWEEN '15 s' AND '16 s', max(due_at - last_at) BETWEEN '19 s' AND '20 s' FROM idem_letter;

-- a schedule that makes no sense
\set VERBOSITY default
\set SHOW_CONTEXT never
SELECT idem_set_schedule('c', '0');
SELECT idem_set_schedule('c', give_up_after => '-1 hour');
SELECT idem_set_schedule('c', '1 hour');
SELECT idem_set_schedule('c', longest => '1 s');
SELECT idem_set_schedule('c', '2 min', give_up_after => '1 min');
SET idem_inbox.auto_register = off;
\set VERBOSITY sqlstate
SELECT idem_set_schedule('misspelled', '1 s');
SELECT idem_set_schedule(NULL);
RESET idem_inbox.auto_register;
TABLE schedules;

-- an old letter that is always due does not keep a newer one waiting for ever
SELECT idem_reset(), idem_set_schedule('c', '1 min', '1 min');
SELECT idem_fail('old', 'c', 'down', 'x');
SELECT idem_fail('new', 'c', 'down', 'x');
CREATE FUNCTION a_minute_later() RETURNS text LANGUAGE sql AS $$
	SELECT idem_age('1 min'); SELECT message_id FROM idem_retry_take('c', 1, lease => '0') $$;
SELECT 'new' = ANY (array_agg(a_minute_later())) FROM generate_series(1, 3);

-- a schedule without an end
SELECT idem_set_schedule('c', '1 ms', '100000 years', '100000 years'), idem_fail('m', 'c', 'down', 'x');

DROP VIEW schedules;
DROP FUNCTION wait, a_minute_later;
DROP EXTENSION idem_inbox;
