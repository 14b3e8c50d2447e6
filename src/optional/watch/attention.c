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
#include "optional/watch/watch.h"
#include "core/base/settings.h"
#include "core/consumer/consumer.h"
#include "optional/record/scan.h"
#include "core/table/owner.h"

#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* So many records are logged in one round; the others in the next ones. */
#define MAX_LOGGED 100

/* The key in a record's detail that says it has been logged. */
#define LOGGED_KEY "logged"

/*
 * The effects that a runner should repeat, and whether each is overdue, as in
 * {"4:mail effect:KEY": false}.  The ten minutes are those of idem_health().
 */
#define REPETITIONS_QUERY \
	"SET LOCAL jit = off; " \
	"SELECT coalesce(jsonb_object_agg(" \
	"    concat(octet_length(consumer), ':', consumer, ' ', message_id)," \
	"    due_at < now() - interval '10 minutes'), '{}') " \
	"FROM %s WHERE attempt IS NOT NULL AND state = 'retrying'"

typedef enum Repetition
{
	REPETITION_NONE,
	REPETITION_COMING,
	REPETITION_OVERDUE
} Repetition;

/* What the log says about a record. */
typedef struct LogLine
{
	char	   *message_id;
	const char *consumer;
	TimestampTz received_at;
	int32		attempt;
	Repetition	repetition;
} LogLine;

/* Is this the id of a record that a package's runner keeps for an effect? */
bool
idem_is_effect(const char *message_id)
{
	return strncmp(message_id, "effect:", strlen("effect:")) == 0;
}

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

/*
 * Returns the result of REPETITIONS_QUERY.  Its snapshot is later than the
 * scan's, so an attempt that it misses has changed since, and cannot be marked.
 */
static Jsonb *
read_repetitions(MemoryContext context)
{
	char	   *schema = get_namespace_name(idem_catalog()->extension.schema);
	char	   *query = psprintf(REPETITIONS_QUERY,
								 quote_qualified_identifier(schema, "idem_attention"));
	Jsonb	   *repetitions;
	bool		isnull;

	idem_refuse_hazard(idem_member_hazard(GetUserId(), true));
	SPI_connect();
	if (SPI_execute(query, false, 0) != SPI_OK_SELECT)
		elog(ERROR, "could not read idem_attention");
	MemoryContextSwitchTo(context);
	repetitions = DatumGetJsonbPCopy(SPI_getbinval(SPI_tuptable->vals[0],
												   SPI_tuptable->tupdesc, 1, &isnull));
	SPI_finish();
	return repetitions;
}

/* Only the first effect of a round reads the view, into *repetitions. */
static Repetition
find_repetition(const LogLine *line, Jsonb **repetitions, MemoryContext context)
{
	char	   *key;
	JsonbValue *is_overdue;

	if (!idem_is_effect(line->message_id))
		return REPETITION_NONE;

	/* The view may be closed to a new owner of the tables. */
	if (!has_privs_of_role(GetUserId(), idem_catalog()->extension.owner))
		return REPETITION_NONE;

	if (*repetitions == NULL)
		*repetitions = read_repetitions(context);
	key = psprintf("%zu:%s %s", strlen(line->consumer), line->consumer, line->message_id);
	is_overdue = getKeyJsonValueFromContainer(&(*repetitions)->root, key, strlen(key), NULL);
	if (is_overdue == NULL)
		return REPETITION_NONE;
	return is_overdue->val.boolean ? REPETITION_OVERDUE : REPETITION_COMING;
}

static LogLine
describe_record(const IdemRecord *record)
{
	LogLine		line = {
		.message_id = idem_message_id_text(record->values[IDEM_MESSAGE_ID]),
		.consumer = idem_consumer_name(DatumGetInt32(record->values[IDEM_CONSUMER_ID])),
		.received_at = DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]),
		.attempt = DatumGetInt32(record->values[IDEM_ATTEMPT])
	};

	return line;
}

static void
log_line(const LogLine *line)
{
	ereport(LOG,
			(errmsg("message \"%s\" of consumer \"%s\" needs attention",
					line->message_id, line->consumer),
			 errdetail("Attempt %d, received at %s, is not completed.",
					   line->attempt, timestamptz_to_str(line->received_at)),
			 line->repetition == REPETITION_OVERDUE
			 ? errhint("Its repetition has been due for over ten minutes. Start a runner that has this effect, or find out why it is behind.")
			 : errhint("See idem_attention.")));
}

/*
 * Log what has come to need attention since the last round, once each; returns
 * whether anything may come to need it, though nobody writes.
 *
 * A record remembers that it was logged, until it is taken over; so nothing
 * has to be kept between two rounds or two workers.  An effect that a runner is
 * going to repeat stays unmarked, so that a later round can still log it.
 */
bool
idem_log_attention(void)
{
	TimestampTz now = GetCurrentTimestamp();
	IdemUnfinished *scan = idem_unfinished_try_all();
	IdemRecord *record;
	MemoryContext per_record;
	Jsonb	   *repetitions = NULL;
	LogLine		lines[MAX_LOGGED];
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
		if (to_be_logged(record, now))
		{
			LogLine		line = describe_record(record);

			line.repetition = find_repetition(&line, &repetitions, caller);
			if (line.repetition != REPETITION_COMING && mark_logged(record))
			{
				line.message_id = MemoryContextStrdup(caller, line.message_id);
				line.consumer = MemoryContextStrdup(caller, line.consumer);
				lines[logged++] = line;
			}
		}
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_record);
	}
	MemoryContextDelete(per_record);
	idem_unfinished_end(scan);

	/* Only now, because a lock timeout in the view would undo the marks. */
	for (int i = 0; i < logged; i++)
		log_line(&lines[i]);
	return unfinished;
}
