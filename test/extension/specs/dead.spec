# A message is given up while another copy of it is being processed, or given up
# as well: whoever commits first decides.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('billing');
}

session one
setup					{ BEGIN; }
step one_claim			{ SELECT idem_claim('m-1', 'billing'); }
step one_dead			{ SELECT idem_dead('m-1', 'billing', 'first'); }
step one_commit			{ COMMIT; }
step one_rollback		{ ROLLBACK; }

session two
setup					{ BEGIN; }
step two_claim			{ SELECT idem_claim('m-1', 'billing'); }
step two_dead			{ SELECT idem_dead('m-1', 'billing', 'second'); }
step two_commit			{ COMMIT; }

session person
step attention			{ SELECT reason, error, deliveries FROM idem_attention; }

permutation one_claim two_dead one_commit two_commit attention
permutation one_claim two_dead one_rollback two_commit attention
permutation one_dead two_claim one_commit two_commit attention
permutation one_dead two_claim one_rollback two_commit attention
permutation one_dead two_dead one_commit two_commit attention
permutation one_dead two_dead one_rollback two_commit attention
