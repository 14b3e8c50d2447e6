/*-------------------------------------------------------------------------
 *
 * unsent.c
 *	  The functions that return messages to publish.
 *
 * Publishing cannot be undone, so a message is returned only once its commit is
 * durable.  Like a claim, idem_unsent_ready() sees the latest commits whatever
 * the transaction's snapshot is.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/outbox/outbox.h"
#include "optional/table/shared.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "funcapi.h"
#include "utils/guc.h"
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

/* As _idem_is_withheld(): whether this is an effect, and the caller is no runner. */
static bool
is_withheld(Relation table, HeapTuple row)
{
	const char *wanted = GetConfigOption("idem.effects", true, false);
	bool		isnull;
	Datum		headers = heap_getattr(row, OUTBOX_HEADERS + 1, RelationGetDescr(table), &isnull);

	return !isnull && (wanted == NULL || strcmp(wanted, "on") != 0) && idem_marks_effect(DatumGetJsonbP(headers));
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

/*
 * idem_unsent_ready(message_id, consumer text)
 *		→ setof (id uuid, destination text, body bytea, headers jsonb,
 *				 message_id text, stored_at timestamptz)
 */
PG_FUNCTION_INFO_V1(idem_unsent_ready);
Datum
idem_unsent_ready(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	IdemCall	call;
	IdemConsumer consumer;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_unsent_ready()", fcinfo, 0, 1, false);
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
		if (needs_query(table, &key, rows))
		{
			idem_shared_rows("_idem_ready", IDEM_ARGS(IDEM_KEY_ARGS(&key)), rsinfo);
			if (tuplestore_tuple_count(rsinfo->setResult) > 0)
				await_durable(rows != NIL ? llast(rows) : NULL);
			rows = NIL;
		}
		foreach(lc, rows)
		{
			if (is_withheld(table, lfirst(lc)))
				break;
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
 * idem_unsent_take(consumer text, how_many int, older_than interval,
 *					lease interval, max_bytes bigint)
 *		→ as idem_unsent_ready(), with failures int and stream text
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
