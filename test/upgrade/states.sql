-- Dead letters and unsent messages in every state of 1.3, and packed results.
-- A letter's id is its state.  Each queue of unsent messages has its own consumer.
SELECT idem_grant('app', 'consumer'), idem_grant('operator', 'operator');
SELECT idem_register(name, owner => 'app')
FROM unnest('{c,results,fresh,failing,leased,parked,stream,lost}'::text[]) name;

-- These were handed to a retry loop, which has not reported back.
SELECT idem_fail('last try', 'c', 'timeout', 'last try');
SELECT idem_age('7 hours');
SELECT idem_retry_next('c');
SELECT idem_fail(id, 'c', 'timeout', id::bytea) FROM unnest('{taken,settled}'::text[]) id;
SELECT idem_age('1 minute');
SELECT idem_retry_next('c');
SELECT idem_claim_retry('settled', 'c');

SELECT idem_fail('retrying', 'c', 'timeout', '\x00ff', '{"trace": "a"}', 'print');
SELECT idem_fail(id, 'c', 'no address', id::bytea, retry => false)
FROM unnest('{parked,replayed,offered,forgotten,closed,dismissed}'::text[]) id;
SELECT idem_replay('c', ARRAY['replayed']);
SELECT idem_settle('offered', 'c', 'letter', 'replay');
SELECT idem_forget('forgotten', 'c');
SELECT idem_settle('closed', 'c', 'letter', 'forget');
SELECT idem_settle('dismissed', 'c', 'letter', 'dismiss');
SELECT idem_fail('no body', 'c', 'timeout', NULL);
SELECT idem_dead('payload', 'c', 'no address', '{"order": 1}');
SELECT idem_fail('superseded', 'c', 'timeout', 'first', fingerprint => 'first');
SELECT idem_fail('superseded', 'c', 'timeout', 'second', fingerprint => 'second');
SELECT idem_begin('attempt', 'c');
SELECT idem_dead_attempt('attempt', 'c', 1, 'declined', '"attempt"');
SELECT idem_dead_position('position', 8, 'c', 'unreadable', '"position"');
SELECT idem_claim('mismatch', 'c', 'first');
SELECT idem_claim('mismatch', 'c', 'second');
SELECT idem_fail('mismatch', 'c', 'id reused', 'second', fingerprint => 'second');

-- The body of an unsent message is its number in the queue.
SELECT 'BEGIN', format($$SELECT idem_claim('m', %L)$$, name),
	   $$SELECT idem_send_text('q', n::text, '{"n": 1}') FROM generate_series(1, 3) n$$, 'COMMIT'
FROM unnest('{fresh,failing,leased,parked,lost}'::text[]) name \gexec
SELECT idem_claim_position('s', 0, 'stream');
SELECT 'BEGIN', format($$SELECT idem_claim_position('s', %s, 'stream')$$, n),
	   format($$SELECT idem_send_text('q', '%s')$$, n), 'COMMIT'
FROM generate_series(1, 3) n \gexec
SELECT idem_unsent_fail(id, 'no such topic') FROM idem_unsent_take('failing', 1, '0');
SELECT idem_unsent_take('leased', 1, '0', lease => '5 days');
SELECT idem_unsent_fail(id, 'too large', retry => false) FROM idem_unsent_take('parked', 1, '0');
SELECT idem_unsent_fail(id, 'too large', retry => false) FROM idem_unsent_take('stream', 1, '0');
SELECT idem_unsent_take('lost', 2, '0', lease => '5 days');
-- This finds the others behind a message that is not due, and holds them.
SELECT idem_unsent_take(name, 10, '0') FROM unnest('{leased,parked,stream,lost}'::text[]) name;

SELECT 'BEGIN', format($$SELECT idem_claim(%s, 'results', 'print')$$, n),
	   format('SELECT idem_finish(%L)',
			  jsonb_build_object('order', n, 'body', repeat('Dune ', 100))),
	   'COMMIT'
FROM generate_series(1, 100) n \gexec
SELECT idem_pack();

-- Lists the unsent messages in idem_attention.
SELECT idem_age('2 hours');
