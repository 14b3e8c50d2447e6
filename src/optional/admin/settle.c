/*-------------------------------------------------------------------------
 *
 * settle.c
 *	  Operators' decisions on failed messages: settling, replaying, correcting.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/admin/admin.h"
#include "optional/table/shared.h"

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

/* The first word of an entry such as "attempt 2". */
static const char *
entry_kind(const text *entry)
{
	char	   *kind = text_to_cstring(entry);

	kind[strcspn(kind, " ")] = '\0';
	return kind;
}

/*
 * idem_settle(message_id, consumer text, entry text, action text) → bool
 *
 * Errors: 22004, 22023 for the entry or the action; 0A000 to replay what cannot
 * be retried; 55000 if the entry's state does not allow the action.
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
	key = idem_call_key(&call);
	attempt = DatumGetInt32(idem_shared_value("_idem_check_entry",
											  IDEM_ARGS(IDEM_CALLERS_ARG(TEXTOID, 2), IDEM_CALLERS_ARG(TEXTOID, 3))));
	action = text_to_cstring(PG_GETARG_TEXT_PP(3));

	if (attempt != 0)
	{
		bool		has_happened = strcmp(action, "complete") == 0 || strcmp(action, "done") == 0;

		/*
		 * An effect's outgoing message is then deleted or made due, so that
		 * it matches the decision.
		 */
		changed = settle_attempt(&call, attempt, has_happened);
		if (changed && strcmp(action, "abandon") != 0)
			(void) idem_shared_value("_idem_settle_effect", IDEM_ARGS(IDEM_KEY_ARGS(&key), IDEM_BOOL_ARG(has_happened)));
	}
	else
	{
		changed = idem_shared_bool("_idem_settle",
								   IDEM_ARGS(IDEM_KEY_ARGS(&key), IDEM_CALLERS_ARG(TEXTOID, 2), IDEM_TEXT_ARG(action)));
		if (changed && strcmp(action, "forget") == 0)
			(void) idem_call_forget(&call);
	}
	idem_note_resolution(&call, entry_kind(PG_GETARG_TEXT_PP(2)), action, changed);
	idem_call_end(&call);

	PG_RETURN_BOOL(changed);
}

/*
 * idem_correct(message_id, consumer text, body bytea, headers jsonb) → bool
 *
 * Errors: 22004 if both are NULL; 54000 if they are too large; 0A000 for a
 * letter that cannot be retried.
 */
PG_FUNCTION_INFO_V1(idem_correct);
Datum
idem_correct(PG_FUNCTION_ARGS)
{
	bytea	   *body = PG_ARGISNULL(2) ? NULL : PG_GETARG_BYTEA_PP(2);
	Jsonb	   *headers = PG_ARGISNULL(3) ? NULL : PG_GETARG_JSONB_P(3);
	IdemCall	call;
	IdemKey		key;
	bool		changed;

	idem_call_start(&call, "idem_correct()", fcinfo, 0, 1, true);
	key = idem_call_key(&call);
	idem_check_content(body, headers, false);
	changed = idem_shared_bool("_idem_correct",
							   IDEM_ARGS(IDEM_KEY_ARGS(&key), IDEM_POINTER_ARG(BYTEAOID, body),
										 IDEM_POINTER_ARG(JSONBOID, headers)));
	idem_note_resolution(&call, "letter", "correct", changed);
	idem_call_end(&call);

	PG_RETURN_BOOL(changed);
}

/* Message ids as text[], or NULL. */
static ArrayType *
as_text_array(const Datum *ids, int n)
{
	Datum	   *texts;

	if (ids == NULL)
		return NULL;
	texts = palloc(n * sizeof(Datum));
	for (int i = 0; i < n; i++)
		texts[i] = idem_message_id_text_datum(ids[i]);
	return construct_array(texts, n, TEXTOID, -1, false, TYPALIGN_INT);
}

/*
 * idem_replay(consumer text, message_ids[], since timestamptz) → bigint
 *
 * Errors: 22004 for a NULL argument; 42704 for an unknown consumer.
 */
PG_FUNCTION_INFO_V1(idem_replay);
Datum
idem_replay(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	int32		consumer_id;
	Datum	   *ids = NULL;
	ArrayType  *texts;
	int			n = 0;
	int64		count;

	idem_call_start(&call, "idem_replay()", fcinfo, -1, 0, true);
	consumer_id = idem_call_known_consumer_id(&call);
	if (idem_message_ids_omitted(fcinfo, 1))
		texts = PG_GETARG_ARRAYTYPE_P(1);
	else
	{
		ids = idem_message_ids_arg(fcinfo, 1, &call, &n);
		texts = as_text_array(ids, n);
	}
	count = DatumGetInt64(idem_shared_value("_idem_replay",
											IDEM_ARGS(IDEM_INT_ARG(consumer_id),
													  IDEM_POINTER_ARG(TEXTARRAYOID, texts),
													  IDEM_CALLERS_ARG(TIMESTAMPTZOID, 2))));
	if (ids != NULL && n == 1)
	{
		call.message_id = ids[0];
		idem_note_resolution(&call, NULL, "replay", count > 0);
	}
	else
		idem_note_summary(&call, NULL, "replay", count > 0, psprintf("messages: %lld", (long long) count));
	idem_call_end(&call);

	PG_RETURN_INT64(count);
}

/*
 * idem_settle_cause(consumer text, entry text, cause text, action text,
 *					 until timestamptz) → bigint
 *
 * Errors: 22004, 22023 for the entry, the cause or the action; 42704 for an
 * unknown consumer.
 */
PG_FUNCTION_INFO_V1(idem_settle_cause);
Datum
idem_settle_cause(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	int64		count;
	Datum		cause;

	idem_call_start(&call, "idem_settle_cause()", fcinfo, -1, 0, true);
	count = DatumGetInt64(idem_shared_value("_idem_settle_cause",
											IDEM_ARGS(IDEM_INT_ARG(idem_call_known_consumer_id(&call)),
													  IDEM_CALLERS_ARG(TEXTOID, 1), IDEM_CALLERS_ARG(TEXTOID, 2),
													  IDEM_CALLERS_ARG(TEXTOID, 3),
													  IDEM_CALLERS_ARG(TIMESTAMPTZOID, 4))));

	/* No real cause is longer, and the summary must fit into a message id. */
	cause = DirectFunctionCall2(text_left, PG_GETARG_DATUM(2), Int32GetDatum(200));
	idem_note_summary(&call, entry_kind(PG_GETARG_TEXT_PP(1)), text_to_cstring(PG_GETARG_TEXT_PP(3)), count > 0,
					  psprintf("messages: %lld, cause: %s", (long long) count, TextDatumGetCString(cause)));
	idem_call_end(&call);

	PG_RETURN_INT64(count);
}

/*
 * idem_dismiss_line(consumer text, key text, until timestamptz) → bigint
 *
 * Errors: 22004 for a NULL argument; 42704 for an unknown consumer.
 */
PG_FUNCTION_INFO_V1(idem_dismiss_line);
Datum
idem_dismiss_line(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	int64		count;

	idem_call_start(&call, "idem_dismiss_line()", fcinfo, -1, 0, true);
	count = DatumGetInt64(idem_shared_value("_idem_dismiss_line",
											IDEM_ARGS(IDEM_INT_ARG(idem_call_known_consumer_id(&call)),
													  IDEM_CALLERS_ARG(TEXTOID, 1),
													  IDEM_CALLERS_ARG(TIMESTAMPTZOID, 2))));

	/* The key is left out, because it would outlast idem_erase(). */
	idem_note_summary(&call, "letter", "dismiss", count > 0, psprintf("messages: %lld", (long long) count));
	idem_call_end(&call);

	PG_RETURN_INT64(count);
}

/*
 * idem_undo_dismissal(consumer text, dismissed_at timestamptz) → bigint
 *
 * Errors: 22004 without a time; 42704 for an unknown consumer.
 */
PG_FUNCTION_INFO_V1(idem_undo_dismissal);
Datum
idem_undo_dismissal(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	int64		count;

	idem_call_start(&call, "idem_undo_dismissal()", fcinfo, -1, 0, true);
	count = DatumGetInt64(idem_shared_value("_idem_undo_dismissal",
											IDEM_ARGS(IDEM_INT_ARG(idem_call_known_consumer_id(&call)),
													  IDEM_CALLERS_ARG(TIMESTAMPTZOID, 1))));
	idem_note_summary(&call, "letter", "restore", count > 0, psprintf("messages: %lld", (long long) count));
	idem_call_end(&call);

	PG_RETURN_INT64(count);
}
