# Sessions that live through a turn: with a snapshot from before it, with a
# claim in a savepoint, or not willing to wait.

setup
{
	CREATE EXTENSION idem_inbox;
}
setup
{
	SELECT idem_claim('m-old', 'inventory.reserve');
	SELECT idem_begin('m-begun', 'inventory.reserve');
	SELECT idem_maintain();
}

teardown
{
	DROP EXTENSION idem_inbox;
}

session one
step rr_begin			{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am; }
step sr_begin			{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM pg_am; }
step begin				{ BEGIN; }
step savepoint			{ SAVEPOINT s; }
step release			{ RELEASE SAVEPOINT s; }
step rollback_to		{ ROLLBACK TO SAVEPOINT s; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claim_old			{ SELECT idem_claim('m-old', 'inventory.reserve'); }
step claim_begun		{ SELECT idem_claim('m-begun', 'inventory.reserve'); }
step complete			{ SELECT idem_complete('m-begun', 'inventory.reserve'); }
step forget				{ SELECT idem_forget('m-1', 'inventory.reserve'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session other
step other_begin		{ BEGIN; }
step other_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step other_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step other_rollback		{ ROLLBACK; }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step records			{ SELECT message_id, state FROM idem_inbox ORDER BY message_id; }

# A snapshot from before the turn: the ring does not wait for it, and what a
# claim answers is true now.
permutation rr_begin turn other_claim claim commit
permutation rr_begin turn turn other_claim claim commit
permutation rr_begin turn turn claim claim_old claim_begun complete try_turn commit records
permutation rr_begin claim turn try_turn claim other_claim commit turn turn records
permutation sr_begin turn claim commit records
permutation sr_begin turn other_claim claim rollback records

# A savepoint holds a claim from before a step.
permutation begin savepoint claim turn try_turn release claim commit turn other_claim
permutation begin savepoint claim turn rollback_to other_claim claim commit
permutation begin savepoint claim turn rollback_to claim other_claim commit records
permutation begin savepoint claim turn other_claim rollback_to commit

# ... and one from while next is open, whose placeholder goes with it
permutation turn begin savepoint claim rollback_to other_claim claim commit records
permutation turn begin savepoint claim forget claim rollback_to claim commit other_claim records
permutation turn begin claim savepoint forget claim rollback_to claim commit other_claim records

# Not willing to wait, at every step.
permutation begin claim other_no_wait turn other_no_wait commit other_no_wait turn other_no_wait
permutation turn begin claim other_no_wait try_turn other_no_wait commit other_no_wait turn other_no_wait
permutation turn turn begin claim other_no_wait try_turn other_no_wait rollback other_no_wait
permutation turn other_begin other_claim begin claim other_rollback other_no_wait commit other_no_wait
