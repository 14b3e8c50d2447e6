/*-------------------------------------------------------------------------
 *
 * xact_attempts.c
 *	  The two-phase attempts that the current transaction has completed.
 *
 * Rolling back to a savepoint does not shorten the list; the record tells
 * whether a completion still stands.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"

#include "access/xact.h"
#include "utils/datum.h"
#include "utils/memutils.h"

static List *attempts = NIL;
static FullTransactionId completed_by;

/* The IdemKeys of the first IDEM_MAX_COMPLETED_ATTEMPTS, oldest first. */
List *
idem_completed_attempts(void)
{
	return FullTransactionIdEquals(completed_by, GetTopFullTransactionIdIfAny())
		? attempts : NIL;
}

void
idem_remember_completed_attempt(int32 consumer_id, Datum message_id)
{
	MemoryContext context;
	IdemKey    *key;

	if (list_length(idem_completed_attempts()) == IDEM_MAX_COMPLETED_ATTEMPTS)
		return;

	context = MemoryContextSwitchTo(TopTransactionContext);
	key = palloc(sizeof(IdemKey));
	key->consumer_id = consumer_id;
	key->message_id = datumCopy(message_id, false, -1);
	attempts = lappend(idem_completed_attempts(), key);
	completed_by = GetTopFullTransactionId();
	MemoryContextSwitchTo(context);
}
