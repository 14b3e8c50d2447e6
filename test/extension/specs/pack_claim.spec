# Claims beside packing.  Neither waits for the other, whether the transaction
# that packs is open, rolled back or the claim's own.

setup
{
	CALL test.truncate_inbox();
	SELECT idem_claim('done', 'c'), idem_begin('begun', 'c');
}

session packer
step p_begin		{ BEGIN; SAVEPOINT s; }
step pack			{ SELECT idem_pack(); }
step p_claim		{ SELECT idem_claim('new', 'c'), idem_claim('done', 'c') AS done; }
step p_undo			{ ROLLBACK TO s; }
step p_commit		{ COMMIT; }

session one
step begin			{ BEGIN; SAVEPOINT s; }
step repeatable		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idem_inbox; }
step claim			{ SELECT idem_claim('new', 'c'); }
step complete		{ SELECT idem_complete('begun', 'c', '"sent"'); }
step undo			{ ROLLBACK TO s; }
step commit			{ COMMIT; }

session two
step copy			{ SELECT idem_claim('new', 'c'); }
step no_wait		{ SELECT idem_claim('new', 'c', max_wait => '0'); }
step known
{
	SELECT message_id, outcome, idem_seen(message_id, 'c'), idem_result(message_id, 'c')
	FROM idem_claim_many(ARRAY['begun', 'done'], 'c');
}
step records		{ SELECT message_id, state FROM idem_inbox ORDER BY 1; }

# Packing is open.
permutation p_begin pack known claim complete known records p_commit known copy records
permutation p_begin pack claim p_undo p_commit known copy records

# The transaction that packs also claims.
permutation p_begin p_claim pack p_claim copy p_commit records
permutation p_begin pack p_claim p_undo copy p_claim p_commit records

# The claim is open.
permutation begin claim pack no_wait copy commit pack copy records
permutation begin claim pack copy undo claim commit records
permutation begin complete pack known commit pack known
permutation begin complete pack undo commit pack known

# A claim answers with what is true now, whatever its snapshot.
permutation repeatable copy pack claim complete commit records
