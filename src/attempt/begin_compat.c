/*-------------------------------------------------------------------------
 *
 * begin_compat.c
 *	  idem_begin() of the early 1.0 release, for idem_inbox_compat.
 *
 *-------------------------------------------------------------------------
 */
#include "attempt/attempt.h"

extern PGDLLEXPORT Datum idem_begin(PG_FUNCTION_ARGS);

/*
 * idem_compat.idem_begin(): arguments as idem_begin(), returns the outcome.
 *
 * Its callers are not told the attempt number.  Their release promised that
 * it is 1, even after idem_abandon(), so restart the numbering.
 */
PG_FUNCTION_INFO_V1(idem_begin_compat);
Datum
idem_begin_compat(PG_FUNCTION_ARGS)
{
	Datum		outcome = idem_begin(fcinfo);
	IdemCall	call;
	IdemConsumer consumer;
	IdemRecord	record;

	if (outcome != idem_outcome_datum(IDEM_CLAIMED))
		return outcome;

	idem_call_start(&call, "idem_begin()", fcinfo, 0, 1, true);
	do
	{
		idem_call_find_to_change(&call, &consumer, &record);
		if (DatumGetInt32(record.values[IDEM_ATTEMPT]) == 1)
			break;
		record.values[IDEM_ATTEMPT] = Int32GetDatum(1);
	} while (!idem_record_update(&record));
	idem_call_end(&call);

	return outcome;
}
