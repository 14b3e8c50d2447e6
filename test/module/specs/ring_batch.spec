# A batch is stopped in the middle, where it deals with all its new messages at
# once, while the ring turns and others claim the second of them.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('inventory.reserve');
	SELECT idem_maintain();
}

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

session stopped
step stop_looked		{ SELECT idem_test_stop_at('looked', 1); BEGIN; }
step stop_view			{ SELECT idem_test_stop_at('view', 1); BEGIN; }
step batch				{ SELECT * FROM idem_claim_many(ARRAY['m-3', 'm-2', 'm-1'], 'inventory.reserve'); }
step batch_no_wait		{ SELECT * FROM idem_claim_many(ARRAY['m-3', 'm-2', 'm-1'], 'inventory.reserve', max_wait => '0'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session other
step other_begin		{ BEGIN; }
step other_claim		{ SELECT idem_claim('m-2', 'inventory.reserve'); }
step other_forget		{ SELECT idem_forget('m-2', 'inventory.reserve'); }
step other_commit		{ COMMIT; }
step other_rollback		{ ROLLBACK; }

session third
step third_claim		{ SELECT idem_claim('m-3', 'inventory.reserve'); }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step rows				{ SELECT * FROM idem_test_rows; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

# It has looked: opened, and sealed as well, do not wait for it.
permutation hold stop_looked batch turn release commit rows
permutation hold stop_looked batch turn other_claim release commit rows
permutation hold stop_looked batch turn turn other_claim release commit rows
permutation hold stop_looked batch turn turn other_begin other_claim release other_rollback commit rows
permutation hold stop_looked batch other_claim release commit rows

# It has its view: opened, and sealed only after it has ended.
permutation hold stop_view batch turn try_turn release try_turn commit rows turn other_claim
permutation hold stop_view batch turn other_claim release commit rows
permutation hold stop_view batch turn release other_claim rollback rows

# It loses the second message in the middle of its run.
permutation hold stop_view batch other_claim release commit rows
permutation hold stop_view batch other_claim other_forget release commit rows
permutation hold stop_view batch other_begin other_claim release other_commit commit rows
permutation hold stop_view batch other_begin other_claim release other_rollback commit rows
permutation hold stop_view batch_no_wait other_begin other_claim release commit other_rollback rows

# While it waits for that, it holds nothing of what comes after.
permutation hold stop_view batch other_begin other_claim release third_claim other_commit commit rows
