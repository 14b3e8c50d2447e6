/*-------------------------------------------------------------------------
 *
 * relay.c
 *	  The functions with which a relay leases messages.
 *
 * They check who owns the sender; the shared SQL does the rest.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/outbox/outbox.h"
#include "core/base/tally.h"
#include "optional/table/shared.h"

#include "funcapi.h"

/* The number of the sender in the first argument, or IDEM_NO_CONSUMER.  Error: 42501. */
static int32
sender_arg(FunctionCallInfo fcinfo, const char *function, bool writes)
{
	IdemCall	call;
	int32		sender;

	idem_call_start(&call, function, fcinfo, -1, 0, writes);
	sender = idem_call_consumer_id(&call);
	idem_call_end(&call);
	return sender;
}

/*
 * idem_unsent_lease(sender text, how_many int, older_than interval,
 *					 lease interval, max_bytes bigint, destinations text[],
 *					 excluded text[], effects bool) → setof record
 */
PG_FUNCTION_INFO_V1(idem_unsent_lease);
Datum
idem_unsent_lease(PG_FUNCTION_ARGS)
{
	int32		sender = sender_arg(fcinfo, "idem_unsent_lease()", true);

	InitMaterializedSRF(fcinfo, 0);
	idem_shared_rows("_idem_lease",
					 IDEM_ARGS(IDEM_INT_ARG(sender),
							   IDEM_CALLERS_ARG(INT4OID, 1),
							   IDEM_CALLERS_ARG(INTERVALOID, 2),
							   IDEM_CALLERS_ARG(INTERVALOID, 3),
							   IDEM_CALLERS_ARG(INT8OID, 4),
							   IDEM_CALLERS_ARG(TEXTARRAYOID, 5),
							   IDEM_CALLERS_ARG(TEXTARRAYOID, 6),
							   IDEM_CALLERS_ARG(BOOLOID, 7)),
					 (ReturnSetInfo *) fcinfo->resultinfo);

	/* The caller commits first, which then makes the earlier commits durable. */
	idem_commit_synchronously();
	return (Datum) 0;
}

/*
 * idem_unsent_renew(sender text, ids uuid[], tries int[], lease interval) → uuid[]
 */
PG_FUNCTION_INFO_V1(idem_unsent_renew);
Datum
idem_unsent_renew(PG_FUNCTION_ARGS)
{
	int32		sender = sender_arg(fcinfo, "idem_unsent_renew()", true);

	return idem_shared_value("_idem_renew_leases",
							 IDEM_ARGS(IDEM_INT_ARG(sender),
									   IDEM_CALLERS_ARG(UUIDARRAYOID, 1),
									   IDEM_CALLERS_ARG(INT4ARRAYOID, 2),
									   IDEM_CALLERS_ARG(INTERVALOID, 3)));
}

/*
 * idem_unsent_release(sender text, ids uuid[], tries int[]) → int
 */
PG_FUNCTION_INFO_V1(idem_unsent_release);
Datum
idem_unsent_release(PG_FUNCTION_ARGS)
{
	int32		sender = sender_arg(fcinfo, "idem_unsent_release()", true);

	return idem_shared_value("_idem_release_leases",
							 IDEM_ARGS(IDEM_INT_ARG(sender),
									   IDEM_CALLERS_ARG(UUIDARRAYOID, 1),
									   IDEM_CALLERS_ARG(INT4ARRAYOID, 2)));
}

/*
 * idem_unsent_report(sender text, id uuid, try int, reason text, retry bool,
 *					  after interval) → bool
 */
PG_FUNCTION_INFO_V1(idem_unsent_report);
Datum
idem_unsent_report(PG_FUNCTION_ARGS)
{
	int32		sender = sender_arg(fcinfo, "idem_unsent_report()", true);

	return idem_shared_value("_idem_report",
							 IDEM_ARGS(IDEM_INT_ARG(sender),
									   IDEM_CALLERS_ARG(UUIDOID, 1),
									   IDEM_CALLERS_ARG(INT4OID, 2),
									   IDEM_CALLERS_ARG(TEXTOID, 3),
									   IDEM_CALLERS_ARG(BOOLOID, 4),
									   IDEM_CALLERS_ARG(INTERVALOID, 5)));
}

/*
 * idem_unsent_age(sender text) → interval
 */
PG_FUNCTION_INFO_V1(idem_unsent_age);
Datum
idem_unsent_age(PG_FUNCTION_ARGS)
{
	int32		sender = sender_arg(fcinfo, "idem_unsent_age()", false);

	if (sender == IDEM_NO_CONSUMER)
		PG_RETURN_NULL();
	return idem_shared_value("_idem_unsent_age", IDEM_ARGS(IDEM_INT_ARG(sender)));
}

/*
 * idem_has_due(consumer text, letters bool, older_than interval,
 *				destinations text[], excluded text[], effects bool) → bool
 */
PG_FUNCTION_INFO_V1(idem_has_due);
Datum
idem_has_due(PG_FUNCTION_ARGS)
{
	int32		sender = sender_arg(fcinfo, "idem_has_due()", true);

	return idem_shared_value("_idem_has_due",
							 IDEM_ARGS(IDEM_INT_ARG(sender),
									   IDEM_CALLERS_ARG(BOOLOID, 1),
									   IDEM_CALLERS_ARG(INTERVALOID, 2),
									   IDEM_CALLERS_ARG(TEXTARRAYOID, 3),
									   IDEM_CALLERS_ARG(TEXTARRAYOID, 4),
									   IDEM_CALLERS_ARG(BOOLOID, 5)));
}
