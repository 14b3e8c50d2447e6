/*-------------------------------------------------------------------------
 *
 * attention.c
 *	  What a person should look at, in the server's log.
 *
 * The list itself is the view idem_attention; what a person decides is
 * resolve.c's business.
 *
 *-------------------------------------------------------------------------
 */
#include "watch/watch.h"
#include "base/settings.h"
#include "consumer/consumer.h"
#include "record/record.h"

#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"

/* So many records are logged in one round; the others in the next ones. */
#define MAX_LOGGED 100

/* The key in a record's detail that says it has been logged. */
#define LOGGED_KEY "logged"

/*
 * idem_attention_after() → interval
 *
 * The setting, for the view, also in a session that has not used the library
 * yet.
 */
PG_FUNCTION_INFO_V1(idem_attention_after_interval);
Datum
idem_attention_after_interval(PG_FUNCTION_ARGS)
{
	Interval   *result = palloc0(sizeof(Interval));

	result->time = (int64) idem_attention_after * USECS_PER_SEC;
	PG_RETURN_INTERVAL_P(result);
}

/* Whether an unfinished record needs a person, and has not been logged. */
static bool
to_be_logged(const IdemRecord *record, TimestampTz now)
{
	TimestampTz received_at;
	Jsonb	   *detail;

	received_at = DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]);

	/*
	 * Without a lease nobody knows how long an attempt takes; it is left
	 * alone for one round.
	 */
	if (received_at + (int64) idem_naptime * USECS_PER_SEC > now)
		return false;
	if (idem_lease_runs(record, now) &&
		received_at + (int64) idem_attention_after * USECS_PER_SEC > now)
		return false;
	if (record->isnull[IDEM_DETAIL])
		return true;

	detail = DatumGetJsonbP(record->values[IDEM_DETAIL]);
	return !JB_ROOT_IS_OBJECT(detail) ||
		getKeyJsonValueFromContainer(&detail->root, LOGGED_KEY,
									 strlen(LOGGED_KEY), NULL) == NULL;
}

/* Note in the record that it has been logged; false if somebody has it. */
static bool
mark_logged(IdemRecord *record)
{
	const IdemPatience no_wait = {.bounded = true};
	Datum		mark = DirectFunctionCall1(jsonb_in,
										   CStringGetDatum("{\"" LOGGED_KEY "\": true}"));

	record->values[IDEM_DETAIL] = record->isnull[IDEM_DETAIL]
		? mark
		: DirectFunctionCall2(jsonb_concat, record->values[IDEM_DETAIL], mark);
	record->isnull[IDEM_DETAIL] = false;
	return idem_record_update_within(record, &no_wait) == TM_Ok;
}

static void
log_record(const IdemRecord *record)
{
	ereport(LOG,
			(errmsg("message \"%s\" of consumer \"%s\" needs attention",
					idem_message_id_text(record->values[IDEM_MESSAGE_ID]),
					idem_consumer_name(DatumGetInt32(record->values[IDEM_CONSUMER_ID]))),
			 errdetail("Attempt %d, received at %s, is not completed.",
					   DatumGetInt32(record->values[IDEM_ATTEMPT]),
					   timestamptz_to_str(DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]))),
			 errhint("See idem_attention.")));
}

/*
 * Log what has come to need attention since the last round, once each; returns
 * whether anything may come to need it, though nobody writes.
 *
 * A record remembers that it was logged, until it is taken over; so nothing
 * has to be kept between two rounds or two workers.  Waits for nobody.
 */
bool
idem_log_attention(void)
{
	TimestampTz now = GetCurrentTimestamp();
	IdemUnfinished *scan = idem_unfinished_try_all();
	IdemRecord *record;
	MemoryContext per_record;
	int			logged = 0;
	bool		unfinished = false;

	if (scan == NULL)
		return true;

	per_record = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox attention",
									   ALLOCSET_DEFAULT_SIZES);
	while (logged < MAX_LOGGED && (record = idem_unfinished_next(scan)) != NULL)
	{
		MemoryContext caller = MemoryContextSwitchTo(per_record);

		unfinished = true;
		if (to_be_logged(record, now) && mark_logged(record))
		{
			log_record(record);
			logged++;
		}
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_record);
	}
	MemoryContextDelete(per_record);
	idem_unfinished_end(scan);
	return unfinished;
}
