# Two transactions claim two messages crosswise: PostgreSQL's detector reports
# the deadlock, one of them survives.  deadlock_timeout decides which.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_register('inventory.reserve');
}

session first
setup					{ BEGIN; SET LOCAL deadlock_timeout = '100s'; }
step first_claim_1		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_claim_2		{ SELECT idem_claim('m-2', 'inventory.reserve'); }
step first_commit		{ COMMIT; }

session second
setup					{ BEGIN; SET LOCAL deadlock_timeout = '10ms'; }
step second_claim_2		{ SELECT idem_claim('m-2', 'inventory.reserve'); }
step second_claim_1		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step second_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step second_commit		{ COMMIT; }

session observer
step records			{ SELECT message_id, consumer, state FROM idem_inbox ORDER BY 1; }

# The second one closes the circle and, with its short deadlock_timeout, finds
# it.  The markers keep the order of the reports.
permutation first_claim_1 second_claim_2 first_claim_2(second_claim_1) second_claim_1(*) first_commit second_commit records

# A bounded wait ends by itself.
permutation first_claim_1 second_claim_2 first_claim_2 second_no_wait second_commit first_commit records
