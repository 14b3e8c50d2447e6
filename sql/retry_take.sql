--
-- idem_retry_take() leases a letter, and notices a process that has died
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW listed AS SELECT message_id::text, state, failures, error FROM idem_attention ORDER BY 1;
CREATE FUNCTION take(max_unreported int DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(concat_ws('/', message_id, failures, CASE WHEN is_last THEN 'last' END,
								CASE WHEN NOT was_reported THEN 'unreported' END), ' ')
	FROM idem_retry_take('c', max_unreported => take.max_unreported) $$;

-- nothing is due again within the lease, not even after a replay
SELECT idem_fail('m', 'c', 'timeout', 'x'), idem_age('10 s'), take();
SELECT idem_age('30 s'), idem_replay('c'), take();

-- a report ends the lease, and counts no second failure
SELECT idem_fail('m', 'c', 'refused', NULL);
TABLE listed;
SELECT take();
SELECT idem_age('10 s'), take();
SELECT idem_fail('m', 'c', 'with its body', 'x'), idem_age('20 s'), take();
SELECT idem_reset();

-- a lease that is longer than the next delay holds
SELECT idem_receive('m', 'c', 'x');
SELECT message_id FROM idem_retry_take('c', lease => '1 day');
SELECT idem_age('23 hours'), take(), idem_age('1 hour'), take();
SELECT idem_reset();

-- the letter says that a try went unreported, and the fifth in a row parks it
SELECT idem_receive('m', 'c', 'x'), take();
TABLE listed;
SELECT idem_age('1 min');
TABLE listed;
SELECT take(), idem_age('10 min') FROM generate_series(1, 3);
SELECT take();
TABLE listed;
SELECT idem_age('1 min');
TABLE listed;
SELECT idem_age('1 day'), take();
SELECT idem_replay('c'), take();
SELECT idem_reset();

-- a report starts the count again, also for the fifth
SELECT idem_receive('m', 'c', 'x');
SELECT take(), idem_age('10 min') FROM generate_series(1, 4);
SELECT take(), idem_fail('m', 'c', 'timeout', NULL), idem_age('10 min');
SELECT take(), idem_age('10 min') FROM generate_series(1, 6);
SELECT idem_reset();

-- a caller can limit how many unreported letters it gets
SELECT idem_receive(id, 'c', 'x') FROM unnest('{a,b,c}'::text[]) id;
SELECT take(), idem_age('1 min'), idem_receive('new', 'c', 'x'), take(0);
SELECT take(1);
SELECT take();
SELECT idem_reset();

-- the last try says so, and its failure or its death parks the letter
SELECT idem_fail(id, 'c', 'timeout', 'x') FROM unnest('{fails,dies}'::text[]) id;
SELECT idem_age('6 hours'), take();
SELECT idem_fail('fails', 'c', 'still down', NULL), idem_postpone('fails', 'c', '0');
TABLE listed;
SELECT idem_age('1 min'), take();
TABLE listed;
SELECT idem_reset();

-- idem_postpone() moves the next try either way, and is a report but no failure
SELECT idem_fail('m', 'c', 'busy', 'x'), idem_postpone('m', 'c', '1 hour'), idem_age('59 min'), take();
SELECT idem_age('1 min'), take();
SELECT idem_postpone('m', 'c', '0'), take();
SELECT idem_receive('r', 'c', 'x'), take(), idem_postpone('r', 'c', '0'), take();
TABLE listed;
SELECT idem_fail('m', 'c', 'invalid', NULL, retry => false), idem_postpone('m', 'c', '0'), take();
SELECT idem_claim_retry('m', 'c'), idem_postpone('m', 'c', '0'), idem_postpone('unknown', 'c', '0'), idem_postpone('m', 'new', '0');

-- unreported letters beyond the limit do not hide the others, however many they are
SELECT count(idem_receive('old ' || n, 'crashed', 'x')) FROM generate_series(1, 150) n;
SELECT count(*) FROM idem_retry_take('crashed', 150);
SELECT idem_age('2 min');
SELECT count(idem_receive('new ' || n, 'crashed', 'x')) FROM generate_series(1, 5) n;
SELECT message_id, was_reported FROM idem_retry_take('crashed', 3, max_unreported => 1);
SELECT message_id, was_reported FROM idem_retry_take('crashed', 10, max_unreported => 0);

-- errors
\set VERBOSITY sqlstate
SELECT idem_retry_take('c', 0);
SELECT idem_retry_take('c', lease => NULL);
SELECT idem_retry_take('c', lease => '-1 s');
SELECT idem_retry_take('c', max_unreported => -1);
SELECT idem_postpone('r', 'c', NULL);
SELECT idem_postpone('r', 'c', '-1 s');
SELECT idem_postpone('r', 'c', '100000 years'), (SELECT count(*) FROM idem_retry_take('c', 2147483647, '100000 years'));

DROP VIEW listed;
DROP FUNCTION take;
DROP EXTENSION idem_inbox;
