/*-------------------------------------------------------------------------
 *
 * call.c
 *	  What the SQL functions share: arguments, their checks, and the error
 *	  context that names message and consumer in every error.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"
#include "core/optional.h"

#include "common/int.h"
#include "lib/stringinfo.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/json.h"
#include "utils/jsonb.h"
#include "utils/lsyscache.h"

PGDLLEXPORT IdemClaimHook idem_claim_hook = NULL;

/* NULL if the library is preloaded; see worker/autostart.c. */
void		(*idem_writing_call_hook) (void) = NULL;

/*
 * The message id, or the beginning of what is too long to be one; NULL if the
 * call has none.
 */
static char *
printable_id(const IdemCall *call)
{
	char	   *s;
	int			len;

	if (call->message_id != 0)
		return idem_message_id_text(call->message_id);
	if (call->given_id == NULL)
		return NULL;

	s = VARDATA_ANY(call->given_id);
	len = VARSIZE_ANY_EXHDR(call->given_id);
	if (len <= IDEM_MAX_ID_BYTES)
		return pnstrdup(s, len);
	return psprintf("%.*s...", pg_mbcliplen(s, len, 40), s);
}

static void
name_call(void *arg)
{
	IdemCall   *call = (IdemCall *) arg;
	char	   *message_id = printable_id(call);

	if (call->position > 0)
		errcontext("%s for message \"%s\", element %d of message_ids, and consumer \"%s\"",
				   call->function, message_id, call->position,
				   call->consumer_name);
	else if (message_id && call->consumer_name)
		errcontext("%s for message \"%s\" and consumer \"%s\"",
				   call->function, message_id, call->consumer_name);
	else if (message_id)
		errcontext("%s for message \"%s\"", call->function, message_id);
	else if (call->consumer_name)
		errcontext("%s for consumer \"%s\"",
				   call->function, call->consumer_name);
}

/*
 * Refuse a call that writes where PostgreSQL refuses an INSERT: in recovery,
 * in a read-only transaction, in a parallel worker.  Every such call is
 * refused, also one that would have found nothing to write.  One that may write
 * runs idem_writing_call_hook.
 *
 * Error: 25006.
 */
void
idem_prevent_if_read_only(const char *function)
{
	PreventCommandDuringRecovery(function);
	PreventCommandIfReadOnly(function);
	PreventCommandIfParallelMode(function);
	if (idem_writing_call_hook != NULL)
		idem_writing_call_hook();
}

/*
 * The argument as a consumer's name.
 *
 * Errors: 22004 for NULL, 22023 if empty or longer than 1024 bytes.
 */
static char *
consumer_arg(FunctionCallInfo fcinfo, int argno)
{
	text	   *name;
	int			len;

	if (PG_ARGISNULL(argno))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("consumer must not be null"),
				 errhint("Every subscriber has a name of its own, such as 'inventory.reserve-stock'.")));

	name = PG_GETARG_TEXT_PP(argno);
	len = VARSIZE_ANY_EXHDR(name);
	if (len == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("consumer must not be empty"),
				 errhint("Every subscriber has a name of its own, such as 'inventory.reserve-stock'.")));
	if (len > IDEM_MAX_ID_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("consumer is too long"),
				 errdetail("It has %d bytes, %d are allowed; it begins with \"%.*s\".",
						   len, IDEM_MAX_ID_BYTES,
						   pg_mbcliplen(VARDATA_ANY(name), len, 40),
						   VARDATA_ANY(name)),
				 errhint("Choose a shorter name; if it is made of others, pass idem_short_id(name) in every call.")));
	return text_to_cstring(name);
}

/* Take an id as it was given; only a text may turn out to be none. */
static void
take_id(IdemCall *call, Datum id, Oid type)
{
	call->given_id = idem_id_text(id, type);
	call->message_id =
		call->given_id == NULL ? idem_message_id_convert(id, type) : 0;
}

static void
check_id(IdemCall *call)
{
	if (call->message_id == 0)
		call->message_id = idem_message_id_make(call->given_id);
}

/*
 * Make the call one about this message, also in errors.
 *
 * type: as idem_id_type() returns it.
 * Error: 22023 for a text that is no message id.
 */
void
idem_call_take_message(IdemCall *call, Datum id, Oid type)
{
	take_id(call, id, type);
	check_id(call);
}

/*
 * Start a call about a message and a consumer, or a consumer alone.
 *
 * message_argno, consumer_argno: which arguments they are; -1: none is a
 * message id.
 * Errors: 22004 for NULL, 22023 for a bad consumer name or message id, 42804 for
 * an id of another type, 25006 if the call writes and may not.
 */
void
idem_call_start(IdemCall *call, const char *function, FunctionCallInfo fcinfo,
				int message_argno, int consumer_argno, bool writes)
{
	bool		has_id = message_argno >= 0 && !PG_ARGISNULL(message_argno);

	call->function = function;
	call->message_id = 0;
	call->given_id = NULL;
	call->position = 0;
	call->consumer_name = NULL;
	if (has_id)
		take_id(call, PG_GETARG_DATUM(message_argno),
				idem_id_type(get_fn_expr_argtype(fcinfo->flinfo,
												 message_argno)));
	call->context.callback = name_call;
	call->context.arg = call;
	call->context.previous = error_context_stack;
	error_context_stack = &call->context;

	call->consumer_name = consumer_arg(fcinfo, consumer_argno);
	if (message_argno >= 0 && !has_id)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("message id must not be null"),
				 errhint("Pass the id that the producer gave the message.")));
	if (writes)
	{
		idem_prevent_if_read_only(function);
		if (unlikely(idem_may_have_citus))
			idem_join_citus();
	}

	if (has_id)
		check_id(call);

	/* As a statement on the tables would, by locking them. */
	AcceptInvalidationMessages();
}

void
idem_call_end(IdemCall *call)
{
	error_context_stack = call->context.previous;
}

/*
 * When an interval that begins now ends.  PostgreSQL's own "+" goes by the
 * calendar of the session: a day that changes the clocks has 23 or 25 hours
 * there, so that the same lease would end at another time in another session.
 *
 * Error: 22008 if no timestamp is that far away.
 */
TimestampTz
idem_interval_end(const Interval *interval, TimestampTz now)
{
	TimestampTz end;

	if (idem_interval_is_infinite(interval))
		return interval->time < 0 ? DT_NOBEGIN : DT_NOEND;
	if (pg_add_s64_overflow(now, idem_interval_microseconds(interval), &end) ||
		!IS_VALID_TIMESTAMP(end))
		ereport(ERROR,
				(errcode(ERRCODE_DATETIME_VALUE_OUT_OF_RANGE),
				 errmsg("timestamp out of range"),
				 errdetail("The interval ends beyond all timestamps."),
				 errhint("Pass a shorter interval.")));
	return end;
}

/*
 * The argument as how long to wait: until that interval from now, NULL
 * without bound.
 *
 * Error: 22023 if negative.
 */
void
idem_patience_arg(FunctionCallInfo fcinfo, int argno, IdemPatience *patience)
{
	TimestampTz now;

	patience->bounded = !PG_ARGISNULL(argno);
	if (!patience->bounded)
		return;

	now = GetCurrentTimestamp();
	patience->until = idem_interval_end(PG_GETARG_INTERVAL_P(argno), now);
	if (patience->until < now)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("max_wait must not be negative"),
				 errhint("Use '0' not to wait at all, NULL to wait as long as lock_timeout lets it.")));
}

/*
 * The argument as a lease or a retention; NULL if not given.
 *
 * Error: 22023 if negative.
 */
const Interval *
idem_interval_arg(FunctionCallInfo fcinfo, int argno, const char *name)
{
	TimestampTz now = GetCurrentTimestamp();
	const Interval *interval;

	if (PG_ARGISNULL(argno))
		return NULL;

	interval = PG_GETARG_INTERVAL_P(argno);
	if (idem_interval_end(interval, now) < now)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must not be negative", name),
				 errhint("Pass NULL to leave it to the consumer's policy and the settings.")));
	return interval;
}

/* The elements of an array, and their type. */
Datum *
idem_array_elements(ArrayType *array, Oid *type, bool **isnull, int *n)
{
	Datum	   *elements;
	int16		len;
	bool		byval;
	char		align;

	*type = ARR_ELEMTYPE(array);
	get_typlenbyvalalign(*type, &len, &byval, &align);
	deconstruct_array(array, *type, len, byval, align, &elements, isnull, n);
	return elements;
}

/*
 * An interval's length, a day being 24 hours and a month 30 days; the largest
 * number if it is longer.
 */
int64
idem_interval_microseconds(const Interval *interval)
{
	int64		days = (int64) interval->month * DAYS_PER_MONTH + interval->day;
	int64		result;

	if (pg_mul_s64_overflow(days, USECS_PER_DAY, &result) ||
		pg_add_s64_overflow(result, interval->time, &result))
		return days < 0 ? PG_INT64_MIN : PG_INT64_MAX;
	return result;
}

/* Who calls, for the person who finds the attempt left over; a jsonb. */
Datum
idem_describe_caller(void)
{
	Datum		address;
	const char *pairs[][2] = {
		{"role", GetUserNameFromId(GetUserId(), false)},
		{"application_name", application_name},
		{"client_addr", NULL}
	};
	StringInfoData object;

	LOCAL_FCINFO(fcinfo, 0);

	InitFunctionCallInfoData(*fcinfo, NULL, 0, InvalidOid, NULL, NULL);
	address = inet_client_addr(fcinfo);
	if (!fcinfo->isnull)
		pairs[2][1] = TextDatumGetCString(DirectFunctionCall1(network_host,
															  address));

	initStringInfo(&object);
	for (size_t i = 0; i < lengthof(pairs); i++)
	{
		appendStringInfo(&object, "%s\"%s\": ", i == 0 ? "{" : ", ",
						 pairs[i][0]);
		if (pairs[i][1] != NULL)
			escape_json(&object, pairs[i][1]);
		else
			appendStringInfoString(&object, "null");
	}
	appendStringInfoChar(&object, '}');
	return DirectFunctionCall1(jsonb_in, CStringGetDatum(object.data));
}
