# Packed records are forgotten beside claims, packing, merging and expiry.  There
# are four segments, so a maintenance step merges them.

setup				{ CALL test.truncate_inbox(); SELECT idem_claim('m', 'c'); }
setup				{ SELECT idem_pack(), idem_begin('a', 'c'), idem_complete('a', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('x', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('y', 'c'); }
setup				{ CALL test.pack(); }

session one
step begin			{ BEGIN; SAVEPOINT s; }
step forget			{ SELECT idem_forget('m', 'c'); }
step forget_attempt	{ SELECT idem_forget('a', 'c'); }
step reclaim		{ SELECT idem_claim('m', 'c'); }
step retry			{ SELECT * FROM idem_begin('a', 'c'); }
step undo			{ ROLLBACK TO s; }
step commit			{ COMMIT; }

session two
step claim			{ SELECT idem_claim('m', 'c'); }
step forget_too		{ SELECT idem_forget('m', 'c'); }
step attempt		{ SELECT * FROM idem_begin('a', 'c'); }
step no_wait		{ SELECT * FROM idem_begin('a', 'c', max_wait => '0'); }
step records		{ SELECT message_id, state, attempt FROM idem_inbox WHERE message_id < 'x' ORDER BY 1; }

session maintenance
step m_begin		{ BEGIN; }
step pack			{ SELECT idem_pack(); }
step age			{ SELECT idem_age('1 year'); }
step maintain		{ SELECT idem_maintain() IS NOT NULL AS ran; }
step segments		{ SELECT count(*), count(group_id) AS merged, sum(records) AS records FROM idem_segments; }
step m_commit		{ COMMIT; }
step m_rollback		{ ROLLBACK; }

# The message is a duplicate until forgetting commits.
permutation begin forget claim commit records claim claim
permutation begin forget claim undo commit claim records
permutation begin forget forget_too commit claim
permutation begin forget forget_too undo commit claim
permutation begin forget reclaim claim pack commit pack claim segments

# The packed record does not come back.
permutation forget reclaim forget records claim
permutation forget reclaim pack forget pack records segments claim
permutation begin forget pack commit pack segments claim

# Packing removes the row together with the record that it hides.  A claim has
# to wait for that, because the unique index still has the row.
permutation forget m_begin pack claim m_commit claim segments
permutation forget m_begin pack claim m_rollback claim pack segments

# Forgetting waits for the packing of its own row only.
permutation m_begin pack forget m_commit claim
permutation forget reclaim m_begin pack forget m_commit records claim
permutation forget reclaim m_begin pack forget m_rollback records claim

# Attempt numbers go on.
permutation begin forget_attempt attempt commit pack records segments attempt
permutation forget_attempt m_begin pack attempt m_commit records
permutation forget_attempt pack begin retry no_wait attempt commit records

# Merging
permutation m_begin maintain segments claim forget m_commit claim pack claim segments
permutation begin forget maintain claim commit pack segments claim attempt

# Expiry
permutation age m_begin maintain segments claim m_commit claim
permutation age m_begin maintain claim m_rollback claim
permutation age m_begin maintain forget claim m_commit claim records
permutation age begin forget maintain claim commit records
permutation age begin forget reclaim maintain claim commit records
