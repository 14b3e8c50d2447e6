# The first claim of an unknown consumer registers it at once, whatever becomes
# of the claim: nobody who claims another message waits.  idem_register()
# belongs to its transaction: who claims for the consumer waits for that.

setup
{
	CALL test.truncate_inbox();
}

session first
setup					{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_batch		{ SELECT * FROM idem_claim_many(ARRAY['m-1', 'm-4'], 'inventory.reserve'); }
step first_register		{ SELECT idem_register('inventory.reserve'); }
step first_retention	{ SELECT idem_register('inventory.reserve', retention => '90 days'); }
step first_delete		{ DELETE FROM idem_consumer; }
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
step second_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step second_message		{ SELECT idem_claim('m-2', 'inventory.reserve'); }
step second_no_wait		{ SELECT idem_claim('m-2', 'inventory.reserve', max_wait => '0'); }
step second_batch_no_wait
{
	SELECT * FROM idem_claim_many(ARRAY['m-3', 'm-2', 'm-3'], 'inventory.reserve', max_wait => '0');
}
step second_begin_no_wait	{ SELECT idem_begin('m-2', 'inventory.reserve', max_wait => '0'); }
step second_1_hour		{ SELECT idem_claim('m-2', 'inventory.reserve', max_wait => '1 hour'); }
step second_register	{ SELECT idem_register('inventory.reserve', lease => '1 hour'); }
step second_commit		{ COMMIT; }

session observer
step register			{ SELECT idem_register('inventory.reserve'); }
step add_trigger
{
	CREATE TRIGGER other BEFORE UPDATE ON idem_consumer FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
}
step drop_trigger		{ DROP TRIGGER other ON idem_consumer; }
step policy				{ SELECT retention, lease FROM idem_consumer; }
step registered
{
	SELECT c.name, count(*) AS records
	FROM idem_consumer c LEFT JOIN idem_inbox i ON i.consumer = c.name
	GROUP BY c.name ORDER BY c.name;
}

# the same message
permutation first_claim second_claim first_commit second_commit registered
permutation first_claim second_claim first_rollback second_commit registered

# another message
permutation first_claim second_message second_commit registered first_commit registered
permutation first_claim second_no_wait first_rollback second_commit registered
permutation first_claim second_batch_no_wait first_commit second_commit registered
permutation first_claim second_begin_no_wait first_rollback second_commit registered
permutation first_batch second_no_wait first_commit second_commit registered
permutation first_claim second_register second_commit first_commit registered

# nobody else
permutation first_claim first_rollback second_commit registered

# while idem_register() is not committed: waiting, not waiting, waiting in bounds
permutation first_register second_message first_commit second_commit registered
permutation first_register second_message first_rollback second_commit registered
permutation first_register second_no_wait first_commit second_no_wait second_commit registered
permutation first_register second_batch_no_wait first_commit second_batch_no_wait second_commit registered
permutation first_register second_begin_no_wait first_rollback second_begin_no_wait second_commit registered
permutation first_register second_1_hour(*) first_commit_waited_for second_commit registered
permutation first_register second_1_hour(*) first_rollback_waited_for second_commit registered
permutation second_register first_claim second_commit first_commit registered
permutation first_register second_register first_commit second_commit registered

# idem_register() waits for a change, with a user's trigger too, or for a deletion
permutation register add_trigger first_retention second_register first_commit second_commit policy drop_trigger
permutation register first_delete second_register first_commit second_commit policy
