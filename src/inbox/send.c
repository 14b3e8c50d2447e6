/*-------------------------------------------------------------------------
 *
 * send.c
 *	  idem_send(): stores an outgoing message under a claim.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "base/tally.h"
#include "table/outbox_table.h"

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

/* The search for the claim that the arguments name. */
typedef struct ClaimChoice
{
	IdemKey		wanted;			/* IDEM_NO_CONSUMER and 0 match any */
	IdemKey		chosen;			/* message_id is 0 until one is found */
} ClaimChoice;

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

static bool
matches(const IdemKey *pattern, const IdemKey *key)
{
	return (pattern->consumer_id == IDEM_NO_CONSUMER ||
			pattern->consumer_id == key->consumer_id) &&
		(pattern->message_id == 0 ||
		 idem_message_id_compare(pattern->message_id, key->message_id) == 0);
}

static void
report_several_claims(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_CARDINALITY_VIOLATION),
			 errmsg("transaction holds several claims to send under"),
			 errhint("Choose one by passing message_id and consumer.")));
}

/* Take a claim into account; true if there is no need to look further. */
static bool
consider(ClaimChoice *choice, const IdemKey *key, bool is_position)
{
	bool		found = choice->chosen.message_id != 0;

	/* A record may have been forgotten since, and even claimed again. */
	if (!matches(&choice->wanted, key) ||
		(found && matches(&choice->chosen, key)) ||
		!(is_position || idem_completed_here(key)))
		return false;
	if (found)
		report_several_claims();
	choice->chosen = *key;
	return choice->wanted.consumer_id != IDEM_NO_CONSUMER &&
		choice->wanted.message_id != 0;
}

/* Find the one claim that is wanted.  Error: 21000 if there are more. */
static bool
choose_claim(ClaimChoice *choice)
{
	const IdemKey *wanted = &choice->wanted;
	List	   *attempts = idem_completed_attempts();
	int			n;
	const RememberedClaim *claims = idem_remembered_claims(&n);

	for (int i = list_length(attempts) - 1; i >= 0; i--)
	{
		if (consider(choice, list_nth(attempts, i), false))
			return true;
	}
	for (int i = n - 1; i >= 0; i--)
	{
		if (claims[i].kind != IDEM_KIND_TWO_PHASE &&
			!idem_claim_is_released(&claims[i]) &&
			consider(choice, &claims[i].key, claims[i].kind == IDEM_KIND_POSITION))
			return true;
	}

	/* Beyond what is remembered, only the record or the stream can tell. */
	if (idem_claims_overflowed(NULL) ||
		list_length(attempts) == IDEM_MAX_COMPLETED_ATTEMPTS)
	{
		if (wanted->consumer_id == IDEM_NO_CONSUMER || wanted->message_id == 0)
			report_several_claims();
		return consider(choice, wanted, idem_position_claimed_here(wanted));
	}
	return choice->chosen.message_id != 0;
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
	ClaimChoice choice = {.wanted.consumer_id = IDEM_NO_CONSUMER};
	IdemConsumer consumer;
	IdemCall	call;
	bool		known = true;

	if (!PG_ARGISNULL(ARG_CONSUMER))
	{
		idem_call_start(&call, "idem_send()", fcinfo, -1, ARG_CONSUMER, true);
		known = idem_consumer_find(call.consumer_name, &consumer);
		if (known)
			choice.wanted.consumer_id = consumer.id;
		idem_call_end(&call);
	}
	if (!PG_ARGISNULL(ARG_MESSAGE_ID))
	{
		idem_call_take_message(&call, PG_GETARG_DATUM(ARG_MESSAGE_ID),
							   idem_id_type(get_fn_expr_argtype(fcinfo->flinfo,
																ARG_MESSAGE_ID)));
		choice.wanted.message_id = call.message_id;
	}

	if (!known || !choose_claim(&choice))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("transaction holds no claim to send under"),
				 errhint("Claim, or complete the attempt, in this transaction first. After a duplicate, call idem_unsent().")));
	if (PG_ARGISNULL(ARG_CONSUMER))
		(void) idem_consumer_find(idem_consumer_name(choice.chosen.consumer_id),
								  &consumer);
	return choice.chosen;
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
