/*-------------------------------------------------------------------------
 *
 * index_scan.c
 *	  Index scans that take no predicate locks.
 *
 * A claim's outcome is decided by the unique index and does not depend on what
 * it read on the way, so those reads must not cause serialization failures.
 *
 *-------------------------------------------------------------------------
 */
#include "table/table.h"

#include "access/table.h"
#include "access/xact.h"
#include "utils/snapmgr.h"

/* The table and the index are locked until idem_index_scan_end(). */
void
idem_index_scan_begin(IdemIndexScan *scan, IdemRelation table, IdemRelation index,
					  Snapshot snapshot, ScanKey keys, int nkeys)
{
	scan->table = idem_table_open(table, AccessShareLock);
	scan->index = idem_index_open(index, AccessShareLock);
	scan->slot = table_slot_create(scan->table, NULL);
	scan->context = CurrentMemoryContext;

	/* PostgreSQL takes the locks only for an MVCC snapshot. */
	scan->snapshot = IsolationIsSerializable() && IsMVCCSnapshot(snapshot) ? snapshot : NULL;
	scan->scan = idem_index_beginscan(scan->table, scan->index,
									  scan->snapshot ? SnapshotAny : snapshot, nkeys);
	index_rescan(scan->scan, keys, nkeys, NULL, 0);
}

/* The next row, valid until the next call; NULL after the last. */
HeapTuple
idem_index_scan_next(IdemIndexScan *scan)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);
	bool		found;

	do
		found = index_getnext_slot(scan->scan, ForwardScanDirection, scan->slot);
	while (found && scan->snapshot != NULL &&
		   !table_tuple_satisfies_snapshot(scan->table, scan->slot, scan->snapshot));
	MemoryContextSwitchTo(caller);

	scan->buffer = ((BufferHeapTupleTableSlot *) scan->slot)->buffer;
	return found ? ExecFetchSlotHeapTuple(scan->slot, false, NULL) : NULL;
}

void
idem_index_scan_end(IdemIndexScan *scan)
{
	index_endscan(scan->scan);
	ExecDropSingleTupleTableSlot(scan->slot);
	index_close(scan->index, AccessShareLock);
	table_close(scan->table, AccessShareLock);
}
