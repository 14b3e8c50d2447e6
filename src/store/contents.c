/*-------------------------------------------------------------------------
 *
 * contents.c
 *	  Cheap questions about what the tables hold, for the manifest.
 *
 * Each function waits for the locks it needs and releases them.  Maintenance,
 * which must not wait, takes them beforehand.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"
#include "store/stream_table.h"

#include "access/table.h"
#include "access/xact.h"
#include "storage/bufmgr.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static IdemRelation
key_index(int n)
{
	return n < IDEM_RECORD_TABLES
		? IDEM_GENERATION_KEY(n) : IDEM_STREAM_KEY;
}

/* Lock what this file reads until the transaction ends, without waiting. */
bool
idem_contents_try_lock(void)
{
	for (int i = 0; i < IDEM_DATA_TABLES; i++)
	{
		if (!idem_lock(IDEM_DATA_TABLE(i), AccessShareLock, false) ||
			!idem_lock(key_index(i), AccessShareLock, false))
			return false;
	}
	return idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false);
}

bool
idem_has_blocks(IdemRelation relation)
{
	Relation	table = idem_table_open(relation, AccessShareLock);
	bool		result = RelationGetNumberOfBlocks(table) > 0;

	table_close(table, AccessShareLock);
	return result;
}

static bool
has_row(int n, ScanKey key)
{
	Relation	table = idem_table_open(IDEM_DATA_TABLE(n), AccessShareLock);
	Relation	index = idem_index_open(key_index(n), AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	TupleTableSlot *slot = table_slot_create(table, NULL);
	IndexScanDesc scan = idem_index_beginscan(table, index, snapshot, 1);
	bool		found;

	index_rescan(scan, key, 1, NULL, 0);
	found = index_getnext_slot(scan, ForwardScanDirection, slot);
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	index_close(index, AccessShareLock);
	table_close(table, AccessShareLock);

	return found;
}

/* Whether any record or stream position is stored under a consumer id. */
bool
idem_consumer_has_rows(int32 id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(id));
	for (int i = 0; i < IDEM_DATA_TABLES; i++)
	{
		if (has_row(i, &key))
			return true;
	}
	return false;
}

/* The consumer that a row belongs to; false for a placeholder. */
static bool
read_owner(IdemRelation relation, TupleTableSlot *slot, int32 *consumer_id)
{
	const Datum *values = slot->tts_values;

	slot_getallattrs(slot);
	if (relation == IDEM_STREAM_TABLE)
	{
		*consumer_id = DatumGetInt32(values[STREAM_CONSUMER_ID]);
		return true;
	}
	*consumer_id = DatumGetInt32(values[IDEM_CONSUMER_ID]);
	return slot->tts_isnull[IDEM_COMPLETED_AT] ||
		!TIMESTAMP_IS_NOBEGIN(DatumGetTimestampTz(values[IDEM_COMPLETED_AT]));
}

/* Sample a table from its end, where loaded rows are; false if none is found. */
bool
idem_find_any_row(IdemRelation relation, int32 *consumer_id)
{
	Relation	table = idem_table_open(relation, AccessShareLock);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	BlockNumber blocks = RelationGetNumberOfBlocks(table);
	BlockNumber end = blocks;
	Snapshot	snapshot;
	bool		found = false;

	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());

	/* The stride doubles, to get past a long tail of dead rows. */
	while (end > 0 && !found)
	{
		TableScanDesc scan = idem_scan_blocks(table, snapshot, end - 1, end);

		while (!found &&
			   table_scan_getnextslot_tidrange(scan, ForwardScanDirection, slot))
			found = read_owner(relation, slot, consumer_id);
		table_endscan(scan);
		end -= Max(1, Min(blocks - end, end / 2));
	}
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, AccessShareLock);

	return found;
}
