/*-------------------------------------------------------------------------
 *
 * worker.c
 *	  The worker: takes the steps that are due in one database, and logs what
 *	  needs attention there.
 *
 *-------------------------------------------------------------------------
 */
#include "worker/worker_internal.h"
#include "base/settings.h"
#include "maintenance/maintenance.h"
#include "watch/watch.h"

#include <limits.h>

#include "access/xact.h"
#include "catalog/pg_extension.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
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

static IdemVisit *visit;

/*
 * Lock the extension against being dropped; false if there is none.  Whoever
 * is about to drop it already is not waited for.
 */
static bool
lock_extension(void)
{
	Oid			extension = get_extension_oid("idem_inbox", true);

	if (!OidIsValid(extension))
		return false;
	if (!ConditionalLockDatabaseObject(ExtensionRelationId, extension, 0,
									   AccessShareLock))
		ereport(ERROR,
				(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
				 errmsg("extension \"idem_inbox\" is being dropped")));
	return get_extension_oid("idem_inbox", true) == extension;
}

/* Take one maintenance step; false if there is none to take now. */
static bool
take_step(void)
{
	const char *paused;
	const char *done = idem_maintain_step(&visit->due_in, &paused);

	if (paused != NULL && !visit->paused)
	{
		ereport(LOG,
				(errmsg("idem_inbox maintenance is paused in database \"%s\": %s",
						NameStr(visit->database), paused)));
		visit->paused = true;
	}
	else if (visit->paused && strcmp(done, "waiting") != 0)
	{
		ereport(LOG,
				(errmsg("idem_inbox maintenance has resumed in database \"%s\"",
						NameStr(visit->database))));
		visit->paused = false;
	}

	ereport(DEBUG1,
			(errmsg_internal("idem_inbox worker in database \"%s\": %s",
							 NameStr(visit->database), done)));
	return strcmp(done, "waiting") != 0 && strcmp(done, "nothing") != 0;
}

static bool
log_attention(void)
{
	/* It marks the records that it logs, and a subscriber must not. */
	if (!visit->paused && idem_log_attention())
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

	/* A database that is read-only by default shall stay as it is. */
	if (!XactReadOnly && lock_extension())
	{
		Oid			userid;
		int			context;

		/*
		 * Indexes and triggers that somebody added to the tables run code of
		 * their own: not with more rights than the tables' owner has.
		 */
		GetUserIdAndSecContext(&userid, &context);
		SetUserIdAndSecContext(idem_catalog()->owner,
							   context | SECURITY_RESTRICTED_OPERATION);
		more = part();
		SetUserIdAndSecContext(userid, context);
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

/* Abort the transaction and report why, to the launcher and in the log. */
static void
report_error(MemoryContext context)
{
	ErrorData  *error;

	MemoryContextSwitchTo(context);
	error = CopyErrorData();
	FlushErrorState();
	AbortCurrentTransaction();

	/* Somebody was in the way; that is no failure. */
	if (error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ||
		error->sqlerrcode == ERRCODE_OBJECT_IN_USE ||
		error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED)
	{
		visit->error = visit->last_error;
		return;
	}

	visit->error = error->sqlerrcode;
	ereport(visit->error == visit->last_error ? DEBUG1 : LOG,
			(errcode(error->sqlerrcode),
			 errmsg("idem_inbox worker failed in database \"%s\": %s",
					NameStr(visit->database), error->message),
			 error->detail ? errdetail_internal("%s", error->detail) : 0,
			 error->hint ? errhint("%s", error->hint) : 0));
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
	BackgroundWorkerInitializeConnectionByOid(database, InvalidOid, flags);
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
	visit->due_in = PG_INT64_MAX;

	/* Connecting reads catalogs; do not hold a slot while one is locked. */
	SetConfigOption("lock_timeout", "10s", PGC_SUSET, PGC_S_OVERRIDE);
	idem_worker_connect(DatumGetObjectId(arg), 0);

	PG_TRY();
	{
		do
		{
			CHECK_FOR_INTERRUPTS();
			visit->unfinished = perform("taking a maintenance step", take_step);
		} while ((visit->unfinished || wait_for_step(started)) &&
				 idem_monotonic_ms() - started < WORKER_TIME_MS);

		/* An error there shall not take the step back. */
		(void) perform("looking for what needs attention", log_attention);
		idem_stats_prune();

		if (visit->last_error != 0)
			ereport(LOG,
					(errmsg("idem_inbox worker no longer fails in database \"%s\"",
							NameStr(visit->database))));
		visit->error = 0;
	}
	PG_CATCH();
	{
		report_error(context);
	}
	PG_END_TRY();
}
