/*-------------------------------------------------------------------------
 *
 * send.c
 *	  idem_send(): stores an outgoing message under a claim.
 *
 *-------------------------------------------------------------------------
 */
#include "outbox/outbox.h"
#include "base/tally.h"

#include "access/detoast.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"

#define MAX_DESTINATION_BYTES 1024
#define MAX_BODY_BYTES (16 * 1024 * 1024)
#define MAX_HEADERS_BYTES (1024 * 1024)

enum
{
	ARG_DESTINATION,
	ARG_BODY,
	ARG_HEADERS,
	ARG_MESSAGE_ID,
	ARG_CONSUMER
};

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
		check_size("body", VARSIZE_ANY_EXHDR(body), MAX_BODY_BYTES, outgoing);
	if (headers == NULL)
		return;

	check_size("headers", VARSIZE(headers) - VARHDRSZ, MAX_HEADERS_BYTES, outgoing);
	if (!JB_ROOT_IS_OBJECT(headers))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("headers must be a JSON object"),
				 errhint("Pass NULL for no headers.")));
}

/* Errors: 22004, 22023, 54000. */
static void
check_message(FunctionCallInfo fcinfo, const bytea *body)
{
	Size		size;

	if (PG_ARGISNULL(ARG_DESTINATION) || (body == NULL && !idem_has_letters()))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("%s must not be null", PG_ARGISNULL(ARG_DESTINATION) ? "destination" : "body")));
	size = toast_raw_datum_size(PG_GETARG_DATUM(ARG_DESTINATION)) - VARHDRSZ;
	if (size == 0 || size > MAX_DESTINATION_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("destination must have 1 to %d bytes", MAX_DESTINATION_BYTES),
				 errdetail("It has %zu bytes.", size),
				 errhint("Name the queue, topic or address to publish to.")));
	idem_check_content(body, PG_ARGISNULL(ARG_HEADERS) ? NULL : PG_GETARG_JSONB_P(ARG_HEADERS), true);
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

static Datum
send_message(FunctionCallInfo fcinfo, const char *function, const bytea *body)
{
	Datum		values[OUTBOX_COLUMNS] = {
		[OUTBOX_DESTINATION] = PG_GETARG_DATUM(ARG_DESTINATION),
		[OUTBOX_HEADERS] = PG_GETARG_DATUM(ARG_HEADERS),
		[OUTBOX_BODY] = PointerGetDatum(body)
	};
	bool		isnull[OUTBOX_COLUMNS] = {
		[OUTBOX_HEADERS] = PG_ARGISNULL(ARG_HEADERS),
		[OUTBOX_BODY] = body == NULL
	};
	RememberedClaim claim;

	idem_prevent_if_read_only(function);
	claim = claim_arg(fcinfo, function);
	check_message(fcinfo, body);
	idem_outbox_insert(&claim.key, claim.kind == IDEM_KIND_POSITION, values, isnull);

	/* A commit lost after publishing would be repeated with other ids. */
	idem_commit_synchronously();

	return values[OUTBOX_ID];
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
	const bytea *body = NULL;

	if (!PG_ARGISNULL(ARG_BODY))
	{
		char	   *given = text_to_cstring(PG_GETARG_TEXT_PP(ARG_BODY));

		body = cstring_to_text(pg_server_to_any(given, (int) strlen(given), PG_UTF8));
	}
	return send_message(fcinfo, "idem_send_text()", body);
}
