# A claim without "after" waits for the stream's writer before it decides that there is a gap.

setup		{ CALL test.empty_inbox(); SELECT idem_register('c'); }

session one
step earlier	{ SELECT idem_import_position('s', 4, 'c'); }
step claim_5	{ BEGIN; SELECT idem_claim_position('s', 5, 'c', after => -1), idem_complete(); }
step commit		{ COMMIT; }
step rollback	{ ROLLBACK; }

session two
step claim_6	{ SELECT idem_claim_position('s', 6, 'c'), idem_complete(); }
step claim_7	{ SELECT idem_claim_position('s', 7, 'c'), idem_complete(); }

permutation earlier claim_5 claim_6 commit
permutation earlier claim_5 claim_6 rollback
permutation claim_5 claim_7 commit
