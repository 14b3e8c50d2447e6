/*-------------------------------------------------------------------------
 *
 * release.c
 *	  idem_release(): withdraws a claim, with what it has sent and the closing of its letter.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "core/base/tally.h"
#include "optional/outbox/outbox.h"

static void
release_claim(IdemHeldClaim *claim, const char *consumer)
{
	int32		consumer_id = claim->key.consumer_id;

	idem_claim_set_state(claim->remembered, IDEM_CLAIM_RELEASED);

	/* Counted now, so that the caller can consult idem_failures(). */
	if (!claim->remembered->failure_counted)
		idem_failing_claim_ended(idem_relation(IDEM_CONSUMER_TABLE), consumer,
								 claim->key.message_id, false);
	claim->remembered->failure_counted = true;

	idem_tally_add(consumer_id, IDEM_COUNT_CLAIMED, -1);
	idem_tally_add(consumer_id, IDEM_COUNT_ROLLED_BACK, 1);
	idem_outbox_discard(&claim->key);
	if (!(idem_letter_reopen(&claim->key) ? idem_mark_record(&claim->record, true)
		  : idem_forget_record(&claim->record)))
		elog(ERROR, "could not remove a record that this transaction inserted");
}

/*
 * idem_release(message_id, consumer text) → bool
 *
 * Withdraws a one-transaction claim of this transaction, so that the message
 * can be claimed again.  Returns false if there is no such claim.
 *
 * Error: P0002 if the transaction then has an open claim, which may be the one
 * that was meant, and would be completed without its work.
 */
PG_FUNCTION_INFO_V1(idem_release);
Datum
idem_release(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemHeldClaim claim = {0};
	const RememberedClaim *open;
	bool		held;

	idem_call_start(&call, "idem_release()", fcinfo, 0, 1, true);
	held = idem_find_held_claim(&call, &claim, true);
	if (held)
		release_claim(&claim, call.consumer_name);
	else
	{
		bool		is_harmful = idem_open_claims(&open) > 0;

		ereport(is_harmful ? ERROR : WARNING,
				(errcode(is_harmful ? ERRCODE_NO_DATA_FOUND : ERRCODE_WARNING),
				 errmsg("message \"%s\" is not claimed for consumer \"%s\" in this transaction",
						idem_message_id_text(call.message_id), call.consumer_name),
				 errdetail("Nothing was released."),
				 errhint("Pass the id exactly as it was claimed; some drivers send binary values in an array as hexadecimal text.")));
	}
	idem_call_end(&call);

	PG_RETURN_BOOL(held);
}
