/*-------------------------------------------------------------------------
 *
 * salvage.c
 *	  Notices incomplete history, and continues with what is left of it.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"
#include "core/optional.h"

#include "access/table.h"
#include "utils/snapmgr.h"

/* What keeps the blocks from a hash on from being read, or NULL. */
static const char *
problem_of(const IdemNode *segment, Snapshot snapshot, int64 from)
{
	const char *problem = NULL;
	IdemBlockScan scan;
	bool		more = true;

	idem_blocks_begin(&scan, segment, snapshot, from);
	while (more && problem == NULL)
	{
		more = idem_blocks_next(&scan);
		while (idem_block_record(&scan) != NULL)
			continue;
		problem = idem_blocks_problem(&scan);
	}
	idem_blocks_end(&scan);
	return problem;
}

/*
 * A sign that one of history's tables was not restored, or NULL.  Only the ends
 * are examined; idem_check() reads everything.
 */
const char *
idem_history_problem(void)
{
	const char *problem = NULL;
	IdemDirectory *directory;
	Snapshot	snapshot;
	int64		first;

	(void) idem_history_lock(AccessShareLock, true);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	directory = idem_directory_read(snapshot);
	first = idem_first_orphan(directory, snapshot);
	if (first != 0)
		problem = psprintf("segment %lld is missing from table %s", (long long) first,
						   idem_relation_name(IDEM_SEGMENT_TABLE));
	for (int i = 0; i < directory->count && problem == NULL; i++)
	{
		const IdemNode *node = &directory->nodes[i];

		if (!node->is_group && (i == 0 || node->parent_id == 0) &&
			(problem = problem_of(node, snapshot, IDEM_LAST_HASH)) != NULL)
			problem = psprintf("segment %lld of the history %s", (long long) node->id, problem);
	}
	UnregisterSnapshot(snapshot);
	idem_history_unlock(AccessShareLock);
	return problem;
}

/*
 * Replace each damaged segment with what can still be read of it, and delete
 * groups with a damaged filter.  Returns whether there were any.
 */
bool
idem_history_salvage(void)
{
	IdemDirectory *directory;
	IdemState	state;
	Relation	ring;
	IdemNode	orphan = {0};
	bool		found = false;

	ring = idem_table_open(IDEM_RING_TABLE, ShareUpdateExclusiveLock);
	(void) idem_history_lock(RowExclusiveLock, true);
	directory = idem_directory_read(SnapshotSelf);
	while ((orphan.id = idem_first_orphan(directory, SnapshotSelf)) != 0)
	{
		idem_node_delete(&orphan);
		found = true;
	}
	for (int i = 0; i < directory->count; i++)
	{
		IdemNode   *node = &directory->nodes[i];

		if (idem_filter_is_whole(node, SnapshotSelf) &&
			(node->is_group || problem_of(node, SnapshotSelf, 0) == NULL))
			continue;
		if (node->is_group)
			idem_node_delete(node);
		else
			idem_salvage_segment(node);
		found = true;
	}
	if (found)
	{
		idem_prune_groups();
		idem_state_read(ring, SnapshotSelf, &state);
		(void) idem_clock_advance(&state);
		idem_state_write(ring, &state);
	}
	table_close(ring, NoLock);
	return found;
}
