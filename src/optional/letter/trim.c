/*-------------------------------------------------------------------------
 *
 * trim.c
 *	  Deletes old decisions, and letters and mismatches that were settled as long ago.
 *
 * An unsettled entry may be the only copy of a message, and stays.
 *
 * A row's age counts from its timestamp.  If the system clock is behind between
 * two steps, no mark of the inbox's clock covers that.  The timestamp cannot be
 * moved, because it is compared with those of the record.  So whoever writes one
 * notes how far the clock was behind, and all rows stay that much longer until
 * the misdated one is old enough.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "core/history/state.h"
#include "core/consumer/manifest.h"

#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define RETENTIONS_KEPT 2
#define LETTER_SETTLED_AT 1

/* A step deletes at most this many rows of each table. */
#define BATCH_ROWS 50000

/* For a call that settles an entry or logs a decision. */
void
idem_note_misdating(void)
{
	Relation	ring = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
	int64		advance = idem_clock_longest_advance();
	IdemState	state;
	int64		behind;

	/* Under SERIALIZABLE, an MVCC snapshot would take a predicate lock. */
	idem_state_read(ring, SnapshotSelf, &state);
	table_close(ring, AccessShareLock);
	if (state.row == NULL || TIMESTAMP_NOT_FINITE(state.counted_at))
		return;

	behind = state.counted_at - GetCurrentTimestamp();
	if (behind > 0)
		idem_manifest_state_misdating(idem_clock_at(&state, DT_NOEND) + advance, behind + advance);
}

/* Delete rows by one column's age, except those in use; true if more may be due. */
static bool
trim(const IdemState *state, TimestampTz limit, IdemRelation relation, AttrNumber time_column)
{
	MemoryContext per_row;
	Relation	table;
	Snapshot	snapshot;
	TupleTableSlot *slot;
	TableScanDesc scan;
	int			deleted = 0;

	if (!idem_lock(relation, RowExclusiveLock, false))
		return false;

	per_row = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox deletion",
									ALLOCSET_DEFAULT_SIZES);
	table = idem_table_open(relation, NoLock);
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	slot = table_slot_create(table, NULL);
	scan = idem_beginscan(table, snapshot);
	while (deleted < BATCH_ROWS && table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		bool		isnull;
		Datum		at = slot_getattr(slot, time_column, &isnull);

		CHECK_FOR_INTERRUPTS();
		if (!isnull && idem_clock_at(state, DatumGetTimestampTz(at)) <= limit)
		{
			MemoryContext caller = MemoryContextSwitchTo(per_row);

			deleted += idem_delete_row(table, &slot->tts_tid, false) == TM_Ok;
			MemoryContextSwitchTo(caller);
			MemoryContextReset(per_row);
		}
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	table_close(table, NoLock);
	MemoryContextDelete(per_row);
	return deleted == BATCH_ROWS;
}

/* Returns whether the next step has to go on. */
bool
idem_trim_settled(const IdemState *state)
{
	TimestampTz limit = idem_clock_at(state, DT_NOEND) - RETENTIONS_KEPT * state->retention;
	bool		more;

	limit -= idem_manifest_misdating(limit);
	more = trim(state, limit, IDEM_QUARANTINE_TABLE, IDEM_QUARANTINE_DISMISSED_AT);
	more |= trim(state, limit, IDEM_RESOLUTION_TABLE, IDEM_RESOLUTION_RESOLVED_AT);
	if (idem_relation_exists(IDEM_LETTER_TABLE))
		more |= trim(state, limit, IDEM_LETTER_TABLE, LETTER_SETTLED_AT);
	return more;
}
