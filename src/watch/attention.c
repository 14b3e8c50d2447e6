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
#include "table/table.h"

#include "access/genam.h"
#include "access/table.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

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
mark_logged(Relation table, IdemRecord *record)
{
	Datum		mark = DirectFunctionCall1(jsonb_in,
										   CStringGetDatum("{\"" LOGGED_KEY "\": true}"));

	record->values[IDEM_DETAIL] = record->isnull[IDEM_DETAIL]
		? mark
		: DirectFunctionCall2(jsonb_concat, record->values[IDEM_DETAIL], mark);
	record->isnull[IDEM_DETAIL] = false;
	return idem_update_row(table, &record->tid, IDEM_COLUMNS, record->values,
						   record->isnull, false) == TM_Ok;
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
 * Log the records of one locked table until *logged reaches MAX_LOGGED.
 * Returns whether an unfinished record was read.
 */
static bool
log_table(int number, TimestampTz now, int *logged)
{
	Relation	table = idem_table_open(IDEM_RECORDS(number), NoLock);
	Relation	index = idem_index_open(IDEM_RECORDS_UNFINISHED(number),
										AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	IndexScanDesc scan = idem_index_beginscan(table, index, snapshot, 0);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	MemoryContext row_context = AllocSetContextCreate(CurrentMemoryContext,
													  "idem_inbox attention",
													  ALLOCSET_DEFAULT_SIZES);
	bool		unfinished = false;

	index_rescan(scan, NULL, 0, NULL, 0);
	while (*logged < MAX_LOGGED &&
		   index_getnext_slot(scan, ForwardScanDirection, slot))
	{
		MemoryContext caller = MemoryContextSwitchTo(row_context);
		IdemRecord	record;

		CHECK_FOR_INTERRUPTS();
		unfinished = true;
		idem_record_read(table, ExecCopySlotHeapTuple(slot), number, &record);
		if (to_be_logged(&record, now) && mark_logged(table, &record))
		{
			log_record(&record);
			(*logged)++;
		}
		MemoryContextSwitchTo(caller);
		MemoryContextReset(row_context);
	}

	MemoryContextDelete(row_context);
	ExecDropSingleTupleTableSlot(slot);
	index_endscan(scan);
	UnregisterSnapshot(snapshot);
	index_close(index, AccessShareLock);
	table_close(table, NoLock);

	return unfinished;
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
	int			logged = 0;
	bool		unfinished = false;

	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (OidIsValid(idem_relation(IDEM_RECORDS_UNFINISHED(i))) &&
			(!idem_lock(IDEM_RECORDS(i), RowExclusiveLock, false) ||
			 log_table(i, now, &logged)))
			unfinished = true;
	}
	return unfinished;
}
