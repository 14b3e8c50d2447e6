-- What 1.7 added: messages that idem_deliver() and idem_defer() have stored.
SELECT idem_grant('app', 'consumer'), idem_grant('operator', 'operator');
SELECT idem_register('c', owner => 'app'), idem_set_schedule('c', '1 day', '1 day', '30 days');

BEGIN;
SELECT idem_deliver('done'::bytea, 'c', 'body');
SELECT idem_done();
COMMIT;

-- A loop has taken this one, and is still working on it.
SELECT idem_deliver('taken'::bytea, 'c', 'body', origin => 'redelivered');
SELECT idem_age('5 min');
SELECT idem_take('c', '50 min');

-- This one is due.
SELECT idem_deliver('again'::bytea, 'c', '\x00ff', '{"n": 1}', origin => 'redelivered');
SELECT idem_age('5 min');

-- The second message of a key is held behind the first, which waits for its retry.
SELECT idem_defer('first'::bytea, 'c', 'one', '{"type": "order"}', 'k', 'new', 'refused');
SELECT idem_deliver('second'::bytea, 'c', 'two', '{}', 'k');

-- These are parked, the second under a substitute id.
SELECT idem_defer('invalid'::bytea, 'c', 'bad', '{}', reason => 'no such book', code => '22000');
SELECT idem_deliver(NULL::bytea, 'c', 'nameless');

-- jsonb cannot hold these headers as they are.
SELECT idem_defer('odd'::bytea, 'c', 'odd', '{"nul": "a\u0000b"}', reason => 'refused');
