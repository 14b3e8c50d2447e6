/*-------------------------------------------------------------------------
 *
 * forget.c
 *	  Forgetting a record, so that its message is processed again.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/admin/admin.h"

/* Forget the record, in whatever state; false without one. */
bool
idem_call_forget(IdemCall *call)
{
	IdemConsumer consumer;
	IdemRecord	record;

	do
	{
		if (!idem_call_find(call, &consumer, &record))
			return false;
	} while (!idem_forget_record(&record));

	return true;
}

/*
 * idem_forget(message_id, consumer text) → bool
 */
PG_FUNCTION_INFO_V1(idem_forget);
Datum
idem_forget(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	bool		found;

	idem_call_start(&call, "idem_forget()", fcinfo, 0, 1, true);
	found = idem_call_forget(&call);
	idem_call_end(&call);

	PG_RETURN_BOOL(found);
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
		forgotten = idem_forget_record(record);
	} while (!forgotten && idem_record_find(&key, record));

	if (forgotten)
		idem_note_resolution(call, NULL, "forget", true);
	call->message_id = 0;
	return forgotten;
}
