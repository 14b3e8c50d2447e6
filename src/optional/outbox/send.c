/*-------------------------------------------------------------------------
 *
 * send.c
 *	  Stores an outgoing message: idem_send() under a claim, idem_enqueue()
 *	  without one.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/outbox/outbox.h"
#include "core/base/json_size.h"
#include "core/base/tally.h"

#include "access/detoast.h"
#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/inval.h"

#define MAX_DESTINATION_BYTES 1024

enum
{
	ARG_DESTINATION,
	ARG_BODY,
	ARG_HEADERS,
	ARG_MESSAGE_ID,
	ARG_CONSUMER
};

/* In idem_enqueue(), the first three of those lie between these two. */
#define ARG_SENDER 0
#define ARG_ORDERING_KEY 4

/* Error: 54000 above the limit. */
static void
check_size(const char *name, Size size, int limit, bool outgoing)
{
	if (size > (Size) limit)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("%s is too large", outgoing ? "outgoing message" : "dead letter"),
				 errdetail("The %s argument has %zu bytes, %d are allowed.",
						   name, size, limit),
				 errhint("Store the content elsewhere and pass a reference to it.")));
}

/* Check a body and headers, which may be NULL.  Errors: 22023, 54000. */
void
idem_check_content(const bytea *body, const Jsonb *headers, bool outgoing)
{
	if (body != NULL)
		check_size("body", VARSIZE_ANY_EXHDR(body), IDEM_MAX_BODY_BYTES, outgoing);
	if (headers == NULL)
		return;

	check_size("headers", VARSIZE(headers) - VARHDRSZ, IDEM_MAX_HEADERS_BYTES, outgoing);
	if (!JB_ROOT_IS_OBJECT(headers))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("headers must be a JSON object"),
				 errhint("Pass NULL for no headers.")));
	idem_check_printable("headers", headers);
}

/* Errors: 22004, 22023, 54000. */
static void
check_message(const NullableDatum * args, const bytea *body)
{
	Size		size;

	if (args[ARG_DESTINATION].isnull)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("destination must not be null")));
	size = toast_raw_datum_size(args[ARG_DESTINATION].value) - VARHDRSZ;
	if (size == 0 || size > MAX_DESTINATION_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("destination must have 1 to %d bytes", MAX_DESTINATION_BYTES),
				 errdetail("It has %zu bytes.", size),
				 errhint("Name the queue, topic or address to publish to.")));
	idem_check_content(body, args[ARG_HEADERS].isnull ? NULL : DatumGetJsonbP(args[ARG_HEADERS].value), true);
}

/*
 * Find the one claim that is wanted; IDEM_NO_CONSUMER and a message id of 0
 * match any.  Returns NULL if there is none.
 *
 * Error: 21000 if there are more.
 */
static const RememberedClaim *
choose_claim(const IdemKey *wanted)
{
	bool		any_consumer = wanted->consumer_id == IDEM_NO_CONSUMER;
	const RememberedClaim *claim = NULL;
	const RememberedClaim *chosen = NULL;

	while ((claim = idem_previous_claim(claim, wanted->message_id)) != NULL)
	{
		const IdemKey *key = &claim->key;

		if (claim->kind == IDEM_KIND_TWO_PHASE || claim->state == IDEM_CLAIM_RELEASED ||
			!(any_consumer || key->consumer_id == wanted->consumer_id))
			continue;

		/* A record may have been forgotten since, and even claimed again. */
		if ((chosen != NULL && chosen->key.consumer_id == key->consumer_id &&
			 idem_message_id_compare(chosen->key.message_id, key->message_id) == 0) ||
			!(claim->kind == IDEM_KIND_POSITION || idem_completed_here(key)))
			continue;
		if (chosen != NULL)
			ereport(ERROR,
					(errcode(ERRCODE_CARDINALITY_VIOLATION),
					 errmsg("transaction holds several claims to send under"),
					 errhint("Choose one by passing message_id and consumer.")));
		chosen = claim;
		if (!any_consumer && wanted->message_id != 0)
			break;
	}
	return chosen;
}

/*
 * The claim to send under.
 *
 * Errors: 55000 without a claim, 21000 with several, 42501 for another role's,
 * which a SECURITY DEFINER function may have made.
 */
static RememberedClaim
claim_arg(FunctionCallInfo fcinfo, const char *function)
{
	IdemKey		wanted = {.consumer_id = IDEM_NO_CONSUMER};
	const RememberedClaim *chosen;
	IdemConsumer consumer;
	IdemCall	call;
	bool		known = true;

	if (!PG_ARGISNULL(ARG_CONSUMER))
	{
		idem_call_start(&call, function, fcinfo, -1, ARG_CONSUMER, true);
		known = idem_consumer_find(call.consumer_name, &consumer);
		if (known)
			wanted.consumer_id = consumer.id;
		idem_call_end(&call);
	}
	if (!PG_ARGISNULL(ARG_MESSAGE_ID))
	{
		idem_call_take_message(&call, PG_GETARG_DATUM(ARG_MESSAGE_ID),
							   idem_id_type(get_fn_expr_argtype(fcinfo->flinfo,
																ARG_MESSAGE_ID)));
		wanted.message_id = call.message_id;
	}

	chosen = known ? choose_claim(&wanted) : NULL;
	if (chosen == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("transaction holds no claim to send under"),
				 errhint("Claim, or complete the attempt, in this transaction first. After a duplicate, call idem_unsent_ready().")));
	if (PG_ARGISNULL(ARG_CONSUMER))
		(void) idem_consumer_find(idem_consumer_name(chosen->key.consumer_id),
								  &consumer);
	return *chosen;
}

/* The value of an object's member, or NULL. */
static JsonbValue *
object_member(JsonbContainer * object, const char *name)
{
	return getKeyJsonValueFromContainer(object, name, (int) strlen(name), NULL);
}

static bool
is_object(const JsonbValue *value)
{
	return value->type == jbvBinary && JsonContainerIsObject(value->val.binary.data);
}

/* Whether the header with the properties is an object, and gives one a value. */
static bool
has_property(const JsonbValue *properties, const char *name)
{
	JsonbValue *value;

	if (properties == NULL || !is_object(properties))
		return false;
	value = object_member(properties->val.binary.data, name);
	return value != NULL && value->type != jbvNull;
}

/* As _idem_is_effect(). */
bool
idem_marks_effect(Jsonb *headers)
{
	JsonbValue *properties = JB_ROOT_IS_OBJECT(headers) ? object_member(&headers->root, "$idem_send") : NULL;
	JsonbValue *key;

	if (properties == NULL || !is_object(properties))
		return false;
	key = object_member(properties->val.binary.data, "idempotency_key");
	return key != NULL && key->type == jbvString;
}

/* Whether there is an ordering key, or a header that idem_enqueue() must refuse. */
static bool
properties_need_query(const JsonbValue *properties, bool has_claim)
{
	if (properties != NULL && !is_object(properties))
		return !has_claim;
	return has_property(properties, "ordering_key");
}

/* claim: its message id is 0 for idem_enqueue(). */
static Datum
store_message(const RememberedClaim *claim, const NullableDatum * args, const bytea *body,
			  const text *ordering_key)
{
	Datum		values[OUTBOX_COLUMNS] = {
		[OUTBOX_DESTINATION] = args[ARG_DESTINATION].value,
		[OUTBOX_HEADERS] = args[ARG_HEADERS].value,
		[OUTBOX_BODY] = PointerGetDatum(body)
	};
	bool		isnull[OUTBOX_COLUMNS] = {
		[OUTBOX_HEADERS] = args[ARG_HEADERS].isnull,
		[OUTBOX_BODY] = body == NULL
	};
	JsonbValue *properties = NULL;

	check_message(args, body);
	if (!isnull[OUTBOX_HEADERS])
		properties = object_member(&DatumGetJsonbP(values[OUTBOX_HEADERS])->root, "$idem_send");

	if (has_property(properties, "id_name"))
		idem_outbox_store_named(&claim->key, claim->kind == IDEM_KIND_POSITION, values, isnull);
	else if (ordering_key != NULL || properties_need_query(properties, claim->key.message_id != 0))
		idem_outbox_enqueue(&claim->key, ordering_key, values, isnull);
	else
		idem_outbox_insert(&claim->key, claim->kind == IDEM_KIND_POSITION, values, isnull);

	/* A commit lost after publishing would be repeated with other ids. */
	idem_commit_synchronously();

	return values[OUTBOX_ID];
}

static Datum
send_message(FunctionCallInfo fcinfo, const char *function, const bytea *body)
{
	RememberedClaim claim;

	idem_prevent_if_read_only(function);
	claim = claim_arg(fcinfo, function);
	return store_message(&claim, fcinfo->args, body, NULL);
}

static Datum
enqueue_message(FunctionCallInfo fcinfo, const char *function, const bytea *body)
{
	const IdemPatience endless = {.bounded = false};
	RememberedClaim no_claim = {0};
	IdemConsumer sender;
	IdemCall	call;
	Datum		id;

	idem_call_start(&call, function, fcinfo, -1, ARG_SENDER, true);

	/* Either idem_unregister() waits for this id, or we see its mark. */
	(void) GetTopTransactionId();
	AcceptInvalidationMessages();
	(void) idem_consumer_find_or_register(call.consumer_name, &endless, &sender);
	no_claim.key.consumer_id = sender.id;
	id = store_message(&no_claim, fcinfo->args + 1, body,
					   PG_ARGISNULL(ARG_ORDERING_KEY) ? NULL : PG_GETARG_TEXT_PP(ARG_ORDERING_KEY));
	idem_call_end(&call);
	return id;
}

/* A text argument in UTF-8, or NULL. */
static const bytea *
text_body(FunctionCallInfo fcinfo, int argno)
{
	char	   *given;

	if (PG_ARGISNULL(argno))
		return NULL;
	given = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	return cstring_to_text(pg_server_to_any(given, (int) strlen(given), PG_UTF8));
}

/*
 * idem_send(destination text, body bytea, headers jsonb, message_id,
 *			 consumer text) → uuid
 */
PG_FUNCTION_INFO_V1(idem_send);
Datum
idem_send(PG_FUNCTION_ARGS)
{
	return send_message(fcinfo, "idem_send()", PG_ARGISNULL(ARG_BODY) ? NULL : PG_GETARG_BYTEA_PP(ARG_BODY));
}

/*
 * idem_send_text(), with a body of type text → uuid
 */
PG_FUNCTION_INFO_V1(idem_send_text);
Datum
idem_send_text(PG_FUNCTION_ARGS)
{
	return send_message(fcinfo, "idem_send_text()", text_body(fcinfo, ARG_BODY));
}

/*
 * idem_enqueue(sender text, destination text, body bytea, headers jsonb,
 *				ordering_key text) → uuid
 */
PG_FUNCTION_INFO_V1(idem_enqueue);
Datum
idem_enqueue(PG_FUNCTION_ARGS)
{
	return enqueue_message(fcinfo, "idem_enqueue()", PG_ARGISNULL(1 + ARG_BODY) ? NULL : PG_GETARG_BYTEA_PP(1 + ARG_BODY));
}

/*
 * idem_enqueue_text(), with a body of type text → uuid
 */
PG_FUNCTION_INFO_V1(idem_enqueue_text);
Datum
idem_enqueue_text(PG_FUNCTION_ARGS)
{
	return enqueue_message(fcinfo, "idem_enqueue_text()", text_body(fcinfo, 1 + ARG_BODY));
}
