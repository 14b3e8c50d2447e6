/*-------------------------------------------------------------------------
 *
 * lookup.c
 *	  Finds the row of a key in one record table, or in all of them.
 *
 *-------------------------------------------------------------------------
 */
#include "store/filter.h"
#include "store/store_internal.h"

#include "access/heapam.h"
#include "access/heaptoast.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Whether an earlier insert of this transaction left the locks in place. */
static bool
is_locked(int generation)
{
	LOCKTAG		tag;

	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return false;
	SET_LOCKTAG_RELATION(tag, MyDatabaseId,
						 idem_relation(IDEM_GENERATION_KEY(generation)));
	return idem_lock_held(&tag, RowExclusiveLock);
}

static void
begin_lookup(IdemLookup *lookup, int generation, LOCKMODE lock)
{
	lookup->generation = generation;
	lookup->lock = lock;
	if (lock != NoLock)
		(void) idem_lock(IDEM_GENERATION(generation), lock, true);
	lookup->index = idem_index_open(IDEM_GENERATION_KEY(generation), lock);
}

/* End a lookup, if open.  Its locks must not delay a TRUNCATE. */
void
idem_lookup_end(IdemLookup *lookup)
{
	if (lookup->index == NULL)
		return;

	index_close(lookup->index, lookup->lock);
	if (lookup->lock != NoLock)
		idem_unlock(IDEM_GENERATION(lookup->generation), lookup->lock);
	lookup->index = NULL;
}

/* Detoast now: the table may be truncated before the caller uses the row. */
static void
read_record(Relation table, HeapTuple row, int generation, IdemRecord *record)
{
	if (HeapTupleHasExternal(row))
		row = toast_flatten_tuple(row, RelationGetDescr(table));
	idem_record_read(table, row, generation, record);
}

/* A copy of the committed (or our own) version in a HOT chain, or NULL. */
static HeapTuple
fetch_chain(Relation table, ItemPointer tid)
{
	Buffer		buffer = ReadBuffer(table, ItemPointerGetBlockNumber(tid));
	HeapTupleData row;
	HeapTuple	copy = NULL;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	if (heap_hot_search_buffer(tid, table, buffer, SnapshotSelf, &row, NULL, true))
		copy = heap_copytuple(&row);
	UnlockReleaseBuffer(buffer);
	return copy;
}

/* The row of a key under a snapshot, or NULL. */
static HeapTuple
fetch_visible(Relation table, Relation index, const IdemKey *key,
			  Snapshot snapshot)
{
	ScanKeyData keys[IDEM_KEY_COLUMNS];
	List	   *rows;

	idem_key_scan_keys(keys, key);
	rows = idem_scan_index(table, index, snapshot, keys, IDEM_KEY_COLUMNS);
	return rows != NIL ? linitial(rows) : NULL;
}

/*
 * Search by descent, and by index scan if that is inconclusive.
 *
 * pending: as for idem_probe_unique().  With NULL, uncommitted rows are ignored
 * and the scan takes a snapshot, so a concurrent update cannot hide the row.
 */
static IdemProbe
search(const IdemLookup *lookup, const IdemKey *key, IdemRecord *record,
	   TransactionId *pending)
{
	ItemPointerData tid;
	Buffer		leaf;
	IdemEntries entries = idem_descend(lookup->index, key, &tid, &leaf);
	IdemProbe	probe = IDEM_NOTHING;
	HeapTuple	row = NULL;
	Relation	table;

	if (entries == IDEM_NO_ENTRY)
		return IDEM_NOTHING;

	table = idem_table_open(IDEM_GENERATION(lookup->generation), NoLock);
	if (pending == NULL)
		IDEM_AT_POINT("row");
	if (entries == IDEM_ONE_ENTRY)
	{
		row = fetch_chain(table, &tid);
		ReleaseBuffer(leaf);
	}
	if (row == NULL && pending != NULL)
	{
		ScanKeyData keys[IDEM_KEY_COLUMNS];

		idem_key_scan_keys(keys, key);
		probe = idem_probe_unique(table, lookup->index, keys, IDEM_KEY_COLUMNS,
								  &row, pending);
	}
	else if (row == NULL)
	{
		Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());

		row = fetch_visible(table, lookup->index, key, snapshot);
		UnregisterSnapshot(snapshot);
	}
	if (row != NULL)
		read_record(table, row, lookup->generation, record);
	table_close(table, NoLock);

	return row != NULL ? IDEM_FOUND : probe;
}

/*
 * As idem_probe_unique(), for a generation.  The row may be a placeholder.
 *
 * kept: if not NULL, receives the open lookup on IDEM_NOTHING, for
 * idem_generation_insert() or idem_lookup_end().
 */
IdemProbe
idem_generation_probe(int generation, const IdemKey *key, IdemRecord *record,
					  TransactionId *pending, IdemLookup *kept)
{
	LOCKMODE	lock = kept != NULL ? RowExclusiveLock : AccessShareLock;
	IdemLookup	lookup;
	IdemProbe	probe;

	begin_lookup(&lookup, generation, is_locked(generation) ? NoLock : lock);
	probe = search(&lookup, key, record, pending);
	if (kept != NULL && probe == IDEM_NOTHING)
		*kept = lookup;
	else
		idem_lookup_end(&lookup);

	return probe;
}

/*
 * Find the committed record of a key, or this transaction's, in a table where
 * no insert follows that would catch a miss.
 */
bool
idem_generation_find(int generation, const IdemKey *key, IdemRecord *record)
{
	IdemLookup	lookup;
	bool		found;

	if (idem_filter_denies(generation, key))
		return false;

	begin_lookup(&lookup, generation, AccessShareLock);
	found = search(&lookup, key, record, NULL) == IDEM_FOUND;
	idem_lookup_end(&lookup);

	return found && !IDEM_IS_PLACEHOLDER(record);
}

static bool
find_in_tables(Relation *tables, const IdemKey *key, Snapshot snapshot,
			   IdemRecord *record)
{
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		Relation	index;
		HeapTuple	row;

		if (idem_filter_denies(i, key))
			continue;
		index = idem_index_open(IDEM_GENERATION_KEY(i), AccessShareLock);
		row = fetch_visible(tables[i], index, key, snapshot);
		index_close(index, AccessShareLock);
		if (row == NULL)
			continue;
		read_record(tables[i], row, i, record);
		if (!IDEM_IS_PLACEHOLDER(record))
			return true;
	}
	return false;
}

/*
 * At SERIALIZABLE, an index scan under an MVCC snapshot predicate-locks whole
 * leaf pages, which conflicts with claims of unrelated messages.  The key is
 * unique, so if its row exists, a lock on that row is enough.
 */
static bool
find_with_tuple_lock(Relation *tables, const IdemKey *key, Snapshot snapshot,
					 IdemRecord *record)
{
	HeapTupleData row;
	Buffer		buffer;

	if (!find_in_tables(tables, key, SnapshotSelf, record))
		return false;

	row.t_self = record->tid;
	if (!heap_fetch(tables[record->generation], snapshot, &row, &buffer, false))
		return false;
	ReleaseBuffer(buffer);
	return true;
}

/*
 * Find the committed record of a key, or this transaction's, in any table.
 * It may be the row of an abandoned attempt.
 *
 * lockmode: AccessShareLock to read the record, or RowExclusiveLock to change
 * it, in which case its table stays locked until the transaction ends.
 *
 * All tables are locked first and searched under one snapshot, so a record
 * that moves is in exactly one of them, and none is truncated meanwhile.
 *
 * Error: 40001 under SERIALIZABLE for a record the transaction cannot see.
 */
bool
idem_record_find(const IdemKey *key, LOCKMODE lockmode, IdemRecord *record)
{
	Relation	tables[IDEM_RECORD_TABLES];
	Snapshot	snapshot;
	bool		found;

	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
		tables[i] = idem_table_open(IDEM_GENERATION(i), lockmode);

	/* The current command may have claimed the message. */
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	found = (IsolationIsSerializable() &&
			 find_with_tuple_lock(tables, key, snapshot, record)) ||
		find_in_tables(tables, key, snapshot, record);
	UnregisterSnapshot(snapshot);

	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		bool		holds_it = found && record->generation == i;

		table_close(tables[i], holds_it && lockmode != AccessShareLock
					? NoLock : lockmode);
	}

	if (found)
		idem_check_serializable(record->xmin);
	return found;
}
