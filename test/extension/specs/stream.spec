# Two transactions on one stream, as after a rebalance.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('c');
}

session one
setup				{ BEGIN; }
step one_5			{ SELECT idem_claim_position('s', 5, 'c', after => -1); }
step one_lock		{ SELECT stream FROM idem_stream FOR UPDATE; }
step one_commit		{ COMMIT; }
step one_rollback	{ ROLLBACK; }

session two
step two_4			{ SELECT idem_claim_position('s', 4, 'c', after => -1); }
step two_5			{ SELECT idem_claim_position('s', 5, 'c', after => -1); }
step two_6			{ SELECT idem_claim_position('s', 6, 'c', after => 5); }
step two_batch		{ SELECT * FROM idem_claim_positions('s', ARRAY[5, 6], 'c', after => -1); }
step two_try		{ SELECT idem_claim_position('s', 5, 'c', max_wait => '0', after => -1); }
step two_strict		{ SELECT idem_claim_position_strict('s', 5, 'c', max_wait => '10 ms', after => -1); }
step two_other		{ SELECT idem_claim_position('other', 5, 'c', after => -1); }
step two_position	{ SELECT idem_position('s', 'c'); }
step two_rewind		{ SELECT idem_rewind('s', 5, 'c'); }
step two_unregister	{ CALL idem_unregister('c'); }
step two_count		{ SELECT count(*) FROM idem_stream; }
step two_repeatable	{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step two_serial		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step two_commit		{ COMMIT; }

# the stream's first position
permutation one_5 two_try two_5 one_commit
permutation one_5 two_5 one_rollback
permutation one_5 two_6 one_commit

# a later position; duplicates, reads and other streams do not wait
permutation two_4 one_5 two_4 two_position two_other two_try two_strict two_5 one_commit
permutation two_4 one_5 two_5 one_rollback
permutation two_4 one_5 two_6 one_commit
permutation two_4 one_5 two_6 one_rollback
permutation two_4 one_5 two_batch one_commit

# the row changes between the read and the write
permutation two_4 one_lock two_try two_5 one_5 one_commit

permutation two_4 one_5 two_rewind one_commit two_position
permutation one_5 two_unregister one_commit two_count
permutation two_4 two_repeatable two_count one_5 one_commit two_5 two_6 two_commit
permutation two_4 two_serial two_count one_5 one_commit two_5 two_commit
