/*-------------------------------------------------------------------------
 *
 * trim.c
 *	  Deletes old decisions, and quarantine entries that were settled as long ago.
 *
 * An unsettled entry may be the only copy of a message, and stays.
 *
 *-------------------------------------------------------------------------
 */
#include "maintenance/maintenance.h"

#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define RETENTIONS_KEPT 2

/* Delete rows by the age of one column, except those in use. */
static void
trim(const IdemState *state, IdemRelation relation, AttrNumber time_column)
{
	TimestampTz limit = idem_clock_at(state, DT_NOEND) - RETENTIONS_KEPT * state->retention;
	MemoryContext per_row;
	Relation	table;
	Snapshot	snapshot;
	TupleTableSlot *slot;
	TableScanDesc scan;

	if (!idem_lock(relation, RowExclusiveLock, false))
		return;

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
		if (!isnull && idem_clock_at(state, DatumGetTimestampTz(at)) <= limit)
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
}

void
idem_trim_settled(const IdemState *state)
{
	trim(state, IDEM_QUARANTINE_TABLE, IDEM_QUARANTINE_DISMISSED_AT);
	trim(state, IDEM_RESOLUTION_TABLE, IDEM_RESOLUTION_RESOLVED_AT);
}
