/*-------------------------------------------------------------------------
 *
 * kept.c
 *	  Records of consumers that are kept longer than the ring's retention.
 *
 * They move once, when their generation is to be emptied (survivor.c), into a
 * table that does not turn.  Moved from generation to generation they would be
 * written anew in each turn, which for a retention of a year was fifty times
 * the cost of the claim.  So here, and only here, records are deleted: once a
 * turn, maintenance goes through the table in steps of so many blocks.
 *
 * Claims look there after the sealed generation, from which records come, and
 * only if the ring's state says so.  That is a view as any other: a claim that
 * did not look there learns so before it inserts, and looks again.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"
#include "base/tally.h"
#include "store/consumer.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "common/hashfn.h"
#include "common/int.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* At most so many blocks are looked through in one step. */
#define LOOK_BLOCKS 256

/* And about so many records are deleted. */
#define DELETE_BATCH 1000

/*
 * Whether a finished record is to be kept beyond its generation's time.
 *
 * The retention of one that had attempts begins when it was completed: a
 * message that took long is redelivered afterwards as any other is.  That of an
 * abandoned attempt's number begins when the attempt was given up.
 */
bool
idem_kept_by_policy(const IdemRing *ring, TupleTableSlot *slot,
					const Interval *retention)
{
	bool		isnull;
	Datum		received_at = slot_getattr(slot, IDEM_RECEIVED_AT + 1, &isnull);
	Datum		completed_at = slot_getattr(slot, IDEM_COMPLETED_AT + 1, &isnull);
	TimestampTz since = DatumGetTimestampTz(received_at);
	TimestampTz keep_until;

	/* Records in progress are found by themselves. */
	if (isnull || TIMESTAMP_IS_NOBEGIN(DatumGetTimestampTz(completed_at)))
		return false;

	if (!slot_attisnull(slot, IDEM_ATTEMPT + 1) &&
		!TIMESTAMP_IS_NOEND(DatumGetTimestampTz(completed_at)))
		since = Max(since, DatumGetTimestampTz(completed_at));
	if (TIMESTAMP_NOT_FINITE(since))
		return true;

	/*
	 * Time that was not counted does not make a record older.  Beyond what a
	 * timestamp can tell, it is for ever.
	 */
	if (pg_add_s64_overflow(since, idem_interval_microseconds(retention),
							&keep_until) ||
		pg_add_s64_overflow(keep_until,
							idem_ring_skipped_since(ring, since),
							&keep_until))
		return true;
	return keep_until > GetCurrentTimestamp();
}

static int
compare_policies(const ListCell *a, const ListCell *b)
{
	const IdemPolicy *x = (const IdemPolicy *) lfirst(a);
	const IdemPolicy *y = (const IdemPolicy *) lfirst(b);

	return x->consumer_id < y->consumer_id ? -1 : 1;
}

/* The consumers that are kept longer, by number. */
List *
idem_policies_read(const IdemRing *ring)
{
	List	   *policies = idem_consumers_kept_longer(ring->retention);

	list_sort(policies, compare_policies);
	return policies;
}

/* What tells one list of policies from another. */
uint64
idem_policies_hash(const List *policies)
{
	uint64		hash = 0;
	ListCell   *lc;

	foreach(lc, policies)
	{
		const IdemPolicy *policy = (const IdemPolicy *) lfirst(lc);
		int64		kept = idem_interval_microseconds(&policy->retention);

		hash = hash_combine64(hash, hash_bytes_uint32_extended(policy->consumer_id,
															   kept));
	}
	return hash;
}

/* A consumer's retention, or the ring's if that is as long. */
static Interval
retention_of(const IdemRing *ring, const List *policies, int32 consumer_id)
{
	Interval	ordinary = {.time = ring->retention};
	int			first = 0;
	int			end = list_length(policies);

	while (first < end)
	{
		int			middle = first + (end - first) / 2;
		const IdemPolicy *policy = (const IdemPolicy *) list_nth(policies, middle);

		if (policy->consumer_id == consumer_id)
			return policy->retention;
		if (policy->consumer_id < consumer_id)
			first = middle + 1;
		else
			end = middle;
	}
	return ordinary;
}

/*
 * Delete a record that has expired, unless somebody holds it.  No snapshot
 * misses it, since it goes as any row does.
 */
static void
delete_expired(Relation table, TupleTableSlot *slot, int32 consumer_id)
{
	bool		isnull;
	Datum		completed_at = slot_getattr(slot, IDEM_COMPLETED_AT + 1, &isnull);

	/* An abandoned attempt's number was not counted as a record. */
	if (idem_delete_row(table, &slot->tts_tid, false) != TM_Ok ||
		TIMESTAMP_IS_NOEND(DatumGetTimestampTz(completed_at)))
		return;

	idem_tally_add(consumer_id, IDEM_COUNT_STORED + IDEM_KEPT, -1);
	idem_tally_add(consumer_id, IDEM_COUNT_EXPIRED, 1);
}

/*
 * Go through some blocks and delete what has expired; returns the block to go
 * on with.
 */
static BlockNumber
delete_from_blocks(Relation table, const IdemRing *ring, BlockNumber end)
{
	List	   *policies = idem_policies_read(ring);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	TupleTableSlot *slot = table_slot_create(table, NULL);
	BlockNumber next = end;
	int			deleted = 0;
	TableScanDesc scan = idem_scan_blocks(table, snapshot, ring->kept_block,
										  end);

	while (table_scan_getnextslot_tidrange(scan, ForwardScanDirection, slot))
	{
		Interval	retention;
		int32		consumer_id;
		bool		isnull;

		CHECK_FOR_INTERRUPTS();
		if (deleted >= DELETE_BATCH &&
			ItemPointerGetBlockNumber(&slot->tts_tid) > ring->kept_block)
		{
			next = ItemPointerGetBlockNumber(&slot->tts_tid);
			break;
		}

		consumer_id = DatumGetInt32(slot_getattr(slot, IDEM_CONSUMER_ID + 1,
												 &isnull));
		retention = retention_of(ring, policies, consumer_id);
		/* What is unfinished somebody else has put here; it never expires. */
		if (!slot_attisnull(slot, IDEM_COMPLETED_AT + 1) &&
			!idem_kept_by_policy(ring, slot, &retention))
		{
			delete_expired(table, slot, consumer_id);
			deleted++;
		}
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);

	return next;
}

/*
 * Take one step through the table; false if somebody is in the way.  After the
 * last one it is not due any more.
 */
bool
idem_kept_expire(IdemRing *ring)
{
	Relation	table;
	BlockNumber blocks;

	if (!idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false) ||
		!idem_lock(IDEM_GENERATION(IDEM_KEPT), RowExclusiveLock, false))
		return false;

	table = idem_table_open(IDEM_GENERATION(IDEM_KEPT), NoLock);
	blocks = RelationGetNumberOfBlocks(table);
	if (ring->kept_block < blocks)
		ring->kept_block = delete_from_blocks(table, ring,
											  Min(blocks, ring->kept_block + LOOK_BLOCKS));
	ring->kept_is_due = ring->kept_block < blocks;
	table_close(table, NoLock);

	return true;
}

/*
 * Whether claims have to look there: while consumers are kept longer, and as
 * long as the table may hold a record, which is until VACUUM has taken its last
 * block away.
 */
static bool
may_hold_records(const IdemRing *ring)
{
	Relation	table;
	BlockNumber blocks;

	if (!idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false) ||
		!idem_lock(IDEM_GENERATION(IDEM_KEPT), AccessShareLock, false) ||
		idem_policies_read(ring) != NIL)
		return true;

	table = idem_table_open(IDEM_GENERATION(IDEM_KEPT), NoLock);
	blocks = RelationGetNumberOfBlocks(table);
	table_close(table, NoLock);
	return blocks > 0;
}

/* A generation was emptied: look through the table, or leave it alone. */
void
idem_kept_turn(IdemRing *ring)
{
	ring->look_in_kept = ring->look_in_kept && may_hold_records(ring);
	ring->kept_is_due = ring->look_in_kept;
	ring->kept_block = 0;
}
