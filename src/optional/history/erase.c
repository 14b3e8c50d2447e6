/*-------------------------------------------------------------------------
 *
 * erase.c
 *	  Removes packed records before they expire.
 *
 * A few ids cost the blocks that hold them.  All of a consumer's cost a rewrite
 * of its segments, which also drops them from those segments' filters.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/history/erase.h"
#include "core/history/state.h"

#include "access/table.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static int64
count_records(const IdemDirectory *directory)
{
	int64		records = 0;

	for (int i = 0; i < directory->count; i++)
		records += directory->nodes[i].is_group ? 0 : directory->nodes[i].records;
	return records;
}

static int
compare_keys(const void *a, const void *b)
{
	return idem_packed_compare(*(IdemPacked *const *) a, *(IdemPacked *const *) b);
}

static void
erase_ids(IdemDirectory *directory, int32 consumer_id, const Datum *ids, int count)
{
	IdemPacked **keys = palloc(count * sizeof(IdemPacked *));
	int			packable = 0;

	for (int i = 0; i < count; i++)
	{
		IdemKey		key = {consumer_id, ids[i]};

		keys[packable] = palloc0(sizeof(IdemPacked));
		packable += idem_pack_key(&key, keys[packable]);
	}
	qsort(keys, packable, sizeof(IdemPacked *), compare_keys);
	idem_supersede(directory->roots, keys, packable);
}

/* Replace a segment with the other consumers' records. */
static void
rewrite_without(const IdemNode *segment, int32 consumer_id)
{
	IdemBlockScan *scan = palloc(sizeof(IdemBlockScan));
	IdemSegmentWriter *writer = palloc(sizeof(IdemSegmentWriter));
	IdemPacked *record;

	idem_blocks_begin(scan, segment, SnapshotSelf, 0);
	idem_segment_begin(writer);
	while ((record = idem_blocks_next_record(scan)) != NULL)
	{
		CHECK_FOR_INTERRUPTS();
		if (record->consumer_id != consumer_id)
			idem_segment_add(writer, record);
	}
	idem_segment_end(writer);
	idem_blocks_end(scan);
	idem_node_delete(segment);
}

static void
erase_consumer(const IdemDirectory *directory, int32 consumer_id)
{
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox erasure",
												  ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(scratch);

	for (int i = 0; i < directory->count; i++)
	{
		if (idem_segment_has_consumer(&directory->nodes[i], SnapshotSelf, consumer_id))
			rewrite_without(&directory->nodes[i], consumer_id);
		MemoryContextReset(scratch);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
}

/*
 * Remove a consumer's records with these ids, or all if ids is NULL, and return
 * how many they were.  The caller has locked idem_ring and history like a step.
 */
int64
idem_history_erase(int32 consumer_id, const Datum *ids, int count)
{
	IdemDirectory *directory = idem_directory_read(SnapshotSelf);
	int64		erased = count_records(directory);

	if (ids != NULL)
		erase_ids(directory, consumer_id, ids, count);
	else
		erase_consumer(directory, consumer_id);

	erased -= count_records(idem_directory_read(SnapshotSelf));
	if (erased > 0)
	{
		Relation	ring = idem_table_open(IDEM_RING_TABLE, NoLock);
		IdemState	state;

		idem_prune_groups();
		idem_state_read(ring, SnapshotSelf, &state);
		idem_state_write(ring, &state);
		table_close(ring, NoLock);
	}
	return erased;
}
