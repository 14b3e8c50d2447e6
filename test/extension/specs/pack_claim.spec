# Claims beside packing.  Neither waits for the other, whether the transaction
# that packs is open, prepared, rolled back or the claim's own.

setup
{
	CALL test.empty_inbox();
	SELECT idem_claim('done', 'c'), idem_begin('begun', 'c');
}

session packer
step p_begin		{ BEGIN; SAVEPOINT s; }
step pack			{ SELECT idem_pack(); }
step p_claim		{ SELECT idem_claim('new', 'c'), idem_claim('done', 'c') AS done; }
step p_undo			{ ROLLBACK TO s; }
step p_commit		{ COMMIT; }
step p_prepare		{ PREPARE TRANSACTION 'idem_pack'; }
step p_commit_2pc	{ COMMIT PREPARED 'idem_pack'; }
step p_rollback_2pc	{ ROLLBACK PREPARED 'idem_pack'; }

session one
step begin			{ BEGIN; SAVEPOINT s; }
step repeatable		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idem_inbox; }
step claim			{ SELECT idem_claim('new', 'c'); }
step complete		{ SELECT idem_complete('begun', 'c', '"sent"'); }
step undo			{ ROLLBACK TO s; }
step commit			{ COMMIT; }
step prepare		{ PREPARE TRANSACTION 'idem_claim'; }
step commit_2pc		{ COMMIT PREPARED 'idem_claim'; }
step rollback_2pc	{ ROLLBACK PREPARED 'idem_claim'; }

session two
step copy			{ SELECT idem_claim('new', 'c'); }
step no_wait		{ SELECT idem_claim('new', 'c', max_wait => '0'); }
step known
{
	SELECT message_id, outcome, idem_seen(message_id, 'c'), idem_result(message_id, 'c')
	FROM idem_claim_many(ARRAY['begun', 'done'], 'c');
}
step records		{ SELECT message_id, state FROM idem_inbox ORDER BY 1; }

# Packing is open or prepared.
permutation p_begin pack known claim complete known records p_commit known copy records
permutation p_begin pack claim p_undo p_commit known copy records
permutation p_begin pack p_prepare known claim p_commit_2pc known copy records
permutation p_begin pack p_prepare known claim p_rollback_2pc known copy records

# The transaction that packs also claims.
permutation p_begin p_claim pack p_claim copy p_commit records
permutation p_begin pack p_claim p_undo copy p_claim p_commit records
permutation p_begin pack p_claim p_prepare no_wait p_rollback_2pc known copy p_claim records

# The claim is open or prepared.
permutation begin claim pack no_wait copy commit pack copy records
permutation begin claim pack copy undo claim commit records
permutation begin claim prepare pack no_wait commit_2pc pack copy records
permutation begin claim prepare pack no_wait rollback_2pc pack copy records
permutation begin complete pack known commit pack known
permutation begin complete pack undo commit pack known

# A claim answers with what is true now, whatever its snapshot.
permutation repeatable copy pack claim complete commit records
