/*-------------------------------------------------------------------------
 *
 * unfinished.c
 *	  A consumer's unfinished records in all tables, oldest first.
 *
 *-------------------------------------------------------------------------
 */
#include "record/record.h"

#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

typedef struct Source
{
	int			number;
	Relation	table;
	Relation	index;
	IndexScanDesc scan;
	TupleTableSlot *slot;
	bool		found;
	IdemRecord	record;			/* the next one, if found */
} Source;

struct IdemUnfinished
{
	Snapshot	snapshot;
	Source	   *returned;		/* the source of the last record */
	int			count;
	Source		sources[IDEM_RECORD_TABLES];
};

static void
find_next(Source *source)
{
	source->found = index_getnext_slot(source->scan, ForwardScanDirection, source->slot);
	if (source->found)
		idem_record_read(source->table, ExecCopySlotHeapTuple(source->slot),
						 source->number, &source->record);
}

IdemUnfinished *
idem_unfinished_begin(int32 consumer_id)
{
	IdemUnfinished *scan = palloc0(sizeof(IdemUnfinished));
	ScanKeyData key;

	/* Upgrading the lock with an index open could deadlock with REINDEX. */
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (!OidIsValid(idem_relation(IDEM_RECORDS_UNFINISHED(i))))
			continue;
		scan->sources[scan->count].number = i;
		scan->sources[scan->count++].table = idem_table_open(IDEM_RECORDS(i), RowExclusiveLock);
	}

	/* The current command may have begun one. */
	CommandCounterIncrement();
	scan->snapshot = RegisterSnapshot(GetLatestSnapshot());
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(consumer_id));
	for (Source *source = scan->sources; source < scan->sources + scan->count; source++)
	{
		source->index = idem_index_open(IDEM_RECORDS_UNFINISHED(source->number), AccessShareLock);
		source->slot = table_slot_create(source->table, NULL);
		source->scan = idem_index_beginscan(source->table, source->index, scan->snapshot, 1);
		index_rescan(source->scan, &key, 1, NULL, 0);
		find_next(source);
	}
	return scan;
}

static TimestampTz
received_at(const Source *source)
{
	return DatumGetTimestampTz(source->record.values[IDEM_RECEIVED_AT]);
}

/* The next record, which the caller may change; NULL after the last. */
IdemRecord *
idem_unfinished_next(IdemUnfinished *scan)
{
	Source	   *next = NULL;

	CHECK_FOR_INTERRUPTS();
	if (scan->returned != NULL)
		find_next(scan->returned);
	for (Source *source = scan->sources; source < scan->sources + scan->count; source++)
	{
		if (source->found && (next == NULL || received_at(source) < received_at(next)))
			next = source;
	}
	scan->returned = next;
	return next != NULL ? &next->record : NULL;
}

void
idem_unfinished_end(IdemUnfinished *scan)
{
	for (Source *source = scan->sources; source < scan->sources + scan->count; source++)
	{
		index_endscan(source->scan);
		ExecDropSingleTupleTableSlot(source->slot);
		index_close(source->index, AccessShareLock);
		table_close(source->table, RowExclusiveLock);
	}
	UnregisterSnapshot(scan->snapshot);
	pfree(scan);
}
