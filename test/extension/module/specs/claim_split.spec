# Another session splits the leaf that a claim is about to read.  The claim must
# still find the row that hides a forgotten record, or it would be a duplicate.

setup			{ CALL test.truncate_inbox(); CREATE EXTENSION idem_test; SELECT idem_claim('z', 'c'); }
setup			{ CALL test.pack(); }
setup			{ VACUUM (INDEX_CLEANUP ON) idem_record; }
setup			{ SELECT idem_forget('z', 'c'), count(idem_claim(i, 'c')) FROM generate_series(1, 1000) i; }

teardown		{ DROP EXTENSION idem_test; }

session consumer
# The first lookup is an index scan, which caches the root for the second.
step first_leaf	{ SELECT idem_claim(1, 'c'), idem_claim(1, 'c'); }
step last_leaf	{ SELECT idem_claim(999, 'c'), idem_claim(999, 'c'); }
step stop		{ SELECT idem_test_stop_at('descent', 1); }
step claim		{ SELECT idem_claim('z', 'c'); }

session other
step hold		{ SELECT pg_advisory_lock(1); }
step split		{ SELECT count(idem_claim('y' || i, 'c')) FROM generate_series(1, 1000) i; }
step release	{ SELECT pg_advisory_unlock(1); }

# Between the root and the leaf
permutation first_leaf hold stop claim split release

# After the session has cached the leaf as the rightmost one
permutation last_leaf split claim
