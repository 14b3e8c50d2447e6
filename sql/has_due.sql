--
-- Whether a take would find a message
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SELECT idem_has_due('c');
SELECT idem_set_schedule('c', '10 minutes', '5 hours', '1 day'), idem_has_due('c');

-- stored messages, unless they are leased, held or not yet due
SELECT idem_receive(id, 'c', 'x') AND idem_set_key(id, 'c', 'k') FROM unnest('{a,b}'::text[]) id;
SELECT idem_has_due('c'), idem_has_due('c', letters => false), idem_has_due('other');
SELECT message_id FROM idem_retry_take('c', 10, '1 hour');
SELECT idem_has_due('c'), idem_age('2 hours'), idem_has_due('c');
SELECT idem_settle('a', 'c', 'letter', 'dismiss'), idem_has_due('c');
SELECT idem_settle('b', 'c', 'letter', 'dismiss'), idem_has_due('c');

-- a take reads only the newest notes of lines, and the one that wakes "second" is the oldest
SELECT idem_receive(id, 'c', 'x') AND idem_set_key(id, 'c', 'k') FROM unnest('{first,second}'::text[]) id;
SELECT count(*) FROM generate_series(1, 300) n
WHERE idem_receive(n::text, 'c', 'x') AND idem_set_key(n::text, 'c', n::text);
SELECT count(*) FROM idem_retry_take('c', 1000, '1 hour');
SELECT idem_settle('first', 'c', 'letter', 'dismiss');
BEGIN;
SELECT count(idem_claim_retry(n::text, 'c')) FROM generate_series(1, 300) n;
COMMIT;
SELECT count(*) FROM idem_retry_take('c', 1, '1 hour');
SELECT idem_has_due('c');
SELECT message_id FROM idem_retry_take('c', 1, '1 day');

-- outgoing messages, by destination and kind
SELECT count(idem_enqueue_text('s', 'q', body, NULL, 'k')) FROM unnest('{k1,k2}'::text[]) body;
SELECT idem_has_due('s'), idem_has_due('s', destinations => '{q}'), idem_has_due('s', destinations => '{r}'),
	   idem_has_due('s', destinations => '{}'), idem_has_due('s', excluded => '{q}');
SELECT count(*) FROM idem_unsent_lease('s', 1, lease => '1 day');
SELECT idem_has_due('s');
SELECT idem_enqueue_text('s', 'mail', 'effect', '{"$idem_send": {"idempotency_key": "e"}}') IS NOT NULL;
SELECT idem_has_due('s'), idem_has_due('s', effects => true);

-- a claim's messages are left to its handler at first
BEGIN;
SELECT idem_claim('m', 'h'), idem_send_text('q', 'young') IS NOT NULL;
COMMIT;
SELECT idem_has_due('h', older_than => '1 hour'), idem_has_due('h', older_than => '0');

-- it looks past a short queue, and leaves a long one to the leases
SELECT count(idem_enqueue_text('s', 'q', 'behind', NULL, 'k')) FROM generate_series(1, 150);
SELECT idem_has_due('s');
SELECT idem_enqueue_text('s', 'q', 'free') IS NOT NULL, idem_has_due('s');
SELECT idem_sent(array_agg(id)) FROM idem_outbox WHERE body = 'free';
SELECT count(idem_enqueue_text('s', 'q', 'behind', NULL, 'k')) FROM generate_series(1, 850);
SELECT idem_has_due('s');
SELECT count(*) FROM generate_series(1, 3) n, idem_unsent_lease('s', 1000 + n);
SELECT idem_has_due('s');

-- it rechecks 100 held queues at a time
SELECT count(idem_enqueue_text('t', 'q', 'x', NULL, (n / 2)::text)) FROM generate_series(0, 299) n;
SELECT count(*) FROM idem_unsent_lease('t', 1000, lease => '1 day');
SELECT idem_has_due('t'), idem_age('1 hour'), idem_has_due('t'), idem_has_due('t');

SELECT idem_has_due('c', NULL);
SELECT idem_has_due('c', older_than => NULL);
SELECT idem_has_due('c', effects => NULL);
SELECT idem_has_due('c', excluded => '{NULL}');
SELECT idem_has_due('c', older_than => '-1 s');
SELECT idem_has_due(NULL);
DROP EXTENSION idem_inbox;
