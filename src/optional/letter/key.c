/*-------------------------------------------------------------------------
 *
 * key.c
 *	  idem_claim_in_order(), idem_set_key(): order per key.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/table/shared.h"

enum
{
	ARG_MESSAGE_ID,
	ARG_CONSUMER,
	ARG_KEY,
	ARG_FINGERPRINT,
	ARG_MAX_WAIT
};

/* Errors: 22004 if null, 22023 if empty or too long. */
static text *
order_key_arg(FunctionCallInfo fcinfo)
{
	text	   *key;
	Size		length;

	if (PG_ARGISNULL(ARG_KEY))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("key must not be null"),
				 errhint("A message without a key needs only idem_claim().")));

	key = PG_GETARG_TEXT_PP(ARG_KEY);
	length = VARSIZE_ANY_EXHDR(key);
	if (length == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("key must not be empty"),
				 errhint("A message without a key needs only idem_claim().")));
	if (length > IDEM_MAX_ID_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("key is too long"),
				 errdetail("It has %zu bytes, %d are allowed.", length, IDEM_MAX_ID_BYTES),
				 errhint("Pass a digest instead, in every call; see idem_short_id().")));
	return key;
}

/*
 * idem_claim_in_order(message_id, consumer text, key text, fingerprint bytea,
 *					   max_wait interval) → idem_outcome
 */
PG_FUNCTION_INFO_V1(idem_claim_in_order);
Datum
idem_claim_in_order(PG_FUNCTION_ARGS)
{
	IdemClaim	claim = {0};
	IdemOutcome outcome;

	idem_watch_cursor(fcinfo);
	idem_call_start(&claim.call, "idem_claim_in_order()", fcinfo, ARG_MESSAGE_ID, ARG_CONSUMER, true);
	claim.key.message_id = claim.call.message_id;
	claim.order_key = order_key_arg(fcinfo);
	claim.fingerprint = idem_fingerprint_arg(fcinfo, ARG_FINGERPRINT);
	idem_patience_arg(fcinfo, ARG_MAX_WAIT, &claim.patience);
	outcome = idem_claim_message(&claim);
	idem_call_end(&claim.call);

	return idem_outcome_datum(outcome);
}

/*
 * idem_set_key(message_id, consumer text, key text) → bool
 *
 * False if the message has no open letter.
 */
PG_FUNCTION_INFO_V1(idem_set_key);
Datum
idem_set_key(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemKey		letter;
	text	   *order_key;
	bool		is_open;

	idem_call_start(&call, "idem_set_key()", fcinfo, ARG_MESSAGE_ID, ARG_CONSUMER, true);
	letter = idem_call_key(&call);
	order_key = order_key_arg(fcinfo);
	is_open = idem_shared_bool("_idem_set_key",
							   IDEM_ARGS(IDEM_KEY_ARGS(&letter), IDEM_POINTER_ARG(TEXTOID, order_key)));
	idem_call_end(&call);

	PG_RETURN_BOOL(is_open);
}
