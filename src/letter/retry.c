/*-------------------------------------------------------------------------
 *
 * retry.c
 *	  idem_retry_next(), idem_claim_retry(): processing dead letters.
 *
 *-------------------------------------------------------------------------
 */
#include "letter/letter.h"
#include "table/shared.h"

#include "funcapi.h"

/*
 * idem_retry_next(consumer text, how_many int)
 *		→ setof (message_id text, body bytea, headers jsonb, payload jsonb,
 *				 failures int, reason text)
 */
PG_FUNCTION_INFO_V1(idem_retry_next);
Datum
idem_retry_next(PG_FUNCTION_ARGS)
{
	IdemCall	call;

	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_retry_next()", fcinfo, -1, 0, true);
	idem_shared_rows("_idem_retry_next",
					 IDEM_ARGS(IDEM_INT_ARG(idem_call_consumer_id(&call)), IDEM_CALLERS_ARG(INT4OID, 1)),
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
