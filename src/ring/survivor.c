/*-------------------------------------------------------------------------
 *
 * survivor.c
 *	  Records that outlive their generation, and emptying it.
 *
 * A sealed generation is emptied as a whole, so what must stay is moved first:
 * records in progress into the current one, and those of consumers whose own
 * retention is longer than the setting into a table that does not turn
 * (kept.c).  Claims take no notice: one that probes sees the record in the
 * sealed generation until the move commits and in its new place from then on,
 * and it probes in that order.
 *
 * Each step goes on where the one before has stopped (IdemSurvivorPlace).  It
 * stops at a record that somebody holds: as long as that is there, nothing
 * can be emptied, and the next step has only that to look at.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"
#include "store/consumer.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* At most so many records are moved in one step. */
#define MOVE_BATCH 1000

/* And about so many entries of an index are looked at. */
#define LOOK_BATCH 10000

/* The columns of the indexes that are searched. */
#define CONSUMER_COLUMN 1
#define RECEIVED_AT_COLUMN 2
#define MESSAGE_ID_COLUMN 2

/* One step of a search for survivors. */
typedef struct Search
{
	Relation	table;
	int			generation;
	int			to;				/* where to move to */
	IdemRing   *ring;
	Snapshot	snapshot;
	int			looked;
	int			moved;
	bool		held;			/* somebody is in the way */
} Search;

/*
 * Move one record; false if somebody holds it.
 *
 * The row is locked for that: the decision to move was made on this version,
 * and nobody shall complete or abandon it in between.
 */
static bool
move_record(Search *search, TupleTableSlot *slot)
{
	IdemRecord	record;
	IdemRecord	other;
	IdemKey		key;
	TransactionId pending;

	if (idem_lock_row(search->table, &slot->tts_tid, LockTupleExclusive,
					  LockWaitSkip) != TM_Ok)
		return false;

	idem_record_read(search->table, ExecCopySlotHeapTuple(slot),
					 search->generation, &record);
	if (idem_record_move(&record, search->to))
		return true;

	/*
	 * Only rows written past the functions can be in the way.  A committed
	 * one is the newer record of the two, unless it was moved before.
	 */
	key.consumer_id = DatumGetInt32(record.values[IDEM_CONSUMER_ID]);
	key.message_id = record.values[IDEM_MESSAGE_ID];
	if (idem_generation_probe(search->to, &key, &other, &pending,
							  NULL) != IDEM_FOUND)
		return false;
	if (search->to != IDEM_KEPT)
		return idem_record_delete(&record);
	return idem_record_delete(&other) && idem_record_move(&record, IDEM_KEPT);
}

/* Whether an index's entry is the one that the step has begun at. */
static bool
is_at_place(const IdemSurvivorPlace *place, Relation index, IndexTuple entry)
{
	TupleDesc	desc = RelationGetDescr(index);
	bool		isnull;

	if (!place->at_entry ||
		place->consumer_id != DatumGetInt32(index_getattr(entry, CONSUMER_COLUMN,
														  desc, &isnull)))
		return false;
	if (place->phase == IDEM_SURVIVORS_UNFINISHED)
		return place->received_at ==
			DatumGetTimestampTz(index_getattr(entry, RECEIVED_AT_COLUMN, desc,
											  &isnull));
	return idem_message_id_compare(place->message_id,
								   index_getattr(entry, MESSAGE_ID_COLUMN,
												 desc, &isnull)) == 0;
}

/* Let the next step begin at this entry of the index. */
static void
stop_at(IdemSurvivorPlace *place, Relation index, IndexTuple entry)
{
	TupleDesc	desc = RelationGetDescr(index);
	bool		isnull;

	place->at_entry = true;
	place->consumer_id = DatumGetInt32(index_getattr(entry, CONSUMER_COLUMN,
													 desc, &isnull));
	if (place->phase == IDEM_SURVIVORS_UNFINISHED)
		place->received_at =
			DatumGetTimestampTz(index_getattr(entry, RECEIVED_AT_COLUMN, desc,
											  &isnull));
	else
		place->message_id =
			datumCopy(index_getattr(entry, MESSAGE_ID_COLUMN, desc, &isnull),
					  false, -1);
}

/*
 * Go through a part of an index and move what is to be moved; false if this
 * is enough for one step, or somebody is in the way.
 *
 * retention: of the consumer; NULL: take all that is there.
 *
 * Entries of rows that were moved before count, too: that is what a search
 * under an old snapshot has most of.  Many of one key, which only a restored
 * table can have, are gone through at once, or there would be no progress.
 */
static bool
search_range(Search *search, Relation index, ScanKey keys, int nkeys,
			 const Interval *retention)
{
	IdemSurvivorPlace *place = &search->ring->survivors;
	TupleTableSlot *slot = table_slot_create(search->table, NULL);
	IndexScanDesc scan;
	bool		stopped = false;

	scan = idem_index_beginscan(search->table, index, search->snapshot, nkeys);
	scan->xs_want_itup = true;
	index_rescan(scan, keys, nkeys, NULL, 0);
	while (!stopped && index_getnext_tid(scan, ForwardScanDirection) != NULL)
	{
		CHECK_FOR_INTERRUPTS();
		search->looked++;
		if (index_fetch_heap(scan, slot) &&
			(retention == NULL || idem_kept_by_policy(search->ring, slot,
													  retention)))
		{
			search->held = !move_record(search, slot);
			if (!search->held)
				search->moved++;
		}
		stopped = search->held || search->moved >= MOVE_BATCH ||
			(search->looked >= LOOK_BATCH &&
			 !is_at_place(place, index, scan->xs_itup));
		if (stopped)
			stop_at(place, index, scan->xs_itup);
	}
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);

	return !stopped;
}

/* Go through the unfinished records, from the place on. */
static bool
search_unfinished(Search *search)
{
	IdemSurvivorPlace *place = &search->ring->survivors;
	Relation	index = idem_index_open(IDEM_GENERATION_UNFINISHED(search->generation),
										AccessShareLock);
	ScanKeyData keys[2];
	int			nkeys = 0;
	bool		ended = true;

	/* First the rest of the consumer's, then the other consumers'. */
	if (place->at_entry)
	{
		int32		consumer_id = place->consumer_id;

		ScanKeyInit(&keys[0], CONSUMER_COLUMN, BTEqualStrategyNumber,
					F_INT4EQ, Int32GetDatum(consumer_id));
		ScanKeyInit(&keys[1], RECEIVED_AT_COLUMN, BTGreaterEqualStrategyNumber,
					F_TIMESTAMPTZ_GE, TimestampTzGetDatum(place->received_at));
		ended = search_range(search, index, keys, 2, NULL);
		ScanKeyInit(&keys[0], CONSUMER_COLUMN, BTGreaterStrategyNumber,
					F_INT4GT, Int32GetDatum(consumer_id));
		nkeys = 1;
	}
	ended = ended && search_range(search, index, keys, nkeys, NULL);
	index_close(index, AccessShareLock);

	return ended;
}

/* Go through the records of a consumer that is kept longer, from the place. */
static bool
search_kept(Search *search, const IdemPolicy *policy)
{
	IdemSurvivorPlace *place = &search->ring->survivors;
	Relation	index = idem_index_open(IDEM_GENERATION_KEY(search->generation),
										AccessShareLock);
	ScanKeyData keys[2];
	int			nkeys = 1;
	bool		ended;

	ScanKeyInit(&keys[0], CONSUMER_COLUMN, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(policy->consumer_id));
	if (place->at_entry)
	{
		idem_id_scan_key(&keys[1], index, BTGreaterEqualStrategyNumber,
						 place->message_id);
		nkeys = 2;
	}
	ended = search_range(search, index, keys, nkeys, &policy->retention);
	index_close(index, AccessShareLock);

	return ended;
}

/*
 * Lock what a search needs; false if somebody is in the way, who must not be
 * waited for.
 */
static bool
lock_for_search(int generation, int current)
{
	return idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false) &&
		idem_lock(IDEM_GENERATION(generation), RowExclusiveLock, false) &&
		idem_lock(IDEM_GENERATION(current), RowExclusiveLock, false) &&
		idem_lock(IDEM_GENERATION(IDEM_KEPT), RowExclusiveLock, false);
}

/* Begin the search, or begin again what it did by other policies. */
static void
begin_search(IdemSurvivorPlace *place, const List *policies)
{
	uint64		hash = idem_policies_hash(policies);

	if (place->phase == IDEM_SURVIVORS_UNSEARCHED)
	{
		place->phase = IDEM_SURVIVORS_UNFINISHED;
		place->at_entry = false;
	}
	else if (place->phase != IDEM_SURVIVORS_UNFINISHED &&
			 place->policies != hash)
	{
		place->phase = IDEM_SURVIVORS_KEPT;
		place->consumer_id = PG_INT32_MIN;
		place->at_entry = false;
	}
	place->policies = hash;
}

/* The policy of the consumer that is searched, or the next one's. */
static const IdemPolicy *
policy_at(IdemSurvivorPlace *place, const List *policies)
{
	ListCell   *lc;

	foreach(lc, policies)
	{
		const IdemPolicy *policy = (const IdemPolicy *) lfirst(lc);

		if (policy->consumer_id < place->consumer_id)
			continue;
		if (policy->consumer_id > place->consumer_id)
		{
			place->consumer_id = policy->consumer_id;
			place->at_entry = false;
		}
		return policy;
	}
	return NULL;
}

/* Go on with the search, to its end or to that of this step. */
static void
search_on(Search *search, int current, const List *policies)
{
	IdemSurvivorPlace *place = &search->ring->survivors;

	search->to = current;
	if (place->phase == IDEM_SURVIVORS_UNFINISHED)
	{
		if (!search_unfinished(search))
			return;
		place->phase = IDEM_SURVIVORS_KEPT;
		place->consumer_id = PG_INT32_MIN;
		place->at_entry = false;
	}

	search->to = IDEM_KEPT;
	while (place->phase == IDEM_SURVIVORS_KEPT)
	{
		const IdemPolicy *policy = policy_at(place, policies);

		if (policy == NULL)
			place->phase = IDEM_SURVIVORS_NONE;
		else if (!search_kept(search, policy))
			return;
		else if (policy->consumer_id == PG_INT32_MAX)
			place->phase = IDEM_SURVIVORS_NONE;
		else
		{
			place->consumer_id++;
			place->at_entry = false;
		}
	}
	place->at_entry = false;
}

/*
 * Move a batch of what must outlive a sealed generation: unfinished records
 * into the current one, then those of consumers that are kept longer into
 * IDEM_KEPT, in which claims have to look by then.
 */
IdemSurvivors
idem_move_survivors(int generation, int current, IdemRing *ring)
{
	Search		search = {
		.generation = generation,
		.ring = ring
	};
	List	   *policies;

	if (!lock_for_search(generation, current))
		return IDEM_SURVIVORS_HELD;

	policies = idem_policies_read(ring);
	if (policies != NIL && !ring->look_in_kept)
		return IDEM_SURVIVORS_UNSEEN;
	begin_search(&ring->survivors, policies);
	if (ring->survivors.phase == IDEM_SURVIVORS_NONE)
		return IDEM_SURVIVORS_GONE;

	search.table = idem_table_open(IDEM_GENERATION(generation), NoLock);
	CommandCounterIncrement();
	search.snapshot = RegisterSnapshot(GetLatestSnapshot());
	search_on(&search, current, policies);
	UnregisterSnapshot(search.snapshot);
	table_close(search.table, NoLock);

	if (search.moved > 0)
		return IDEM_SURVIVORS_MOVED;
	if (search.held)
		return IDEM_SURVIVORS_HELD;
	return ring->survivors.phase == IDEM_SURVIVORS_NONE
		? IDEM_SURVIVORS_GONE : IDEM_SURVIVORS_MOVED;
}

/*
 * Whether a search that has come to its end still holds; else the next step
 * searches again.
 *
 * The generation does not have to be searched again while everybody waits for
 * its lock: nothing is added to it, and records get older.  Only what is
 * unfinished, which has an index of its own, and the policies may have
 * changed meanwhile.
 */
bool
idem_survivors_gone(int generation, IdemRing *ring)
{
	Relation	table = idem_table_open(IDEM_GENERATION(generation), NoLock);
	List	   *unfinished = idem_read_rows(table, idem_relation(IDEM_GENERATION_UNFINISHED(generation)),
											NULL, 0);

	table_close(table, NoLock);
	if (unfinished != NIL)
		ring->survivors.phase = IDEM_SURVIVORS_UNSEARCHED;
	return unfinished == NIL &&
		idem_policies_hash(idem_policies_read(ring)) == ring->survivors.policies;
}

/*
 * TRUNCATE a table that the caller has locked AccessExclusiveLock.
 *
 * Not by SPI: the caller need not be the table's owner, and no search_path
 * comes into it.
 */
void
idem_truncate(Relation table)
{
	List	   *relids = list_make1_oid(RelationGetRelid(table));

	idem_execute_truncate(list_make1(table), relids,
						  RelationIsLogicallyLogged(table) ? relids : NIL);
}
