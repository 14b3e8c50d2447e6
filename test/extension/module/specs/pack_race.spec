# Another copy commits and is packed while a claim is under way, so the unique
# index no longer has the key.  The claim notices before it confirms its insert.

setup
{
	CALL test.truncate_inbox();
	CREATE EXTENSION idem_test;
	SELECT idem_register('c');
}

teardown			{ DROP EXTENSION idem_test; }

session stopped
step stop_table		{ SELECT idem_test_stop_at('table', 1); }
step stop_looked	{ SELECT idem_test_stop_at('looked', 1); }
step stop_insert	{ SELECT idem_test_stop_at('insert', 1); }
step warm			{ SELECT idem_claim('earlier', 'c'); }
step claim			{ SELECT idem_claim('m-2', 'c'); }
step begin			{ SELECT * FROM idem_begin('m-2', 'c'); }
step batch			{ SELECT * FROM idem_claim_many(ARRAY['m-3', 'm-2', 'm-1'], 'c'); }
step batch_no_wait	{ SELECT * FROM idem_claim_many(ARRAY['m-3', 'm-2', 'm-1'], 'c', max_wait => '0'); }
step records		{ SELECT message_id, state, attempt FROM idem_inbox ORDER BY 1; }

session other
step other_begin	{ BEGIN; }
step other_claim	{ SELECT idem_claim('m-2', 'c'); }
step other_attempt	{ SELECT * FROM idem_begin('m-2', 'c'), idem_abandon('m-2', 'c'); }
step other_forget	{ SELECT idem_forget('m-2', 'c'); }
step other_commit	{ COMMIT; }
step other_rollback	{ ROLLBACK; }

session packer
step p_begin		{ BEGIN; }
step pack			{ SELECT idem_pack(); }
step p_commit		{ COMMIT; }
step p_prepare		{ PREPARE TRANSACTION 'idem_pack'; }
step p_commit_2pc	{ COMMIT PREPARED 'idem_pack'; }
step rewrite		{ VACUUM FULL idem_ring; }

session control
setup				{ SELECT pg_advisory_lock(1); }
step third_claim	{ SELECT idem_claim('m-3', 'c'); }
step release		{ SELECT pg_advisory_unlock(1); }

# Before the first maintenance run, idem_ring has no row.
permutation stop_table claim other_claim pack release records
permutation stop_looked claim other_claim pack release records
permutation stop_insert claim other_claim pack release records

# Afterwards no invalidation is sent, and the session has the directory cached.
permutation pack warm stop_table claim other_claim pack release records
permutation pack warm stop_looked claim other_claim pack release records
permutation pack warm stop_insert claim other_claim pack release records
permutation pack warm stop_insert begin other_claim pack release records
permutation pack warm stop_insert claim other_claim rewrite pack release records
permutation pack warm stop_insert claim other_claim pack rewrite release records
permutation pack warm stop_insert claim other_claim p_begin pack p_prepare p_commit_2pc release records

# Packing is still open, packs only other messages, or is undone by forgetting.
permutation pack stop_insert claim other_claim p_begin pack release records p_commit
permutation pack warm stop_insert claim pack release records
permutation pack stop_insert claim other_claim pack other_forget release records

# The other copy has used up an attempt number.
permutation pack stop_insert begin other_attempt pack release records

# A batch loses its second message.
permutation stop_looked batch other_claim pack release records
permutation pack warm stop_insert batch other_claim pack release records
permutation stop_insert batch other_claim other_forget release records
permutation stop_insert batch other_begin other_claim pack release other_rollback records
permutation stop_insert batch_no_wait other_begin other_claim release records other_rollback

# While it waits for that one, it does not hold the third.
permutation stop_insert batch other_begin other_claim release third_claim pack other_commit records
