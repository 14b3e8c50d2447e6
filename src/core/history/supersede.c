/*-------------------------------------------------------------------------
 *
 * supersede.c
 *	  Removes the packed records that newer rows have taken the place of.
 *
 * This happens when those rows leave their table, so that neither renewing
 * nor forgetting a record has to lock a block.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"

#include "access/table.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

/* Whether a record has one of the sorted keys; skips those that precede it. */
static bool
is_among(IdemPacked *record, IdemPacked **keys, int count, int *next)
{
	record->hash = idem_key_hash(record->consumer_id, record->id);
	while (*next < count && idem_packed_compare(keys[*next], record) < 0)
		(*next)++;
	return *next < count && idem_packed_compare(keys[*next], record) == 0;
}

/* Rewrite the current block without the keys; returns how many it had. */
static int
remove_from_block(IdemBlockScan *scan, IdemPacked **keys, int count)
{
	IdemBlockWriter writer;
	IdemPacked *record;
	Relation	table;
	int			removed = 0;
	int			next = 0;

	while ((record = idem_block_record(scan)) != NULL && next < count)
		removed += is_among(record, keys, count, &next);
	idem_blocks_check(scan);
	if (removed == 0)
		return 0;

	table = idem_table_open(IDEM_BLOCK_TABLE, RowExclusiveLock);
	idem_history_written(idem_delete_row(table, &scan->tid, false));
	table_close(table, NoLock);
	idem_block_rewind(scan);
	idem_block_writer_begin(&writer, &scan->header);
	next = 0;
	while ((record = idem_block_record(scan)) != NULL)
	{
		if (!is_among(record, keys, count, &next))
			idem_block_writer_add(&writer, record);
	}
	idem_blocks_check(scan);
	idem_block_writer_end(&writer, scan->header.last_hash);
	return removed;
}

static void
remove_from_segment(IdemNode *segment, IdemPacked **keys, int count)
{
	int64		before = segment->records;

	for (int first = 0, end; first < count; first = end)
	{
		IdemBlockScan scan;

		idem_blocks_begin(&scan, segment, SnapshotSelf, keys[first]->hash);
		(void) idem_blocks_next(&scan);
		idem_blocks_check(&scan);
		for (end = first; end < count && keys[end]->hash <= scan.header.last_hash;)
			end++;
		IDEM_ASSERT(end > first);
		segment->records -= remove_from_block(&scan, keys + first, end - first);
		idem_blocks_end(&scan);
	}
	if (segment->records == 0)
		idem_node_delete(segment);
	else if (segment->records != before)
		idem_node_update(segment);
}

/* keys: in the order of idem_packed_compare(). */
void
idem_supersede(const List *nodes, IdemPacked **keys, int count)
{
	IdemPacked **selected = palloc(count * sizeof(IdemPacked *));
	ListCell   *lc;

	foreach(lc, nodes)
	{
		IdemNode   *node = lfirst(lc);
		int			found = idem_filter_select(node, keys, count, selected);

		CHECK_FOR_INTERRUPTS();
		if (found > 0 && node->is_group)
			idem_supersede(node->children, selected, found);
		else if (found > 0)
			remove_from_segment(node, selected, found);
	}
	pfree(selected);
}
