# A record that was committed after the transaction's snapshot: READ COMMITTED
# and REPEATABLE READ answer duplicate, SERIALIZABLE raises 40001, since
# acting on the answer would read the future.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_claim('m-0', 'inventory.reserve', '\x01');
}

session first
setup					{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve', '\x01'); }
step first_begin		{ SELECT idem_begin('m-1', 'inventory.reserve', '\x01'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
step read_committed		{ BEGIN ISOLATION LEVEL READ COMMITTED; }
step repeatable_read	{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step serializable		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step snapshot			{ SELECT count(*) AS records FROM idem_inbox; }
step second_claim		{ SELECT idem_claim('m-1', 'inventory.reserve', '\x01'); }
step second_mismatch	{ SELECT idem_claim('m-1', 'inventory.reserve', '\x02'); }
step second_knows		{ SELECT idem_claim('m-0', 'inventory.reserve', '\x01'); }
step second_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', '\x01', max_wait => '0'); }
step second_commit		{ COMMIT; }

# committed after the snapshot
permutation read_committed snapshot first_claim first_commit second_claim snapshot second_commit
permutation repeatable_read snapshot first_claim first_commit second_claim snapshot second_commit
permutation serializable snapshot first_claim first_commit second_claim second_commit
permutation serializable snapshot first_claim first_commit second_mismatch second_commit
permutation serializable snapshot first_begin first_commit second_claim second_commit

# committed while the second one waits
permutation read_committed snapshot first_claim second_claim first_commit second_commit
permutation repeatable_read snapshot first_claim second_claim first_commit second_commit
permutation serializable snapshot first_claim second_claim first_commit second_commit

# rolled back while the second one waits
permutation repeatable_read snapshot first_claim second_claim first_rollback second_commit
permutation serializable snapshot first_claim second_claim first_rollback second_commit

# what a snapshot can see, and a message that nobody holds any more
permutation serializable snapshot second_knows second_claim second_commit first_commit
permutation serializable snapshot first_claim first_rollback second_claim second_commit

# the claim takes the transaction's snapshot itself
permutation serializable first_claim first_commit second_claim second_commit
permutation repeatable_read first_claim second_no_wait first_commit second_claim second_commit
