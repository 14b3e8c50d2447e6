# max_wait bounds the wait for another open transaction and ends in busy, with
# the transaction alive; a holder that ends in time is answered as ever.

setup
{
	CALL test.empty_inbox();
	CREATE TABLE effect (message_id text);
}
setup
{
	SELECT idem_register('inventory.reserve');
}

teardown
{
	DROP TABLE effect;
}

session first
setup					{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_begin		{ SELECT idem_begin('m-1', 'inventory.reserve'); }
step first_retry		{ SELECT idem_claim_retry('m-1', 'inventory.reserve'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }
# A bounded wait polls, which the tester does not see; hence these steps, which
# end the holder once the second one waits, and the markers.
step first_commit_waited_for
{
	DO $$
	BEGIN
		LOOP
			PERFORM pg_stat_clear_snapshot();
			EXIT WHEN EXISTS (SELECT FROM pg_stat_activity
							  WHERE application_name LIKE 'isolation/%/second'
								AND state = 'active'
								AND wait_event_type = 'Extension');
			PERFORM pg_sleep(0.01);
		END LOOP;
	END
	$$;
	COMMIT;
}
step first_rollback_waited_for
{
	DO $$
	BEGIN
		LOOP
			PERFORM pg_stat_clear_snapshot();
			EXIT WHEN EXISTS (SELECT FROM pg_stat_activity
							  WHERE application_name LIKE 'isolation/%/second'
								AND state = 'active'
								AND wait_event_type = 'Extension');
			PERFORM pg_sleep(0.01);
		END LOOP;
	END
	$$;
	ROLLBACK;
}

session second
setup					{ BEGIN; }
step second_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step second_begin_no_wait	{ SELECT idem_begin('m-1', 'inventory.reserve', max_wait => '0'); }
step second_300_ms
{
	SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '300 ms'),
		   clock_timestamp() - statement_timestamp() >= '300 ms' AS waited;
}
step second_begin_300_ms
{
	SELECT idem_begin('m-1', 'inventory.reserve', max_wait => '300 ms'),
		   clock_timestamp() - statement_timestamp() >= '300 ms' AS waited;
}
step second_retry_300_ms
{
	SELECT idem_claim_retry('m-1', 'inventory.reserve', max_wait => '300 ms'),
		   clock_timestamp() - statement_timestamp() >= '300 ms' AS waited;
}
step second_1_hour		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '1 hour'); }
step second_works		{ INSERT INTO effect VALUES ('other work'); }
step second_commit		{ COMMIT; }

session observer
step store				{ SELECT idem_fail('m-1', 'inventory.reserve', 'down', 'body'); }
step effects			{ SELECT * FROM effect; }

# at once, and after the time, without failing the transaction
permutation first_claim second_no_wait second_300_ms second_works second_commit first_commit effects
permutation first_begin second_begin_no_wait second_begin_300_ms second_works second_commit first_commit effects

# the same behind a retry, which holds a row lock
permutation store first_retry second_retry_300_ms second_commit first_commit

# asked again when the holder has gone
permutation first_claim second_no_wait first_commit second_no_wait second_commit
permutation first_claim second_no_wait first_rollback second_no_wait second_commit

# the holder ends within the time
permutation first_claim second_1_hour(*) first_commit_waited_for second_commit
permutation first_claim second_1_hour(*) first_rollback_waited_for second_commit

# nobody holds the message
permutation second_no_wait second_commit first_commit
