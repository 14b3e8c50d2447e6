/*-------------------------------------------------------------------------
 *
 * dead.c
 *	  idem_dead(), idem_dead_attempt(): dead-letter a message.
 *
 * It gets a record as a processed one does: whoever is delivered it again has
 * to acknowledge it, or it would come for ever.  That it was not processed, a
 * person learns from idem_attention.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/attempt/attempt.h"

/*
 * For a caller that has stored nothing, and would acknowledge the message.
 *
 * Error: 55000 if the record is an unfinished attempt.
 */
void
idem_refuse_unfinished(const IdemClaim *claim, const IdemRecord *record)
{
	if (record->isnull[IDEM_COMPLETED_AT])
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("message \"%s\" of consumer \"%s\" has an unfinished attempt",
						idem_message_id_text(claim->key.message_id), claim->call.consumer_name),
				 errhint("Use idem_abandon() or idem_dead_attempt().")));
}

/* Whether the record's fingerprint leaves open that the payload is another message's. */
static bool
may_differ(Jsonb *payload, const IdemRecord *record)
{
	return payload != NULL && !record->isnull[IDEM_FINGERPRINT] &&
		idem_content_differs(DatumGetByteaPP(DirectFunctionCall1(idem_fingerprint_jsonb, JsonbPGetDatum(payload))),
							 record);
}

/* The caller will acknowledge the message, so do not drop its payload silently. */
static void
keep_with_mismatch(IdemClaim *claim, const IdemFailure *failure)
{
	IdemRecord	record;

	if (idem_quarantine_explain(&claim->key, idem_describe_failure(failure)) ||
		!idem_record_find(&claim->key, &record))
		return;
	idem_refuse_unfinished(claim, &record);

	/* A rollback removes the mismatch that the caller's claim has listed. */
	if (may_differ(failure->payload, &record))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot tell whether the payload is a copy of message \"%s\" of consumer \"%s\"",
						idem_message_id_text(claim->key.message_id), claim->call.consumer_name),
				 errdetail("The message's record has a fingerprint, and there is no open mismatch to keep the payload with."),
				 errhint("Pass the body and its fingerprint to idem_fail().")));
}

/* Whether this transaction completed the message, and did not just renew its record. */
static bool
is_own(const IdemKey *key)
{
	IdemRecord	record;

	return idem_completed_here(key) && idem_record_find(key, &record) &&
		DatumGetTimestampTz(record.values[IDEM_RECEIVED_AT]) <=
		DatumGetTimestampTz(record.values[IDEM_COMPLETED_AT]);
}

/*
 * idem_dead(message_id, consumer text, reason text, payload jsonb) → bool
 *
 * False: the message has a record already, which stays as it is.  If it also
 * has an open mismatch, the reason and payload are kept there.
 *
 * Errors: 22004 without a reason, 55000 for an unfinished attempt, or for a
 * payload that may differ from the record's content and cannot be kept.
 */
PG_FUNCTION_INFO_V1(idem_dead);
Datum
idem_dead(PG_FUNCTION_ARGS)
{
	/* As an import: a record, but no claim whose work must follow. */
	IdemClaim	claim = {.imported = true};
	IdemFailure failure = {.payload = idem_payload_arg(fcinfo, 3)};
	bool		given_up;

	idem_call_start(&claim.call, "idem_dead()", fcinfo, 0, 1, true);
	failure.reason = idem_reason_arg(fcinfo, 2);

	claim.key.message_id = claim.call.message_id;
	claim.received_at = GetCurrentTimestamp();
	given_up = idem_claim_message(&claim) == IDEM_CLAIMED || is_own(&claim.key);
	if (given_up)
		idem_dead_record(&claim, &failure, false);
	else
		keep_with_mismatch(&claim, &failure);
	idem_call_end(&claim.call);

	PG_RETURN_BOOL(given_up);
}

/*
 * idem_dead_attempt(message_id, consumer text, attempt int, reason text,
 *					 payload jsonb) → bool
 *
 * Ends a two-phase record whose side effect can never succeed.  False if it is
 * completed already.
 *
 * Errors: 22004 without a reason, P0002 without a record, 55000 if the record
 * is at another attempt.
 */
PG_FUNCTION_INFO_V1(idem_dead_attempt);
Datum
idem_dead_attempt(PG_FUNCTION_ARGS)
{
	IdemClaim	claim = {0};
	int32		attempt = PG_GETARG_INT32(2);
	IdemFailure failure = {
		.kind = IDEM_KIND_TWO_PHASE,
		.payload = idem_payload_arg(fcinfo, 4)
	};
	bool		given_up;

	idem_call_start(&claim.call, "idem_dead_attempt()", fcinfo, 0, 1, true);
	failure.reason = idem_reason_arg(fcinfo, 3);
	given_up = idem_call_complete(&claim.call, NULL, PG_ARGISNULL(2) ? NULL : &attempt);
	if (given_up && idem_consumer_find(claim.call.consumer_name, &claim.consumer))
	{
		claim.key.consumer_id = claim.consumer.id;
		claim.key.message_id = claim.call.message_id;
		idem_dead_record(&claim, &failure, false);
	}
	idem_call_end(&claim.call);

	PG_RETURN_BOOL(given_up);
}
