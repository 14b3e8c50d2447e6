/*-------------------------------------------------------------------------
 *
 * check.c
 *	  idem_check() and what it is about: whether the filters tell the truth.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "store/consumer.h"
#include "store/filter.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "executor/tuptable.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Whether a row is a record now, or will be if its deleter rolls back. */
static bool
can_be_live(TupleTableSlot *slot)
{
	Buffer		buffer = ((BufferHeapTupleTableSlot *) slot)->buffer;
	HeapTuple	row = ExecFetchSlotHeapTuple(slot, false, NULL);
	TransactionId dead_after;
	bool		result;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	result = HeapTupleSatisfiesVisibility(row, SnapshotSelf, buffer) ||
		HeapTupleSatisfiesVacuumHorizon(row, buffer, &dead_after) ==
		HEAPTUPLE_DELETE_IN_PROGRESS;
	LockBuffer(buffer, BUFFER_LOCK_UNLOCK);
	return result;
}

/*
 * Report a row if the filter denies it.  The key is made from the ID's text, as
 * in a claim, and not from the stored bytes that the builder saw.
 */
static void
check_row(Relation table, Relation filter, TupleTableSlot *slot,
		  ReturnSetInfo *rsinfo)
{
	bool		isnull;
	Datum		consumer = slot_getattr(slot, IDEM_CONSUMER_ID + 1, &isnull);
	Datum		stored = slot_getattr(slot, IDEM_MESSAGE_ID + 1, &isnull);
	Datum		id = idem_message_id_text_datum(stored);
	IdemKey		key = {
		DatumGetInt32(consumer), idem_message_id_make(DatumGetTextPP(id))
	};

	if (idem_filter_lacks(filter, &key))
	{
		Datum		values[] = {
			CStringGetTextDatum(RelationGetRelationName(table)), consumer, id,
			CStringGetTextDatum("the filter denies this record")
		};
		bool		nulls[lengthof(values)] = {0};

		idem_row_put(rsinfo, lengthof(values), values, nulls);
	}
}

/*
 * Report the records of a generation that its filter denies; one that is not
 * ready denies nothing.
 */
static void
check_filter(int generation, ReturnSetInfo *rsinfo)
{
	Relation	table = idem_table_open(IDEM_GENERATION(generation),
										AccessShareLock);
	Relation	filter = idem_filter_open(generation, AccessShareLock, true);
	MemoryContext per_row;
	TupleTableSlot *slot;
	TableScanDesc scan;

	if (filter == NULL)
	{
		table_close(table, AccessShareLock);
		return;
	}

	per_row = AllocSetContextCreate(CurrentMemoryContext, "idem_check row",
									ALLOCSET_DEFAULT_SIZES);
	slot = table_slot_create(table, NULL);
	scan = idem_beginscan(table, SnapshotAny);
	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		MemoryContext context = MemoryContextSwitchTo(per_row);

		CHECK_FOR_INTERRUPTS();
		if (can_be_live(slot))
			check_row(table, filter, slot, rsinfo);
		MemoryContextSwitchTo(context);
		MemoryContextReset(per_row);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	MemoryContextDelete(per_row);
	idem_filter_close(filter, AccessShareLock);
	table_close(table, AccessShareLock);
}

/*
 * idem_check() → setof (relation text, consumer_id int, message_id text,
 *						 problem text)
 *
 * What should not be; no row: all is well.  Reads every generation whose
 * filter is in use.
 */
PG_FUNCTION_INFO_V1(idem_check);
Datum
idem_check(PG_FUNCTION_ARGS)
{
	InitMaterializedSRF(fcinfo, 0);
	for (int i = 0; i < IDEM_GENERATIONS; i++)
		check_filter(i, (ReturnSetInfo *) fcinfo->resultinfo);
	return (Datum) 0;
}

/*
 * idem_filter_rows() → setof (generation int, state text, bytes bigint)
 *
 * The generations' filters; what a broken one says is not shown.
 */
PG_FUNCTION_INFO_V1(idem_filter_rows);
Datum
idem_filter_rows(PG_FUNCTION_ARGS)
{
	static const char *const states[] = {
		[IDEM_FILTER_OFF] = "off",
		[IDEM_FILTER_COLLECTING] = "collecting",
		[IDEM_FILTER_READY] = "ready"
	};

	InitMaterializedSRF(fcinfo, 0);
	for (int i = 0; i < IDEM_GENERATIONS; i++)
	{
		Relation	filter = idem_filter_open(i, AccessShareLock, true);
		IdemFilterMeta meta;

		if (filter == NULL)
			continue;
		if (idem_filter_read(filter, &meta))
		{
			Datum		values[] = {
				Int32GetDatum(i + 1),
				CStringGetTextDatum(states[meta.state]),
				Int64GetDatum((int64) RelationGetNumberOfBlocks(filter) * BLCKSZ)
			};
			bool		nulls[lengthof(values)] = {0};

			idem_row_put((ReturnSetInfo *) fcinfo->resultinfo,
						 lengthof(values), values, nulls);
		}
		idem_filter_close(filter, AccessShareLock);
	}
	return (Datum) 0;
}

/*
 * idem_filter_denies(generation int, consumer text, message_id) → bool
 *
 * Whether a generation's filter says that it certainly lacks the message.
 */
PG_FUNCTION_INFO_V1(idem_filter_denies_sql);
Datum
idem_filter_denies_sql(PG_FUNCTION_ARGS)
{
	IdemCall	call = {0};
	IdemConsumer consumer;
	IdemKey		key;
	bool		denies = false;

	idem_call_start(&call, "idem_filter_denies()", fcinfo, 2, 1, false);
	key.message_id = call.message_id;
	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		int32		generation = PG_ARGISNULL(0) ? 0 : PG_GETARG_INT32(0);

		if (generation < 1 || generation > IDEM_GENERATIONS)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("generation must be between 1 and %d",
							IDEM_GENERATIONS)));
		key.consumer_id = consumer.id;
		denies = idem_filter_denies(generation - 1, &key);
	}
	idem_call_end(&call);

	PG_RETURN_BOOL(denies);
}
