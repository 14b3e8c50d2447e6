/*-------------------------------------------------------------------------
 *
 * guard.c
 *	  What happens when a transaction ends: the checks before the commit, and
 *	  the reports to the counters after it.
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"
#include "core/base/settings.h"
#include "core/base/tally.h"
#include "core/optional.h"

#include "access/xact.h"
#include "replication/syncrep.h"
#include "utils/guc.h"

static bool commit_synchronously = false;

/* The subtransaction of the first batch or stream claim that still stands. */
static SubTransactionId batch_in = InvalidSubTransactionId;

/* Such a call may rightly claim nothing, so it counts as a claim itself. */
void
idem_note_batch(void)
{
	if (batch_in == InvalidSubTransactionId)
		batch_in = GetCurrentSubTransactionId();
}

/* Whether the transaction holds a claim, open or not.  An attempt is none. */
bool
idem_has_claimed(void)
{
	const RememberedClaim *claim = idem_previous_claim(NULL, 0);

	while (claim != NULL && claim->kind == IDEM_KIND_TWO_PHASE)
		claim = idem_previous_claim(claim, 0);
	return claim != NULL || batch_in != InvalidSubTransactionId;
}

/*
 * Make this transaction's commit synchronous, also on standbys, whatever the
 * session says.
 */
void
idem_commit_synchronously(void)
{
	commit_synchronously = true;
}

static void
subtransaction_ends(SubXactEvent event, SubTransactionId subid,
					SubTransactionId parent, void *arg)
{
	if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		idem_claims_abort_sub(subid);
		idem_cursors_abort_sub(subid);
		if (batch_in >= subid)
			batch_in = InvalidSubTransactionId;
	}
	if (event == SUBXACT_EVENT_ABORT_SUB || event == SUBXACT_EVENT_COMMIT_SUB)
		idem_tally_end_sub(event == SUBXACT_EVENT_COMMIT_SUB, subid, parent);
}

/*
 * Claims must have been completed, unless idem_inbox.require_finish is off.
 * That also refuses a claim in autocommit mode, whose work comes too late.
 *
 * Error: 2D000.
 */
static void
check_completed(void)
{
	const RememberedClaim *last;
	int			n = idem_require_finish ? idem_open_claims(&last) : 0;

	if (n == 0)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_TRANSACTION_TERMINATION),
			 errmsg_plural("transaction did not complete %lld claim",
						   "transaction did not complete %lld claims",
						   n, (long long) n),
			 errdetail("The setting idem_inbox.require_finish is on, and message \"%s\" was claimed for consumer \"%s\" without idem_complete() after it.",
					   idem_message_id_text(last->key.message_id),
					   idem_consumer_name(last->key.consumer_id)),
			 errhint("Send BEGIN before the claim, and call idem_complete() or idem_finish() as the last statement of the work; a handler that failed must roll back.")));
}

/* Make the commit synchronous, if it has to be. */
static void
set_synchronous_commit(void)
{
	/*
	 * ForceSyncCommit() would flush but not wait for standbys, which goes by
	 * the setting.  It is set as late as this, so that no SET LOCAL or
	 * function's SET clause comes after it.
	 */
	if (commit_synchronously &&
		synchronous_commit < SYNCHRONOUS_COMMIT_REMOTE_FLUSH)
		(void) set_config_option("synchronous_commit", "on",
								 PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
}

/* A reused number must start from zero, before others can count under it. */
static void
clear_new_consumers(void)
{
	int			n;
	const IdemTally *tallies = idem_tallies(&n);

	for (int i = 0; i < n; i++)
	{
		if (tallies[i].counts[IDEM_COUNT_REGISTERED] > 0)
			idem_stats_forget(tallies[i].consumers, tallies[i].consumer_id, NULL);
	}
}

/* Hand what was counted to the counters that all sessions share. */
static void
report_tallies(bool committed)
{
	int			n;
	const IdemTally *tallies = idem_tally_end(committed, &n);

	for (int i = 0; i < n; i++)
		idem_stats_add(tallies[i].consumers, tallies[i].consumer_id,
					   tallies[i].counts);
}

/* What other sessions see of the claims begins or ends here. */
static void
end_claims(bool committed)
{
	idem_claims_end(committed);
	report_tallies(committed);
	commit_synchronously = false;
	batch_in = InvalidSubTransactionId;
}

static void
transaction_ends(XactEvent event, void *arg)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
		case XACT_EVENT_PRE_PREPARE:
			check_completed();
			set_synchronous_commit();
			clear_new_consumers();
			break;

		case XACT_EVENT_COMMIT:
			/* How a prepared transaction ends, no session is told. */
		case XACT_EVENT_PREPARE:
			end_claims(true);
			break;

		case XACT_EVENT_ABORT:
			end_claims(false);
			break;

		default:
			break;
	}
}

void
idem_guard_init(void)
{
	RegisterXactCallback(transaction_ends, NULL);
	RegisterSubXactCallback(subtransaction_ends, NULL);
}
