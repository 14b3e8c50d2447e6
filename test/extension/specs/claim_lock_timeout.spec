# The first session idles in its transaction: lock_timeout, statement_timeout
# and a cancel request end the second one's wait, as any lock wait.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_register('inventory.reserve');
}

session first
setup					{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
step second_begin		{ BEGIN; }
step lock_timeout		{ SET LOCAL lock_timeout = '10ms'; }
step statement_timeout	{ SET LOCAL statement_timeout = '10ms'; }
step second_savepoint	{ SAVEPOINT s; }
step second_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step second_1_hour		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '1 hour'); }
step second_rollback_to	{ ROLLBACK TO SAVEPOINT s; }
step second_rollback	{ ROLLBACK; }
step second_claim_again	{ SELECT idem_claim('m-1', 'inventory.reserve'); }

session observer
step cancel
{
	DO $$
	BEGIN
		-- only a wait that is under way can be cancelled
		LOOP
			PERFORM pg_stat_clear_snapshot();
			EXIT WHEN EXISTS (SELECT FROM pg_stat_activity
							  WHERE application_name LIKE 'isolation/%/second'
								AND state = 'active'
								AND (wait_event = 'transactionid'
									 OR wait_event_type = 'Extension'));
			PERFORM pg_sleep(0.01);
		END LOOP;
		PERFORM pg_cancel_backend(pid) FROM pg_stat_activity
		WHERE application_name LIKE 'isolation/%/second';
	END
	$$;
}
# Holds the next step of the second session until the cancelling one is done.
step cancelled			{ }

permutation first_claim second_begin lock_timeout second_claim(*) second_rollback first_commit second_claim_again
permutation first_claim second_begin statement_timeout second_claim(*) second_rollback first_rollback second_claim_again

# a savepoint saves the transaction
permutation first_claim second_begin second_savepoint lock_timeout second_claim(*) second_rollback_to first_commit second_claim_again second_rollback

# cancelled, in the lock wait and in the bounded one
permutation first_claim second_begin second_claim(*) cancel(second_claim) cancelled second_rollback first_commit second_claim_again
permutation first_claim second_begin second_1_hour(*) cancel(second_1_hour) cancelled second_rollback first_commit second_claim_again
permutation first_claim second_begin statement_timeout second_1_hour(*) second_rollback first_commit second_claim_again
