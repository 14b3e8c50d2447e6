/*-------------------------------------------------------------------------
 *
 * begin.c
 *	  idem_begin(): the claim that is phase one of a two-phase record.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/attempt/attempt.h"

#include "access/htup_details.h"
#include "funcapi.h"

/* Phase one of a two-phase record: in progress once committed. */
static IdemOutcome
begin(FunctionCallInfo fcinfo, int32 *attempt)
{
	IdemClaim	claim = {.two_phase = true};
	IdemOutcome outcome;

	idem_call_start(&claim.call, "idem_begin()", fcinfo, 0, 1, true);
	claim.key.message_id = claim.call.message_id;
	if (!PG_ARGISNULL(2))
		claim.fingerprint = idem_check_fingerprint(PG_GETARG_BYTEA_PP(2));
	claim.lease = idem_interval_arg(fcinfo, 3, "lease");
	idem_patience_arg(fcinfo, 4, &claim.patience);
	outcome = idem_claim_message(&claim);
	idem_call_end(&claim.call);

	*attempt = claim.attempt;
	return outcome;
}

/*
 * idem_begin(message_id, consumer text, fingerprint bytea,
 *			  lease interval, max_wait interval)
 *		→ (outcome idem_outcome, attempt int)
 *
 * attempt: the fencing token; NULL unless claimed.
 */
PG_FUNCTION_INFO_V1(idem_begin_attempt);
Datum
idem_begin_attempt(PG_FUNCTION_ARGS)
{
	TupleDesc	desc;
	int32		attempt;
	IdemOutcome outcome = begin(fcinfo, &attempt);
	Datum		values[] = {
		idem_outcome_datum(outcome), Int32GetDatum(attempt)
	};
	bool		isnull[lengthof(values)] = {false, outcome != IDEM_CLAIMED};

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "idem_begin() must return a row");
	idem_check_result_columns(desc, lengthof(values));
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc),
													  values, isnull)));
}

/* pg_upgrade looks this symbol up for an inbox of early 1.0. */
PG_FUNCTION_INFO_V1(idem_begin);
Datum
idem_begin(PG_FUNCTION_ARGS)
{
	idem_refuse_old_objects();
	PG_RETURN_NULL();
}
