/*-------------------------------------------------------------------------
 *
 * unsent.c
 *	  Publishing: idem_unsent(), idem_unsent_next(), idem_sent().
 *
 * Publishing cannot be undone, so a message is returned only once its commit is
 * durable.  Like claims, these functions see the latest commits whatever the
 * transaction's snapshot is.
 *
 *-------------------------------------------------------------------------
 */
#include "outbox/outbox.h"
#include "base/tally.h"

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
#include "utils/uuid.h"

static bool
is_committed(HeapTuple row)
{
	return !TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data));
}

/* Return a committed row, once it is as durable as idem_send() asked for. */
static void
put_message(FunctionCallInfo fcinfo, Relation table, HeapTuple row)
{
	static const int columns[] = {
		OUTBOX_ID, OUTBOX_DESTINATION, OUTBOX_BODY, OUTBOX_HEADERS,
		OUTBOX_MESSAGE_ID, OUTBOX_STORED_AT
	};
	const IdemPatience endless = {.bounded = false};
	Datum		values[lengthof(columns)];
	bool		isnull[lengthof(columns)];
	int			level = NewGUCNestLevel();

	if (synchronous_commit < SYNCHRONOUS_COMMIT_REMOTE_FLUSH)
		(void) set_config_option("synchronous_commit", "on", PGC_USERSET,
								 PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	(void) idem_await_durable(row, &endless);
	AtEOXact_GUC(true, level);

	for (size_t i = 0; i < lengthof(columns); i++)
		values[i] = heap_getattr(row, columns[i] + 1, RelationGetDescr(table),
								 &isnull[i]);
	idem_row_put((ReturnSetInfo *) fcinfo->resultinfo, lengthof(columns), values,
				 isnull);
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
	IdemCall	call;
	IdemConsumer consumer;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_unsent()", fcinfo, 0, 1, false);
	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		Relation	table = idem_table_open(IDEM_OUTBOX_TABLE, AccessShareLock);
		IdemKey		key = {consumer.id, call.message_id};
		ListCell   *lc;

		foreach(lc, idem_outbox_read(table, &key))
		{
			if (is_committed(lfirst(lc)))
				put_message(fcinfo, table, lfirst(lc));
		}
		/* The result may point into the TOAST table. */
		table_close(table, NoLock);
	}
	idem_call_end(&call);

	return (Datum) 0;
}

/*
 * Lock a row, unless another sweeper has it or an earlier one of its claim.
 *
 * skipped: hashes of those claims' ids.  A collision only delays a message.
 */
static bool
lock_in_order(Relation table, HeapTuple row, HTAB *skipped)
{
	text	   *id = DatumGetTextPP(idem_outbox_column(table, row, OUTBOX_MESSAGE_ID));
	uint32		hash = hash_bytes((unsigned char *) VARDATA_ANY(id),
								  VARSIZE_ANY_EXHDR(id));
	TM_Result	result;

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
		if (is_committed(row) && lock_in_order(table, row, skipped))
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

/*
 * Delete a message; false if there is none.
 *
 * allowed: the consumer of the previous message, or IDEM_NO_CONSUMER.
 * Error: 42501 for another role's.
 */
static bool
delete_message(Relation table, Relation index, Datum id, int32 *allowed)
{
	ScanKeyData key;
	HeapTuple	row;
	TransactionId pending;
	IdemConsumer consumer;
	int32		consumer_id;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_UUID_EQ, id);
	if (idem_probe_unique(table, index, &key, 1, &row, &pending) != IDEM_FOUND)
		return false;

	consumer_id = DatumGetInt32(idem_outbox_column(table, row, OUTBOX_CONSUMER_ID));
	if (consumer_id != *allowed &&
		(!idem_consumer_find(idem_consumer_name(consumer_id), &consumer) ||
		 consumer.id != consumer_id))
		return false;
	*allowed = consumer_id;
	return idem_delete_row(table, &row->t_self, true) == TM_Ok;
}

static int
compare_ids(const void *a, const void *b)
{
	return memcmp(DatumGetUUIDP(*(const Datum *) a),
				  DatumGetUUIDP(*(const Datum *) b), UUID_LEN);
}

/*
 * idem_sent(ids uuid[]) → int
 *
 * Errors: 22004 for NULL, 2202E for more than one dimension.
 */
PG_FUNCTION_INFO_V1(idem_sent);
Datum
idem_sent(PG_FUNCTION_ARGS)
{
	Oid			type;
	bool	   *isnull;
	int			n;
	Datum	   *ids = idem_array_arg(fcinfo, 0, "ids", &type, &isnull, &n);
	int32		allowed = IDEM_NO_CONSUMER;
	int32		deleted = 0;
	Relation	table;
	Relation	index;

	idem_prevent_if_read_only("idem_sent()");
	if (ids == NULL || memchr(isnull, 1, n) != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("ids must not be null or contain nulls"),
				 errhint("Pass an empty array for no messages.")));

	/* Key order keeps overlapping calls from deadlocking. */
	qsort(ids, n, sizeof(Datum), compare_ids);
	table = idem_table_open(IDEM_OUTBOX_TABLE, RowExclusiveLock);
	index = idem_index_open(IDEM_OUTBOX_KEY, AccessShareLock);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		deleted += delete_message(table, index, ids[i], &allowed);
	}
	index_close(index, NoLock);
	table_close(table, NoLock);

	PG_RETURN_INT32(deleted);
}
