/*-------------------------------------------------------------------------
 *
 * search.c
 *	  Finds a key in history: down the tree of filters, then in one block.
 *
 *-------------------------------------------------------------------------
 */
#include "history/history.h"

static bool
nodes_may_have(const List *nodes, IdemPacked *key)
{
	ListCell   *lc;

	idem_filter_prefetch(nodes, key);
	foreach(lc, nodes)
	{
		IdemNode   *node = lfirst(lc);

		if (idem_filter_select(node, &key, 1, &key) > 0 &&
			(node->filter_keys > 0 || !node->is_group || nodes_may_have(node->children, key)))
			return true;
	}
	return false;
}

/* Whether any filter that claims probe admits the key. */
bool
idem_history_may_have(const IdemDirectory *directory, const IdemKey *key)
{
	IdemPacked	packed;

	if (unlikely(directory->orphan != 0))
		return true;
	return directory->roots != NIL && idem_pack_key(key, &packed) &&
		nodes_may_have(directory->roots, &packed);
}

static bool
search_segment(const IdemNode *segment, Snapshot snapshot, bool missing_ok,
			   const IdemPacked *key, IdemRecord *record)
{
	IdemBlockScan scan;
	IdemPacked *packed;
	bool		found;

	idem_blocks_begin(&scan, segment, snapshot, key->hash);
	(void) idem_blocks_next(&scan);
	packed = idem_block_find(&scan, key);
	found = packed != NULL && idem_unpack_record(packed, record);
	if (found)
		record->packed_by = scan.xmin;
	else if (!missing_ok && idem_blocks_problem(&scan) != NULL &&
			 idem_segment_has_consumer(segment, snapshot, key->consumer_id))
		idem_blocks_check(&scan);
	idem_blocks_end(&scan);

	return found;
}

static bool
search_nodes(const List *nodes, Snapshot snapshot, bool missing_ok,
			 IdemPacked *key, IdemRecord *record)
{
	idem_filter_prefetch(nodes, key);

	/* Redeliveries are mostly recent. */
	for (int i = list_length(nodes) - 1; i >= 0; i--)
	{
		IdemNode   *node = list_nth(nodes, i);

		if (idem_filter_select(node, &key, 1, &key) > 0 &&
			(node->is_group ? search_nodes(node->children, snapshot, missing_ok, key, record)
			 : search_segment(node, snapshot, missing_ok, key, record)))
			return true;
	}
	return false;
}

/*
 * Find a packed record.  The directory must be what the snapshot sees.
 *
 * Errors: see idem_blocks_check().
 */
bool
idem_history_find(const IdemDirectory *directory, Snapshot snapshot,
				  const IdemKey *key, IdemRecord *record)
{
	IdemPacked	packed;

	if (directory->roots != NIL && idem_pack_key(key, &packed) &&
		search_nodes(directory->roots, snapshot, directory->missing_ok, &packed, record))
		return true;

	/* Without its row, nothing tells which consumers a segment has. */
	if (directory->orphan != 0)
		idem_segment_lacks_rows(directory->orphan, IDEM_SEGMENT_TABLE);
	return false;
}
