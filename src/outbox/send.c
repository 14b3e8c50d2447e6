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

/* Errors: 22004 if null, 54000 above the limit. */
static Size
check_size(FunctionCallInfo fcinfo, int argno, const char *name, int limit)
{
	Size		size;

	if (PG_ARGISNULL(argno))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("%s must not be null", name)));
	size = toast_raw_datum_size(PG_GETARG_DATUM(argno)) - VARHDRSZ;
	if (limit > 0 && size > (Size) limit)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("outgoing message is too large"),
				 errdetail("The %s argument has %zu bytes, %d are allowed.",
						   name, size, limit),
				 errhint("Store the content elsewhere and send a reference to it.")));
	return size;
}

/* Errors: 22004, 22023, 54000. */
static void
check_message(FunctionCallInfo fcinfo)
{
	Size		size = check_size(fcinfo, ARG_DESTINATION, "destination", 0);

	if (size == 0 || size > MAX_DESTINATION_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("destination must have 1 to %d bytes", MAX_DESTINATION_BYTES),
				 errdetail("It has %zu bytes.", size),
				 errhint("Name the queue, topic or address to publish to.")));
	(void) check_size(fcinfo, ARG_BODY, "body", MAX_BODY_BYTES);
	if (PG_ARGISNULL(ARG_HEADERS))
		return;

	(void) check_size(fcinfo, ARG_HEADERS, "headers", MAX_HEADERS_BYTES);
	if (!JB_ROOT_IS_OBJECT(PG_GETARG_JSONB_P(ARG_HEADERS)))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("headers must be a JSON object"),
				 errhint("Pass NULL for no headers.")));
}

/*
 * Find the one claim that is wanted; IDEM_NO_CONSUMER and a message id of 0
 * match any.  Returns NULL if there is none.
 *
 * Error: 21000 if there are more.
 */
static const IdemKey *
choose_claim(const IdemKey *wanted)
{
	bool		any_consumer = wanted->consumer_id == IDEM_NO_CONSUMER;
	const RememberedClaim *claim = NULL;
	const IdemKey *chosen = NULL;

	while ((claim = idem_previous_claim(claim, wanted->message_id)) != NULL)
	{
		const IdemKey *key = &claim->key;

		if (claim->kind == IDEM_KIND_TWO_PHASE || claim->state == IDEM_CLAIM_RELEASED ||
			!(any_consumer || key->consumer_id == wanted->consumer_id))
			continue;

		/* A record may have been forgotten since, and even claimed again. */
		if ((chosen != NULL && chosen->consumer_id == key->consumer_id &&
			 idem_message_id_compare(chosen->message_id, key->message_id) == 0) ||
			!(claim->kind == IDEM_KIND_POSITION || idem_completed_here(key)))
			continue;
		if (chosen != NULL)
			ereport(ERROR,
					(errcode(ERRCODE_CARDINALITY_VIOLATION),
					 errmsg("transaction holds several claims to send under"),
					 errhint("Choose one by passing message_id and consumer.")));
		chosen = key;
		if (!any_consumer && wanted->message_id != 0)
			break;
	}
	return chosen;
}

/*
 * The key of the claim to send under.
 *
 * Errors: 55000 without a claim, 21000 with several, 42501 for another role's,
 * which a SECURITY DEFINER function may have made.
 */
static IdemKey
claim_arg(FunctionCallInfo fcinfo)
{
	IdemKey		wanted = {.consumer_id = IDEM_NO_CONSUMER};
	const IdemKey *chosen;
	IdemConsumer consumer;
	IdemCall	call;
	bool		known = true;

	if (!PG_ARGISNULL(ARG_CONSUMER))
	{
		idem_call_start(&call, "idem_send()", fcinfo, -1, ARG_CONSUMER, true);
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
				 errhint("Claim, or complete the attempt, in this transaction first. After a duplicate, call idem_unsent().")));
	if (PG_ARGISNULL(ARG_CONSUMER))
		(void) idem_consumer_find(idem_consumer_name(chosen->consumer_id),
								  &consumer);
	return *chosen;
}

/*
 * idem_send(destination text, body bytea, headers jsonb, message_id,
 *			 consumer text) → uuid
 */
PG_FUNCTION_INFO_V1(idem_send);
Datum
idem_send(PG_FUNCTION_ARGS)
{
	Datum		values[OUTBOX_COLUMNS] = {
		[OUTBOX_DESTINATION] = PG_GETARG_DATUM(ARG_DESTINATION),
		[OUTBOX_HEADERS] = PG_GETARG_DATUM(ARG_HEADERS),
		[OUTBOX_BODY] = PG_GETARG_DATUM(ARG_BODY)
	};
	bool		isnull[OUTBOX_COLUMNS] = {
		[OUTBOX_HEADERS] = PG_ARGISNULL(ARG_HEADERS)
	};
	IdemKey		key;

	idem_prevent_if_read_only("idem_send()");
	key = claim_arg(fcinfo);
	check_message(fcinfo);
	idem_outbox_insert(&key, values, isnull);

	/* A commit lost after publishing would be repeated with other ids. */
	idem_commit_synchronously();

	PG_RETURN_DATUM(values[OUTBOX_ID]);
}
