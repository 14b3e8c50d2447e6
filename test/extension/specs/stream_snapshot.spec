# At REPEATABLE READ, a position is not claimed on a snapshot that misses the
# work of the one before it.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('c');
	CREATE TABLE orders (state text);
}

teardown
{
	DROP TABLE orders;
}

session one
step earlier		{ SELECT idem_claim_position('s', 0, 'c'); }
step create_order	{ BEGIN; SELECT idem_claim_position('s', 1, 'c', after => -1); INSERT INTO orders VALUES ('created'); }
step one_commit		{ COMMIT; }
step one_rollback	{ ROLLBACK; }

session two
step two_begin		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step claim_payment	{ SELECT idem_claim_position('s', 2, 'c', after => -1); }
step pay			{ UPDATE orders SET state = 'paid' RETURNING state; }
step two_end		{ COMMIT; }

permutation create_order two_begin claim_payment one_commit two_end
permutation earlier create_order two_begin claim_payment one_commit two_end two_begin claim_payment pay two_end
permutation earlier create_order two_begin claim_payment one_rollback two_end
