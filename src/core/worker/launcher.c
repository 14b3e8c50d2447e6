/*-------------------------------------------------------------------------
 *
 * launcher.c
 *	  The launcher, which starts a worker in one database at a time.
 *
 * As with autovacuum, the launcher belongs to no database.  Every
 * idem_inbox.naptime it starts a worker in one database after the other,
 * which takes the maintenance steps that are due and is gone within a second
 * or so.  So there is no list of databases to keep, one worker slot is
 * enough, and nobody stays connected who is in the way of DROP DATABASE or
 * CREATE DATABASE ... TEMPLATE, which wait five seconds for others to leave.
 * A worker that takes longer is left running while the round goes on, and one
 * that leaves a backlog is followed by another without waiting for a round.
 * Whether a database has the extension can only be told from inside; so one
 * that never had it is visited too, for the price of a short connection.
 * A database that nobody writes to is left alone until something is due there,
 * for some rounds at most.
 *
 * Nothing that happens in a database may end the rounds or fill the server's
 * log.  A worker reports its error to the launcher, which tries that database
 * less often and tells the next worker what is known already: what is logged
 * is the change.  The library may well be newer than the extension's SQL.
 *
 * Without preloading, a session starts the launcher; see autostarted_launcher.c.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"
#include "core/base/settings.h"
#include "core/worker/last_error.h"
#include "core/optional.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "catalog/pg_database.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/sinval.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/*
 * A database that failed is left out of 1, 3, then 7 rounds.  Not of more: a
 * maintenance run counts at most ten naptimes towards the age of records.
 */
#define MOST_DOUBLINGS 3

/* For how many naptimes a database is left alone, likewise. */
#define MOST_NAPTIMES 8

/* A round waits this long for a worker, which normally stays a second. */
#define VISIT_WAIT_MS 2000

/* What is remembered of a database. */
typedef struct Known
{
	Oid			database;		/* hash key */
	IdemStall	stall;
	bool		has_inbox;		/* as of the last visit */
	int			locked_out;		/* rounds in a row; see can_connect() */
	int			error;			/* of the last visit */
	/* if its steps failed: */
	int			visits;			/* so many in a row */
	int			left_out;		/* not to be visited in so many rounds */
	/* or else: */
	PgStat_Counter written;		/* rows, in all, when it ended */
	double		due;			/* time of the next one if no more are */
	bool		unfinished;		/* see IdemVisit */
	/* while a visit lasts: */
	BackgroundWorkerHandle *worker;
	dsm_segment *segment;		/* holds its IdemVisit */
	bool		quiet;			/* nobody had written since the last one */
} Known;

static uint32 wait_event = 0;
static HTAB *known;
static bool out_of_slots = false;
static bool has_had_slot = false;
static const IdemLauncherKind *kind;

/* Without a new statement timestamp, query_start and xact_start would stay at the start of the process. */
static void
report_activity(BackendState state, const char *activity)
{
	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(state, activity);
}

static void
start_transaction(void)
{
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
}

/* What is remembered of a database, which may be new. */
static Known *
remember(Oid database)
{
	bool		found;
	Known	   *this = hash_search(known, &database, HASH_ENTER, &found);

	if (!found)
	{
		memset(this, 0, sizeof(*this));
		this->database = database;
	}
	return this;
}

/*
 * Say why a database is not visited.  Whether it has an inbox is known only from
 * an earlier visit, or from claims since the server's start.
 */
static void
skip(Known *this, IdemSkip reason)
{
	if (this->worker == NULL && (this->has_inbox || idem_stats_has_database(this->database)))
		idem_report_skipped(&this->stall, this->database, reason);
	this->due = 0;
}

/*
 * The databases to visit: no templates, and none that cannot be connected to,
 * because it does not allow that or because dropping it was interrupted.  Sets
 * *skipped to those of the first two kinds.
 */
static List *
list_databases(MemoryContext context, List **skipped)
{
	List	   *databases = NIL;
	Relation	table;
	TableScanDesc scan;
	HeapTuple	tuple;

	start_transaction();
	MemoryContextSwitchTo(context);
	PushActiveSnapshot(GetTransactionSnapshot());
	table = table_open(DatabaseRelationId, AccessShareLock);
	scan = table_beginscan_catalog(table, 0, NULL);
	while (HeapTupleIsValid(tuple = heap_getnext(scan, ForwardScanDirection)))
	{
		Form_pg_database database = (Form_pg_database) GETSTRUCT(tuple);
		Known	   *this;

		if (database->datconnlimit < -1)
			continue;
		this = remember(database->oid);
		this->stall.database = database->datname;
		if (database->datistemplate || !database->datallowconn)
		{
			skip(this, database->datistemplate ? IDEM_SKIP_TEMPLATE : IDEM_SKIP_NO_CONNECTIONS);
			*skipped = lappend_oid(*skipped, database->oid);
		}
		else
			databases = lappend_oid(databases, database->oid);
	}
	table_endscan(scan);
	table_close(table, AccessShareLock);
	PopActiveSnapshot();
	CommitTransactionCommand();
	pgstat_report_stat(true);
	return databases;
}

/*
 * Whether a worker could connect right now: the database still exists, and
 * nobody is dropping or copying it or has locked its pg_class.  The worker
 * would have to wait for that.
 *
 * The lock cannot be kept for the worker: who asks for a stronger one
 * meanwhile would wait for the launcher, and the worker for him.
 */
static bool
can_connect(Oid database, Name database_name)
{
	bool		exists = false;
	LOCKTAG		tag;
	LOCKTAG		class_tag;

	start_transaction();
	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, database, 0);
	SET_LOCKTAG_RELATION(class_tag, database, RelationRelationId);
	if (LockAcquire(&tag, RowExclusiveLock, false, true) !=
		LOCKACQUIRE_NOT_AVAIL &&
		LockAcquire(&class_tag, AccessShareLock, false, true) !=
		LOCKACQUIRE_NOT_AVAIL)
	{
		AcceptInvalidationMessages();
		exists = idem_find_database(database, database_name);
	}
	CommitTransactionCommand();
	pgstat_report_stat(true);

	return exists;
}

/* How many rows were written in a database so far, as far as that is counted. */
static PgStat_Counter
rows_written(Oid database)
{
	PgStat_StatDBEntry *entry;

	pgstat_clear_snapshot();
	entry = pgstat_fetch_stat_dbentry(database);
	return entry != NULL ? idem_rows_written(entry) : 0;
}

/* Start a database's worker; false if there is no slot. */
static bool
begin_visit(Known *this)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	IdemVisit  *visit;

	this->segment = dsm_create(sizeof(IdemVisit), 0);
	visit = dsm_segment_address(this->segment);
	visit->stall = this->stall;
	visit->last_error = this->error;
	visit->has_inbox = this->has_inbox;
	visit->unfinished = false;

	/* This is what remains if the worker is not able to say. */
	visit->error = ERRCODE_CONNECTION_FAILURE;
	visit->steps_failed = true;
	visit->has_begun = false;
	visit->has_ended = false;

	this->worker = idem_start_worker("idem_inbox worker", kind->worker_function,
									 this->database, this->segment);
	if (this->worker == NULL)
		dsm_detach(this->segment);
	else
		has_had_slot = true;
	MemoryContextSwitchTo(caller);

	return this->worker != NULL;
}

/* Schedule a database's next visit by the outcome of the last. */
static void
note_outcome(Known *this, const IdemVisit *visit)
{
	/* An error after the steps, as from a missing index, must not slow them. */
	bool		failed = visit->error != 0 && visit->steps_failed;

	if (kind->after_visit != NULL)
		kind->after_visit(visit);

	this->stall = visit->stall;
	this->has_inbox = visit->has_inbox;
	this->error = visit->error;
	this->unfinished = visit->unfinished && !failed;
	if (failed && !visit->has_ended)
		idem_set_last_error(this->database, IDEM_STALL_OTHER, "the worker exited prematurely; see the server's log");
	if (!failed)
	{
		/*
		 * What others wrote during the visit is not told from what the worker
		 * did; so it takes a round in which nobody wrote.
		 */
		this->visits = 0;
		this->written = rows_written(this->database);
		this->due = this->quiet && !this->unfinished
			? idem_monotonic_ms() + Min(visit->due_in / 1000.0,
										MOST_NAPTIMES * 1000.0 * idem_naptime)
			: 0;
	}
	else
	{
		this->visits++;
		this->left_out = (1 << Min(this->visits, MOST_DOUBLINGS)) - 1;
		this->due = 0;
	}
}

/* Wait for a database's worker, if any; false if it is still running. */
static bool
end_visit(Known *this, int timeout_ms)
{
	double		deadline = idem_monotonic_ms() + timeout_ms;
	pid_t		pid;

	if (this->worker == NULL)
		return true;

	while (GetBackgroundWorkerPid(this->worker, &pid) != BGWH_STOPPED)
	{
		double		left = deadline - idem_monotonic_ms();

		if (left <= 0)
		{
			/* Its due_in will be out of date by the time it is read. */
			this->quiet = false;
			return false;
		}
		idem_sleep((long) left + 1, idem_wait_event(&wait_event, "IdemInboxLauncher"));
	}

	note_outcome(this, dsm_segment_address(this->segment));
	dsm_detach(this->segment);
	pfree(this->worker);
	this->worker = NULL;
	return true;
}

/* Visit a database, unless it is left out; false if there is no slot. */
static bool
visit_database(Oid database)
{
	PgStat_Counter written = rows_written(database);
	Known	   *this = remember(database);

	if (!end_visit(this, 0))
		return true;
	if (this->left_out > 0)
	{
		this->left_out--;
		return true;
	}
	this->quiet = pgstat_track_counts && written == this->written;
	if (this->quiet && idem_monotonic_ms() < this->due)
		return true;
	if (!can_connect(database, &this->stall.database))
	{
		if (++this->locked_out >= IDEM_BLOCKED_TIMES)
			skip(this, IDEM_SKIP_LOCKED);
		return true;
	}
	this->locked_out = 0;

	if (!begin_visit(this))
	{
		idem_set_last_error(database, IDEM_STALL_NO_SLOT, "no background worker slot is free");
		return false;
	}
	(void) end_visit(this, VISIT_WAIT_MS);
	return true;
}

/* Visit all databases soon, whatever was due before. */
static void
forget_due(void)
{
	HASH_SEQ_STATUS status;
	Known	   *this;

	hash_seq_init(&status, known);
	while ((this = hash_seq_search(&status)) != NULL)
		this->due = 0;
}

/* Visit each database that has a backlog once more; false if none has. */
static bool
catch_up(void)
{
	bool		visited = false;
	HASH_SEQ_STATUS status;
	Known	   *this;
	List	   *databases = NIL;
	ListCell   *lc;

	/* A visit commits, which a hash scan must not outlast. */
	hash_seq_init(&status, known);
	while ((this = hash_seq_search(&status)) != NULL)
	{
		if (end_visit(this, 0) && this->unfinished)
			databases = lappend_oid(databases, this->database);
		this->unfinished = false;
	}
	foreach(lc, databases)
		visited |= visit_database(lfirst_oid(lc));
	list_free(databases);
	return visited;
}

/* Visit all databases, one after the other. */
static void
go_round(MemoryContext context)
{
	bool		missed = false;
	HASH_SEQ_STATUS status;
	Known	   *this;
	List	   *databases;
	List	   *skipped = NIL;
	ListCell   *lc;

	report_activity(STATE_RUNNING, "visiting the databases");

	databases = list_databases(context, &skipped);
	foreach(lc, databases)
	{
		/* The end of a transaction switches to another context. */
		MemoryContextSwitchTo(context);
		CHECK_FOR_INTERRUPTS();
		if (!visit_database(lfirst_oid(lc)))
			missed = true;
	}

	/* Forget what was dropped. */
	hash_seq_init(&status, known);
	while ((this = hash_seq_search(&status)) != NULL)
	{
		if (!list_member_oid(databases, this->database) && end_visit(this, 0) &&
			!list_member_oid(skipped, this->database))
		{
			idem_clear_last_error(this->database);
			hash_search(known, &this->database, HASH_REMOVE, NULL);
		}
	}

	if (missed && !out_of_slots)
		ereport(LOG,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("idem_inbox launcher is out of background worker slots"),
				 errdetail("It goes on trying; nothing is maintained until then."),
				 errhint("You might need to increase max_worker_processes.")));
	else if (!missed && out_of_slots)
		ereport(LOG,
				(errmsg("idem_inbox launcher finds background worker slots again")));
	out_of_slots = missed;
}

/* Whether the last round found an inbox to maintain, or could not tell somewhere. */
bool
idem_launcher_may_be_needed(void)
{
	bool		needed = out_of_slots;
	HASH_SEQ_STATUS status;
	Known	   *this;

	hash_seq_init(&status, known);
	while ((this = hash_seq_search(&status)) != NULL)
		needed |= this->has_inbox || this->worker != NULL || this->locked_out > 0 || this->visits > 0;
	return needed;
}

/* Whether the last round lacked a slot for a worker, and none has ever got one. */
bool
idem_launcher_is_starved(void)
{
	return out_of_slots && !has_had_slot;
}

/* The launcher: a round every idem_inbox.naptime, the first after one. */
void
idem_launcher_run(const IdemLauncherKind *launcher_kind)
{
	double		last_round = idem_monotonic_ms();
	HASHCTL		known_info = {
		.keysize = sizeof(Oid),
		.entrysize = sizeof(Known)
	};
	MemoryContext context;

	kind = launcher_kind;
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	idem_worker_lift_timeout();

	/* No database: the shared catalogs are all that is needed. */
	BackgroundWorkerInitializeConnection(NULL, NULL, 0);
	SetConfigOption("application_name", MyBgworkerEntry->bgw_name,
					PGC_USERSET, PGC_S_SESSION);

	/* With "none", each call of rows_written() would leave a copy behind. */
	SetConfigOption("stats_fetch_consistency", "cache", PGC_SUSET, PGC_S_OVERRIDE);

	known = hash_create("idem_inbox databases", 16, &known_info,
						HASH_ELEM | HASH_BLOBS);
	context = AllocSetContextCreate(TopMemoryContext, "idem_inbox round",
									ALLOCSET_DEFAULT_SIZES);

	for (;;)
	{
		double		left = last_round + idem_naptime * 1000.0 - idem_monotonic_ms();

		if (!idem_worker && kind->while_off != NULL)
			kind->while_off();

		if (left <= 0)
		{
			idem_stats_prune();
			if (idem_worker)
				go_round(context);
			if (idem_worker && kind->after_round != NULL)
				kind->after_round();
			MemoryContextSwitchTo(TopMemoryContext);
			MemoryContextReset(context);
			last_round = idem_monotonic_ms();
			left = idem_naptime * 1000.0;
		}

		if (idem_worker && catch_up())
			left = 0;

		report_activity(STATE_IDLE, idem_worker ? "waiting for idem_inbox.naptime to pass" : "idem_inbox.worker is off");
		idem_sleep((long) left + 1, idem_wait_event(&wait_event, "IdemInboxLauncher"));
		ProcessCatchupInterrupt();

		if (ConfigReloadPending)
		{
			ConfigReloadPending = false;
			ProcessConfigFile(PGC_SIGHUP);
			forget_due();
		}
	}
}

/* The launcher of a preloaded library, which runs as long as the server. */
void
idem_launcher_main(Datum arg)
{
	static const IdemLauncherKind preloaded = {.worker_function = "idem_worker_main"};

	idem_launcher_run(&preloaded);
}
