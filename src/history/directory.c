/*-------------------------------------------------------------------------
 *
 * directory.c
 *	  Reads the directory of segments, and caches it for claims.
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
#include "history/state.h"
#include "legacy/legacy.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* Reading this many index entries costs about as much as a new descent. */
#define ENTRIES_PER_DESCENT 100

static const IdemRelation tables[] = {
	IDEM_SEGMENT_TABLE, IDEM_FILTER_TABLE, IDEM_BLOCK_TABLE
};

static IdemDirectory *cached = NULL;
static MemoryContext cache_context = NULL;
static MemoryContext parts_context = NULL;
static IdemRowRef state_row;	/* its TID is invalid if there was none */
static Oid	state_table;
static IdemSummary summary;		/* from that row, if it was committed */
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

/* Lock history's tables; false if that would mean waiting. */
bool
idem_history_lock(LOCKMODE lockmode, bool wait)
{
	for (size_t i = 0; idem_has_history() && i < lengthof(tables); i++)
	{
		if (!idem_lock(tables[i], lockmode, wait))
			return false;
	}
	return true;
}

void
idem_history_unlock(LOCKMODE lockmode)
{
	for (size_t i = 0; idem_has_history() && i < lengthof(tables); i++)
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

/* False before version 1.3, or if a user's column came before those. */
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
	if (!idem_has_history())
		return directory;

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
	bool		has_history = idem_has_history();
	uint64		before = invalidations;

	/* Maintenance leaves no orphans, and other writers invalidate. */
	bool		check = has_history && !(valid && cached->orphan == 0);
	bool		as_cached;
	Snapshot	snapshot;
	IdemState	state;

	if (has_history)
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
	cached->active = has_history ? IDEM_RECENT : state.generation;
	cached->old_tables = idem_old_tables() & ~(1U << cached->active);
	cached->retention = state.retention;
	if (state.configured_retention > 0)
		cached->retention = Min(state.configured_retention,
								state.retention > 0 ? state.retention : PG_INT64_MAX);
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
	if (has_history)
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

/* The number of the table that claims insert into. */
int
idem_active_table(void)
{
	return likely(idem_has_history()) ? IDEM_RECENT : idem_directory()->active;
}
