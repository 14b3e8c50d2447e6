/*-------------------------------------------------------------------------
 *
 * receive.c
 *	  idem_receive(): stores a message for the retry loop.
 *
 * The message becomes a letter that has not failed.  Its record is marked and
 * admits a copy, so whichever claim commits first processes it.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/tally.h"
#include "optional/letter/letter.h"
#include "optional/table/shared.h"

enum
{
	ARG_MESSAGE_ID,
	ARG_CONSUMER,
	ARG_BODY,
	ARG_HEADERS,
	ARG_FINGERPRINT,
	ARG_AFTER
};

/*
 * Store the letter of a record that the claim has just made; false if that
 * takes more than an insert.  Error: 55000 after an attempt.
 */
static bool
store_new(const IdemClaim *claim, const IdemFailure *message, const Interval *after)
{
	if (claim->attempt != 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("message \"%s\" of consumer \"%s\" has had a two-phase attempt",
						idem_message_id_text(claim->key.message_id), claim->call.consumer_name),
				 errdetail("A retry could repeat its side effect."),
				 errhint("Use idem_begin().")));

	return idem_shared_bool("_idem_receive_new",
							IDEM_ARGS(IDEM_KEY_ARGS(&claim->key),
									  IDEM_DATUM_ARG(JSONBOID, idem_describe_caller(), false),
									  IDEM_CONTENT_ARGS(message),
									  IDEM_POINTER_ARG(INTERVALOID, after)));
}

static void
report_other_content(const IdemClaim *claim)
{
	idem_tally_add(claim->key.consumer_id, IDEM_COUNT_MISMATCH, 1);
	idem_report_mismatch(&claim->call);
}

/* Store the letter of a marked record; false if the record may have changed. */
static bool
store_received(const IdemClaim *claim, const IdemFailure *message, const Interval *after,
			   const IdemRecord *record)
{
	Datum		caller = idem_describe_failure(message);
	Datum		result;

	result = idem_shared_value("_idem_receive",
							   IDEM_ARGS(IDEM_KEY_ARGS(&claim->key),
										 IDEM_DATUM_ARG(JSONBOID, caller, false),
										 IDEM_CONTENT_ARGS(message),
										 IDEM_POINTER_ARG(INTERVALOID, after),
										 IDEM_BOOL_ARG(IDEM_IS_ABANDONED(record))));
	if (result != 0 && strcmp(TextDatumGetCString(result), "mismatch") == 0)
		report_other_content(claim);
	return result != 0;
}

/* False if the message has been processed. */
static bool
receive_message(IdemClaim *claim, const IdemFailure *message, const Interval *after)
{
	for (;;)
	{
		IdemRecord	record;

		if (idem_claim_message(claim) == IDEM_CLAIMED && store_new(claim, message, after))
			return true;
		(void) idem_shared_value("_idem_adopt_letter", IDEM_ARGS(IDEM_KEY_ARGS(&claim->key)));
		if (!idem_find_any_record(&claim->key, &record))
			continue;

		if (IDEM_IS_DEAD_LETTER(&record))
		{
			if (store_received(claim, message, after, &record))
				return true;
		}
		else if (!IDEM_IS_ABANDONED(&record))
		{
			if (idem_keep_other_content(claim, message, &record))
				report_other_content(claim);
			else
				idem_tally_add(claim->key.consumer_id, IDEM_COUNT_DUPLICATE, 1);
			return false;
		}
	}
}

/*
 * idem_receive(message_id, consumer text, body bytea, headers jsonb,
 *				fingerprint bytea, after interval) → bool
 *
 * Errors: 22004 without a body; 54000 for too large a message; 55000 if it has
 * had a two-phase attempt.
 */
PG_FUNCTION_INFO_V1(idem_receive);
Datum
idem_receive(PG_FUNCTION_ARGS)
{
	IdemClaim	claim = {.imported = true,.receiving = true,.received_at = GetCurrentTimestamp()};
	IdemFailure message = {.reason = cstring_to_text("mismatch")};
	const Interval *after = PG_ARGISNULL(ARG_AFTER) ? NULL : PG_GETARG_INTERVAL_P(ARG_AFTER);
	bool		stored;

	idem_call_start(&claim.call, "idem_receive()", fcinfo, ARG_MESSAGE_ID, ARG_CONSUMER, true);
	claim.key = idem_call_key(&claim.call);
	idem_content_args(fcinfo, ARG_BODY, &message);
	if (after != NULL && idem_interval_microseconds(after) < 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("after must not be negative"),
				 errhint("Omit it to make the message due now.")));
	if (message.body == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("body must not be null"),
				 errhint("Pass an empty body for a message without one.")));

	stored = receive_message(&claim, &message, after);
	idem_call_end(&claim.call);

	PG_RETURN_BOOL(stored);
}
