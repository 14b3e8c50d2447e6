/*-------------------------------------------------------------------------
 *
 * sent.c
 *	  What came of publishing: idem_sent(), idem_unsent_fail().
 *
 *-------------------------------------------------------------------------
 */
#include "optional/outbox/outbox.h"
#include "core/base/tally.h"
#include "optional/table/shared.h"
#include "optional/batch/batch.h"

#include "access/genam.h"
#include "access/table.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/uuid.h"

/*
 * Find a committed message, or this transaction's; NULL if there is none.
 *
 * allowed: the consumer of the previous message, or IDEM_NO_CONSUMER.
 * Error: 42501 for another role's.
 */
static HeapTuple
find_message(Relation table, Relation index, Datum id, int32 *allowed)
{
	ScanKeyData key;
	HeapTuple	row;
	TransactionId pending;
	IdemConsumer consumer;
	int32		consumer_id;

	CHECK_FOR_INTERRUPTS();
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_UUID_EQ, id);
	if (idem_probe_unique(table, index, &key, 1, &row, &pending) != IDEM_FOUND)
		return NULL;

	consumer_id = DatumGetInt32(idem_outbox_column(table, row, OUTBOX_CONSUMER_ID));
	if (consumer_id != *allowed &&
		(!idem_consumer_find(idem_consumer_name(consumer_id), &consumer) ||
		 consumer.id != consumer_id))
		return NULL;
	*allowed = consumer_id;
	return row;
}

/* Delete a message, even if a sweeper updates it meanwhile, and return it. */
static HeapTuple
delete_message(Relation table, Relation index, Datum id, int32 *allowed)
{
	for (;;)
	{
		HeapTuple	row = find_message(table, index, id, allowed);
		TM_Result	result = row != NULL ? idem_delete_row(table, &row->t_self, true) : TM_Deleted;

		if (result != TM_Updated)
			return result == TM_Ok ? row : NULL;
	}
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
	List	   *scheduled = NIL;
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
		HeapTuple	row = delete_message(table, index, ids[i], &allowed);

		deleted += row != NULL;
		if (row != NULL && idem_outbox_is_scheduled(table, row))
			scheduled = lappend(scheduled, row);
	}
	index_close(index, NoLock);
	idem_outbox_wake(table, scheduled);
	table_close(table, NoLock);

	PG_RETURN_INT32(deleted);
}

/*
 * idem_unsent_fail(id uuid, reason text, retry bool) → bool
 *
 * Errors: 22004 for NULL, 42501 for another role's message.
 */
PG_FUNCTION_INFO_V1(idem_unsent_fail);
Datum
idem_unsent_fail(PG_FUNCTION_ARGS)
{
	int32		allowed = IDEM_NO_CONSUMER;

	idem_prevent_if_read_only("idem_unsent_fail()");
	if (!PG_ARGISNULL(0))
	{
		Relation	table = idem_table_open(IDEM_OUTBOX_TABLE, RowExclusiveLock);
		Relation	index = idem_index_open(IDEM_OUTBOX_KEY, AccessShareLock);

		(void) find_message(table, index, PG_GETARG_DATUM(0), &allowed);
		index_close(index, NoLock);
		table_close(table, NoLock);
	}
	PG_RETURN_BOOL(idem_shared_bool("_idem_unsent_fail",
									IDEM_ARGS(IDEM_INT_ARG(allowed), IDEM_CALLERS_ARG(UUIDOID, 0), IDEM_CALLERS_ARG(TEXTOID, 1), IDEM_CALLERS_ARG(BOOLOID, 2))));
}
