/*-------------------------------------------------------------------------
 *
 * record.c
 *	  A record after its claim: phase two, idem_seen(), idem_status(),
 *	  idem_result(), idem_forget().
 *
 * A change is decided on one version of the record and made on that version
 * or not at all: if another transaction was faster, or the record was
 * packed, everything starts again on the latest.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "base/settings.h"
#include "watch/watch.h"

#include "access/detoast.h"
#include "access/xact.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"

/* Columns of idem_status(), in C's numbering. */
enum
{
	STATUS_STATE,
	STATUS_RECEIVED_AT,
	STATUS_COMPLETED_AT,
	STATUS_ATTEMPT,
	STATUS_LEASE_UNTIL,
	STATUS_FINGERPRINT,
	STATUS_RESULT,
	STATUS_COLUMNS
};

/*
 * The row that a call is about, be it a record or only an abandoned attempt's
 * number; false if there is none.
 */
static bool
find_row(IdemCall *call, IdemConsumer *consumer, IdemRecord *record)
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
	return find_row(call, consumer, record) &&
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
				 errhint("Begin it with idem_begin(), and commit.")));
}

/*
 * Whether the message's record says completed, but by this very transaction:
 * if that rolls back, it was not processed.
 */
bool
idem_completed_here(const IdemKey *key)
{
	IdemRecord	record;

	return TransactionIdIsValid(GetTopTransactionIdIfAny()) &&
		idem_record_find(key, &record) &&
		!record.isnull[IDEM_COMPLETED_AT] &&
		TransactionIdIsCurrentTransactionId(record.xmin);
}

/*
 * The fencing: a caller who names its attempt may act only while that is the
 * record's.
 *
 * attempt: NULL: unnamed.
 * Error: 55000 if it is not the record's.
 */
void
idem_check_attempt(const int32 *attempt, const IdemRecord *record)
{
	const char *message_id;
	const char *consumer;

	if (attempt == NULL ||
		(!record->isnull[IDEM_ATTEMPT] &&
		 DatumGetInt32(record->values[IDEM_ATTEMPT]) == *attempt))
		return;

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
			 errhint("Do not go on with the message; somebody else has taken it over.")));
}

/*
 * Check a result that is to be stored.
 *
 * Error: 54000 if it is larger than idem_inbox.max_result.
 */
void
idem_check_result(Datum result)
{
	Size		size = toast_raw_datum_size(result) - VARHDRSZ;

	if (size <= (Size) idem_max_result)
		return;

	ereport(ERROR,
			(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
			 errmsg("result is too large"),
			 errdetail("It has %zu bytes, idem_inbox.max_result allows %d.",
					   size, idem_max_result),
			 errhint("Store it elsewhere and a reference to it here, or raise the setting.")));
}

/*
 * Complete a two-phase record; false if it is completed already.
 *
 * result: NULL: none; attempt: NULL: not checked.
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

/*
 * idem_seen(message_id, consumer text) → bool
 *
 * True only for a completed record that is committed: a consumer may
 * acknowledge on it.  An attempt in progress is not yet a reason to, nor is
 * what this transaction may still roll back.
 */
PG_FUNCTION_INFO_V1(idem_seen);
Datum
idem_seen(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemConsumer consumer;
	IdemRecord	record;
	bool		seen;

	idem_call_start(&call, "idem_seen()", fcinfo, 0, 1, false);
	seen = idem_call_find(&call, &consumer, &record) &&
		!record.isnull[IDEM_COMPLETED_AT] &&
		!TransactionIdIsCurrentTransactionId(record.xmin);
	if (seen)
	{
		/* False is always safe: the claim that follows decides. */
		IdemPatience timeout = {true, GetCurrentTimestamp() + USECS_PER_SEC};

		seen = idem_record_await_durable(&record, &timeout);
	}
	idem_call_end(&call);

	PG_RETURN_BOOL(seen);
}

static const char *
state_of(const IdemRecord *record)
{
	if (IDEM_IS_ABANDONED(record))
		return "abandoned";
	if (!record->isnull[IDEM_COMPLETED_AT])
		return "completed";
	if (idem_lease_runs(record, GetCurrentTimestamp()))
		return "in_progress";
	return "needs_reconciliation";
}

/*
 * idem_status(message_id, consumer text) → setof record, one row at most
 */
PG_FUNCTION_INFO_V1(idem_status);
Datum
idem_status(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	IdemCall	call;
	IdemConsumer consumer;
	IdemRecord	record;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_status()", fcinfo, 0, 1, false);
	if (find_row(&call, &consumer, &record))
	{
		static const int columns[STATUS_COLUMNS] = {
			[STATUS_RECEIVED_AT] = IDEM_RECEIVED_AT,
			[STATUS_COMPLETED_AT] = IDEM_COMPLETED_AT,
			[STATUS_ATTEMPT] = IDEM_ATTEMPT,
			[STATUS_LEASE_UNTIL] = IDEM_LEASE_UNTIL,
			[STATUS_FINGERPRINT] = IDEM_FINGERPRINT,
			[STATUS_RESULT] = IDEM_DETAIL
		};
		Datum		values[STATUS_COLUMNS];
		bool		isnull[STATUS_COLUMNS];

		for (int i = STATUS_STATE + 1; i < STATUS_COLUMNS; i++)
		{
			values[i] = record.values[columns[i]];
			isnull[i] = record.isnull[columns[i]];
		}
		values[STATUS_STATE] = CStringGetTextDatum(state_of(&record));
		isnull[STATUS_STATE] = false;

		/* Until then, the detail says who claimed. */
		if (record.isnull[IDEM_COMPLETED_AT])
			isnull[STATUS_RESULT] = true;
		else
			isnull[STATUS_LEASE_UNTIL] = true;
		if (IDEM_IS_ABANDONED(&record))
			isnull[STATUS_COMPLETED_AT] = true;

		idem_row_put(rsinfo, STATUS_COLUMNS, values, isnull);
	}
	idem_call_end(&call);

	return (Datum) 0;
}

/*
 * idem_result(message_id, consumer text) → jsonb
 */
PG_FUNCTION_INFO_V1(idem_result);
Datum
idem_result(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemConsumer consumer;
	IdemRecord	record;
	bool		found;

	idem_call_start(&call, "idem_result()", fcinfo, 0, 1, false);
	found = idem_call_find(&call, &consumer, &record);
	idem_call_end(&call);

	if (!found || record.isnull[IDEM_COMPLETED_AT] || record.isnull[IDEM_DETAIL])
		PG_RETURN_NULL();
	PG_RETURN_DATUM(record.values[IDEM_DETAIL]);
}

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
	} while (!idem_record_give_up(&record));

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
