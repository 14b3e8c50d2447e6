/*-------------------------------------------------------------------------
 *
 * status.c
 *	  Reading a record: idem_seen(), idem_status(), idem_result().
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"

#include "access/xact.h"
#include "funcapi.h"
#include "utils/builtins.h"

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
 * As idem_call_find_row().  A misspelled consumer must not look like one that
 * has never had the message.
 *
 * Error: 42704.
 */
static bool
look_up_row(IdemCall *call, IdemRecord *record)
{
	IdemConsumer consumer;

	if (idem_call_find_row(call, &consumer, record))
		return true;
	if (!idem_consumer_find(call->consumer_name, &consumer))
		idem_consumer_check_unknown(call->consumer_name);
	return false;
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
	IdemRecord	record;
	bool		seen;

	idem_call_start(&call, "idem_seen()", fcinfo, 0, 1, false);
	seen = look_up_row(&call, &record) && !IDEM_IS_ABANDONED(&record) &&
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
		return IDEM_IS_DEAD_LETTER(record) ? "stored" : "completed";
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
	IdemRecord	record;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_status()", fcinfo, 0, 1, false);
	if (look_up_row(&call, &record))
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
	IdemRecord	record;
	bool		found;

	idem_call_start(&call, "idem_result()", fcinfo, 0, 1, false);
	found = look_up_row(&call, &record) && !IDEM_IS_ABANDONED(&record);
	idem_call_end(&call);

	if (!found || record.isnull[IDEM_COMPLETED_AT] || record.isnull[IDEM_DETAIL])
		PG_RETURN_NULL();
	PG_RETURN_DATUM(record.values[IDEM_DETAIL]);
}
