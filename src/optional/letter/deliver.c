/*-------------------------------------------------------------------------
 *
 * deliver.c
 *	  A whole consumer: idem_deliver(), idem_defer() and idem_take().
 *
 * A message that is claimed or a duplicate needs no SQL.  Whatever stores a
 * message is in schema/optional/letter/deliveries.shared.sql, and idem_done() in done.c.
 *
 * Storing a message alternates between C and PL/pgSQL, and changes the role each
 * time.  idem_defer() checks the consumer's owner as the caller, and then
 * _idem_store_delivery() decides how to store the message, as the extension's
 * owner.  The record may be packed, so _idem_fail_text() writes it in C.  That
 * step switches back to the caller, because the letter stores that role's name,
 * and triggers on the record must not run as the extension's owner.  Finally,
 * _idem_store_letter() writes the letter, as the owner again.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/outbox/outbox.h"
#include "optional/table/shared.h"

#include "access/xact.h"
#include "funcapi.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define SUBSTITUTE "substitute:"
#define BYTE_ORDER_MARK "\xef\xbb\xbf"
#define DEFER_LIMIT_MS 60000

/* idem_deliver() and idem_defer() share their first six arguments. */
enum
{
	ARG_MESSAGE_ID,
	ARG_CONSUMER,
	ARG_BODY,
	ARG_HEADERS,
	ARG_KEY,
	ARG_ORIGIN,
	ARG_TIME_LIMIT,
	ARG_FINGERPRINT,
	ARG_DEFER_REASON = ARG_TIME_LIMIT,
	ARG_DEFER_CODE,
	ARG_DEFER_FINGERPRINT
};

enum
{
	ORIGIN_NEW,
	ORIGIN_REDELIVERED,
	ORIGIN_STORED
};

enum
{
	COMPARE_BYTES,
	COMPARE_JSON,
	COMPARE_NONE
};

static const char *const origins[] = {"new", "redelivered", "stored"};
static const char *const comparisons[] = {"bytes", "json", "none"};

/* The arguments of a call about one message. */
typedef struct Delivery
{
	IdemClaim	claim;			/* without a message id if that is unusable */
	bytea	   *unusable_id;	/* its bytes in that case, if it has any */
	bytea	   *body;
	int			origin;
	int			comparison;
} Delivery;

/* The role whose call is running a shared function, if any. */
static Oid	calling_role = InvalidOid;

extern Datum idem_fingerprint_bytea(PG_FUNCTION_ARGS);
extern Datum idem_fingerprint_json(PG_FUNCTION_ARGS);
extern Datum idem_fail(PG_FUNCTION_ARGS);
extern Datum idem_receive(PG_FUNCTION_ARGS);
extern Datum idem_dead(PG_FUNCTION_ARGS);

/*
 * Which of three words an argument is.
 *
 * Error: 42601.  With one of class 22, idem_defer() would park every message
 * for a mistake in the program.
 */
static int
choice_arg(FunctionCallInfo fcinfo, int argno, const char *name, const char *const *words)
{
	char	   *word = PG_ARGISNULL(argno) ? NULL : text_to_cstring(PG_GETARG_TEXT_PP(argno));

	for (int i = 0; word != NULL && i < 3; i++)
	{
		if (strcmp(word, words[i]) == 0)
			return i;
	}
	ereport(ERROR,
			(errcode(ERRCODE_SYNTAX_ERROR),
			 errmsg("%s must be %s, %s or %s, not %s", name, words[0], words[1], words[2],
					word == NULL ? "NULL" : quote_literal_cstr(word))));
}

/*
 * A time limit in milliseconds.  A bare number is read as seconds, so the upper
 * bound catches drivers that send milliseconds or nanoseconds.
 *
 * Error: 42601.
 */
static int
time_limit_arg(FunctionCallInfo fcinfo, int argno)
{
	int64		limit = PG_ARGISNULL(argno) ? 0 : idem_interval_microseconds(PG_GETARG_INTERVAL_P(argno));

	if (limit <= 0 || limit > USECS_PER_HOUR)
		ereport(ERROR,
				(errcode(ERRCODE_SYNTAX_ERROR),
				 errmsg("time_limit must be positive and at most 1 hour"),
				 errhint("Pass a string with a unit, such as '30 s'.")));
	return (int) ((limit + 999) / 1000);
}

static void
shorten_timeout(const char *name, int current, int ms)
{
	char		value[12];

	if (current > 0 && current <= ms)
		return;
	pg_ltoa(ms, value);
	(void) set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
}

/* Limit the rest of the transaction.  Only lock_timeout affects the running call. */
static void
limit_time(int ms)
{
	shorten_timeout("lock_timeout", LockTimeout, ms);
	shorten_timeout("statement_timeout", StatementTimeout, ms);
	shorten_timeout("idle_in_transaction_session_timeout", IdleInTransactionSessionTimeout, ms);
}

static bool
has_prefix(const struct varlena *value, const char *prefix)
{
	return VARSIZE_ANY_EXHDR(value) >= strlen(prefix) &&
		memcmp(VARDATA_ANY(value), prefix, strlen(prefix)) == 0;
}

/*
 * Call a function of one argument; 0 if it refuses that value.  In a SQL_ASCII
 * database, PostgreSQL 15 refuses JSON's Unicode escapes as unsupported.
 */
static Datum
try_call(PGFunction function, Datum argument)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	volatile Datum result = 0;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	PG_TRY();
	{
		result = DirectFunctionCall1(function, argument);
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		ErrorData  *error;
		int			category;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
		MemoryContextSwitchTo(context);
		CurrentResourceOwner = owner;
		category = ERRCODE_TO_CATEGORY(error->sqlerrcode);
		if (category != ERRCODE_DATA_EXCEPTION && category != ERRCODE_PROGRAM_LIMIT_EXCEEDED &&
			category != ERRCODE_FEATURE_NOT_SUPPORTED)
			ReThrowError(error);
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return result;
}

static text *
from_utf8(const char *bytes, int length)
{
	char	   *converted = pg_any_to_server(bytes, length, PG_UTF8);

	return converted == bytes ? cstring_to_text_with_len(bytes, length) : cstring_to_text(converted);
}

static Datum
convert_bytes(PG_FUNCTION_ARGS)
{
	bytea	   *bytes = PG_GETARG_BYTEA_PP(0);

	PG_RETURN_TEXT_P(from_utf8(VARDATA_ANY(bytes), VARSIZE_ANY_EXHDR(bytes)));
}

/* Bytes as text; NULL unless they are UTF-8 that the database can store. */
static text *
text_from_bytes(bytea *bytes)
{
	if (!pg_verify_mbstr(PG_UTF8, VARDATA_ANY(bytes), VARSIZE_ANY_EXHDR(bytes), true))
		return NULL;
	if (GetDatabaseEncoding() == PG_UTF8)
		return bytes;
	return (text *) DatumGetPointer(try_call(convert_bytes, PointerGetDatum(bytes)));
}

/*
 * idem_text(bytes bytea) → text
 *
 * Any bytes as a key or a reason.  Every delivery calls it, and PL/pgSQL would
 * need a subtransaction.
 */
PG_FUNCTION_INFO_V1(idem_text);
Datum
idem_text(PG_FUNCTION_ARGS)
{
	text	   *valid = text_from_bytes(PG_GETARG_BYTEA_PP(0));

	if (valid != NULL)
		PG_RETURN_TEXT_P(valid);
	return DirectFunctionCall2(binary_encode, PG_GETARG_DATUM(0), CStringGetTextDatum("escape"));
}

/* Give the call its message id, unless that is unusable.  Error: 42804. */
static void
take_delivered_id(Delivery *delivery, FunctionCallInfo fcinfo)
{
	Oid			type = get_fn_expr_argtype(fcinfo->flinfo, ARG_MESSAGE_ID);
	Datum		value = PG_GETARG_DATUM(ARG_MESSAGE_ID);
	bytea	   *given;
	text	   *id;

	if (PG_ARGISNULL(ARG_MESSAGE_ID))
		return;
	if (type == BYTEAOID || (type != TEXTOID && getBaseType(type) == BYTEAOID))
	{
		given = DatumGetByteaPP(value);
		id = text_from_bytes(given);
	}
	else
	{
		type = idem_id_type(type);
		given = id = idem_id_text(value, type);
		if (id == NULL)
		{
			idem_call_take_message(&delivery->claim.call, value, type);
			return;
		}
	}

	if (id == NULL || VARSIZE_ANY_EXHDR(id) == 0 || VARSIZE_ANY_EXHDR(id) > IDEM_MAX_ID_BYTES ||
		has_prefix(id, SUBSTITUTE))
		delivery->unusable_id = given;
	else
		idem_call_take_message(&delivery->claim.call, PointerGetDatum(id), TEXTOID);
}

static void
start_delivery(Delivery *delivery, const char *function, FunctionCallInfo fcinfo)
{
	idem_call_start(&delivery->claim.call, function, fcinfo, -1, ARG_CONSUMER, true);
	take_delivered_id(delivery, fcinfo);
	delivery->claim.key.message_id = delivery->claim.call.message_id;
	delivery->body = PG_ARGISNULL(ARG_BODY) ? cstring_to_text("") : PG_GETARG_BYTEA_PP(ARG_BODY);
}

static Datum
fingerprint_as_json(PG_FUNCTION_ARGS)
{
	bytea	   *body = PG_GETARG_BYTEA_PP(0);
	int			skipped = has_prefix(body, BYTE_ORDER_MARK) ? strlen(BYTE_ORDER_MARK) : 0;
	text	   *json = from_utf8(VARDATA_ANY(body) + skipped, VARSIZE_ANY_EXHDR(body) - skipped);

	return DirectFunctionCall1(idem_fingerprint_json, PointerGetDatum(json));
}

/* As in the packages, a body that is not JSON is compared by its bytes. */
static void
take_fingerprint(Delivery *delivery)
{
	Datum		body = PointerGetDatum(delivery->body);
	Datum		digest = 0;

	if (delivery->comparison == COMPARE_NONE || delivery->origin == ORIGIN_STORED)
		return;
	if (delivery->comparison == COMPARE_JSON)
		digest = try_call(fingerprint_as_json, body);
	if (digest == 0)
		digest = DirectFunctionCall1(idem_fingerprint_bytea, body);
	delivery->claim.fingerprint = (bytea *) DatumGetPointer(digest);
}

/* The key as it is stored, or NULL.  A short one is within the limit in UTF-8 too. */
static text *
key_arg(FunctionCallInfo fcinfo)
{
	text	   *key = PG_ARGISNULL(ARG_KEY) ? NULL : PG_GETARG_TEXT_PP(ARG_KEY);

	if (key == NULL || VARSIZE_ANY_EXHDR(key) == 0)
		return NULL;
	if (VARSIZE_ANY_EXHDR(key) <= IDEM_MAX_ID_BYTES / MAX_MULTIBYTE_CHAR_LEN)
		return key;
	return DatumGetTextPP(idem_shared_value("_idem_stored_key", IDEM_ARGS(IDEM_POINTER_ARG(TEXTOID, key))));
}

/*
 * Call a shared function that may call as_caller().  It returns rows if rsinfo
 * is given, and otherwise a value.
 */
static Datum
call_shared(const char *function, const IdemArg *args, ReturnSetInfo *rsinfo)
{
	Oid			outer_role = calling_role;
	volatile Datum result = 0;

	calling_role = GetUserId();
	PG_TRY();
	{
		if (rsinfo != NULL)
			idem_shared_rows(function, args, rsinfo);
		else
			result = idem_shared_value(function, args);
	}
	PG_FINALLY();
	{
		calling_role = outer_role;
	}
	PG_END_TRY();
	return result;
}

/*
 * Shared functions run as the extension's owner.  A message must be stored as
 * the consumer's role, whose name the letter keeps and as whom triggers run.
 */
static Datum
as_caller(PGFunction function, FunctionCallInfo fcinfo)
{
	Oid			owner;
	int			context;
	Datum		result;

	idem_require_shared_caller();
	GetUserIdAndSecContext(&owner, &context);
	if (OidIsValid(calling_role))
		SetUserIdAndSecContext(calling_role, context | SECURITY_LOCAL_USERID_CHANGE);
	result = function(fcinfo);
	SetUserIdAndSecContext(owner, context);
	return result;
}

PG_FUNCTION_INFO_V1(idem_fail_text);
Datum
idem_fail_text(PG_FUNCTION_ARGS)
{
	return as_caller(idem_fail, fcinfo);
}

PG_FUNCTION_INFO_V1(idem_receive_text);
Datum
idem_receive_text(PG_FUNCTION_ARGS)
{
	return as_caller(idem_receive, fcinfo);
}

PG_FUNCTION_INFO_V1(idem_dead_text);
Datum
idem_dead_text(PG_FUNCTION_ARGS)
{
	return as_caller(idem_dead, fcinfo);
}

/* Check the consumer's owner, and call _idem_store_delivery(), which describes the arguments. */
static Datum
store_delivery(Delivery *delivery, FunctionCallInfo fcinfo, const char *outcome, text *reason, text *code)
{
	IdemClaim  *claim = &delivery->claim;
	Datum		id = claim->key.message_id == 0 ? 0 : idem_message_id_text_datum(claim->key.message_id);
	const RememberedClaim *own;

	(void) idem_consumer_find_or_register(claim->call.consumer_name, &claim->patience, &claim->consumer);
	claim->key.consumer_id = claim->consumer.id;
	own = id == 0 ? NULL : idem_remembered_claim(&claim->key, IDEM_KIND_MESSAGE);
	if (own != NULL && !idem_claim_is_open(own) && idem_completed_here(&claim->key))
		outcome = "processed";
	return call_shared("_idem_store_delivery",
					   IDEM_ARGS(IDEM_INT_ARG(claim->consumer.id), IDEM_TEXT_ARG(claim->call.consumer_name),
								 IDEM_DATUM_ARG(TEXTOID, id, id == 0),
								 IDEM_POINTER_ARG(BYTEAOID, delivery->unusable_id),
								 IDEM_POINTER_ARG(BYTEAOID, delivery->body),
								 IDEM_CALLERS_ARG(TEXTOID, ARG_HEADERS), IDEM_CALLERS_ARG(TEXTOID, ARG_KEY),
								 IDEM_POINTER_ARG(BYTEAOID, claim->fingerprint),
								 IDEM_TEXT_ARG(origins[delivery->origin]), IDEM_TEXT_ARG(outcome),
								 IDEM_POINTER_ARG(TEXTOID, reason), IDEM_POINTER_ARG(TEXTOID, code)),
					   NULL);
}

static void
warn_if_take_is_open(void)
{
	const char *taken = GetConfigOption("idem.taken", true, false);

	if (taken != NULL && strcmp(taken, "yes") == 0)
		ereport(WARNING,
				(errcode(ERRCODE_WARNING),
				 errmsg("idem_take() has not been committed"),
				 errdetail("A message that kills the process would never be parked."),
				 errhint("Call idem_take() in a transaction of its own.")));
}

static Datum
deliver(Delivery *delivery, FunctionCallInfo fcinfo)
{
	IdemOutcome outcome;

	take_fingerprint(delivery);
	if (delivery->origin == ORIGIN_REDELIVERED || delivery->claim.key.message_id == 0)
	{
		Datum		answer = store_delivery(delivery, fcinfo, "untried", NULL, NULL);

		if (answer != 0)
			return answer;
	}

	delivery->claim.retry = delivery->origin == ORIGIN_STORED;
	if (delivery->claim.retry)
		warn_if_take_is_open();
	else
		delivery->claim.order_key = key_arg(fcinfo);
	outcome = idem_claim_message(&delivery->claim);
	if (outcome == IDEM_CLAIMED)
		idem_remember_delivery();
	else if (outcome != IDEM_DUPLICATE || delivery->claim.retry)
		return store_delivery(delivery, fcinfo, idem_outcome_labels[outcome], NULL, NULL);
	return CStringGetTextDatum(idem_outcome_labels[outcome]);
}

/*
 * idem_deliver(message_id, consumer text, body bytea, headers text, key text,
 *				origin text, time_limit interval, fingerprint text) → text
 *
 * Errors: 42601 for a bad origin, time_limit or fingerprint; 55000 while
 * another delivery is unfinished.
 */
PG_FUNCTION_INFO_V1(idem_deliver);
Datum
idem_deliver(PG_FUNCTION_ARGS)
{
	Delivery	delivery = {0};
	Datum		answer;

	delivery.origin = choice_arg(fcinfo, ARG_ORIGIN, "origin", origins);
	delivery.comparison = choice_arg(fcinfo, ARG_FINGERPRINT, "fingerprint", comparisons);
	limit_time(time_limit_arg(fcinfo, ARG_TIME_LIMIT));
	idem_refuse_unfinished_delivery(false, "deliver a message", "Call idem_done() first, or roll back.");

	idem_watch_cursor(fcinfo);
	start_delivery(&delivery, "idem_deliver()", fcinfo);
	answer = deliver(&delivery, fcinfo);
	idem_call_end(&delivery.claim.call);

	return answer;
}

/*
 * idem_defer(message_id, consumer text, body bytea, headers text, key text,
 *			  origin text, reason text, code text, fingerprint text) → text
 *
 * Errors: as idem_deliver().
 */
PG_FUNCTION_INFO_V1(idem_defer);
Datum
idem_defer(PG_FUNCTION_ARGS)
{
	Delivery	delivery = {0};
	Datum		answer;

	delivery.origin = choice_arg(fcinfo, ARG_ORIGIN, "origin", origins);
	delivery.comparison = choice_arg(fcinfo, ARG_DEFER_FINGERPRINT, "fingerprint", comparisons);
	limit_time(DEFER_LIMIT_MS);
	idem_refuse_unfinished_delivery(false, "defer a message", "Roll back first.");

	start_delivery(&delivery, "idem_defer()", fcinfo);

	/* A larger body is parked without one, and may be too large to parse. */
	if (VARSIZE_ANY_EXHDR(delivery.body) <= IDEM_MAX_BODY_BYTES)
		take_fingerprint(&delivery);
	answer = store_delivery(&delivery, fcinfo, "failed",
							PG_ARGISNULL(ARG_DEFER_REASON) ? NULL : PG_GETARG_TEXT_PP(ARG_DEFER_REASON),
							PG_ARGISNULL(ARG_DEFER_CODE) ? NULL : PG_GETARG_TEXT_PP(ARG_DEFER_CODE));
	idem_call_end(&delivery.claim.call);

	return answer;
}

/*
 * idem_take(consumer text, time_limit interval, suspects bool)
 *		→ setof (message_id text, body bytea, headers text, failures int)
 *
 * Error: 42601 for a bad time_limit.
 */
PG_FUNCTION_INFO_V1(idem_take);
Datum
idem_take(PG_FUNCTION_ARGS)
{
	IdemCall	call;

	limit_time(time_limit_arg(fcinfo, 1));
	InitMaterializedSRF(fcinfo, 0);
	idem_call_start(&call, "idem_take()", fcinfo, -1, 0, true);
	(void) call_shared("_idem_take_delivery",
					   IDEM_ARGS(IDEM_INT_ARG(idem_call_consumer_id(&call)), IDEM_TEXT_ARG(call.consumer_name),
								 IDEM_CALLERS_ARG(INTERVALOID, 1), IDEM_CALLERS_ARG(BOOLOID, 2)),
					   (ReturnSetInfo *) fcinfo->resultinfo);
	idem_call_end(&call);

	return (Datum) 0;
}
