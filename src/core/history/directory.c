/*-------------------------------------------------------------------------
 *
 * directory.c
 *	  Reads the directory of segments.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/history.h"

#include "access/heapam.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"

/* Reading this many index entries costs about as much as a new descent. */
#define ENTRIES_PER_DESCENT 100

static const IdemRelation tables[] = {
	IDEM_SEGMENT_TABLE, IDEM_FILTER_TABLE, IDEM_BLOCK_TABLE
};

/* Lock history's tables; false if that would mean waiting. */
bool
idem_history_lock(LOCKMODE lockmode, bool wait)
{
	for (size_t i = 0; i < lengthof(tables); i++)
	{
		if (!idem_lock(tables[i], lockmode, wait))
			return false;
	}
	return true;
}

void
idem_history_unlock(LOCKMODE lockmode)
{
	for (size_t i = 0; i < lengthof(tables); i++)
		idem_unlock(tables[i], lockmode);
}

static int
compare_nodes(const void *a, const void *b)
{
	int64		x = ((const IdemNode *) a)->id;
	int64		y = ((const IdemNode *) b)->id;

	return x < y ? -1 : x > y;
}

/* The node with an id, or NULL. */
IdemNode *
idem_directory_node(const IdemDirectory *directory, int64 id)
{
	IdemNode	key = {.id = id};

	return bsearch(&key, directory->nodes, directory->count, sizeof(IdemNode),
				   compare_nodes);
}

/* False if a user's column came before those. */
bool
idem_segments_have_times(Relation table)
{
	TupleDesc	desc = RelationGetDescr(table);

	return desc->natts >= SEGMENT_COLUMNS &&
		strcmp(NameStr(TupleDescAttr(desc, SEGMENT_FIRST_RECEIVED)->attname), "first_received") == 0;
}

static TimestampTz
read_time(TupleTableSlot *slot, int column, const IdemNode *node, TimestampTz unknown)
{
	bool		isnull;
	Datum		value = slot_getattr(slot, column + 1, &isnull);

	return isnull ? unknown : node->packed_at + DatumGetInt64(value);
}

static void
read_node(TupleTableSlot *slot, bool has_times, IdemNode *node)
{
	int64		number[SEGMENT_BYTES + 1] = {0};

	slot_getsomeattrs(slot, lengthof(number));
	for (size_t i = 0; i < lengthof(number); i++)
	{
		if (!slot->tts_isnull[i])
			number[i] = DatumGetInt64(slot->tts_values[i]);
	}

	*node = (IdemNode)
	{
		.id = number[SEGMENT_ID],.context = CurrentMemoryContext
	};
	node->parent_id = number[SEGMENT_PARENT_ID];
	node->is_group = slot->tts_isnull[SEGMENT_RECORDS];
	node->records = number[SEGMENT_RECORDS];
	node->filter_keys = Max(0, Min(number[SEGMENT_FILTER_KEYS], PG_UINT32_MAX));
	node->lowest_id = number[SEGMENT_LOWEST_ID];
	node->highest_id = number[SEGMENT_HIGHEST_ID];
	node->highest_consumer = (int32) number[SEGMENT_HIGHEST_CONSUMER];
	node->packed_at = number[SEGMENT_PACKED_AT];
	node->oldest = node->packed_at + number[SEGMENT_OLDEST];
	node->newest = node->packed_at + number[SEGMENT_NEWEST];
	node->bytes = number[SEGMENT_BYTES];
	node->first_received = has_times ? read_time(slot, SEGMENT_FIRST_RECEIVED, node, DT_NOBEGIN) : DT_NOBEGIN;
	node->last_received = has_times ? read_time(slot, SEGMENT_LAST_RECEIVED, node, DT_NOEND) : DT_NOEND;
	node->xmin = HeapTupleHeaderGetRawXmin(ExecFetchSlotHeapTuple(slot, false, NULL)->t_data);
}

/* The segments and groups that a snapshot sees, in the caller's memory. */
IdemDirectory *
idem_directory_read(Snapshot snapshot)
{
	IdemDirectory *directory = palloc0(sizeof(IdemDirectory));
	IdemIndexScan scan;
	int			size = 16;
	bool		has_times;

	directory->nodes = palloc(size * sizeof(IdemNode));
	idem_index_scan_begin(&scan, IDEM_SEGMENT_TABLE, IDEM_SEGMENT_KEY, snapshot, NULL, 0);
	has_times = idem_segments_have_times(scan.table);
	while (idem_index_scan_next(&scan) != NULL)
	{
		if (directory->count == size)
			directory->nodes = repalloc(directory->nodes, (size *= 2) * sizeof(IdemNode));
		read_node(scan.slot, has_times, &directory->nodes[directory->count++]);
	}
	idem_index_scan_end(&scan);

	/* A group is newer than its children, which also rules out cycles. */
	for (int i = 0; i < directory->count; i++)
	{
		IdemNode   *node = &directory->nodes[i];
		IdemNode   *parent = node->parent_id > node->id
		? idem_directory_node(directory, node->parent_id) : NULL;

		if (!node->is_group)
			directory->records += node->records;
		if (parent != NULL && parent->is_group)
		{
			parent->children = lappend(parent->children, node);
			parent->records += node->records;
			parent->bytes += node->bytes;
		}
		else
		{
			node->parent_id = 0;
			directory->roots = lappend(directory->roots, node);
		}
	}
	return directory;
}

/* The first segment that has blocks but is not in the directory, or 0. */
int64
idem_first_orphan(const IdemDirectory *directory, Snapshot snapshot)
{
	IdemIndexScan rows;
	ScanKeyData key;
	int64		orphan = 0;
	int64		known = 0;
	int			entries = 0;	/* that have been read of that segment */
	bool		isnull;

	ScanKeyInit(&key, 1, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(0));
	idem_index_scan_begin(&rows, IDEM_BLOCK_TABLE, IDEM_BLOCK_KEY, snapshot, &key, 1);
	rows.scan->xs_want_itup = true;
	index_rescan(rows.scan, &key, 1, NULL, 0);

	/* Skip the rest of a large segment, and read only rows of unknown ones. */
	while (orphan == 0 && index_getnext_tid(rows.scan, ForwardScanDirection) != NULL)
	{
		int64		id = DatumGetInt64(index_getattr(rows.scan->xs_itup, 1,
													 rows.scan->xs_itupdesc, &isnull));

		CHECK_FOR_INTERRUPTS();
		if (id == known)
		{
			key.sk_argument = Int64GetDatum(id);
			if (++entries == ENTRIES_PER_DESCENT)
				index_rescan(rows.scan, &key, 1, NULL, 0);
		}
		else if (idem_directory_node(directory, id) != NULL)
		{
			known = id;
			entries = 1;
		}
		else if (index_fetch_heap(rows.scan, rows.slot) &&
				 table_tuple_satisfies_snapshot(rows.table, rows.slot, snapshot))
			orphan = id;
	}
	idem_index_scan_end(&rows);
	return orphan;
}
