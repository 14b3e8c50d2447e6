# A claim is stopped while records are moved out of the sealed generation, and
# while that is emptied.  What it found there, or did not find, stays true until
# it looks again.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_claim('m-done', 'inventory.reserve'),
		   idem_begin('m-begun', 'inventory.reserve');
	SELECT idem_maintain();
}
setup					{ CALL test.turn(); }
setup					{ CALL test.turn(); }
# stores the horizon, so that the step need not wait for what comes later
setup					{ SELECT idem_maintain(); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

# Holds back the step after which a horizon is stored, so that a claim which
# begins then is younger than the horizon and need not be waited for.
session elder
step elder_begin		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am; }
step elder_end			{ COMMIT; }

session stopped
step stop_looked		{ SELECT idem_test_stop_at('looked', 1); BEGIN; }
step stop_view			{ SELECT idem_test_stop_at('view', 1); BEGIN; }
step stop_row			{ SELECT idem_test_stop_at('row', 1); BEGIN; }
# a serializable transaction scans under a snapshot
step stop_at_row		{ SELECT idem_test_stop_at_row('idem_generation_1', 1); }
step serializable		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step claim				{ SELECT idem_claim('m-new', 'inventory.reserve'); }
step claim_done			{ SELECT idem_claim('m-done', 'inventory.reserve'); }
step claim_begun		{ SELECT idem_claim('m-begun', 'inventory.reserve'); }
step commit				{ COMMIT; }

session other
step other_begin		{ BEGIN; }
step other_claim		{ SELECT idem_claim('m-new', 'inventory.reserve'); }
step other_claim_done	{ SELECT idem_claim('m-done', 'inventory.reserve'); }
step other_claim_begun	{ SELECT idem_claim('m-begun', 'inventory.reserve'); }
step other_complete		{ SELECT idem_complete('m-begun', 'inventory.reserve'); }
step other_forget		{ SELECT idem_forget('m-begun', 'inventory.reserve'); }
step other_forget_done	{ SELECT idem_forget('m-done', 'inventory.reserve'); }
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

# It has looked: moved, and after its end emptied.
permutation hold stop_looked claim turn try_turn release turn commit rows
permutation hold stop_looked claim turn other_claim release commit turn rows

# ... and emptied without it, if it is younger than the move
permutation turn elder_begin try_turn hold stop_looked claim elder_end turn release commit rows
permutation turn elder_begin try_turn hold stop_looked claim elder_end turn other_claim release commit rows
permutation turn elder_begin try_turn hold stop_looked claim elder_end turn turn other_claim release commit rows
permutation turn elder_begin try_turn hold stop_looked claim elder_end turn turn turn other_claim release commit rows

# It has its view: emptied, but the next one is opened only after its end.
permutation turn elder_begin try_turn hold stop_view claim elder_end turn try_turn release try_turn commit turn rows
permutation turn elder_begin try_turn hold stop_view claim elder_end turn other_claim release commit rows
permutation turn elder_begin try_turn hold stop_view claim elder_end turn other_begin other_claim release other_rollback commit rows

# It is about to read the expired record: emptying comes later.
permutation hold stop_at_row serializable claim_done turn try_turn release commit turn other_claim_done rows

# The record that it is about to read is moved, then completed or forgotten.
permutation hold stop_at_row serializable claim_begun turn release commit rows
permutation hold stop_at_row serializable claim_begun turn other_complete release commit rows
permutation hold stop_at_row serializable claim_begun turn other_forget release commit rows
permutation hold stop_at_row serializable claim_begun turn other_forget other_claim_begun release commit rows

# It is completed before it could be moved.  The completion is a new version
# with an index entry of its own: the index was read before it, the row after.
permutation hold stop_at_row serializable claim_begun other_complete release commit rows
permutation hold stop_at_row serializable claim_begun other_begin other_complete release commit other_commit rows
permutation hold stop_at_row serializable claim_begun other_begin other_complete other_rollback release commit rows

# It is forgotten, and claimed again in the current generation.
permutation hold stop_at_row serializable claim_begun other_forget release commit rows
permutation hold stop_at_row serializable claim_begun other_forget other_claim_begun release commit rows
permutation hold stop_at_row serializable claim_done other_forget_done other_claim_done release commit rows

# All that without a snapshot: what it reads is as of now.
permutation hold stop_row claim_done turn try_turn release commit turn other_claim_done rows
permutation hold stop_row claim_begun turn release commit rows
permutation hold stop_row claim_begun turn other_complete release commit rows
permutation hold stop_row claim_begun turn other_forget release commit rows
permutation hold stop_row claim_begun turn other_forget other_claim_begun release commit rows
permutation hold stop_row claim_begun other_complete release commit rows
permutation hold stop_row claim_begun other_begin other_complete release commit other_commit rows
permutation hold stop_row claim_begun other_begin other_complete other_rollback release commit rows
permutation hold stop_row claim_begun other_forget release commit rows
permutation hold stop_row claim_begun other_forget other_claim_begun release commit rows
permutation hold stop_row claim_done other_forget_done other_claim_done release commit rows
