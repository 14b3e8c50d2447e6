/*-------------------------------------------------------------------------
 *
 * forget_many.c
 *	  idem_forget_many(): have many messages of a consumer processed again.
 *
 * Batch by batch, each in a transaction of its own: nobody waits for long, and
 * what was done stays done.  In between, records may move from table to table,
 * as the ring turns; so the place to go on from is a message id, not a table.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"

#include "access/htup_details.h"
#include "executor/spi.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/memutils.h"

/* So many records are looked at in one transaction, at most. */
#define BATCH 10000

typedef struct Selection
{
	IdemCall	call;
	int32		consumer_id;
	TimestampTz from;			/* received then or later */
	TimestampTz to;				/* received before */
	bool		two_phase;		/* those with an attempt's number, too */
	bool		dry_run;		/* only count */
	Datum	   *ids;			/* the messages in key order; NULL: all */
	int			n;				/* of ids */
	int			next;			/* the first of ids that is left */
	Datum		last;			/* without ids, the last that was looked at */
	int64		count;			/* of the records that were forgotten */
} Selection;

/* What is unfinished is for idem_resolve(): somebody may be acting on it. */
static bool
is_selected(const IdemRecord *record, const void *arg)
{
	const Selection *selection = (const Selection *) arg;
	TimestampTz received_at =
	DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]);

	return !record->isnull[IDEM_COMPLETED_AT] &&
		!IDEM_IS_PLACEHOLDER(record) && !IDEM_IS_ABANDONED(record) &&
		(selection->two_phase || record->isnull[IDEM_ATTEMPT]) &&
		received_at >= selection->from && received_at < selection->to;
}

static void
forget(Selection *selection, IdemRecord *record)
{
	if (selection->dry_run && is_selected(record, selection))
	{
		idem_check_serializable(record->xmin);
		selection->count++;
	}
	else if (!selection->dry_run &&
			 idem_forget_if(&selection->call, record, is_selected, selection))
		selection->count++;
}

static LOCKMODE
lockmode_for(const Selection *selection)
{
	return selection->dry_run ? AccessShareLock : RowExclusiveLock;
}

/* Go through the next batch of the consumer's records; false after the last. */
static bool
forget_next(Selection *selection, MemoryContext context)
{
	IdemMerge  *merge = idem_merge_all(selection->consumer_id, selection->last,
									   lockmode_for(selection));
	IdemRecord *record;
	Datum		last = 0;
	int			looked = 0;

	while (looked < BATCH && (record = idem_merge_next(merge)) != NULL)
	{
		last = record->values[IDEM_MESSAGE_ID];
		forget(selection, record);
		looked++;
	}
	idem_merge_end(merge);

	if (looked < BATCH)
		return false;
	context = MemoryContextSwitchTo(context);
	selection->last = datumCopy(last, false, -1);
	MemoryContextSwitchTo(context);
	return true;
}

/* Go through the next batch of the messages named; false after the last. */
static bool
forget_named(Selection *selection)
{
	for (int looked = 0; looked < BATCH; looked++)
	{
		IdemRecord	record;
		IdemKey		key;

		if (selection->next == selection->n)
			return false;
		CHECK_FOR_INTERRUPTS();
		key.consumer_id = selection->consumer_id;
		key.message_id = selection->ids[selection->next++];
		if (idem_record_find(&key, lockmode_for(selection), &record))
			forget(selection, &record);
	}
	return true;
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
		more = selection->ids != NULL
			? forget_named(selection) : forget_next(selection, lasting);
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

static int
compare_ids(const void *a, const void *b)
{
	return idem_message_id_compare(*(const Datum *) a, *(const Datum *) b);
}

/* Take the argument as the messages, each once, in key order. */
static void
take_messages(Selection *selection, FunctionCallInfo fcinfo, int argno)
{
	int			n;
	Datum	   *ids = idem_message_ids_arg(fcinfo, argno, &selection->call, &n);

	selection->ids = ids;
	if (ids == NULL)
		return;
	qsort(ids, n, sizeof(Datum), compare_ids);
	for (int i = 0; i < n; i++)
	{
		if (i == 0 || compare_ids(&ids[i], &ids[selection->n - 1]) != 0)
			ids[selection->n++] = ids[i];
	}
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
 * Errors: 22004 if neither a time nor messages are given, 25001 in a
 * transaction block.
 */
PG_FUNCTION_INFO_V1(idem_forget_many);
Datum
idem_forget_many(PG_FUNCTION_ARGS)
{
	Selection	selection = {0};
	IdemConsumer consumer;
	TupleDesc	desc;
	Datum		records;
	bool		isnull = false;

	selection.dry_run = PG_ARGISNULL(5) || PG_GETARG_BOOL(5);
	idem_call_start(&selection.call, "idem_forget_many()", fcinfo, -1, 0,
					!selection.dry_run);
	(void) idem_consumer_find(selection.call.consumer_name, &consumer);
	take_messages(&selection, fcinfo, 3);
	if (PG_ARGISNULL(1) && selection.ids == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("received_from and message_ids must not both be null"),
				 errhint("Pass '-infinity' for all records of the consumer.")));
	selection.from = PG_ARGISNULL(1) ? DT_NOBEGIN : PG_GETARG_TIMESTAMPTZ(1);
	selection.to = GetCurrentTimestamp();
	if (!PG_ARGISNULL(2))
		selection.to = Min(selection.to, PG_GETARG_TIMESTAMPTZ(2));
	selection.two_phase = !PG_ARGISNULL(4) && PG_GETARG_BOOL(4);
	if (!selection.dry_run)
		idem_prevent_in_transaction_block(selection.call.function, fcinfo);

	forget_all(&selection);
	idem_call_end(&selection.call);

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "idem_forget_many() must return a row");
	idem_check_result_columns(desc, 1);
	records = Int64GetDatum(selection.count);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc),
													  &records, &isnull)));
}
