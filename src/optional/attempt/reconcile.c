/*-------------------------------------------------------------------------
 *
 * reconcile.c
 *	  idem_takeover_next(): hands half-done records to reconcilers.
 *
 * Reconcilers that work side by side get different records, and none waits
 * for another: what somebody holds is skipped.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/attempt/attempt.h"
#include "core/base/tally.h"
#include "optional/watch/watch.h"
#include "optional/record/scan.h"

#include "funcapi.h"

/* Take a record over and return it as a row, unless somebody else has it. */
static bool
take(IdemRecord *record, const Interval *lease, const IdemConsumer *consumer,
	 ReturnSetInfo *rsinfo)
{
	const IdemPatience none = {.bounded = true};
	int32		attempt = DatumGetInt32(record->values[IDEM_ATTEMPT]) + 1;
	Datum		row[] = {
		idem_message_id_text_datum(record->values[IDEM_MESSAGE_ID]),
		Int32GetDatum(attempt),
		record->values[IDEM_RECEIVED_AT],
		record->values[IDEM_DETAIL]
	};
	bool		isnull[lengthof(row)] = {
		false, false, false, record->isnull[IDEM_DETAIL]
	};

	if (idem_record_lock_within(record, &none) != TM_Ok)
		return false;

	idem_record_check_serializable(record);
	idem_record_take_over(record, attempt, lease, consumer);
	if (!idem_record_update(record))
		return false;

	idem_tally_add(consumer->id, IDEM_COUNT_TAKEN_OVER, 1);
	idem_row_put(rsinfo, lengthof(row), row, isnull);
	return true;
}

/*
 * Take over the oldest ones whose lease has run out.  An effect is left to its
 * runner or an operator, because a reconciler would not know its provider.
 */
static void
take_over_next(const IdemConsumer *consumer, int32 how_many,
			   const Interval *lease, ReturnSetInfo *rsinfo)
{
	IdemUnfinished *scan = idem_unfinished_begin(consumer->id);
	TimestampTz now = GetCurrentTimestamp();
	IdemRecord *record;

	while (how_many > 0 && (record = idem_unfinished_next(scan)) != NULL)
	{
		if (!idem_lease_runs(record, now) &&
			!idem_is_effect(idem_message_id_text(record->values[IDEM_MESSAGE_ID])) &&
			take(record, lease, consumer, rsinfo))
			how_many--;
	}
	idem_unfinished_end(scan);
}

/*
 * idem_takeover_next(consumer text, how_many int, lease interval)
 *		→ setof (message_id text, attempt int, received_at timestamptz,
 *				 claimed_by jsonb)
 *
 * Errors: 22004 and 22023 if how_many is null or not positive.
 */
PG_FUNCTION_INFO_V1(idem_takeover_next);
Datum
idem_takeover_next(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	IdemCall	call;
	IdemConsumer consumer;
	int32		how_many = PG_GETARG_INT32(1);
	const Interval *lease;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_takeover_next()", fcinfo, -1, 0, true);
	if (PG_ARGISNULL(1))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("how_many must not be null"),
				 errhint("Leave it out to take over one message.")));
	if (how_many <= 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("how_many must be positive"),
				 errdetail("It is %d.", how_many),
				 errhint("Leave it out to take over one message.")));
	lease = idem_interval_arg(fcinfo, 2, "lease");

	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		take_over_next(&consumer, how_many, lease, rsinfo);

		/* Lost in a fail-over, they would let others act, too. */
		idem_commit_synchronously();
	}
	idem_call_end(&call);

	return (Datum) 0;
}
