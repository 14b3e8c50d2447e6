/*-------------------------------------------------------------------------
 *
 * retry.c
 *	  Taking and claiming dead letters, and their schedule.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/table/shared.h"

#include "funcapi.h"

/*
 * idem_retry_take(consumer text, how_many int, lease interval, max_unreported int)
 *		→ setof (message_id text, body bytea, headers jsonb, payload jsonb,
 *				 failures int, reason text, is_last bool, was_reported bool)
 */
PG_FUNCTION_INFO_V1(idem_retry_take);
Datum
idem_retry_take(PG_FUNCTION_ARGS)
{
	IdemCall	call;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_retry_take()", fcinfo, -1, 0, true);
	idem_shared_rows("_idem_retry_take",
					 IDEM_ARGS(IDEM_INT_ARG(idem_call_consumer_id(&call)), IDEM_CALLERS_ARG(INT4OID, 1),
							   IDEM_CALLERS_ARG(INTERVALOID, 2), IDEM_CALLERS_ARG(INT4OID, 3)),
					 (ReturnSetInfo *) fcinfo->resultinfo);
	idem_call_end(&call);

	return (Datum) 0;
}

/*
 * idem_claim_retry(message_id, consumer text, max_wait interval) → idem_outcome
 */
PG_FUNCTION_INFO_V1(idem_claim_retry);
Datum
idem_claim_retry(PG_FUNCTION_ARGS)
{
	IdemClaim	claim = {.retry = true};
	IdemOutcome outcome;

	idem_watch_cursor(fcinfo);
	idem_call_start(&claim.call, "idem_claim_retry()", fcinfo, 0, 1, true);
	claim.key.message_id = claim.call.message_id;
	idem_patience_arg(fcinfo, 2, &claim.patience);
	outcome = idem_claim_message(&claim);
	idem_call_end(&claim.call);

	return idem_outcome_datum(outcome);
}

/*
 * idem_postpone(message_id, consumer text, delay interval) → bool
 *
 * Errors: 22004, 22023 for the delay.
 */
PG_FUNCTION_INFO_V1(idem_postpone);
Datum
idem_postpone(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemKey		key;
	bool		moved;

	idem_call_start(&call, "idem_postpone()", fcinfo, 0, 1, true);
	key = idem_call_key(&call);
	moved = idem_shared_bool("_idem_postpone",
							 IDEM_ARGS(IDEM_KEY_ARGS(&key), IDEM_CALLERS_ARG(INTERVALOID, 2)));
	idem_call_end(&call);

	PG_RETURN_BOOL(moved);
}

/*
 * idem_set_schedule(consumer text, first interval, longest interval,
 *					 give_up_after interval) → void
 *
 * Registers an unknown consumer as its first claim would.
 *
 * Error: 22023 for a schedule that makes no sense.
 */
PG_FUNCTION_INFO_V1(idem_set_schedule);
Datum
idem_set_schedule(PG_FUNCTION_ARGS)
{
	const IdemPatience endless = {.bounded = false};
	IdemCall	call;
	IdemConsumer consumer;

	idem_call_start(&call, "idem_set_schedule()", fcinfo, -1, 0, true);
	(void) idem_consumer_find_or_register(call.consumer_name, &endless, &consumer);
	idem_shared_require_table(IDEM_CONSUMER_TABLE);
	(void) idem_shared_value("_idem_set_schedule",
							 IDEM_ARGS(IDEM_INT_ARG(consumer.id), IDEM_CALLERS_ARG(INTERVALOID, 1),
									   IDEM_CALLERS_ARG(INTERVALOID, 2), IDEM_CALLERS_ARG(INTERVALOID, 3)));
	idem_call_end(&call);

	PG_RETURN_VOID();
}
