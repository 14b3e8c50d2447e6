/*-------------------------------------------------------------------------
 *
 * contents.c
 *	  Finds out whether anything is filed under a consumer's number.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer.h"
#include "core/base/tally.h"
#include "core/history/history.h"

#include "access/table.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Each index begins with the number. */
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

/* A first claim must not depend on an index of the outbox. */
static bool
scan_table(Relation table, Snapshot snapshot, int32 id, TupleTableSlot *slot)
{
	ScanKeyData key;
	TableScanDesc scan;
	bool		found;

	ScanKeyInit(&key, get_attnum(RelationGetRelid(table), "consumer_id"),
				BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(id));
	scan = table_beginscan_strat(table, snapshot, id != IDEM_NO_CONSUMER, &key, true, false);
	found = table_scan_getnextslot(scan, ForwardScanDirection, slot);
	table_endscan(scan);
	return found;
}

static bool
scan_index(Relation table, IdemRelation name, Snapshot snapshot, int32 id, TupleTableSlot *slot)
{
	Relation	index = idem_index_open(name, AccessShareLock);
	int			nkeys = id != IDEM_NO_CONSUMER;
	IndexScanDesc scan = idem_index_beginscan(table, index, snapshot, nkeys);
	ScanKeyData key;
	bool		found;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(id));
	index_rescan(scan, &key, nkeys, NULL, 0);
	found = index_getnext_slot(scan, ForwardScanDirection, slot);
	index_endscan(scan);
	index_close(index, AccessShareLock);
	return found;
}

static bool
has_row(const IdemFiledTable *filed, int32 id)
{
	Relation	table = idem_table_open(filed->table, AccessShareLock);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	SnapshotData dirty;
	bool		found;

	InitDirtySnapshot(dirty);
	found = idem_relation_exists(filed->index)
		? scan_index(table, filed->index, &dirty, id, slot)
		: scan_table(table, &dirty, id, slot);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, AccessShareLock);

	return found;
}

/* Uncommitted rows count.  IDEM_NO_CONSUMER stands for any number. */
bool
idem_consumer_has_rows(int32 id)
{
	for (int i = 0; i < idem_filed_table_count; i++)
	{
		if (idem_relation_exists(idem_filed_tables[i].table) && has_row(&idem_filed_tables[i], id))
			return true;
	}

	/* This comes last, because records move there. */
	return idem_history_has_consumer(id != IDEM_NO_CONSUMER ? &id : NULL);
}
