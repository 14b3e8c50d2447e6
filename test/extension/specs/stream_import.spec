# An import waits for an open claim on its stream, and does not undo it.

setup		{ CALL test.empty_inbox(); SELECT idem_register('c'); }

session consumer
setup			{ BEGIN; }
step claim		{ SELECT idem_claim_position('s', 9, 'c', after => -1); }
step commit		{ COMMIT; }
step rollback	{ ROLLBACK; }

session migration
step import_1	{ SELECT idem_import_position('s', 1, 'c'); }
step import_5	{ SELECT idem_import_position('s', 5, 'c'); }
step position	{ SELECT idem_position('s', 'c'); }

permutation claim import_5 commit position
permutation import_1 claim import_5 commit position
permutation import_1 claim import_5 rollback position
