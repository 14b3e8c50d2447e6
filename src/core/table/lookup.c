/*-------------------------------------------------------------------------
 *
 * lookup.c
 *	  Finds the row of a key in one record table.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/table_internal.h"

#include "access/heapam.h"
#include "access/heaptoast.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Whether an earlier insert of this transaction left the locks in place. */
static bool
is_locked(int table)
{
	LOCKTAG		tag;

	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return false;
	SET_LOCKTAG_RELATION(tag, MyDatabaseId,
						 idem_relation(IDEM_RECORDS_KEY(table)));
	return idem_lock_held(&tag, RowExclusiveLock);
}

/* End a lookup, if open. */
void
idem_lookup_end(IdemLookup *lookup)
{
	if (lookup->index == NULL)
		return;

	index_close(lookup->index, lookup->lock);
	if (lookup->lock != NoLock)
		idem_unlock(IDEM_RECORDS(lookup->table), lookup->lock);
	lookup->index = NULL;
}

/* Detoast now: the table may be rewritten before the caller uses the row. */
static void
read_record(Relation table, HeapTuple row, int number, IdemRecord *record)
{
	if (HeapTupleHasExternal(row))
		row = toast_flatten_tuple(row, RelationGetDescr(table));
	idem_record_read(table, row, number, record);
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

/*
 * As idem_probe_unique(), for a record table.  The lookup stays open, for an
 * insert or for idem_lookup_end().
 */
IdemProbe
idem_table_probe(IdemLookup *lookup, int number, const IdemKey *key,
				 IdemRecord *record, TransactionId *pending)
{
	IdemProbe	probe = IDEM_FOUND;
	HeapTuple	row = NULL;
	ItemPointerData tid;
	IdemEntries entries;
	Relation	table;
	Buffer		leaf;

	lookup->table = number;
	lookup->lock = is_locked(number) ? NoLock : RowExclusiveLock;
	if (lookup->lock != NoLock)
		(void) idem_lock(IDEM_RECORDS(number), lookup->lock, true);
	lookup->index = idem_index_open(IDEM_RECORDS_KEY(number), lookup->lock);

	entries = idem_descend(lookup->index, key, &tid, &leaf);
	if (entries == IDEM_NO_ENTRY)
		return IDEM_NOTHING;

	table = idem_table_open(IDEM_RECORDS(number), NoLock);
	if (entries == IDEM_ONE_ENTRY)
	{
		IDEM_AT_POINT("row");
		row = fetch_chain(table, &tid);
		ReleaseBuffer(leaf);
	}
	if (row == NULL)
	{
		ScanKeyData keys[IDEM_KEY_COLUMNS];

		idem_key_scan_keys(keys, key);
		probe = idem_probe_unique(table, lookup->index, keys, IDEM_KEY_COLUMNS,
								  &row, pending);
	}
	if (probe == IDEM_FOUND)
		read_record(table, row, number, record);
	table_close(table, NoLock);

	return probe;
}

/* Find the row that a snapshot sees, unless it is a placeholder. */
bool
idem_table_find(int number, Snapshot snapshot, const IdemKey *key,
				IdemRecord *record)
{
	ScanKeyData keys[IDEM_KEY_COLUMNS];
	IdemIndexScan scan;
	HeapTuple	row;

	idem_key_scan_keys(keys, key);
	idem_index_scan_begin(&scan, IDEM_RECORDS(number), IDEM_RECORDS_KEY(number),
						  snapshot, keys, IDEM_KEY_COLUMNS);
	row = idem_index_scan_next(&scan);
	if (row != NULL)
		read_record(scan.table, heap_copytuple(row), number, record);
	idem_index_scan_end(&scan);

	return row != NULL && !IDEM_IS_PLACEHOLDER(record);
}

/*
 * At SERIALIZABLE, take the predicate lock for a lookup.  An index scan locks
 * whole leaf pages, which conflicts with claims of unrelated messages.  The key
 * is unique, so if a row was found, a lock on that row is enough.
 */
void
idem_table_note_read(int number, Snapshot snapshot, const IdemKey *key,
					 const IdemRecord *found)
{
	ScanKeyData keys[IDEM_KEY_COLUMNS];
	Relation	table;
	HeapTupleData row;
	Buffer		buffer;

	if (!IsolationIsSerializable())
		return;

	table = idem_table_open(IDEM_RECORDS(number), AccessShareLock);
	if (found != NULL && found->file == idem_locator_number(idem_locator(table)))
	{
		row.t_self = found->tid;
		if (heap_fetch(table, snapshot, &row, &buffer, false))
			ReleaseBuffer(buffer);
	}
	else
	{
		Relation	index = idem_index_open(IDEM_RECORDS_KEY(number), AccessShareLock);

		idem_key_scan_keys(keys, key);
		list_free_deep(idem_scan_index(table, index, snapshot, keys, IDEM_KEY_COLUMNS));
		index_close(index, AccessShareLock);
	}
	table_close(table, AccessShareLock);
}

/*
 * At SERIALIZABLE, note the conflict with whoever has inserted a row for the key
 * that the snapshot does not see.  Locks no page of the index.
 */
void
idem_table_note_unseen(int number, Snapshot snapshot, const IdemKey *key)
{
	ScanKeyData keys[IDEM_KEY_COLUMNS];
	IdemIndexScan scan;
	HeapTuple	version;

	idem_key_scan_keys(keys, key);
	idem_index_scan_begin(&scan, IDEM_RECORDS(number), IDEM_RECORDS_KEY(number),
						  SnapshotAny, keys, IDEM_KEY_COLUMNS);
	while ((version = idem_index_scan_next(&scan)) != NULL)
	{
		HeapTupleData row = {.t_self = version->t_self};
		Buffer		buffer;

		if (heap_fetch(scan.table, snapshot, &row, &buffer, false))
			ReleaseBuffer(buffer);
	}
	idem_index_scan_end(&scan);
}
