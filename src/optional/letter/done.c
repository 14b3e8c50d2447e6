/*-------------------------------------------------------------------------
 *
 * done.c
 *	  idem_done(), and the check that no delivery commits without it.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"

#include "access/xact.h"
#include "utils/memutils.h"

/* A claim that idem_deliver() has made in this transaction. */
typedef struct ClaimedDelivery
{
	int			claim;			/* for idem_nth_claim() */
	SubTransactionId claimed_in;
	SubTransactionId done_in;	/* invalid until idem_done() */
} ClaimedDelivery;

/* Oldest first, in TopTransactionContext.  Only the last can be unfinished. */
static List *deliveries = NIL;

static ClaimedDelivery *
unfinished_delivery(void)
{
	ClaimedDelivery *last = deliveries == NIL ? NULL : llast(deliveries);

	return last != NULL && last->done_in == InvalidSubTransactionId ? last : NULL;
}

/* Raise an error if a delivery is unfinished. */
void
idem_refuse_unfinished_delivery(bool at_commit, const char *action, const char *hint)
{
	const ClaimedDelivery *delivery = unfinished_delivery();
	const RememberedClaim *claim;

	if (delivery == NULL)
		return;
	claim = idem_nth_claim(delivery->claim);
	ereport(ERROR,
			(errcode(at_commit ? ERRCODE_INVALID_TRANSACTION_TERMINATION
					 : ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot %s while a delivery is unfinished", action),
			 errdetail("Message \"%s\" was claimed for consumer \"%s\" without idem_done() after it.",
					   idem_message_id_text(claim->key.message_id), claim->consumer),
			 errhint("%s", hint)));
}

static void
check_deliveries(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
		idem_refuse_unfinished_delivery(true, "commit",
										"Send BEGIN before idem_deliver(), and idem_done() after the handler. Roll back if the handler fails.");
	else
		deliveries = NIL;
}

/* Higher ids belong to the subtransaction's children. */
static void
undo_deliveries(SubXactEvent event, SubTransactionId subid, SubTransactionId parent, void *arg)
{
	while (event == SUBXACT_EVENT_ABORT_SUB && deliveries != NIL)
	{
		ClaimedDelivery *last = llast(deliveries);

		if (last->claimed_in < subid)
		{
			if (last->done_in >= subid)
				last->done_in = InvalidSubTransactionId;
			break;
		}
		deliveries = list_delete_last(deliveries);
		pfree(last);
	}
}

/* Keep the latest claim from committing without idem_done(). */
void
idem_remember_delivery(void)
{
	static bool has_callbacks = false;
	MemoryContext context = MemoryContextSwitchTo(TopTransactionContext);
	ClaimedDelivery *delivery = palloc(sizeof(ClaimedDelivery));

	/* Sessions that only call idem_claim() do not pay for these. */
	if (!has_callbacks)
	{
		RegisterXactCallback(check_deliveries, NULL);
		RegisterSubXactCallback(undo_deliveries, NULL);
		has_callbacks = true;
	}
	delivery->claim = (int) (idem_previous_claim(NULL, 0) - idem_nth_claim(0));
	delivery->claimed_in = GetCurrentSubTransactionId();
	delivery->done_in = InvalidSubTransactionId;
	deliveries = lappend(deliveries, delivery);
	MemoryContextSwitchTo(context);
}

/*
 * idem_done() → bool
 *
 * Finishes the delivery, and completes all claims as idem_complete() does.
 *
 * Error: 25000 without an unfinished delivery, or if its claim was released.
 */
PG_FUNCTION_INFO_V1(idem_done);
Datum
idem_done(PG_FUNCTION_ARGS)
{
	ClaimedDelivery *delivery = unfinished_delivery();

	if (delivery == NULL || idem_nth_claim(delivery->claim)->state == IDEM_CLAIM_RELEASED)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_TRANSACTION_STATE),
				 errmsg("this transaction holds no unfinished delivery"),
				 errhint("Call idem_done() once, and only if idem_deliver() returned claimed. The handler must not end the transaction.")));
	delivery->done_in = GetCurrentSubTransactionId();
	(void) idem_complete_all();

	PG_RETURN_BOOL(true);
}
