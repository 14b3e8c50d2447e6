# An import and a claim of one message: whichever comes first is the record.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('inventory.reserve');
}

session importer
setup					{ BEGIN; }
step import				{ SELECT idem_import('m-1', 'inventory.reserve', '2026-01-01 12:00'); }
step import_commit		{ COMMIT; }
step import_rollback	{ ROLLBACK; }

session consumer
setup					{ BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claim_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step claim_commit		{ COMMIT; }
step claim_rollback		{ ROLLBACK; }

session observer
step record				{ SELECT state, received_at < '2026-06-01' AS imported FROM idem_inbox; }

permutation import claim import_commit claim_commit record
permutation import claim import_rollback claim_commit record
permutation import claim_no_wait claim_rollback import_commit record
permutation claim import claim_commit import_commit record
permutation claim import claim_rollback import_commit record
