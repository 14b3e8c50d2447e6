/*-------------------------------------------------------------------------
 *
 * generation.c
 *	  A generation of the ring as storage: insert, change, move a row.
 *
 * What a row means for a claim is claim.c's and record.c's business, which
 * generation to ask is the view's (ring.c).
 *
 *-------------------------------------------------------------------------
 */
#include "store/store_internal.h"
#include "base/tally.h"

#include "access/genam.h"
#include "access/table.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

/* Scan keys for a key, the first two columns of every index that has it. */
void
idem_key_scan_keys(ScanKey keys, const IdemKey *key)
{
	const IdemCatalog *catalog = idem_catalog();
	FmgrInfo   *eq = unconstify(FmgrInfo *, &catalog->message_id_eq);

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(key->consumer_id));
	ScanKeyEntryInitializeWithInfo(&keys[1], 0, 2, BTEqualStrategyNumber,
								   InvalidOid, InvalidOid, eq,
								   key->message_id);
}

/* A scan key for the ids before or after one, in such an index. */
void
idem_id_scan_key(ScanKey key, Relation index, StrategyNumber strategy,
				 Datum message_id)
{
	Oid			type = index->rd_opcintype[1];
	Oid			operator = get_opfamily_member(index->rd_opfamily[1],
											   type, type, strategy);

	ScanKeyInit(key, 2, strategy, get_opcode(operator), message_id);
}

/* Take a row apart; the values stay in the tuple, a copy of the caller's. */
void
idem_record_read(Relation table, HeapTuple tuple, int generation,
				 IdemRecord *record)
{
	record->generation = generation;
	record->tid = tuple->t_self;
	record->xmin = HeapTupleHeaderGetXmin(tuple->t_data);
	record->row = tuple;
	idem_row_read(table, tuple, IDEM_COLUMNS, record->values, record->isnull);
}

/* Whether a record's lease has not ended yet. */
bool
idem_lease_runs(const IdemRecord *record, TimestampTz now)
{
	return !record->isnull[IDEM_LEASE_UNTIL] &&
		DatumGetTimestampTz(record->values[IDEM_LEASE_UNTIL]) > now;
}

/* Whether a row counts as a stored record, by the values that it has now. */
static bool
is_stored(const IdemRecord *record)
{
	return !IDEM_IS_PLACEHOLDER(record) && !IDEM_IS_ABANDONED(record);
}

/* As idem_generation_insert(); origin: see idem_insert_record(). */
static bool
insert_row(int generation, IdemRecord *record, IdemLookup *lookup,
		   Relation origin)
{
	bool		locked = lookup != NULL && lookup->index != NULL;
	Relation	table = idem_table_open(IDEM_GENERATION(generation),
										locked ? NoLock : RowExclusiveLock);
	Relation	index = locked ? lookup->index
	: idem_index_open(IDEM_GENERATION_KEY(generation), RowExclusiveLock);
	bool		won;

	if (locked)
		lookup->index = NULL;
	record->generation = generation;
	won = idem_insert_record(table, index, record, origin);
	index_close(index, NoLock);
	table_close(table, NoLock);
	if (won && is_stored(record))
		idem_tally_add(DatumGetInt32(record->values[IDEM_CONSUMER_ID]),
					   IDEM_COUNT_STORED + generation, 1);
	return won;
}

/*
 * Insert a record or a placeholder into a generation; false if another live
 * row has its key.  Keeps the generation locked until the transaction ends.
 *
 * lookup: in the same generation; if still open, it is used and ended.  May be
 * NULL.
 */
bool
idem_generation_insert(int generation, IdemRecord *record, IdemLookup *lookup)
{
	return insert_row(generation, record, lookup, NULL);
}

/*
 * Lock the version of a record that was read, waiting for whoever changes it.
 *
 * Returns TM_Ok; TM_WouldBlock if patience ran out; else that is not the latest
 * version any more, and the caller looks again.
 */
TM_Result
idem_record_lock_within(const IdemRecord *record, const IdemPatience *patience)
{
	Relation	table = idem_table_open(IDEM_GENERATION(record->generation),
										RowExclusiveLock);
	TM_Result	result = idem_lock_row_within(table, &record->tid,
											  LockTupleNoKeyExclusive,
											  patience);

	table_close(table, NoLock);
	return result;
}

/* The same without a bound; false to look again. */
bool
idem_record_lock(const IdemRecord *record)
{
	IdemPatience endless = {.bounded = false};

	return idem_record_lock_within(record, &endless) == TM_Ok;
}

/*
 * Store the record's values in place of the version it was read from; false
 * if that is not the latest version any more, and the caller looks again.
 */
bool
idem_record_update(IdemRecord *record)
{
	Relation	table = idem_table_open(IDEM_GENERATION(record->generation),
										RowExclusiveLock);
	TM_Result	result = idem_update_row(table, &record->tid, IDEM_COLUMNS,
										 record->values, record->isnull, true);

	table_close(table, NoLock);
	return result == TM_Ok;
}

/* Delete the record; false as idem_record_update(). */
bool
idem_generation_delete(const IdemRecord *record)
{
	Relation	table = idem_table_open(IDEM_GENERATION(record->generation),
										RowExclusiveLock);
	ItemPointerData tid = record->tid;
	TM_Result	result;

	result = idem_delete_row(table, &tid, true);
	table_close(table, NoLock);
	if (result == TM_Ok && is_stored(record))
		idem_tally_add(DatumGetInt32(record->values[IDEM_CONSUMER_ID]),
					   IDEM_COUNT_STORED + record->generation, -1);
	return result == TM_Ok;
}

/*
 * Move a record into another generation, see idem_record_move().  Neither this
 * nor idem_generation_delete() knows which generation is sealed; what leaves
 * that has to be counted, so theirs is the ring's way only.
 */
bool
idem_generation_move(IdemRecord *record, int generation)
{
	Relation	table = idem_table_open(IDEM_GENERATION(record->generation),
										RowExclusiveLock);
	IdemRecord	left = *record;
	bool		moved = insert_row(generation, record, NULL, table);

	table_close(table, NoLock);
	if (!moved)
		*record = left;
	else if (!idem_generation_delete(&left))
		elog(ERROR, "could not delete a record that this transaction has locked");
	return moved;
}
