/*-------------------------------------------------------------------------
 *
 * forget_many.c
 *	  idem_forget_many(): have many messages of a consumer processed again.
 *
 * Batch by batch, each in a transaction of its own: nobody waits for long, and
 * what was done stays done.  Records may be packed in between, so the ids are
 * collected first.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/admin/admin.h"
#include "optional/record/scan.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

/* So many records are forgotten in one transaction, at most. */
#define BATCH 10000

typedef struct Selection
{
	IdemCall	call;
	int32		consumer_id;
	TimestampTz from;			/* received then or later */
	TimestampTz to;				/* received before */
	bool		two_phase;		/* those with an attempt's number, too */
	bool		dry_run;		/* only count */
	Tuplestorestate *ids;		/* the messages that are left */
	TupleTableSlot *slot;
	int64		count;			/* of the records that were forgotten */
} Selection;

/* What is unfinished is for idem_settle(): somebody may be acting on it. */
static bool
is_selected(const IdemRecord *record, const void *arg)
{
	const Selection *selection = (const Selection *) arg;
	TimestampTz received_at =
	DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]);

	return !record->isnull[IDEM_COMPLETED_AT] &&
		!IDEM_IS_ABANDONED(record) &&
		(selection->two_phase || record->isnull[IDEM_ATTEMPT]) &&
		received_at >= selection->from && received_at < selection->to;
}

static void
forget(Selection *selection, IdemRecord *record)
{
	if (selection->dry_run ? is_selected(record, selection)
		: idem_forget_if(&selection->call, record, is_selected, selection))
		selection->count++;
}

static int
compare_ids(const void *a, const void *b)
{
	return idem_message_id_compare(*(const Datum *) a, *(const Datum *) b);
}

static void
add_id(Selection *selection, Datum id)
{
	bool		isnull = false;

	tuplestore_putvalues(selection->ids, selection->slot->tts_tupleDescriptor, &id, &isnull);
}

/* Collect the messages that the argument names, each once. */
static void
collect_named(Selection *selection, Datum *ids, int n)
{
	qsort(ids, n, sizeof(Datum), compare_ids);
	for (int i = 0; i < n; i++)
	{
		if (i == 0 || compare_ids(&ids[i], &ids[i - 1]) != 0)
			add_id(selection, ids[i]);
	}
}

static void
collect_selected(Selection *selection)
{
	Snapshot	snapshot;
	IdemScan   *scan;
	IdemRecord	record;

	/* Locks come first: a repack's swap is not MVCC-safe. */
	(void) idem_records_lock(AccessShareLock, true);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	scan = idem_scan_begin(idem_records_at(snapshot), snapshot, &selection->consumer_id);
	idem_scan_restrict(scan, selection->from, selection->to);
	while (idem_scan_next(scan, &record))
	{
		if (is_selected(&record, selection))
			add_id(selection, record.values[IDEM_MESSAGE_ID]);
	}
	idem_scan_end(scan);
	UnregisterSnapshot(snapshot);
}

/* Go through the next batch, in key order; false after the last. */
static bool
forget_batch(Selection *selection)
{
	MemoryContext per_record = AllocSetContextCreate(CurrentMemoryContext, "idem_forget_many record",
													 ALLOCSET_DEFAULT_SIZES);
	Datum	   *ids = palloc(BATCH * sizeof(Datum));
	int			n = 0;
	bool		isnull;

	while (n < BATCH && tuplestore_gettupleslot(selection->ids, true, false, selection->slot))
		ids[n++] = datumCopy(slot_getattr(selection->slot, 1, &isnull), false, -1);
	ExecClearTuple(selection->slot);
	qsort(ids, n, sizeof(Datum), compare_ids);
	for (int i = 0; i < n; i++)
	{
		MemoryContext caller = MemoryContextSwitchTo(per_record);
		IdemKey		key = {selection->consumer_id, ids[i]};
		IdemRecord	record;

		CHECK_FOR_INTERRUPTS();
		if (idem_record_find(&key, &record))
			forget(selection, &record);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_record);
	}
	MemoryContextDelete(per_record);
	return n == BATCH;
}

/* Go through all, batch by batch. */
static void
forget_all(Selection *selection)
{
	MemoryContext lasting = CurrentMemoryContext;
	MemoryContext context = AllocSetContextCreate(lasting,
												  "idem_forget_many batch",
												  ALLOCSET_DEFAULT_SIZES);
	IdemConsumer consumer;
	bool		more = true;

	if (!selection->dry_run)
		SPI_connect_ext(SPI_OPT_NONATOMIC);
	MemoryContextSwitchTo(context);

	/* It may be another role's by now. */
	while (more && idem_consumer_find(selection->call.consumer_name, &consumer))
	{
		selection->consumer_id = consumer.id;
		more = forget_batch(selection);
		if (!selection->dry_run)
		{
			SPI_commit();
			EnsurePortalSnapshotExists();
		}
		if (more)
			ereport(NOTICE,
					(errmsg("%lld records so far", (long long) selection->count)));
		MemoryContextReset(context);
	}

	if (!selection->dry_run)
		SPI_finish();
	MemoryContextSwitchTo(lasting);
	MemoryContextDelete(context);
}

/*
 * Check that a procedure may commit, which CALL alone lets it.
 *
 * Error: 25001 in a transaction block or a function.
 */
void
idem_prevent_in_transaction_block(const char *function, FunctionCallInfo fcinfo)
{
	if (fcinfo->context != NULL && IsA(fcinfo->context, CallContext) &&
		!castNode(CallContext, fcinfo->context)->atomic)
		return;

	ereport(ERROR,
			(errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
			 errmsg("%s cannot run inside a transaction block", function),
			 errdetail("It commits step by step."),
			 errhint("Send the CALL alone, in autocommit.")));
}

/*
 * idem_forget_many(consumer text, received_from timestamptz,
 *					received_to timestamptz, message_ids[], two_phase bool,
 *					dry_run bool, INOUT records bigint)
 *
 * A procedure.  What is claimed after the call has begun stays: it has been
 * processed again already.
 *
 * Errors: 22004 if neither a time nor messages are given, or for a NULL
 * message_ids or received_to; 25001 in a transaction block.
 */
PG_FUNCTION_INFO_V1(idem_forget_many);
Datum
idem_forget_many(PG_FUNCTION_ARGS)
{
	Selection	selection = {0};
	IdemConsumer consumer;
	TupleDesc	desc = CreateTemplateTupleDesc(1);
	Datum	   *named;
	int			n = 0;
	bool		known;
	Datum		records;
	bool		isnull = false;

	selection.dry_run = PG_ARGISNULL(5) || PG_GETARG_BOOL(5);
	idem_call_start(&selection.call, "idem_forget_many()", fcinfo, -1, 0,
					!selection.dry_run);
	known = idem_consumer_find(selection.call.consumer_name, &consumer);

	if (PG_ARGISNULL(2) || PG_ARGISNULL(3))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("message_ids and received_to must not be null"),
				 errhint("Omit them for no limit, or pass an empty array for no messages.")));
	named = idem_message_ids_omitted(fcinfo, 3)
		? NULL : idem_message_ids_arg(fcinfo, 3, &selection.call, &n);
	if (PG_ARGISNULL(1) && named == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("received_from or message_ids must be given"),
				 errhint("Pass '-infinity' for all records of the consumer.")));
	selection.from = PG_ARGISNULL(1) ? DT_NOBEGIN : PG_GETARG_TIMESTAMPTZ(1);
	selection.to = GetCurrentTimestamp();
	selection.to = Min(selection.to, PG_GETARG_TIMESTAMPTZ(2));
	selection.two_phase = !PG_ARGISNULL(4) && PG_GETARG_BOOL(4);
	if (!selection.dry_run)
		idem_prevent_in_transaction_block(selection.call.function, fcinfo);

	/* The list's temporary file has to outlast the commits. */
	TupleDescInitEntry(desc, 1, "message_id", BYTEAOID, -1, 0);
	TupleDescFinalize(desc);
	selection.slot = MakeSingleTupleTableSlot(desc, &TTSOpsMinimalTuple);
	selection.ids = tuplestore_begin_heap(false, true, work_mem);
	selection.consumer_id = known ? consumer.id : 0;
	PG_TRY();
	{
		if (named != NULL)
			collect_named(&selection, named, n);
		else if (known)
			collect_selected(&selection);
		forget_all(&selection);
	}
	PG_FINALLY();
	{
		tuplestore_end(selection.ids);
	}
	PG_END_TRY();
	idem_call_end(&selection.call);

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "idem_forget_many() must return a row");
	idem_check_result_columns(desc, 1);
	records = Int64GetDatum(selection.count);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc),
													  &records, &isnull)));
}
