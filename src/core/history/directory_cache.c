/*-------------------------------------------------------------------------
 *
 * directory_cache.c
 *	  Caches the directory of segments for claims.
 *
 * The cache is current as long as the row of idem_ring that it was read with
 * is the latest committed version.  Invalidations cannot replace that check,
 * because a commit is visible before they are sent.  They only cover writes
 * that bypass maintenance, such as a restore or VACUUM FULL.
 *
 * Most steps update that row without changing history.  Its summary tells them
 * apart: whatever adds a segment or a group raises last_segment_id, and any
 * other change that matters to a claim lowers packed_records.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"
#include "core/table/old_tables.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static IdemDirectory *cached = NULL;
static MemoryContext cache_context = NULL;
static MemoryContext parts_context = NULL;
static IdemRowRef state_row;	/* its TID is invalid if there was none */
static Oid	state_table;
static IdemSummary summary;		/* from that row, if it was committed */
static TimestampTz last_step;	/* from that row; 0 if there was none */
static bool valid = false;
static uint64 invalidations = 0;

static void
invalidate(void)
{
	valid = false;
	invalidations++;
}

void
idem_directory_init(void)
{
	idem_call_on_change(IDEM_RING_TABLE, invalidate);
	idem_call_on_change(IDEM_SEGMENT_TABLE, invalidate);
	for (int i = 0; i < IDEM_OLD_TABLES; i++)
		idem_call_on_change(IDEM_RECORDS(i), invalidate);
}

/*
 * Keep what is known about the filters that still exist.  The id is not enough
 * to tell: a restore can bring another filter with the same one.
 */
static void
replace_cache(IdemDirectory *directory, MemoryContext context)
{
	for (int i = 0; i < directory->count; i++)
		directory->nodes[i].context = parts_context;
	for (int i = 0; cached != NULL && i < cached->count; i++)
	{
		IdemNode   *old = &cached->nodes[i];
		IdemNode   *same = old->parts ? idem_directory_node(directory, old->id) : NULL;

		if (same != NULL && same->xmin == old->xmin && same->filter_keys == old->filter_keys)
			same->parts = old->parts;
		else if (old->parts != NULL)
			pfree(old->parts);
	}
	if (cache_context != NULL)
		MemoryContextDelete(cache_context);
	MemoryContextSetParent(context, CacheMemoryContext);
	cache_context = context;
	cached = directory;
}

/* Read the directory into the cache.  The caller has locked its tables. */
static void
read_into_cache(const IdemState *state, Snapshot snapshot, bool check)
{
	MemoryContext context = AllocSetContextCreate(CurrentMemoryContext,
												  "idem_inbox directory",
												  ALLOCSET_SMALL_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);
	IdemDirectory *directory = idem_directory_read(snapshot);

	MemoryContextSwitchTo(caller);

	/* Maintenance stores a number of records only if there is no orphan. */
	if (check && (directory->records == 0 || directory->records != state->summary.records))
		directory->orphan = idem_first_orphan(directory, snapshot);
	if (parts_context == NULL)
		parts_context = AllocSetContextCreate(CacheMemoryContext, "idem_inbox filters",
											  ALLOCSET_SMALL_SIZES);
	replace_cache(directory, context);
}

static bool
history_is_as_cached(const IdemState *state)
{
	return valid && cached->orphan == 0 && summary.records > 0 &&
		state->summary.records == summary.records &&
		state->summary.last_segment_id == summary.last_segment_id;
}

static void
reload(void)
{
	static uint64 reloads = 0;
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox state",
												  ALLOCSET_SMALL_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(scratch);
	Relation	ring = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
	uint64		before = invalidations;

	/* Maintenance leaves no orphans, and other writers invalidate. */
	bool		check = !(valid && cached->orphan == 0);
	bool		as_cached;
	Snapshot	snapshot;
	IdemState	state;

	(void) idem_lock(IDEM_SEGMENT_TABLE, AccessShareLock, true);
	if (check)
		(void) idem_lock(IDEM_BLOCK_TABLE, AccessShareLock, true);
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	idem_state_read(ring, snapshot, &state);
	as_cached = history_is_as_cached(&state);
	valid = false;
	if (!as_cached)
		read_into_cache(&state, snapshot, check);
	UnregisterSnapshot(snapshot);

	cached->version = ++reloads;
	cached->old_tables = idem_old_tables();
	cached->retention = state.retention;
	if (state.configured_retention > 0)
		cached->retention = Min(state.configured_retention,
								state.retention > 0 ? state.retention : PG_INT64_MAX);
	last_step = state.counted_at;
	state_table = RelationGetRelid(ring);
	memset(&state_row, 0, sizeof(state_row));
	if (state.row != NULL)
		idem_row_remember(&state_row, ring, state.row);

	/* After a rollback, another change could lead to the same summary. */
	summary = state.summary;
	if (TransactionIdIsCurrentTransactionId(state_row.xmin))
		summary.records = 0;

	if (check)
		idem_unlock(IDEM_BLOCK_TABLE, AccessShareLock);
	idem_unlock(IDEM_SEGMENT_TABLE, AccessShareLock);
	table_close(ring, AccessShareLock);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
	valid = invalidations == before;
}

/* Whether the state's row is still the same, or still missing. */
static bool
state_is_unchanged(void)
{
	HeapTupleData row;
	Buffer		buffer = idem_row_peek(&state_row, &row);
	Relation	ring = NULL;
	bool		unchanged;

	if (!BufferIsValid(buffer))
	{
		ring = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
		if (valid && ItemPointerIsValid(&state_row.tid))
			buffer = idem_row_fetch(&state_row, ring, &row);
	}
	if (BufferIsValid(buffer))
	{
		row.t_tableOid = state_table;
		unchanged = HeapTupleSatisfiesVisibility(&row, SnapshotSelf, buffer);
		UnlockReleaseBuffer(buffer);
	}
	else
		unchanged = !ItemPointerIsValid(&state_row.tid) &&
			(RelationGetNumberOfBlocks(ring) == 0 || idem_state_row(SnapshotSelf) == NULL);
	if (ring != NULL)
		table_close(ring, AccessShareLock);

	/* The page may belong to a file that VACUUM FULL has replaced. */
	AcceptInvalidationMessages();
	return unchanged && valid;
}

/* Whether nothing has been packed, expired or loaded since that version. */
bool
idem_directory_unchanged(uint64 version)
{
	return valid && cached->version == version && state_is_unchanged();
}

/*
 * The latest directory.  It stays in memory until the next call, which a
 * trigger can make during any write.
 */
IdemDirectory *
idem_directory(void)
{
	if (!valid || !state_is_unchanged())
	{
		do
		{
			CHECK_FOR_INTERRUPTS();
			reload();
		} while (!valid);
	}
	return cached;
}

/* The system time of the last maintenance step, as idem_directory() last saw it. */
TimestampTz
idem_last_step(void)
{
	return last_step;
}
