# Claims and packing do not wait for each other when one of them is prepared.
# A server with max_prepared_transactions = 0 answers as in pack_claim_prepared_1.out.

setup
{
	CALL test.truncate_inbox();
	SELECT idem_claim('done', 'c'), idem_begin('begun', 'c');
}

session packer
step p_begin		{ BEGIN; SAVEPOINT s; }
step pack			{ SELECT idem_pack(); }
step p_claim		{ SELECT idem_claim('new', 'c'), idem_claim('done', 'c') AS done; }
step p_prepare		{ PREPARE TRANSACTION 'idem_pack'; }
step p_commit_2pc	{ COMMIT PREPARED 'idem_pack'; }
step p_rollback_2pc	{ ROLLBACK PREPARED 'idem_pack'; }

session one
step begin			{ BEGIN; SAVEPOINT s; }
step claim			{ SELECT idem_claim('new', 'c'); }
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

# Packing is prepared.
permutation p_begin pack p_prepare known claim p_commit_2pc known copy records
permutation p_begin pack p_prepare known claim p_rollback_2pc known copy records

# The transaction that packs also claims.
permutation p_begin pack p_claim p_prepare no_wait p_rollback_2pc known copy p_claim records

# The claim is prepared.
permutation begin claim prepare pack no_wait commit_2pc pack copy records
permutation begin claim prepare pack no_wait rollback_2pc pack copy records
