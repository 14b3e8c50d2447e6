# pg_repack, like a rewriting ALTER TABLE, is not MVCC-safe: an older snapshot
# misses rows afterwards.

setup
{
	CALL test.truncate_inbox();
}
setup
{
	SELECT idem_claim('m-1', 'shop');
}
setup
{
	CALL test.pack();
}

session reader
step serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 AS one; }
step claim			{ SELECT idem_claim('m-1', 'shop'); }
step rollback		{ ROLLBACK; }
step view			{ SELECT message_id FROM idem_inbox; }

session admin
step rewrite		{ BEGIN; ALTER TABLE idem_history_block ALTER first_hash TYPE int8 USING first_hash + 0; }
step commit			{ COMMIT; }

# That is a reason to retry, not a damaged segment.
permutation serializable rewrite commit claim rollback claim

# The view's locks precede its snapshot, as a table's would.
permutation rewrite view commit
