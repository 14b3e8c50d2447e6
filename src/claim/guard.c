/*-------------------------------------------------------------------------
 *
 * guard.c
 *	  What happens when a transaction ends: the checks before the commit, and
 *	  the reports to the counters after it.
 *
 *-------------------------------------------------------------------------
 */
#include "claim/claim.h"
#include "base/settings.h"
#include "base/tally.h"
#include "watch/watch.h"

#include "access/xact.h"
#include "replication/syncrep.h"
#include "utils/guc.h"
#include "utils/pgstat_internal.h"

static bool commit_synchronously = false;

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
	}
	if (event == SUBXACT_EVENT_ABORT_SUB || event == SUBXACT_EVENT_COMMIT_SUB)
		idem_tally_end_sub(event == SUBXACT_EVENT_COMMIT_SUB, subid, parent);
}

/*
 * Whether this transaction has written to anything but the extension's own
 * tables, catalogs included.  That is what PostgreSQL counts for its
 * statistics; a foreign table's writes it does not count.
 */
static bool
wrote_elsewhere(void)
{
	const IdemCatalog *catalog = idem_catalog();
	PgStat_TableXactStatus *written;

	/* Without the statistics nobody knows. */
	if (!pgstat_track_counts)
		return true;

	for (written = pgstat_get_xact_stack_level(1)->first; written != NULL;
		 written = written->next)
	{
		bool		is_own = false;

		for (int i = 0; i < IDEM_RELATIONS; i++)
			is_own |= idem_pgstat_relid(written->parent) == catalog->relations[i];
		if (!is_own &&
			(written->truncdropped || written->tuples_inserted > 0 ||
			 written->tuples_updated > 0 || written->tuples_deleted > 0))
			return true;
	}
	return false;
}

/*
 * A claim that is committed by itself, in autocommit, is almost certainly a
 * mistake: the work that follows is outside its transaction.
 *
 * Warning or error: 25P01.
 */
static void
check_lone_claim(void)
{
	const RememberedClaim *first;
	const RememberedClaim *last;

	if (idem_lone_claim == 0 || IsTransactionBlock() ||
		idem_open_claims(&first, &last) == 0 || wrote_elsewhere())
		return;

	ereport(idem_lone_claim,
			(errcode(ERRCODE_NO_ACTIVE_SQL_TRANSACTION),
			 errmsg("message \"%s\" was claimed for consumer \"%s\" in a transaction that did nothing else",
					idem_message_id_text(first->key.message_id),
					idem_consumer_name(first->key.consumer_id)),
			 errdetail("The claim is committed by itself; work that fails from now on will not be done again."),
			 errhint("Turn the driver's autocommit off, or send BEGIN, the claim, the work and COMMIT; for a side effect outside the database use idem_begin(). See the setting idem_inbox.lone_claim.")));
}

/*
 * With idem_inbox.require_finish, claims must have been declared finished.
 *
 * Error: 2D000.
 */
static void
check_completed(void)
{
	const RememberedClaim *first;
	const RememberedClaim *last;
	int			n;
	const char *verb = idem_require_finish ? "finish" : "complete";

	if (!(idem_require_finish || idem_require_complete))
		return;
	n = idem_open_claims(&first, &last);
	if (n == 0)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_TRANSACTION_TERMINATION),
			 errmsg_plural("transaction did not complete %lld claim",
						   "transaction did not complete %lld claims",
						   n, (long long) n),
			 errdetail("The setting idem_inbox.require_%s is on, and message \"%s\" was claimed for consumer \"%s\" without idem_complete() after it.",
					   verb, idem_message_id_text(last->key.message_id),
					   idem_consumer_name(last->key.consumer_id)),
			 errhint("Call idem_complete() or idem_finish() as the last statement of the work; a handler that failed must roll back.")));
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
}

static void
transaction_ends(XactEvent event, void *arg)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			/* What comes of it in autocommit, idem_finish() would not mend. */
			check_lone_claim();
			check_completed();
			set_synchronous_commit();
			clear_new_consumers();
			break;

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
