/*-------------------------------------------------------------------------
 *
 * dead.c
 *	  idem_dead(): give a message up that its handler never gets done.
 *
 * It gets a record as a processed one does: whoever is delivered it again has
 * to acknowledge it, or it would come for ever.  That it was not processed, a
 * person learns from idem_attention.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "store/outbox_table.h"
#include "watch/watch.h"

/* Why a message is dead-lettered.  Error: 22004 if null. */
text *
idem_reason_arg(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("reason must not be null"),
				 errhint("Pass what a person needs to know, such as the last error's message.")));
	return PG_GETARG_TEXT_PP(argno);
}

/* List a message in idem_attention instead of idem_failing. */
void
idem_dead_letter(const IdemClaim *claim, IdemClaimKind kind, text *reason,
				 Jsonb *payload)
{
	idem_quarantine_dead(&claim->call, &claim->key, kind, reason, payload);
	idem_outbox_discard(&claim->key);

	/* If this rolls back, its failures are counted anew. */
	idem_failing_claim_ended(idem_relation(IDEM_CONSUMER_TABLE),
							 claim->call.consumer_name,
							 claim->key.message_id, true);
}

/*
 * idem_dead(message_id, consumer text, reason text, payload jsonb) → bool
 *
 * False: the message has a record already, which stays as it is.
 *
 * Error: 22004 without a reason.
 */
PG_FUNCTION_INFO_V1(idem_dead);
Datum
idem_dead(PG_FUNCTION_ARGS)
{
	/* As an import: a record, but no claim whose work must follow. */
	IdemClaim	claim = {.imported = true};
	text	   *reason;
	bool		given_up;

	idem_call_start(&claim.call, "idem_dead()", fcinfo, 0, 1, true);
	reason = idem_reason_arg(fcinfo, 2);

	claim.key.message_id = claim.call.message_id;
	claim.received_at = GetCurrentTimestamp();
	given_up = idem_import_record(&claim) || idem_completed_here(&claim.key);
	if (given_up)
		idem_dead_letter(&claim, IDEM_KIND_MESSAGE, reason,
						 PG_ARGISNULL(3) ? NULL : PG_GETARG_JSONB_P(3));
	idem_call_end(&claim.call);

	PG_RETURN_BOOL(given_up);
}
