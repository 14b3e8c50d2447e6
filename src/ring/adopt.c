/*-------------------------------------------------------------------------
 *
 * adopt.c
 *	  Takes over data that a restore or a subscription has loaded.
 *
 * No record is moved, since the load may still be running.  Records that
 * landed in a spare generation stay there: claims search it (see ring.c), and
 * it is opened and expires in its turn.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"
#include "store/manifest.h"

#include "access/table.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Whether a table has rows; false if finding out would mean waiting. */
static bool
known_to_have_rows(IdemRelation name)
{
	Relation	table;
	TupleTableSlot *slot;
	Snapshot	snapshot;
	TableScanDesc scan;
	bool		found;

	if (!idem_lock(name, AccessShareLock, false))
		return false;
	table = idem_table_open(name, NoLock);
	slot = table_slot_create(table, NULL);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	scan = table_beginscan_strat(table, snapshot, 0, NULL, true, false);
	found = table_scan_getnextslot(scan, ForwardScanDirection, slot);
	table_endscan(scan);
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, AccessShareLock);
	return found;
}

/*
 * Delete the placeholders that were loaded into a generation which is to take
 * records; false if the table is locked.  A spare normally has no blocks.
 */
bool
idem_clear_placeholders(int generation)
{
	return idem_delete_until(IDEM_GENERATION(generation), IDEM_COMPLETED_AT + 1,
							 DT_NOBEGIN);
}

/* Discard what the ring's row knew before the load; false if locked out. */
static bool
reset_ring(IdemRing *ring)
{
	TimestampTz now = GetCurrentTimestamp();
	IdemRelation after = IDEM_GENERATION((ring->current + 1) % IDEM_GENERATIONS);

	if (!ring->next_open && idem_has_blocks(after) &&
		!idem_clear_placeholders(ring->current))
		return false;

	/* The sealed generation may now hold records of any age. */
	ring->previous_age = 0;
	if (ring->previous_sealed && ring->counted_at < now)
	{
		ring->skipped += now - ring->counted_at;
		ring->counted_at = now;
	}

	/* As idem_replace_ring() does, unless triggers were disabled. */
	ring->has_horizon = false;
	ring->has_snapshot_horizon = false;
	ring->survivors.phase = IDEM_SURVIVORS_UNSEARCHED;
	ring->filter_collects = false;

	CacheInvalidateRelcacheByRelid(idem_relation(IDEM_RING_TABLE));
	return true;
}

/*
 * Prepare the ring for a step over data that may have been loaded.  False if
 * no step may be taken; ring->paused says why, unless a lock is the reason.
 */
bool
idem_adopt_load(IdemRing *ring)
{
	int			inboxes;

	if (!idem_manifest_refresh(&ring->paused))
		return false;

	/* Each inbox states one retention, so a second one came with a load. */
	(void) idem_manifest_retention(&inboxes);
	if (inboxes > 1 && !reset_ring(ring))
		return false;

	/* Claims search it already; this makes its records expire. */
	if (!ring->look_in_kept && known_to_have_rows(IDEM_GENERATION(IDEM_KEPT)))
	{
		ring->look_in_kept = true;
		ring->has_horizon = false;
		CacheInvalidateRelcacheByRelid(idem_relation(IDEM_RING_TABLE));
		return false;
	}
	return true;
}
