/*-------------------------------------------------------------------------
 *
 * worker.c
 *	  The worker: takes the steps that are due in one database, and logs what
 *	  needs attention there.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"
#include "core/base/settings.h"
#include "core/maintenance/maintenance.h"
#include "core/table/owner.h"
#include "core/worker/last_error.h"
#include "core/optional.h"

#include <limits.h>

#include "access/xact.h"
#include "catalog/pg_extension.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"

/*
 * A worker leaves its database after this time, so that it never blocks DROP
 * DATABASE.  With more to do, the launcher starts the next one at once.
 */
#define WORKER_TIME_MS 1000

/*
 * A step that takes longer than ten naptimes, but not less than this, is
 * cancelled: a trigger or an index of somebody's may hang, and would keep its
 * locks and the worker slot.
 */
#define STEP_TIME_MS 10000

#define STEP_ACTIVITY "taking a maintenance step"

static IdemVisit *visit;		/* NULL in the registrar */

/* What the latest transaction has found. */
static bool has_inbox = false;
static bool is_read_only = false;
static IdemStepResult step_result = IDEM_STEP_NOTHING;

/* Whether a step of this visit has committed without being blocked. */
static bool has_got_through = false;

/*
 * Lock the extension against being dropped; false if there is none to work on.
 * Whoever is about to drop it already is not waited for.
 */
static bool
lock_extension(void)
{
	Oid			extension = get_extension_oid("idem_inbox", true);
	LOCKTAG		tag;

	/* A database can decline maintenance. */
	has_inbox = OidIsValid(extension) && (visit == NULL || idem_autostart);

	/*
	 * Taking that back writes no row there, so the launcher would take it for
	 * idle.
	 */
	if (OidIsValid(extension) && !has_inbox)
		visit->due_in = 0;

	/* A database that is read-only by default shall stay as it is. */
	is_read_only = XactReadOnly;
	if (!has_inbox || is_read_only)
		return false;

	/* ConditionalLockDatabaseObject() exists only from 15.7 and 16.3 on. */
	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, ExtensionRelationId, extension, 0);
	if (LockAcquire(&tag, AccessShareLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
		ereport(ERROR,
				(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
				 errmsg("extension \"idem_inbox\" is being dropped")));
	AcceptInvalidationMessages();
	return get_extension_oid("idem_inbox", true) == extension;
}

static void
show_phase(const char *phase)
{
	pgstat_report_activity(STATE_RUNNING, psprintf(STEP_ACTIVITY ": %s", phase));
}

/* Take one maintenance step; false if there is none to take now. */
static bool
take_step(void)
{
	IdemStepReport report = idem_maintain_step(show_phase);

	visit->due_in = report.due_in;
	step_result = report.result;

	/* A blocked step cannot tell whether a pause has ended. */
	if (report.result != IDEM_STEP_BLOCKED)
		idem_report_paused(&visit->stall, report.paused);

	ereport(DEBUG1,
			(errmsg_internal("idem_inbox worker in database \"%s\": %s",
							 NameStr(visit->stall.database), idem_step_result_name(report.result))));
	return IDEM_STEP_WORKED(report.result);
}

static bool
log_attention(void)
{
	/* It marks the records that it logs, and a subscriber must not. */
	if (!visit->stall.paused && idem_log_attention())
		visit->due_in = 0;
	return false;
}

/*
 * Do a part of the work, in a transaction of its own, if the extension is
 * there; returns what it returns.
 */
bool
idem_worker_perform(const char *activity, int timeout_ms, bool (*part) (void))
{
	bool		more = false;

	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(STATE_RUNNING, activity);
	enable_timeout_after(STATEMENT_TIMEOUT, timeout_ms);
	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());

	if (lock_extension())
	{
		IdemCaller	caller;

		idem_become_owner(&caller, idem_catalog()->owner, SECURITY_RESTRICTED_OPERATION);
		more = part();
		idem_leave_owner(&caller, false);
	}

	PopActiveSnapshot();
	CommitTransactionCommand();
	disable_timeout(STATEMENT_TIMEOUT, false);
	pgstat_report_stat(true);
	pgstat_report_activity(STATE_IDLE, NULL);

	return more;
}

/* Perform a part of the maintenance. */
static bool
perform(const char *activity, bool (*part) (void))
{
	return idem_worker_perform(activity,
							   (int) Min(INT_MAX,
										 Max(STEP_TIME_MS,
											 idem_naptime * INT64CONST(10000))),
							   part);
}

/* Settings of the server, the database or the role that do not suit here. */
static void
pin_settings(void)
{
	SetConfigOption("search_path", "pg_catalog, pg_temp",
					PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_isolation", "read committed",
					PGC_SUSET, PGC_S_OVERRIDE);

	/*
	 * A step waits for nobody by itself.  But DDL takes its locks in an order
	 * of its own: give way long before it takes that for a deadlock.
	 */
	SetConfigOption("lock_timeout", "100ms", PGC_SUSET, PGC_S_OVERRIDE);

	/*
	 * A commit that waits for a standby keeps its locks, and would stop all
	 * claims.  Whatever a standby has of later claims, it has of this.
	 */
	if (synchronous_commit > SYNCHRONOUS_COMMIT_LOCAL_FLUSH)
		SetConfigOption("synchronous_commit", "local",
						PGC_SUSET, PGC_S_OVERRIDE);
}

/* An error's message, with where it happened, on one line. */
static char *
describe_error(const ErrorData *error)
{
	char	   *text = error->context != NULL
	? psprintf("%s (%s)", error->message, error->context) : pstrdup(error->message);

	for (char *c = text; (c = strchr(c, '\n')) != NULL;)
		*c = ' ';
	return text;
}

/* Abort the transaction and report why, to the launcher and in the log. */
static void
report_error(MemoryContext context)
{
	ErrorData  *error;

	MemoryContextSwitchTo(context);
	error = CopyErrorData();
	FlushErrorState();
	disable_timeout(STATEMENT_TIMEOUT, false);
	AbortCurrentTransaction();

	/* Somebody was in the way; that is no failure. */
	if (error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ||
		error->sqlerrcode == ERRCODE_OBJECT_IN_USE ||
		error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED)
	{
		visit->error = visit->last_error;
		if (has_got_through)
			idem_clear_last_error(MyDatabaseId);
		else if (visit->steps_failed)
			idem_report_blocked(&visit->stall, describe_error(error));
		return;
	}

	visit->error = error->sqlerrcode;
	if (visit->steps_failed)
		idem_set_last_error(MyDatabaseId,
							visit->error == ERRCODE_FOREIGN_KEY_VIOLATION ? IDEM_STALL_FOREIGN_KEY : IDEM_STALL_OTHER,
							describe_error(error));
	ereport(visit->error == visit->last_error ? DEBUG1 : LOG,
			(errcode(error->sqlerrcode),
			 errmsg("idem_inbox worker failed in database \"%s\": %s",
					NameStr(visit->stall.database), error->message),
			 error->detail ? errdetail_internal("%s", error->detail) : 0,
			 error->hint ? errhint("%s", error->hint) : 0,
			 error->context ? errcontext("%s", error->context) : 0));
}

/* Wait for the next step to be due; false if that is not during this visit. */
static bool
wait_for_step(double started)
{
	static uint32 wait_event = 0;
	double		left = started + WORKER_TIME_MS - idem_monotonic_ms();
	double		due = visit->due_in / 1000.0;

	if (due <= 0 || due >= left)
		return false;

	idem_sleep((long) due + 1, idem_wait_event(&wait_event, "IdemInboxWorker"));
	return true;
}

/* Take the steps that are due during this visit. */
static void
take_steps(double started)
{
	do
	{
		CHECK_FOR_INTERRUPTS();
		visit->unfinished = perform(STEP_ACTIVITY, take_step);
		idem_report_skipped(&visit->stall, MyDatabaseId,
							has_inbox && is_read_only ? IDEM_SKIP_READ_ONLY : IDEM_NOT_SKIPPED);
		if (visit->stall.skipped != IDEM_NOT_SKIPPED)
			return;
		if (step_result != IDEM_STEP_BLOCKED && !has_got_through)
		{
			has_got_through = true;
			idem_report_unblocked(&visit->stall);
		}
	} while ((visit->unfinished || wait_for_step(started)) &&
			 idem_monotonic_ms() - started < WORKER_TIME_MS);

	if (has_got_through)
		idem_clear_last_error(MyDatabaseId);
	else
		idem_report_blocked(&visit->stall, NULL);
}

/*
 * Begin as a worker.  Returns the memory that it shares with whoever started
 * it, or NULL if he is gone.
 */
void *
idem_worker_attach(void)
{
	dsm_handle	handle;
	dsm_segment *segment;

	/* A reload does not matter to it. */
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	idem_worker_lift_timeout();
	memcpy(&handle, MyBgworkerEntry->bgw_extra, sizeof(handle));
	segment = dsm_attach(handle);
	return segment != NULL ? dsm_segment_address(segment) : NULL;
}

/* Connect to a database; flags: see postmaster/bgworker.h. */
void
idem_worker_connect(Oid database, uint32 flags)
{
	idem_mute_warnings(true);
	BackgroundWorkerInitializeConnectionByOid(database, InvalidOid, flags);
	idem_mute_warnings(false);
	SetConfigOption("application_name", MyBgworkerEntry->bgw_name,
					PGC_USERSET, PGC_S_SESSION);
	pin_settings();
}

/* A worker: takes the steps that are due in one database. */
void
idem_worker_main(Datum arg)
{
	double		started = idem_monotonic_ms();
	MemoryContext context = CurrentMemoryContext;

	visit = idem_worker_attach();
	if (visit == NULL)
		return;					/* the launcher is gone */
	visit->has_begun = true;
	visit->due_in = PG_INT64_MAX;

	/* Connecting reads catalogs; do not hold a slot while one is locked. */
	SetConfigOption("lock_timeout", "10s", PGC_SUSET, PGC_S_OVERRIDE);
	idem_worker_connect(DatumGetObjectId(arg), 0);

	PG_TRY();
	{
		take_steps(started);
		visit->steps_failed = false;

		/* An error there shall not take the step back. */
		(void) perform("looking for what needs attention", log_attention);
		idem_stats_prune();

		if (visit->last_error != 0)
			ereport(LOG,
					(errmsg("idem_inbox worker no longer fails in database \"%s\"",
							NameStr(visit->stall.database))));
		visit->error = 0;
	}
	PG_CATCH();
	{
		report_error(context);
	}
	PG_END_TRY();
	visit->has_inbox = has_inbox;
	visit->has_ended = true;
}

/* The same, for a launcher that a session has started. */
void
idem_autostarted_worker_main(Datum arg)
{
	if (idem_has_launchers_version() && idem_last_error_attach())
		idem_worker_main(arg);
}
