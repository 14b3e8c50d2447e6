# A claim rolled back with its savepoint frees the message for another
# session while the transaction goes on; a released one does not.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_register('inventory.reserve');
}

session first
setup					{ BEGIN; SAVEPOINT s; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_rollback_to	{ ROLLBACK TO SAVEPOINT s; }
step first_release		{ RELEASE SAVEPOINT s; }
step first_claim_again	{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_commit		{ COMMIT; }

session second
setup					{ BEGIN; SAVEPOINT s; }
step second_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step second_commit		{ COMMIT; }
step second_rollback_to	{ ROLLBACK TO SAVEPOINT s; }

session observer
step records			{ SELECT message_id, consumer, state FROM idem_inbox; }

# the second one wins what the first one's savepoint gave up, and the first
# one waits when it comes again
permutation first_claim second_claim first_rollback_to first_claim_again second_commit first_commit records
permutation first_claim second_claim first_rollback_to first_claim_again second_rollback_to first_commit second_commit records

# a released savepoint's claim lives and dies with the transaction
permutation first_claim first_release second_claim first_commit second_commit records

# the savepoint of the waiting side
permutation first_claim second_claim first_commit second_rollback_to second_commit records
