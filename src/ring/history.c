/*-------------------------------------------------------------------------
 *
 * history.c
 *	  What expires with the records though it is none of them: mismatches and
 *	  decisions.
 *
 * They are kept in tables of their own, not in the ring.  When a generation is
 * emptied, what is older than any record there goes, too.  Only the column
 * with the time is known here.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"

#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/*
 * Delete the rows of a table whose time is not after limit, in constant
 * memory; those in use stay.  False if the table is locked.
 */
bool
idem_delete_until(IdemRelation relation, AttrNumber time_column,
				  TimestampTz limit)
{
	MemoryContext per_row;
	Relation	table;
	Snapshot	snapshot;
	TupleTableSlot *slot;
	TableScanDesc scan;

	if (!idem_lock(relation, RowExclusiveLock, false))
		return false;

	per_row = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox deletion",
									ALLOCSET_DEFAULT_SIZES);
	table = idem_table_open(relation, NoLock);
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	slot = table_slot_create(table, NULL);
	scan = idem_beginscan(table, snapshot);
	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		bool		isnull;
		Datum		at = slot_getattr(slot, time_column, &isnull);

		CHECK_FOR_INTERRUPTS();
		if (!isnull && DatumGetTimestampTz(at) <= limit)
		{
			MemoryContext caller = MemoryContextSwitchTo(per_row);

			(void) idem_delete_row(table, &slot->tts_tid, false);
			MemoryContextSwitchTo(caller);
			MemoryContextReset(per_row);
		}
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	table_close(table, NoLock);
	MemoryContextDelete(per_row);

	return true;
}

/*
 * Delete old decisions, and quarantine entries that were settled as long ago.
 * An unsettled one may be the only copy of a message, and stays.
 */
void
idem_trim_history(const IdemRing *ring)
{
	int64		kept = 2 * ring->retention;
	TimestampTz limit = GetCurrentTimestamp() - kept;

	limit -= idem_ring_skipped_since(ring, limit);
	(void) idem_delete_until(IDEM_QUARANTINE_TABLE, IDEM_QUARANTINE_DISMISSED_AT, limit);
	(void) idem_delete_until(IDEM_RESOLUTION_TABLE, IDEM_RESOLUTION_RESOLVED_AT, limit);
}
