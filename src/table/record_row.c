/*-------------------------------------------------------------------------
 *
 * record_row.c
 *	  Reads the rows of a record table.
 *
 *-------------------------------------------------------------------------
 */
#include "table/table_internal.h"

#include "access/genam.h"
#include "access/table.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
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

/* Take a row apart; the values point into the tuple. */
void
idem_record_read(Relation table, HeapTuple tuple, int number,
				 IdemRecord *record)
{
	record->table = number;
	record->file = idem_locator_number(idem_locator(table));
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

/* Start reading a table from a block to its present end. */
void
idem_record_scan_begin(IdemRecordScan *scan, int number, Snapshot snapshot,
					   BlockNumber first)
{
	ItemPointerData from;
	ItemPointerData to;

	ItemPointerSet(&from, first, FirstOffsetNumber);
	ItemPointerSet(&to, MaxBlockNumber, MaxOffsetNumber);
	scan->number = number;
	scan->table = idem_table_open(IDEM_RECORDS(number), AccessShareLock);
	scan->slot = table_slot_create(scan->table, NULL);
	scan->from_start = first == 0;
	scan->scan = scan->from_start
		? table_beginscan_strat(scan->table, snapshot, 0, NULL, true, false)
		: idem_beginscan_tidrange(scan->table, snapshot, &from, &to);
}

/* The record is valid until the next call. */
bool
idem_record_scan_next(IdemRecordScan *scan, IdemRecord *record)
{
	CHECK_FOR_INTERRUPTS();
	if (scan->from_start
		? !table_scan_getnextslot(scan->scan, ForwardScanDirection, scan->slot)
		: !table_scan_getnextslot_tidrange(scan->scan, ForwardScanDirection, scan->slot))
		return false;
	idem_record_read(scan->table, ExecFetchSlotHeapTuple(scan->slot, false, NULL),
					 scan->number, record);
	return true;
}

void
idem_record_scan_end(IdemRecordScan *scan)
{
	table_endscan(scan->scan);
	ExecDropSingleTupleTableSlot(scan->slot);
	table_close(scan->table, AccessShareLock);
}
