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
#include "core/table/table_internal.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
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

	CHECK_FOR_INTERRUPTS();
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

/*
 * Probably the first row whose primary key of two numbers is not less than
 * (first, second); the caller has to check the row's key.  Returns the pinned
 * buffer that holds it, or InvalidBuffer if only an index scan can tell.
 */
Buffer
idem_guess_row(Relation table, IdemRelation key_index, int64 first, int64 second,
			   Snapshot snapshot, HeapTuple row)
{
	Relation	index = idem_index_open(key_index, AccessShareLock);
	bool		found = idem_descend_numbers(index, first, second, &row->t_self);
	OffsetNumber offset;
	Buffer		buffer;
	Page		page;

	index_close(index, AccessShareLock);
	if (!found)
		return InvalidBuffer;

	/* VACUUM may have recycled the TID, but our lock prevents truncation. */
	offset = ItemPointerGetOffsetNumber(&row->t_self);
	buffer = ReadBuffer(table, ItemPointerGetBlockNumber(&row->t_self));
	page = BufferGetPage(buffer);
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	found = offset <= PageGetMaxOffsetNumber(page) && ItemIdIsNormal(PageGetItemId(page, offset));
	if (found)
	{
		row->t_data = (HeapTupleHeader) PageGetItem(page, PageGetItemId(page, offset));
		row->t_len = ItemIdGetLength(PageGetItemId(page, offset));
		row->t_tableOid = RelationGetRelid(table);
		found = HeapTupleSatisfiesVisibility(row, snapshot, buffer);
	}
	LockBuffer(buffer, BUFFER_LOCK_UNLOCK);
	if (found)
		return buffer;
	ReleaseBuffer(buffer);
	return InvalidBuffer;
}
