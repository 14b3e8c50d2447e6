/*-------------------------------------------------------------------------
 *
 * find.c
 *	  Finds the record of a key.
 *
 * Lookups go from the table to history, the direction in which records move.
 * If the table had no row, a record in history was either valid at that moment
 * or has been packed since, and was valid then.  But with an uncommitted row or
 * with older tables, the lookup is repeated under one snapshot.
 *
 *-------------------------------------------------------------------------
 */
#include "core/record/record.h"
#include "core/table/old_tables.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

/* As idem_directory_read(), with the tables that idem_record_find_at() needs. */
IdemDirectory *
idem_records_at(Snapshot snapshot)
{
	IdemDirectory *directory = idem_directory_read(snapshot);

	directory->old_tables = idem_old_tables();
	return directory;
}

/* Find a record as of a snapshot and its directory.  It may be abandoned. */
bool
idem_record_find_at(const IdemDirectory *directory, Snapshot snapshot,
					const IdemKey *key, IdemRecord *record)
{
	return idem_table_find(IDEM_RECENT, snapshot, key, record) ||
		idem_find_old(directory->old_tables, snapshot, key, record) ||
		idem_history_find(directory, snapshot, key, record);
}

/* Lock or unlock the record tables in a set. */
static void
lock_tables(uint32 tables, bool lock)
{
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if ((tables & 1U << i) && lock)
			(void) idem_lock(IDEM_RECORDS(i), AccessShareLock, true);
		else if (tables & 1U << i)
			idem_unlock(IDEM_RECORDS(i), AccessShareLock);
	}
}

/*
 * Search the other places for a key that idem_record lacked.  Sets
 * record->version, whether or not it is found.
 *
 * pending: idem_record had an uncommitted row.
 */
static bool
find_elsewhere(const IdemKey *key, bool pending, IdemRecord *record)
{
	for (;;)
	{
		IdemDirectory *directory = idem_directory();
		uint64		version = directory->version;
		uint32		tables = directory->old_tables | 1U << IDEM_RECENT;
		IdemSearch	search;
		bool		packed = idem_search_begin(&search, directory, key);
		bool		unchanged = true;
		bool		found = false;

		if (packed || tables != 1U << IDEM_RECENT)
		{
			Snapshot	snapshot;

			if (tables == 1U << IDEM_RECENT && !pending)
				tables = 0;

			/* Locks come first: pg_repack's swap is not MVCC-safe. */
			lock_tables(tables, true);
			if (packed)
				(void) idem_lock(IDEM_BLOCK_TABLE, AccessShareLock, true);
			IDEM_AT_POINT("history");
			CommandCounterIncrement();
			snapshot = RegisterSnapshot(GetLatestSnapshot());
			unchanged = idem_directory_unchanged(version);
			found = unchanged &&
				(tables != 0 ? idem_record_find_at(directory, snapshot, key, record)
				 : idem_search_finish(&search, directory, snapshot, record));
			UnregisterSnapshot(snapshot);
			if (packed)
				idem_unlock(IDEM_BLOCK_TABLE, AccessShareLock);
			lock_tables(tables, false);
		}
		record->version = version;
		if (unchanged)
			return found;
		CHECK_FOR_INTERRUPTS();
	}
}

/*
 * The lookup of a claim; see idem_probe_unique().  What is found may be
 * abandoned or a placeholder.  The lookup stays open.
 */
IdemProbe
idem_record_probe(const IdemKey *key, IdemLookup *lookup, IdemRecord *record,
				  TransactionId *pending)
{
	IdemProbe	probe = idem_table_probe(lookup, IDEM_RECENT, key, record, pending);
	IdemRecord	other;

	if (probe == IDEM_FOUND && !IDEM_IS_PLACEHOLDER(record))
		return probe;
	IDEM_AT_POINT("table");

	/*
	 * If there is a packed record, an uncommitted row only renews or forgets
	 * it, which a duplicate does not wait for.
	 */
	if (find_elsewhere(key, probe == IDEM_PENDING, &other) &&
		(probe != IDEM_PENDING || !IDEM_IS_ABANDONED(&other)))
	{
		*record = other;
		probe = IDEM_FOUND;
	}
	lookup->version = other.version;
	return probe;
}

/*
 * Find the committed record of a key, or this transaction's.  It may be that of
 * an abandoned attempt.
 *
 * Error: 40001 under SERIALIZABLE for a record the transaction cannot see.
 */
bool
idem_record_find(const IdemKey *key, IdemRecord *record)
{
	static uint64 known_version = 0;
	Snapshot	snapshot;
	bool		found;

	(void) idem_lock(IDEM_RECORDS(IDEM_RECENT), AccessShareLock, true);

	/* The current command may have claimed the message. */
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	found = idem_table_find(IDEM_RECENT, snapshot, key, record);
	IDEM_AT_POINT("table");
	found = found || find_elsewhere(key, false, record);
	idem_record_note_read(snapshot, key, found ? record : NULL);
	UnregisterSnapshot(snapshot);
	idem_unlock(IDEM_RECORDS(IDEM_RECENT), AccessShareLock);

	/* A renewal and then expiry may have moved it past the lookup. */
	if (!found && record->version != known_version)
	{
		known_version = record->version;
		return idem_record_find(key, record);
	}
	if (found)
		idem_record_check_serializable(record);
	return found && !IDEM_IS_FORGOTTEN(record);
}

static bool
same_time(const IdemRecord *a, const IdemRecord *b, int column)
{
	return !a->isnull[column] && !b->isnull[column] &&
		DatumGetTimestampTz(a->values[column]) == DatumGetTimestampTz(b->values[column]);
}

/* As idem_check_serializable().  Packing a record does not count as a change. */
void
idem_record_check_serializable(const IdemRecord *record)
{
	IdemKey		key = idem_record_key(record);
	Snapshot	snapshot;

	if (!IsolationIsSerializable())
		return;
	if (record->table != IDEM_PACKED)
	{
		idem_require_visible(record->xmin);
		return;
	}

	snapshot = RegisterSnapshot(GetTransactionSnapshot());
	if (XidInMVCCSnapshot(record->packed_by, snapshot))
	{
		IdemDirectory *directory = idem_records_at(snapshot);
		IdemRecord	seen;

		/* After pg_repack, an older snapshot misses blocks. */
		directory->missing_ok = true;
		if (!idem_record_find_at(directory, snapshot, &key, &seen) ||
			!same_time(record, &seen, IDEM_RECEIVED_AT) ||
			!same_time(record, &seen, IDEM_COMPLETED_AT))
			idem_require_visible(record->packed_by);
	}
	UnregisterSnapshot(snapshot);
}

/* As idem_await_durable(). */
bool
idem_record_await_durable(const IdemRecord *record, const IdemPatience *patience)
{
	return record->table == IDEM_PACKED
		? idem_await_xid_durable(record->committed_by, patience)
		: idem_await_durable(record->row, patience);
}
