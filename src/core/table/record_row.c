/*-------------------------------------------------------------------------
 *
 * record_row.c
 *	  Reads the rows of a record table.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/table_internal.h"

#include "access/genam.h"
#include "access/table.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* After a backlog, a large idem_record can be nearly empty. */
#define SPARSE_MIN_BLOCKS 2048
#define SPARSE_MAX_ROWS 200000

/* Scan keys for a key, the first two columns of every index that has it. */
void
idem_key_scan_keys(ScanKey keys, const IdemKey *key)
{
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(key->consumer_id));
	ScanKeyEntryInitializeWithInfo(&keys[1], 0, 2, BTEqualStrategyNumber,
								   InvalidOid, InvalidOid, idem_message_id_equality(),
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

/*
 * The blocks of idem_record that its primary key points to.  False if the
 * table is too small or too full for that to save anything.
 */
static bool
find_occupied_blocks(Relation table, Bitmapset **blocks)
{
	IdemIndexScan keys;
	ItemPointer tid = NULL;

	if (RelationGetNumberOfBlocks(table) < SPARSE_MIN_BLOCKS)
		return false;

	idem_index_scan_begin(&keys, IDEM_RECORDS(IDEM_RECENT), IDEM_RECORDS_KEY(IDEM_RECENT),
						  SnapshotAny, NULL, 0);
	for (int rows = 0; rows < SPARSE_MAX_ROWS; rows++)
	{
		CHECK_FOR_INTERRUPTS();
		if ((tid = index_getnext_tid(keys.scan, ForwardScanDirection)) == NULL)
			break;
		*blocks = bms_add_member(*blocks, (int) ItemPointerGetBlockNumber(tid));
	}
	idem_index_scan_end(&keys);
	if (tid != NULL)
		*blocks = NULL;
	return tid == NULL;
}

/* Start reading a table from a block to its present end. */
void
idem_record_scan_begin(IdemRecordScan *scan, int number, Snapshot snapshot,
					   BlockNumber first)
{
	ItemPointerData from;
	ItemPointerData to;
	bool		sparse;

	scan->number = number;
	scan->table = idem_table_open(IDEM_RECORDS(number), AccessShareLock);
	scan->slot = table_slot_create(scan->table, NULL);
	scan->blocks = NULL;
	scan->block = first;

	/* Only maintenance skips blocks; a query needs its predicate locks. */
	sparse = number == IDEM_RECENT && snapshot == SnapshotSelf &&
		find_occupied_blocks(scan->table, &scan->blocks);

	ItemPointerSet(&from, first, FirstOffsetNumber);
	ItemPointerSet(&to, sparse ? first : MaxBlockNumber, MaxOffsetNumber);
	scan->whole_table = first == 0 && !sparse;
	scan->scan = scan->whole_table
		? table_beginscan_strat(scan->table, snapshot, 0, NULL, true, false)
		: idem_beginscan_tidrange(scan->table, snapshot, &from, &to);
}

/* Move the scan to the next occupied block; false if there is none. */
static bool
next_block(IdemRecordScan *scan)
{
	int			block = bms_next_member(scan->blocks, (int) scan->block);
	ItemPointerData from;
	ItemPointerData to;

	if (block < 0)
		return false;
	scan->block = (BlockNumber) block;
	ItemPointerSet(&from, scan->block, FirstOffsetNumber);
	ItemPointerSet(&to, scan->block, MaxOffsetNumber);
	table_rescan_tidrange(scan->scan, &from, &to);
	return true;
}

/* The record is valid until the next call. */
bool
idem_record_scan_next(IdemRecordScan *scan, IdemRecord *record)
{
	CHECK_FOR_INTERRUPTS();
	while (scan->whole_table
		   ? !table_scan_getnextslot(scan->scan, ForwardScanDirection, scan->slot)
		   : !table_scan_getnextslot_tidrange(scan->scan, ForwardScanDirection, scan->slot))
	{
		if (!next_block(scan))
			return false;
	}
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
