# idem_unsent_next() does not return a message that is sent after the call has taken its snapshot,
# and goes on with the next one of that claim.

setup
{
	CALL test.truncate_inbox();
	CREATE EXTENSION idem_test;
	SELECT idem_register('c'), idem_claim('m', 'c'), idem_send('first', 'body') <> idem_send('second', 'body') AS stored;
}

teardown
{
	DROP EXTENSION idem_test;
}

session sweeper
step stop		{ SELECT FROM idem_test_stop_at_row('idem_outbox', 1); }
step sweep		{ SELECT destination FROM idem_unsent_next('c', older_than => '0'); }

session handler
step pause		{ BEGIN; SELECT FROM pg_advisory_xact_lock(1); }
step sent		{ SELECT idem_sent(array_agg(id)) FROM idem_outbox WHERE destination = 'first'; }
step commit		{ COMMIT; }

permutation pause stop sweep sent commit
