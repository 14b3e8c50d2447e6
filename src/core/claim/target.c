/*-------------------------------------------------------------------------
 *
 * target.c
 *	  Finds the record that a call is about.
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"
#include "core/base/tally.h"

#include "access/xact.h"
#include "miscadmin.h"

/* The number of the call's consumer, or IDEM_NO_CONSUMER.  Error: 42501. */
int32
idem_call_consumer_id(const IdemCall *call)
{
	IdemConsumer consumer;

	return idem_consumer_find(call->consumer_name, &consumer) ? consumer.id : IDEM_NO_CONSUMER;
}

/* The same for a consumer that must exist.  Error: 42704. */
int32
idem_call_known_consumer_id(const IdemCall *call)
{
	int32		id = idem_call_consumer_id(call);

	if (id == IDEM_NO_CONSUMER)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("consumer \"%s\" is not registered", call->consumer_name)));
	return id;
}

/* The key of the call's message, with a consumer as from idem_call_consumer_id(). */
IdemKey
idem_call_key(const IdemCall *call)
{
	IdemKey		key = {idem_call_consumer_id(call), call->message_id};

	return key;
}

/*
 * The row that a call is about, be it a record or only an abandoned attempt's
 * number; false if there is none.
 */
bool
idem_call_find_row(IdemCall *call, IdemConsumer *consumer, IdemRecord *record)
{
	IdemKey		key;

	CHECK_FOR_INTERRUPTS();

	key.message_id = call->message_id;
	if (!idem_consumer_find(call->consumer_name, consumer))
		return false;
	key.consumer_id = consumer->id;
	return idem_record_find(&key, record);
}

/* The record that a call is about; false if there is none. */
bool
idem_call_find(IdemCall *call, IdemConsumer *consumer, IdemRecord *record)
{
	return idem_call_find_row(call, consumer, record) &&
		!IDEM_IS_ABANDONED(record);
}

/*
 * As idem_call_find(), to change the record.
 *
 * Error: P0002 without a record.
 */
void
idem_call_find_to_change(IdemCall *call, IdemConsumer *consumer,
						 IdemRecord *record)
{
	if (!idem_call_find(call, consumer, record))
		ereport(ERROR,
				(errcode(ERRCODE_NO_DATA_FOUND),
				 errmsg("message \"%s\" has no record for consumer \"%s\"",
						idem_message_id_text(call->message_id),
						call->consumer_name),
				 errhint("If the message was claimed, that claim has been rolled back; do not acknowledge the message. For a two-phase record, call idem_begin() first, and commit.")));
}

/*
 * Whether the message's record says completed, but by this very transaction:
 * if that rolls back, it was not processed.  The row that a forgotten record
 * leaves for its attempt number does not count.
 */
bool
idem_completed_here(const IdemKey *key)
{
	IdemRecord	record;

	return TransactionIdIsValid(GetTopTransactionIdIfAny()) &&
		idem_record_find(key, &record) &&
		!record.isnull[IDEM_COMPLETED_AT] && !IDEM_IS_ABANDONED(&record) &&
		TransactionIdIsCurrentTransactionId(record.xmin);
}
