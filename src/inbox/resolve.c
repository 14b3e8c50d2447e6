/*-------------------------------------------------------------------------
 *
 * resolve.c
 *	  idem_resolve(): a person's decision about a message, and its record.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "maintenance/maintenance.h"
#include "table/outbox_table.h"

#include "access/table.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/rel.h"

/* Columns of idem_resolution, in C's numbering. */
enum
{
	RESOLUTION_RESOLVED_AT,
	RESOLUTION_CONSUMER,
	RESOLUTION_MESSAGE_ID,
	RESOLUTION_ACTION,
	RESOLUTION_CHANGED,
	RESOLUTION_ROLE,
	RESOLUTION_COLUMNS
};

StaticAssertDecl(RESOLUTION_RESOLVED_AT + 1 == IDEM_RESOLUTION_RESOLVED_AT,
				 "column number in maintenance.h");

/* Record a decision on the call's message, with role and time. */
void
idem_note_resolution(const IdemCall *call, const char *action, bool changed)
{
	Relation	table = idem_table_open(IDEM_RESOLUTION_TABLE,
										RowExclusiveLock);
	NameData	role;
	ItemPointerData tid;
	Datum		values[RESOLUTION_COLUMNS];
	bool		isnull[RESOLUTION_COLUMNS] = {0};

	namestrcpy(&role, GetUserNameFromId(GetUserId(), false));
	values[RESOLUTION_RESOLVED_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
	values[RESOLUTION_CONSUMER] = CStringGetTextDatum(call->consumer_name);
	values[RESOLUTION_MESSAGE_ID] =
		idem_row_id(table, RESOLUTION_MESSAGE_ID, call->message_id);
	values[RESOLUTION_ACTION] = CStringGetTextDatum(action);
	values[RESOLUTION_CHANGED] = BoolGetDatum(changed);
	values[RESOLUTION_ROLE] = NameGetDatum(&role);
	(void) idem_insert_row(table, RESOLUTION_COLUMNS, values, isnull,
						   InvalidOid, &tid);
	table_close(table, NoLock);
}

/*
 * Forget a record that was read, or its latest version if somebody changes it
 * meanwhile, and note that; false if it is gone or no longer to be forgotten.
 *
 * call: which is about no message by itself.
 * is_meant: whether a version is to be forgotten; gets arg, too.
 */
bool
idem_forget_if(IdemCall *call, IdemRecord *record,
			   bool (*is_meant) (const IdemRecord *record, const void *arg),
			   const void *arg)
{
	IdemKey		key;
	bool		forgotten = false;

	key.consumer_id = DatumGetInt32(record->values[IDEM_CONSUMER_ID]);
	key.message_id = record->values[IDEM_MESSAGE_ID];
	call->message_id = key.message_id;
	do
	{
		if (!is_meant(record, arg))
			break;
		idem_record_check_serializable(record);
		forgotten = idem_record_give_up(record);
	} while (!forgotten && idem_record_find(&key, record));

	if (forgotten)
		idem_note_resolution(call, "forget", true);
	call->message_id = 0;
	return forgotten;
}

static bool
dismiss(IdemCall *call, bool forgotten)
{
	IdemConsumer consumer;
	IdemKey		key;

	key.message_id = call->message_id;
	if (!idem_consumer_find(call->consumer_name, &consumer))
		return false;
	key.consumer_id = consumer.id;

	/* Closing a mismatch must not also delete the only copy of a message. */
	return idem_quarantine_dismiss(&key, forgotten) ||
		(!forgotten && idem_outbox_dismiss(&key));
}

/*
 * idem_resolve(message_id, consumer text, action text) → bool
 *
 * A person's decision, recorded with role and time; true if it changed
 * anything.
 *
 * Errors: 22023 for an unknown action; P0002 to complete without a record.
 */
PG_FUNCTION_INFO_V1(idem_resolve);
Datum
idem_resolve(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	char	   *action;
	bool		changed;

	idem_call_start(&call, "idem_resolve()", fcinfo, 0, 1, true);
	action = PG_ARGISNULL(2) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(2));
	if (strcmp(action, "complete") == 0)
		changed = idem_call_complete(&call, NULL, NULL);
	else if (strcmp(action, "abandon") == 0)
		changed = idem_call_abandon(&call, NULL);
	else if (strcmp(action, "forget") == 0)
	{
		changed = idem_call_forget(&call);
		changed |= dismiss(&call, true);
	}
	else if (strcmp(action, "dismiss") == 0)
		changed = dismiss(&call, false);
	else
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("unrecognized action \"%s\"", action),
				 errhint("Use 'complete' if the side effect happened, 'abandon' if it certainly did not, 'forget' to process the message again, 'dismiss' to leave it at that: a delivery with other content, or a message that was given up.")));

	idem_note_resolution(&call, action, changed);
	idem_call_end(&call);

	PG_RETURN_BOOL(changed);
}
