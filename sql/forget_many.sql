--
-- Have many messages processed again
--
CREATE EXTENSION idem_inbox;

CREATE VIEW records AS
SELECT message_id, consumer, state, attempt FROM idem_inbox ORDER BY consumer, message_id;

-- five messages a day, and another consumer's
SELECT count(idem_import('m-' || i, 'mail', now() - i * interval '1 day')) FROM generate_series(1, 5) i;
SELECT idem_claim('m-3', 'billing');
SELECT idem_begin('p-done', 'mail'), idem_complete('p-done', 'mail', attempt => 1);
SELECT idem_begin('p-open', 'mail', lease => '1 hour');

-- first a count; from then on, and before then
CALL idem_forget_many('mail', now() - interval '4 days', now() - interval '2 days', dry_run => true);
CALL idem_forget_many('mail', now() - interval '4 days', dry_run => true);
CALL idem_forget_many('mail', '-infinity', 'infinity', two_phase => true, dry_run => true);
BEGIN READ ONLY;
CALL idem_forget_many('mail', '-infinity', dry_run => true);
COMMIT;
SELECT count(*) FROM idem_resolution;

-- then in earnest
CALL idem_forget_many('mail', now() - interval '4 days', now() - interval '2 days');
SELECT * FROM records;
SELECT idem_claim('m-3', 'mail'), idem_claim('m-1', 'mail');
CALL idem_forget_many('mail', now() - interval '4 days', now() - interval '2 days');

-- certain messages, as the application holds them
SELECT idem_claim(7, 'mail'), idem_claim(8, 'mail');
CALL idem_forget_many('mail', message_ids => ARRAY[8, 7, 8, 9]);
CALL idem_forget_many('mail', message_ids => ARRAY['m-1', 'm-5', 'p-done'], received_from => now() - interval '2 days');
CALL idem_forget_many('mail', message_ids => '{}');

-- two-phase records only if asked, and none that is unfinished; the number stays
CALL idem_forget_many('mail', '-infinity', two_phase => true);
SELECT * FROM records;
SELECT * FROM idem_begin('p-done', 'mail');

-- each is on record
SELECT consumer, message_id, action, changed, role = current_user AS by_me
FROM idem_resolution ORDER BY message_id;

-- batch by batch
SELECT count(idem_import(i, 'bulk')) FROM generate_series(1, 25000) i;
CALL idem_forget_many('bulk', '-infinity', dry_run => true);
CALL idem_forget_many('bulk', '-infinity');
SELECT count(*) FROM idem_inbox WHERE consumer = 'bulk';

-- whether the records are packed or not
SELECT count(idem_claim(i, 'ring')) FROM generate_series(1, 4) i;
CALL test.pack();
SELECT count(idem_claim(i, 'ring')) FROM generate_series(5, 8) i;
CALL idem_forget_many('ring', '-infinity');
SELECT count(*) FROM idem_inbox WHERE consumer = 'ring';

-- nobody's
CALL idem_forget_many('nobody', '-infinity');
SELECT count(*) FROM idem_consumer WHERE name = 'nobody';

-- what makes no sense, or is dangerous
CALL idem_forget_many('mail');
\echo :LAST_ERROR_SQLSTATE
CALL idem_forget_many('mail', received_to => now());
\echo :LAST_ERROR_SQLSTATE
CALL idem_forget_many('mail', message_ids => ARRAY['m-1', NULL]);
\echo :LAST_ERROR_SQLSTATE
BEGIN;
CALL idem_forget_many('mail', '-infinity');
\echo :LAST_ERROR_SQLSTATE
ROLLBACK;
SET default_transaction_read_only = on;
CALL idem_forget_many('mail', '-infinity');
\echo :LAST_ERROR_SQLSTATE
RESET default_transaction_read_only;

-- from a procedure that may commit
DO $$
DECLARE
	n bigint;
BEGIN
	PERFORM idem_claim('do', 'mail');
	COMMIT;
	CALL idem_forget_many('mail', message_ids => ARRAY['do'], records => n);
	RAISE NOTICE '% forgotten', n;
END
$$;

-- a range includes its start, but not its end
SELECT idem_import('start', 'bounds', '2020-01-01'), idem_import('end', 'bounds', '2020-01-02');
CALL idem_forget_many('bounds', '2020-01-01', '2020-01-02');
SELECT idem_claim('start', 'bounds'), idem_claim('end', 'bounds');

DROP VIEW records;
DROP EXTENSION idem_inbox;
