-- Letters in the states that 1.4 added.  A letter's id is its state.
SELECT idem_grant('app', 'consumer'), idem_grant('operator', 'operator');
SELECT idem_register('c', owner => 'app'), idem_set_schedule('c', '1 day', '1 day', '30 days');

-- Five tries of this one were never reported, and one of the next.
SELECT idem_receive('killer', 'c', 'killer');
SELECT $$SELECT idem_retry_take('c')$$, $$SELECT idem_age('1 day')$$ FROM generate_series(1, 5) \gexec
SELECT idem_receive('unreported', 'c', 'unreported');
SELECT idem_retry_take('c');

-- These are being processed, and one is corrected meanwhile.
SELECT idem_receive(id, 'c', id::bytea, NULL, 'print')
FROM unnest('{leased,stale,postponed}'::text[]) id;
SELECT idem_retry_take('c', lease => '3 days');
SELECT idem_correct('stale', 'c', 'new'), idem_postpone('postponed', 'c', '3 days');

SELECT idem_fail(id, 'c', 'no address', 'old', '{"v": 1}', 'print')
FROM unnest('{corrected,new headers,dismissed}'::text[]) id;
SELECT idem_correct('corrected', 'c', 'new'), idem_correct('new headers', 'c', NULL, '{"v": 2}');
SELECT idem_settle('dismissed', 'c', 'letter', 'dismiss');
SELECT idem_age('1 day');

SELECT idem_receive('received', 'c', '\x00ff', '{"trace": "a"}', 'print');
SELECT idem_receive('delayed', 'c', 'delayed', after => '2 days');
