/*-------------------------------------------------------------------------
 *
 * unfinished.c
 *	  Unfinished records in all tables; for one consumer, oldest first.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/record/scan.h"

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
	HeapTuple	copy;			/* of the next row; NULL after the last */
	IdemRecord	record;
} Source;

struct IdemUnfinished
{
	MemoryContext context;
	Snapshot	snapshot;
	Source	   *returned;		/* the source of the last record */
	int			count;
	Source		sources[IDEM_RECORD_TABLES];
};

static void
find_next(const IdemUnfinished *scan, Source *source)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);

	if (source->copy != NULL)
		pfree(source->copy);
	source->copy = NULL;
	if (index_getnext_slot(source->scan, ForwardScanDirection, source->slot))
	{
		source->copy = ExecCopySlotHeapTuple(source->slot);
		idem_record_read(source->table, source->copy, source->number, &source->record);
	}
	MemoryContextSwitchTo(caller);
}

static IdemUnfinished *
begin(ScanKey keys, int nkeys, bool wait)
{
	IdemUnfinished *scan = palloc0(sizeof(IdemUnfinished));

	/* Upgrading the lock with an index open could deadlock with REINDEX. */
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (!OidIsValid(idem_relation(IDEM_RECORDS_UNFINISHED(i))))
			continue;
		if (!idem_lock(IDEM_RECORDS(i), RowExclusiveLock, wait))
		{
			while (scan->count-- > 0)
				table_close(scan->sources[scan->count].table, RowExclusiveLock);
			pfree(scan);
			return NULL;
		}
		scan->sources[scan->count].number = i;
		scan->sources[scan->count++].table = idem_table_open(IDEM_RECORDS(i), NoLock);
	}

	/* The current command may have begun one. */
	CommandCounterIncrement();
	scan->context = CurrentMemoryContext;
	scan->snapshot = RegisterSnapshot(GetLatestSnapshot());
	for (Source *source = scan->sources; source < scan->sources + scan->count; source++)
	{
		source->index = idem_index_open(IDEM_RECORDS_UNFINISHED(source->number), AccessShareLock);
		source->slot = table_slot_create(source->table, NULL);
		source->scan = idem_index_beginscan(source->table, source->index, scan->snapshot, nkeys);
		index_rescan(source->scan, keys, nkeys, NULL, 0);
		find_next(scan, source);
	}
	return scan;
}

IdemUnfinished *
idem_unfinished_begin(int32 consumer_id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(consumer_id));
	return begin(&key, 1, true);
}

/* Those of all consumers, in any order; NULL if a table is locked. */
IdemUnfinished *
idem_unfinished_try_all(void)
{
	return begin(NULL, 0, false);
}

static TimestampTz
received_at(const Source *source)
{
	return DatumGetTimestampTz(source->record.values[IDEM_RECEIVED_AT]);
}

/* The next record, which the caller may change until the next call; or NULL. */
IdemRecord *
idem_unfinished_next(IdemUnfinished *scan)
{
	Source	   *next = NULL;

	CHECK_FOR_INTERRUPTS();
	if (scan->returned != NULL)
		find_next(scan, scan->returned);
	for (Source *source = scan->sources; source < scan->sources + scan->count; source++)
	{
		if (source->copy != NULL && (next == NULL || received_at(source) < received_at(next)))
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
