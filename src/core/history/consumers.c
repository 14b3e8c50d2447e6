/*-------------------------------------------------------------------------
 *
 * consumers.c
 *	  Which consumers a segment has records of, without reading its blocks.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/history.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static const void *
array_values(TupleTableSlot *slot, int column, Oid type, int *count)
{
	bool		isnull;
	Datum		value = slot_getattr(slot, column + 1, &isnull);
	ArrayType  *array = isnull ? construct_empty_array(type) : DatumGetArrayTypePCopy(value);

	if (ARR_HASNULL(array) || ARR_ELEMTYPE(array) != type)
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED),
				 errmsg("invalid array in table \"%s\"", idem_relation_name(IDEM_SEGMENT_TABLE)),
				 errdetail("The array has a null element or the wrong type."),
				 errhint("Restore the inbox again.")));
	*count = Min(*count, ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array)));
	return (char *) array + ARR_OVERHEAD_NONULLS(ARR_NDIM(array));
}

/*
 * The consumers of a segment and, relative to its packed_at, the oldest record
 * of each.  Returns how many they are.
 */
int
idem_segment_consumers(const IdemNode *segment, Snapshot snapshot,
					   const int32 **ids, const int64 **oldest)
{
	IdemIndexScan scan;
	ScanKeyData key;
	int			count = 0;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(segment->id));
	idem_index_scan_begin(&scan, IDEM_SEGMENT_TABLE, IDEM_SEGMENT_KEY, snapshot, &key, 1);
	if (idem_index_scan_next(&scan) != NULL)
	{
		count = INT_MAX;
		*ids = array_values(scan.slot, SEGMENT_CONSUMER_IDS, INT4OID, &count);
		if (oldest != NULL)
			*oldest = array_values(scan.slot, SEGMENT_CONSUMER_OLDEST, INT8OID, &count);
	}
	idem_index_scan_end(&scan);
	return count;
}

/* Also true if the snapshot misses the segment's row, as it may after pg_repack. */
bool
idem_segment_has_consumer(const IdemNode *segment, Snapshot snapshot,
						  int32 consumer_id)
{
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext scratch;
	const int32 *ids;
	int			count;
	bool		found;

	/* This spares a new consumer all the arrays. */
	if (segment->is_group || consumer_id > segment->highest_consumer)
		return false;

	scratch = AllocSetContextCreate(caller, "idem_inbox consumers", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(scratch);
	count = idem_segment_consumers(segment, snapshot, &ids, NULL);
	found = count == 0;
	for (int i = 0; i < count && !found; i++)
		found = ids[i] == consumer_id;
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
	return found;
}

/* Whether any segment has records of a consumer; NULL stands for any. */
bool
idem_history_has_consumer(const int32 *consumer_id)
{
	Snapshot	snapshot;
	IdemDirectory *directory;
	bool		found = false;

	/* The lock comes first: a repack's swap is not MVCC-safe. */
	(void) idem_lock(IDEM_SEGMENT_TABLE, AccessShareLock, true);
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	directory = idem_directory_read(snapshot);
	for (int i = 0; i < directory->count && !found; i++)
		found = consumer_id == NULL ||
			idem_segment_has_consumer(&directory->nodes[i], snapshot, *consumer_id);
	UnregisterSnapshot(snapshot);
	idem_unlock(IDEM_SEGMENT_TABLE, AccessShareLock);
	pfree(directory->nodes);
	return found;
}
