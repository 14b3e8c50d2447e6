/*-------------------------------------------------------------------------
 *
 * unsent.c
 *	  The functions that return messages to publish.
 *
 * Publishing cannot be undone, so a message is returned only once its commit is
 * durable.  Like claims, idem_unsent() and idem_unsent_next() see the latest
 * commits whatever the transaction's snapshot is.
 *
 *-------------------------------------------------------------------------
 */
#include "outbox/outbox.h"
#include "table/shared.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "common/hashfn.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/hsearch.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

/* Wait until a row, or else every commit so far, is as durable as idem_send() asked for. */
static void
await_durable(HeapTuple row)
{
	const IdemPatience endless = {.bounded = false};
	int			level = NewGUCNestLevel();

	if (synchronous_commit < SYNCHRONOUS_COMMIT_REMOTE_FLUSH)
		(void) set_config_option("synchronous_commit", "on", PGC_USERSET,
								 PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	(void) (row != NULL ? idem_await_durable(row, &endless) : idem_await_all_durable(&endless));
	AtEOXact_GUC(true, level);
}

/* Return a committed row, once it is durable. */
static void
put_message(FunctionCallInfo fcinfo, Relation table, HeapTuple row)
{
	static const int columns[] = {
		OUTBOX_ID, OUTBOX_DESTINATION, OUTBOX_BODY, OUTBOX_HEADERS,
		OUTBOX_MESSAGE_ID, OUTBOX_STORED_AT
	};
	Datum		values[lengthof(columns)];
	bool		isnull[lengthof(columns)];

	await_durable(row);
	for (size_t i = 0; i < lengthof(columns); i++)
		values[i] = heap_getattr(row, columns[i] + 1, RelationGetDescr(table),
								 &isnull[i]);
	idem_row_put((ReturnSetInfo *) fcinfo->resultinfo, lengthof(columns), values,
				 isnull);
}

/* Whether other messages may come before a claim's, or one of them may be parked. */
static bool
needs_query(Relation table, const IdemKey *key, List *rows)
{
	const char *at = strrchr(idem_message_id_text(key->message_id), '@');
	bool		needed = at != NULL && isdigit((unsigned char) at[1]) && idem_outbox_has_any(key->consumer_id);
	ListCell   *lc;

	foreach(lc, rows)
		needed |= idem_outbox_is_scheduled(table, lfirst(lc));
	return needed && (rows == NIL || !idem_outbox_stored_here(table, llast(rows)));
}

static Datum
put_claims_messages(FunctionCallInfo fcinfo, const char *function, bool in_order)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	IdemCall	call;
	IdemConsumer consumer;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, function, fcinfo, 0, 1, false);
	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		Relation	table = idem_table_open(IDEM_OUTBOX_TABLE, AccessShareLock);
		IdemKey		key = {consumer.id, call.message_id};
		List	   *rows = idem_outbox_read(table, &key);
		ListCell   *lc;

		foreach(lc, rows)
		{
			if (idem_outbox_ordering_key(table, lfirst(lc)) != 0)
				rows = foreach_delete_current(rows, lc);
		}
		if (in_order && needs_query(table, &key, rows))
		{
			idem_shared_rows("_idem_ready", IDEM_ARGS(IDEM_KEY_ARGS(&key)), rsinfo);
			if (tuplestore_tuple_count(rsinfo->setResult) > 0)
				await_durable(rows != NIL ? llast(rows) : NULL);
			rows = NIL;
		}
		foreach(lc, rows)
		{
			if (!idem_outbox_stored_here(table, lfirst(lc)))
				put_message(fcinfo, table, lfirst(lc));
		}
		/* The result may point into the TOAST table. */
		table_close(table, NoLock);
	}
	idem_call_end(&call);

	return (Datum) 0;
}

/*
 * idem_unsent(message_id, consumer text)
 *		→ setof (id uuid, destination text, body bytea, headers jsonb,
 *				 message_id text, stored_at timestamptz)
 */
PG_FUNCTION_INFO_V1(idem_unsent);
Datum
idem_unsent(PG_FUNCTION_ARGS)
{
	return put_claims_messages(fcinfo, "idem_unsent()", false);
}

/*
 * idem_unsent_ready(message_id, consumer text) → as idem_unsent()
 */
PG_FUNCTION_INFO_V1(idem_unsent_ready);
Datum
idem_unsent_ready(PG_FUNCTION_ARGS)
{
	return put_claims_messages(fcinfo, "idem_unsent_ready()", true);
}

/*
 * idem_unsent_take(consumer text, how_many int, older_than interval,
 *					lease interval, max_bytes bigint)
 *		→ as idem_unsent(), with failures int and stream text
 */
PG_FUNCTION_INFO_V1(idem_unsent_take);
Datum
idem_unsent_take(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	IdemCall	call;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_unsent_take()", fcinfo, -1, 0, true);
	idem_shared_rows("_idem_take",
					 IDEM_ARGS(IDEM_INT_ARG(idem_call_consumer_id(&call)), IDEM_CALLERS_ARG(INT4OID, 1), IDEM_CALLERS_ARG(INTERVALOID, 2),
							   IDEM_CALLERS_ARG(INTERVALOID, 3), IDEM_CALLERS_ARG(INT8OID, 4)), rsinfo);

	/* The caller commits first, which then makes the earlier commits durable. */
	idem_commit_synchronously();
	idem_call_end(&call);

	return (Datum) 0;
}

static bool
leads_key(Relation table, HeapTuple row, Datum key)
{
	return idem_shared_bool("_idem_leads_key",
							IDEM_ARGS(IDEM_DATUM_ARG(INT4OID, idem_outbox_column(table, row, OUTBOX_CONSUMER_ID), false),
									  IDEM_DATUM_ARG(TEXTOID, key, false),
									  IDEM_DATUM_ARG(UUIDOID, idem_outbox_column(table, row, OUTBOX_ID), false)));
}

/*
 * Lock a row, unless another sweeper has it or an earlier one of its claim, or
 * it is not the first of its ordering key.
 *
 * skipped: hashes of those claims' ids.  A collision only delays a message.
 */
static bool
lock_in_order(Relation table, HeapTuple row, HTAB *skipped)
{
	text	   *id = DatumGetTextPP(idem_outbox_column(table, row, OUTBOX_MESSAGE_ID));
	uint32		hash = hash_bytes((unsigned char *) VARDATA_ANY(id),
								  VARSIZE_ANY_EXHDR(id));
	Datum		key = idem_outbox_ordering_key(table, row);
	TM_Result	result;

	if (key != 0)
		return leads_key(table, row, key) &&
			idem_lock_row(table, &row->t_self, LockTupleExclusive, LockWaitSkip) == TM_Ok;
	if (hash_search(skipped, &hash, HASH_FIND, NULL) != NULL)
		return false;
	result = idem_lock_row(table, &row->t_self, LockTupleExclusive, LockWaitSkip);
	if (result != TM_Ok && result != TM_Deleted)
		(void) hash_search(skipped, &hash, HASH_ENTER, NULL);
	return result == TM_Ok;
}

static void
sweep(FunctionCallInfo fcinfo, int32 consumer_id, int32 how_many,
	  TimestampTz until)
{
	Relation	table = idem_table_open(IDEM_OUTBOX_TABLE, RowExclusiveLock);
	Relation	index = idem_index_open(IDEM_OUTBOX_AGE_INDEX, AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	IndexScanDesc scan = idem_index_beginscan(table, index, snapshot, 2);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	HASHCTL		hashing = {
		.keysize = sizeof(uint32),
		.entrysize = sizeof(uint32),
		.hcxt = CurrentMemoryContext
	};
	HTAB	   *skipped = hash_create("idem_inbox skipped claims", 16, &hashing,
									  HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	ScanKeyData keys[2];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(consumer_id));
	ScanKeyInit(&keys[1], 2, BTLessEqualStrategyNumber, F_TIMESTAMPTZ_LE,
				TimestampTzGetDatum(until));
	index_rescan(scan, keys, lengthof(keys), NULL, 0);
	while (how_many > 0 && index_getnext_slot(scan, ForwardScanDirection, slot))
	{
		HeapTuple	row = ExecCopySlotHeapTuple(slot);

		CHECK_FOR_INTERRUPTS();
		if (!idem_outbox_stored_here(table, row) && lock_in_order(table, row, skipped))
		{
			put_message(fcinfo, table, row);
			how_many--;
		}
		heap_freetuple(row);
	}
	ExecDropSingleTupleTableSlot(slot);
	index_endscan(scan);
	UnregisterSnapshot(snapshot);
	index_close(index, NoLock);
	table_close(table, NoLock);
}

/*
 * idem_unsent_next(consumer text, how_many int, older_than interval)
 *		→ as idem_unsent()
 *
 * Errors: 22004 for NULL; 22023 unless how_many > 0 and older_than >= 0.
 */
PG_FUNCTION_INFO_V1(idem_unsent_next);
Datum
idem_unsent_next(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemConsumer consumer;
	int64		age;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_unsent_next()", fcinfo, -1, 0, true);
	if (PG_ARGISNULL(1) || PG_ARGISNULL(2))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("how_many and older_than must not be null"),
				 errhint("Omit them for the defaults.")));
	age = idem_interval_microseconds(PG_GETARG_INTERVAL_P(2));
	if (PG_GETARG_INT32(1) <= 0 || age < 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("how_many must be positive, and older_than must not be negative"),
				 errhint("Omit them for the defaults.")));

	if (idem_consumer_find(call.consumer_name, &consumer))
		sweep(fcinfo, consumer.id, PG_GETARG_INT32(1), GetCurrentTimestamp() - age);
	idem_call_end(&call);

	return (Datum) 0;
}
