# At SERIALIZABLE, different messages do not conflict, though their keys share
# an index page.  A real dependency between two transactions is still detected.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('c');
	SELECT idem_begin('begun-a', 'c'), idem_begin('begun-b', 'c');
}

session a
setup			{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step a_claim	{ SELECT idem_claim('a', 'c'), idem_finish('1'); }
step a_more		{ SELECT idem_claim('a2', 'c'), idem_complete('a2', 'c', '1'); }
step a_complete	{ SELECT idem_complete('begun-a', 'c'); }
step a_absent	{ SELECT idem_seen('b', 'c'); }
step a_present	{ SELECT idem_seen('begun-b', 'c'); }
step a_commit	{ COMMIT; }

session b
setup			{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step b_claim	{ SELECT idem_claim('b', 'c'), idem_finish('2'); }
step b_complete	{ SELECT idem_complete('begun-b', 'c'); }
step b_absent	{ SELECT idem_seen('a', 'c'); }
step b_present	{ SELECT idem_seen('begun-a', 'c'); }
step b_commit	{ COMMIT; }

permutation a_claim b_claim a_more a_commit b_commit
permutation a_complete b_complete a_more a_commit b_commit

# Write skew: each reads the message that the other writes.
permutation a_absent b_absent a_claim b_claim a_commit b_commit
permutation a_present b_present a_complete b_complete a_commit b_commit
