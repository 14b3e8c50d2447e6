/*-------------------------------------------------------------------------
 *
 * old_filters.c
 *	  The SQL functions that show the filters of history.
 *
 * Their arguments and results name generations, so all of history is shown as
 * one of those.
 *
 *-------------------------------------------------------------------------
 */
#include "record/record.h"
#include "consumer/consumer.h"

#include "funcapi.h"
#include "utils/builtins.h"

/* In the place of the sealed generation, for the released functions. */
#define HISTORY_GENERATION 2

/*
 * idem_filter_rows() → setof (generation int, state text, bytes bigint)
 */
PG_FUNCTION_INFO_V1(idem_filter_rows);
Datum
idem_filter_rows(PG_FUNCTION_ARGS)
{
	const IdemDirectory *directory;
	int64		bytes = 0;

	InitMaterializedSRF(fcinfo, 0);
	directory = idem_directory();
	for (int i = 0; i < directory->count; i++)
		bytes += idem_filter_bytes(&directory->nodes[i]);
	for (int generation = 1; generation <= IDEM_GENERATIONS; generation++)
	{
		bool		ready = generation == HISTORY_GENERATION && bytes > 0;
		Datum		values[] = {
			Int32GetDatum(generation), CStringGetTextDatum(ready ? "ready" : "off"),
			Int64GetDatum(ready ? bytes : 0)
		};
		bool		isnull[lengthof(values)] = {0};

		idem_row_put((ReturnSetInfo *) fcinfo->resultinfo, lengthof(values), values, isnull);
	}
	return (Datum) 0;
}

/*
 * idem_filter_denies(generation int, consumer text, message_id) → bool
 */
PG_FUNCTION_INFO_V1(idem_filter_denies_sql);
Datum
idem_filter_denies_sql(PG_FUNCTION_ARGS)
{
	IdemCall	call = {0};
	IdemConsumer consumer;
	bool		denies = false;

	idem_call_start(&call, "idem_filter_denies()", fcinfo, 2, 1, false);
	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		int32		generation = PG_ARGISNULL(0) ? 0 : PG_GETARG_INT32(0);
		IdemKey		key = {consumer.id, call.message_id};
		IdemDirectory *directory = idem_directory();

		if (generation < 1 || generation > IDEM_GENERATIONS)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("generation must be between 1 and %d",
							IDEM_GENERATIONS)));
		denies = generation == HISTORY_GENERATION && directory->count > 0 &&
			!idem_history_may_have(directory, &key);
	}
	idem_call_end(&call);

	PG_RETURN_BOOL(denies);
}
