/*-------------------------------------------------------------------------
 *
 * search.c
 *	  Finds a key in history: down the tree of filters, then in one block.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/history.h"

/* The position of the first node whose filters admit the key, or -1. */
static int
first_admitting(const List *nodes, IdemPacked *key)
{
	ListCell   *lc;

	idem_filter_prefetch(nodes, key);
	foreach(lc, nodes)
	{
		IdemNode   *node = lfirst(lc);

		if (idem_filter_admits(node, key) &&
			(node->filter_keys > 0 || !node->is_group || first_admitting(node->children, key) >= 0))
			return foreach_current_index(lc);
	}
	return -1;
}

static inline bool
probe_roots(IdemSearch *search, const IdemDirectory *directory)
{
	search->first_root = first_admitting(directory->roots, &search->key);
	return search->first_root >= 0 || unlikely(directory->orphan != 0);
}

/* False if there is nothing to probe. */
static inline bool
take_key(IdemSearch *search, const IdemDirectory *directory, const IdemKey *key)
{
	search->likely = NULL;
	search->first_root = -1;
	return directory->roots != NIL && idem_pack_key(key, &search->key);
}

/* Whether any filter that claims probe admits the key. */
bool
idem_history_may_have(const IdemDirectory *directory, const IdemKey *key)
{
	IdemSearch	search;

	return take_key(&search, directory, key) ? probe_roots(&search, directory) : directory->orphan != 0;
}

/*
 * As idem_history_may_have(), for idem_search_finish() to continue.  Messages
 * that are read again in order come from one segment, so that is tried first.
 */
bool
idem_search_begin(IdemSearch *search, IdemDirectory *directory, const IdemKey *key)
{
	if (!take_key(search, directory, key))
		return directory->orphan != 0;
	if (directory->last_found != NULL && idem_filter_admits(directory->last_found, &search->key))
	{
		search->likely = directory->last_found;
		search->first_root = 0;
		return true;
	}
	directory->last_found = NULL;
	return probe_roots(search, directory);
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

/* The segment below a node that has the key, or NULL. */
static IdemNode *
search_node(IdemNode *node, Snapshot snapshot, bool missing_ok,
			IdemPacked *key, IdemRecord *record)
{
	IdemNode   *found = NULL;

	if (!idem_filter_admits(node, key))
		return NULL;
	if (!node->is_group)
		return search_segment(node, snapshot, missing_ok, key, record) ? node : NULL;

	/* Redeliveries are mostly recent. */
	idem_filter_prefetch(node->children, key);
	for (int i = list_length(node->children) - 1; i >= 0 && found == NULL; i--)
		found = search_node(list_nth(node->children, i), snapshot, missing_ok, key, record);
	return found;
}

static IdemNode *
search_roots(IdemSearch *search, const IdemDirectory *directory, Snapshot snapshot,
			 IdemRecord *record)
{
	IdemNode   *found = NULL;

	for (int i = search->first_root; i >= 0 && i < list_length(directory->roots) && found == NULL; i++)
		found = search_node(list_nth(directory->roots, i), snapshot, directory->missing_ok,
							&search->key, record);

	/* Without its row, nothing tells which consumers a segment has. */
	if (found == NULL && directory->orphan != 0)
		idem_segment_lacks_rows(directory->orphan, IDEM_SEGMENT_TABLE);
	return found;
}

/* As idem_history_find(), after idem_search_begin() with the same directory. */
bool
idem_search_finish(IdemSearch *search, IdemDirectory *directory, Snapshot snapshot,
				   IdemRecord *record)
{
	if (search->likely == NULL ||
		!search_segment(search->likely, snapshot, directory->missing_ok, &search->key, record))
		directory->last_found = search_roots(search, directory, snapshot, record);
	return directory->last_found != NULL;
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
	IdemSearch	search;

	if (take_key(&search, directory, key))
		search.first_root = 0;
	return search_roots(&search, directory, snapshot, record) != NULL;
}
