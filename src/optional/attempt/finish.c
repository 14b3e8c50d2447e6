/*-------------------------------------------------------------------------
 *
 * finish.c
 *	  Phase two: fencing, and completing an attempt.
 *
 * A change is decided on one version of the record and made on that version
 * or not at all.  If another transaction was faster, it starts again.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/attempt/attempt.h"
#include "optional/watch/watch.h"

/*
 * The fencing: a caller who names its attempt may act only while that is the
 * record's.
 *
 * attempt: NULL is enough only for a first attempt or a finished record.
 * Error: 55000 if it is not the record's.
 */
void
idem_check_attempt(const int32 *attempt, const IdemRecord *record)
{
	const char *message_id;
	const char *consumer;

	if (attempt == NULL
		? !record->isnull[IDEM_COMPLETED_AT] || DatumGetInt32(record->values[IDEM_ATTEMPT]) == 1
		: !record->isnull[IDEM_ATTEMPT] && DatumGetInt32(record->values[IDEM_ATTEMPT]) == *attempt)
		return;

	if (attempt == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("an attempt after the first needs its number"),
				 errdetail("The record's attempt may belong to another process."),
				 errhint("Pass the number that this process got for its attempt, by name, as attempt => N.")));

	message_id = idem_message_id_text(record->values[IDEM_MESSAGE_ID]);
	consumer = idem_consumer_name(DatumGetInt32(record->values[IDEM_CONSUMER_ID]));
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("attempt %d is not the record's attempt", *attempt),
			 record->isnull[IDEM_ATTEMPT]
			 ? errdetail("Message \"%s\" was processed for consumer \"%s\" in one transaction, without attempts.",
						 message_id, consumer)
			 : errdetail("Message \"%s\" of consumer \"%s\" is at attempt %d.",
						 message_id, consumer,
						 DatumGetInt32(record->values[IDEM_ATTEMPT])),
			 errhint("Stop working on the message; another process has taken it over.")));
}

/*
 * Complete a two-phase record; false if it is completed already.
 *
 * result: NULL: none; attempt: see idem_check_attempt().
 */
bool
idem_call_complete(IdemCall *call, const Datum *result, const int32 *attempt)
{
	IdemKey		key = {.message_id = call->message_id};
	IdemConsumer consumer;
	IdemRecord	record;

	do
	{
		idem_call_find_to_change(call, &consumer, &record);
		idem_check_attempt(attempt, &record);
		if (!record.isnull[IDEM_COMPLETED_AT])
		{
			const IdemPatience unbounded = {.bounded = false};

			(void) idem_record_await_durable(&record, &unbounded);
			return false;
		}

		record.values[IDEM_COMPLETED_AT] =
			TimestampTzGetDatum(GetCurrentTimestamp());
		record.isnull[IDEM_COMPLETED_AT] = false;
		record.isnull[IDEM_LEASE_UNTIL] = true;
		record.isnull[IDEM_DETAIL] = result == NULL;
		if (result != NULL)
			record.values[IDEM_DETAIL] = *result;
	} while (!idem_record_update(&record));

	key.consumer_id = consumer.id;
	idem_remember_claim(&key, call->consumer_name, IDEM_KIND_COMPLETION, 0);
	idem_failing_claim_ended(idem_relation(IDEM_CONSUMER_TABLE),
							 call->consumer_name, call->message_id, true);
	return true;
}
