/*-------------------------------------------------------------------------
 *
 * change.c
 *	  Inserts, locks, updates and gives up records.
 *
 * Between a lookup and the insert that follows, another copy of the message may
 * have committed and been packed, so that the unique index no longer has it.
 * An insert is therefore confirmed only if the directory is still unchanged.
 *
 *-------------------------------------------------------------------------
 */
#include "core/record/record.h"
#include "core/history/state.h"

#include "access/table.h"
#include "access/xact.h"
#include "utils/rel.h"

static const IdemPatience unbounded = {.bounded = false};

/*
 * If the system clock goes back and returns between two steps, maintenance never
 * notices, and would take the records of that time for old ones.  Such a record
 * was written after the last step, so it gets the latest time that the inbox's
 * clock can reach with the next one.
 */
static void
allow_for_clock(IdemRecord *record)
{
	if (unlikely(GetCurrentTimestamp() < idem_last_step()) && IDEM_IS_FINISHED(record))
		idem_record_retain_from(record, idem_last_step() + idem_clock_longest_advance());
}

/*
 * Insert a row, and end the lookup that found no row for its key.  False if the
 * key is taken or history has changed.
 */
bool
idem_record_insert(IdemRecord *record, IdemLookup *lookup)
{
	IdemCondition nothing_packed = {idem_directory_unchanged, lookup->version};
	Relation	table = idem_table_open(IDEM_RECORDS(lookup->table), NoLock);
	Relation	index = lookup->index;
	bool		inserted;

	IDEM_ASSERT(index != NULL && index->rd_index->indisunique &&
				index->rd_index->indrelid == RelationGetRelid(table));
	IDEM_ASSERT(idem_holds_lock(RelationGetRelid(index), RowExclusiveLock));

	lookup->index = NULL;
	record->table = lookup->table;
	allow_for_clock(record);
	inserted = idem_insert_record(table, index, record, NULL, &nothing_packed);
	index_close(index, NoLock);
	table_close(table, NoLock);
	return inserted;
}

/* Open a row's table; NULL if it has been rewritten, which voids the TID. */
static Relation
open_table(const IdemRecord *record)
{
	Relation	table;

	IDEM_ASSERT(record->table >= 0 && record->table < IDEM_RECORD_TABLES);
	table = idem_table_open(IDEM_RECORDS(record->table), RowExclusiveLock);
	if (idem_locator_number(idem_locator(table)) == record->file)
		return table;
	table_close(table, RowExclusiveLock);
	return NULL;
}

/*
 * Lock a record that is a row.  Returns TM_Ok, TM_WouldBlock on timeout, or
 * anything else if the caller has to repeat its lookup.
 */
TM_Result
idem_record_lock_within(const IdemRecord *record, const IdemPatience *patience)
{
	Relation	table = open_table(record);
	TM_Result	result;

	if (table == NULL)
		return TM_Updated;
	result = idem_lock_row_within(table, &record->tid, LockTupleNoKeyExclusive, patience);
	table_close(table, NoLock);
	return result;
}

bool
idem_record_lock(const IdemRecord *record)
{
	return idem_record_lock_within(record, &unbounded) == TM_Ok;
}

/* As idem_record_insert(), for a key that history has. */
static bool
insert_over_packed(IdemRecord *record, IdemLookup *lookup)
{
	IdemKey		key = idem_record_key(record);

	if (!idem_record_insert(record, lookup))
		return false;
	idem_record_note_override(&key);
	return true;
}

/* Insert a row that takes precedence over a packed record. */
static TM_Result
override_packed(IdemRecord *record, const IdemPatience *patience)
{
	IdemKey		key = idem_record_key(record);
	IdemLookup	lookup = {.version = record->version};
	IdemRecord	other;
	TransactionId pending;
	IdemProbe	probe = idem_table_probe(&lookup, IDEM_RECENT, &key, &other, &pending);

	if (probe == IDEM_NOTHING)
		return insert_over_packed(record, &lookup) ? TM_Ok : TM_Updated;
	idem_lookup_end(&lookup);
	return probe == IDEM_PENDING && !idem_wait_for_xact(pending, patience)
		? TM_WouldBlock : TM_Updated;
}

/* Store the record's values in place of the version that was found. */
TM_Result
idem_record_update_within(IdemRecord *record, const IdemPatience *patience)
{
	TM_Result	result = TM_Ok;
	Relation	table;

	if (record->table == IDEM_PACKED)
		return override_packed(record, patience);
	if (IDEM_IS_FINISHED(record))
	{
		(void) idem_directory();
		allow_for_clock(record);
	}
	if (patience->bounded)
		result = idem_record_lock_within(record, patience);
	if (result != TM_Ok)
		return result;
	if ((table = open_table(record)) == NULL)
		return TM_Updated;

	result = idem_update_row(table, &record->tid, IDEM_COLUMNS, record->values,
							 record->isnull, true);
	table_close(table, NoLock);
	return result;
}

bool
idem_record_update(IdemRecord *record)
{
	return idem_record_update_within(record, &unbounded) == TM_Ok;
}

/* Delete a record that is a row. */
static bool
delete_row(IdemRecord *record)
{
	Relation	table = open_table(record);
	TM_Result	result;

	if (table == NULL)
		return false;
	result = idem_delete_row(table, &record->tid, true);
	table_close(table, NoLock);
	return result == TM_Ok;
}

/*
 * Store a record in place of one that was found by the lookup, and locked if it
 * is a row.  False if the lookup has to be repeated.
 */
bool
idem_record_replace(IdemRecord *old, IdemRecord *record, IdemLookup *lookup)
{
	if (old->table == IDEM_PACKED)
		return insert_over_packed(record, lookup);

	/* idem_kept cannot hold an unfinished record. */
	if (old->table != IDEM_KEPT)
	{
		memcpy(old->values, record->values, sizeof(old->values));
		memcpy(old->isnull, record->isnull, sizeof(old->isnull));
		return idem_record_update(old);
	}
	if (!idem_record_insert(record, lookup))
		return false;
	(void) delete_row(old);
	return true;
}

/*
 * Let a finished record's retention begin later than its own times say; see
 * finished_at() in pack.c.
 */
void
idem_record_retain_from(IdemRecord *record, TimestampTz since)
{
	record->values[IDEM_LEASE_UNTIL] = TimestampTzGetDatum(since);
	record->isnull[IDEM_LEASE_UNTIL] = false;
}

/*
 * Let the message be claimed again.  A row stays if it has an attempt number,
 * which must not repeat, or if it hides a packed record.
 */
bool
idem_record_give_up(IdemRecord *record)
{
	IdemKey		key = idem_record_key(record);

	if (record->isnull[IDEM_ATTEMPT] && record->table != IDEM_PACKED &&
		!idem_history_may_have(idem_directory(), &key))
		return delete_row(record);

	record->values[IDEM_RECEIVED_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
	record->values[IDEM_COMPLETED_AT] = TimestampTzGetDatum(DT_NOEND);
	record->isnull[IDEM_COMPLETED_AT] = false;
	record->isnull[IDEM_LEASE_UNTIL] = true;
	record->isnull[IDEM_FINGERPRINT] = true;
	record->isnull[IDEM_DETAIL] = true;
	return idem_record_update(record);
}
