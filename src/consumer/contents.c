/*-------------------------------------------------------------------------
 *
 * contents.c
 *	  Finds out whether anything is filed under a consumer's number.
 *
 *-------------------------------------------------------------------------
 */
#include "consumer/consumer.h"
#include "base/tally.h"
#include "history/history.h"

#include "access/table.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

/* Each index begins with the number.  Older SQL objects lack some of them. */
const IdemFiledTable idem_filed_tables[] = {
	{IDEM_RECORDS(0), IDEM_RECORDS_KEY(0)},
	{IDEM_RECORDS(1), IDEM_RECORDS_KEY(1)},
	{IDEM_RECORDS(2), IDEM_RECORDS_KEY(2)},
	{IDEM_RECORDS(IDEM_KEPT), IDEM_RECORDS_KEY(IDEM_KEPT)},
	{IDEM_RECORDS(IDEM_RECENT), IDEM_RECORDS_KEY(IDEM_RECENT)},
	{IDEM_STREAM_TABLE, IDEM_STREAM_KEY},
	{IDEM_QUARANTINE_TABLE, IDEM_QUARANTINE_KEY},
	{IDEM_LETTER_TABLE, IDEM_LETTER_KEY},
	{IDEM_OUTBOX_TABLE, IDEM_OUTBOX_AGE_INDEX}
};
const int	idem_filed_table_count = lengthof(idem_filed_tables);

static bool
has_row(const IdemFiledTable *filed, ScanKey key, int nkeys)
{
	Relation	table = idem_table_open(filed->table, AccessShareLock);
	Relation	index = idem_index_open(filed->index, AccessShareLock);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	SnapshotData dirty;
	IndexScanDesc scan;
	bool		found;

	InitDirtySnapshot(dirty);
	scan = idem_index_beginscan(table, index, &dirty, nkeys);
	index_rescan(scan, key, nkeys, NULL, 0);
	found = index_getnext_slot(scan, ForwardScanDirection, slot);
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	index_close(index, AccessShareLock);
	table_close(table, AccessShareLock);

	return found;
}

/* Uncommitted rows count.  IDEM_NO_CONSUMER stands for any number. */
bool
idem_consumer_has_rows(int32 id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(id));
	for (int i = 0; i < idem_filed_table_count; i++)
	{
		if (OidIsValid(idem_relation(idem_filed_tables[i].index)) &&
			has_row(&idem_filed_tables[i], &key, id != IDEM_NO_CONSUMER))
			return true;
	}

	/* This comes last, because records move there. */
	return idem_history_has_consumer(id != IDEM_NO_CONSUMER ? &id : NULL);
}
