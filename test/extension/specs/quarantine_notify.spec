# Who listens on the channel idem_inbox learns of a mismatch when its
# transaction commits, and not if it does not.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_claim('m-1', 'orders', '\x01');
	SELECT idem_claim('say "ä\"', 'orders', '\x01');
	SELECT idem_claim('m-1', 'say "ä\"', '\x01');
}

session consumer
step begin				{ BEGIN; }
step savepoint			{ SAVEPOINT s; }
step mismatch			{ SELECT idem_claim('m-1', 'orders', '\x02'); }
step mismatch_2			{ SELECT idem_claim('m-1', 'orders', '\x03'); }
step mismatch_begin		{ SELECT idem_begin('m-1', 'orders', '\x02'); }
step duplicate			{ SELECT idem_claim('m-1', 'orders', '\x01'); }
step odd_message		{ SELECT idem_claim('say "ä\"', 'orders', '\x02'); }
step odd_consumer		{ SELECT idem_claim('m-1', 'say "ä\"', '\x02'); }
step fail				{ SELECT idem_fail('m-2', 'orders', 'down', 'body'); }
step park				{ SELECT idem_fail('m-2', 'orders', 'bug', 'body', retry => false); }
step fail_no_body		{ SELECT idem_fail('m-2', 'orders', 'down', NULL); }
step receive			{ SELECT idem_receive('m-2', 'orders', 'body'); }
step rollback_to		{ ROLLBACK TO SAVEPOINT s; }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session listener
step listen				{ LISTEN idem_inbox; }
step check				{ SELECT 'listener' AS checked; }
step unlisten			{ UNLISTEN idem_inbox; }

# at commit, each of them, once a transaction
permutation listen begin mismatch check commit check unlisten
permutation listen mismatch check mismatch check mismatch_begin check unlisten
permutation listen begin mismatch mismatch_2 check commit check unlisten

# not if it rolls back, as a whole or to a savepoint
permutation listen begin mismatch rollback check unlisten
permutation listen begin savepoint mismatch rollback_to commit check unlisten
permutation listen begin savepoint odd_message rollback_to mismatch commit check unlisten

# likewise of a letter when it first fails, and when it is parked
permutation listen fail check fail check park check unlisten

# not for anything else
permutation listen duplicate check unlisten
permutation fail_no_body listen receive check unlisten

# as JSON, whatever the names
permutation listen odd_message check odd_consumer check unlisten
