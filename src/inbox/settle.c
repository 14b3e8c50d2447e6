/*-------------------------------------------------------------------------
 *
 * settle.c
 *	  idem_settle(), idem_replay(): operators' decisions on failed messages.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox.h"
#include "table/shared.h"

/* Complete or abandon an attempt; false if it has ended or was taken over. */
static bool
settle_attempt(IdemCall *call, int32 attempt, bool complete)
{
	IdemConsumer consumer;
	IdemRecord	record;

	do
	{
		if (!idem_call_find(call, &consumer, &record) || !record.isnull[IDEM_COMPLETED_AT] ||
			DatumGetInt32(record.values[IDEM_ATTEMPT]) != attempt)
			return false;
	} while (!idem_record_lock(&record));

	return complete ? idem_call_complete(call, NULL, &attempt) : idem_call_abandon(call, &attempt);
}

/*
 * idem_settle(message_id, consumer text, entry text, action text) → bool
 *
 * Errors: 22004, 22023 for the entry or the action; 0A000 to replay what cannot
 * be retried.
 */
PG_FUNCTION_INFO_V1(idem_settle);
Datum
idem_settle(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemKey		key;
	int32		attempt;
	char	   *action;
	bool		changed;

	idem_call_start(&call, "idem_settle()", fcinfo, 0, 1, true);
	key.consumer_id = idem_call_consumer_id(&call);
	key.message_id = call.message_id;
	attempt = DatumGetInt32(idem_shared_value("_idem_check_entry",
											  IDEM_ARGS(IDEM_CALLERS_ARG(TEXTOID, 2), IDEM_CALLERS_ARG(TEXTOID, 3))));
	action = text_to_cstring(PG_GETARG_TEXT_PP(3));

	if (attempt != 0)
		changed = settle_attempt(&call, attempt, strcmp(action, "complete") == 0);
	else
	{
		changed = idem_shared_bool("_idem_settle",
								   IDEM_ARGS(IDEM_KEY_ARGS(&key), IDEM_CALLERS_ARG(TEXTOID, 2), IDEM_TEXT_ARG(action)));
		if (changed && strcmp(action, "forget") == 0)
			(void) idem_call_forget(&call);
	}
	idem_note_resolution(&call, action, changed);
	idem_call_end(&call);

	PG_RETURN_BOOL(changed);
}

/* The argument message_ids as text[], or NULL. */
static ArrayType *
ids_arg(FunctionCallInfo fcinfo, int argno, IdemCall *call)
{
	int			n;
	Datum	   *ids = idem_message_ids_arg(fcinfo, argno, call, &n);

	if (ids == NULL)
		return NULL;
	for (int i = 0; i < n; i++)
		ids[i] = idem_message_id_text_datum(ids[i]);
	return construct_array(ids, n, TEXTOID, -1, false, TYPALIGN_INT);
}

/*
 * idem_replay(consumer text, message_ids[], since timestamptz) → bigint
 *
 * Error: 42704 for an unknown consumer.
 */
PG_FUNCTION_INFO_V1(idem_replay);
Datum
idem_replay(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemConsumer consumer;
	ArrayType  *ids;
	Datum		count;

	idem_call_start(&call, "idem_replay()", fcinfo, -1, 0, true);
	if (!idem_consumer_find(call.consumer_name, &consumer))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("consumer \"%s\" is not registered", call.consumer_name)));
	ids = ids_arg(fcinfo, 1, &call);
	count = idem_shared_value("_idem_replay",
							  IDEM_ARGS(IDEM_INT_ARG(consumer.id), IDEM_POINTER_ARG(TEXTARRAYOID, ids), IDEM_CALLERS_ARG(TIMESTAMPTZOID, 2)));
	idem_call_end(&call);

	PG_RETURN_DATUM(count);
}
