# A prepared transaction holds its claim.  A server with
# max_prepared_transactions = 0 answers as in claim_prepared_1.out.
#
# The tester does not see who waits for a prepared transaction, which has no
# process; hence the markers.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_register('inventory.reserve');
}

session first
step first_begin		{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_two_phase	{ SELECT idem_begin('m-1', 'inventory.reserve'); }
step first_prepare		{ PREPARE TRANSACTION 'idem_inbox_claim'; }
step first_claim_again	{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step commit_prepared	{ COMMIT PREPARED 'idem_inbox_claim'; }
step rollback_prepared	{ ROLLBACK PREPARED 'idem_inbox_claim'; }

session second
step second_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step second_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }

session observer
step records			{ SELECT message_id, consumer, state FROM idem_inbox; }

permutation first_begin first_claim first_prepare second_no_wait second_claim(*) commit_prepared records
permutation first_begin first_claim first_prepare first_claim_again second_claim(*) rollback_prepared records
permutation first_begin first_two_phase first_prepare second_claim(*) commit_prepared records
