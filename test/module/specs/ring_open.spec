# A claim is stopped between its look and its insertion while the next
# generation is opened.  Without a transaction id it does not hold up the ring
# and looks again; with one, no second step is taken before it ends, and both
# views arbitrate in the current generation.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('inventory.reserve');
}
# stores the horizon, so that the step need not wait for what comes later
setup					{ SELECT idem_maintain(); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

session stopped
step stop_looked		{ SELECT idem_test_stop_at('looked', 1); BEGIN; }
step stop_view			{ SELECT idem_test_stop_at('view', 1); BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claim_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session other
step other_begin		{ BEGIN; }
step other_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step other_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step other_forget		{ SELECT idem_forget('m-1', 'inventory.reserve'); }
step other_commit		{ COMMIT; }
step other_rollback		{ ROLLBACK; }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step rows				{ SELECT * FROM idem_test_rows; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

# It has looked: opened, and sealed as well, do not wait for it.
permutation hold stop_looked claim turn release commit rows
permutation hold stop_looked claim turn other_claim release commit rows
permutation hold stop_looked claim turn other_begin other_claim release other_commit commit rows
permutation hold stop_looked claim turn other_begin other_claim release other_rollback commit rows
permutation hold stop_looked claim turn other_begin other_claim other_rollback release commit rows
permutation hold stop_looked claim turn turn release commit rows
permutation hold stop_looked claim turn turn other_claim release commit rows
permutation hold stop_looked claim turn turn other_claim other_forget release commit rows

# It has its view: opened, and sealed only after it has ended.
permutation hold stop_view claim turn try_turn release try_turn commit rows turn other_claim
permutation hold stop_view claim turn release other_claim commit rows
permutation hold stop_view claim turn release other_claim rollback rows
permutation hold stop_view claim turn release other_no_wait commit other_no_wait
permutation hold stop_view claim turn other_claim release commit rows
permutation hold stop_view claim turn other_begin other_claim release other_commit commit rows
permutation hold stop_view claim turn other_begin other_claim release other_rollback commit rows
permutation hold stop_view claim turn other_begin other_claim other_rollback release commit rows
permutation hold stop_view claim_no_wait turn other_begin other_claim release other_commit claim_no_wait commit rows

# The placeholder of a forgotten record: the older view meets it, finds no
# record and reads the view anew.
permutation hold stop_view claim turn other_claim other_forget release commit rows turn other_claim
