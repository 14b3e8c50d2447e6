/*-------------------------------------------------------------------------
 *
 * settings.c
 *	  The settings, all of them; they lie below everything that reads them.
 *
 * Nothing here raises an error when the library is not preloaded: everything
 * but the counters works without.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"
#include "core/base/settings.h"

#include <limits.h>

#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/memutils.h"

/*
 * A parallel query can be what loads the library.  Without this flag, the
 * session would then lose its stored values.  Minor versions before August
 * 2024 lack it.
 */
#ifdef GUC_ALLOW_IN_PARALLEL
#define LOADS_IN_PARALLEL GUC_ALLOW_IN_PARALLEL
#else
#define LOADS_IN_PARALLEL 0
#endif

bool		idem_auto_register = true;
char	   *idem_consumer_owner = NULL;
int			idem_lease = 5 * SECS_PER_MINUTE * 1000;
int			idem_naptime = 60;
bool		idem_worker = true;
bool		idem_autostart = true;
int			idem_log_maintenance_min_duration = -1;
int			idem_max_result = 8192;
int			idem_attention_after = SECS_PER_HOUR;
bool		idem_require_finish = true;
bool		idem_log_strict = false;
int			idem_max_consumers = 1000;
int			idem_max_failing = 1000;

/* Older configurations and dumps set this, so it stays defined. */
int			idem_obsolete_retention = IDEM_DEFAULT_RETENTION / USECS_PER_SEC;

/* Only ALTER DATABASE and ALTER ROLE validate with this source. */
static bool
check_retention(int *seconds, void **extra, GucSource source)
{
	if (source == PGC_S_TEST)
		ereport(WARNING,
				(errcode(ERRCODE_WARNING_DEPRECATED_FEATURE),
				 errmsg("idem_inbox.retention is obsolete"),
				 errdetail("Maintenance stores it if it is longer than the retention, and ignores it otherwise."),
				 errhint("Call idem_set_retention() instead.")));
	return true;
}

/* Those that shared memory is allotted by. */
static void
define_shared(void)
{
	DefineCustomIntVariable("idem_inbox.max_consumers",
							"So many consumers have counters of their own in idem_stats.",
							"Those of all databases; the others are counted as one.",
							&idem_max_consumers,
							1000, 1, 100000,
							PGC_POSTMASTER,
							0,
							NULL, NULL, NULL);
	DefineCustomIntVariable("idem_inbox.max_failing",
							"So many messages are listed in idem_failing.",
							"Those of all databases; 0: none.",
							&idem_max_failing,
							1000, 0, 100000,
							PGC_POSTMASTER,
							0,
							NULL, NULL, NULL);
}

/* Without preloading, a configuration that has them would get a warning in every session. */
static void
accept_shared(void)
{
	static const char *const names[] = {"idem_inbox.max_consumers", "idem_inbox.max_failing"};
	static char *values[lengthof(names)];

	for (size_t i = 0; i < lengthof(names); i++)
	{
		if (GetConfigOption(names[i], true, false) != NULL)
			DefineCustomStringVariable(names[i], "Has no effect without preloading.", NULL,
									   &values[i], "", PGC_SIGHUP, GUC_NO_SHOW_ALL | LOADS_IN_PARALLEL,
									   NULL, NULL, NULL);
	}
}

/*
 * Names without effect, which databases, roles and dumps of version 1 have
 * stored.  Under a reserved prefix, an unknown name would fail a restore and
 * warn in every session.
 */
static void
define_retired(void)
{
	static const char *const names[] = {"idem_inbox.lone_claim", "idem_inbox.require_complete"};
	static char *values[lengthof(names)];

	for (size_t i = 0; i < lengthof(names); i++)
		DefineCustomStringVariable(names[i], "Has no effect; see idem_inbox.require_finish.", NULL,
								   &values[i], "", PGC_USERSET, GUC_NO_SHOW_ALL | LOADS_IN_PARALLEL,
								   NULL, NULL, NULL);
}

void
idem_settings_init(void)
{
	DefineCustomBoolVariable("idem_inbox.auto_register",
							 "Registers an unknown consumer at its first claim.",
							 "If off, a claim for an unknown consumer is an error, which catches typing mistakes.",
							 &idem_auto_register,
							 true,
							 PGC_USERSET,
							 LOADS_IN_PARALLEL,
							 NULL, NULL, NULL);

	DefineCustomStringVariable("idem_inbox.consumer_owner",
							   "Sets the role that owns new consumers.",
							   "The caller must be a member of it. An empty string means the current role.",
							   &idem_consumer_owner,
							   "",
							   PGC_USERSET,
							   GUC_IS_NAME | LOADS_IN_PARALLEL,
							   NULL, NULL, NULL);

	DefineCustomIntVariable("idem_inbox.lease",
							"Lease of a two-phase attempt if neither the call nor the consumer names one.",
							"Zero: an attempt that was left half-done needs reconciliation at once.",
							&idem_lease,
							5 * SECS_PER_MINUTE * 1000, 0, INT_MAX,
							PGC_USERSET,
							GUC_UNIT_MS | LOADS_IN_PARALLEL,
							NULL, NULL, NULL);

	DefineCustomIntVariable("idem_inbox.retention",
							"Obsolete; call idem_set_retention() instead.",
							"Maintenance stores it if it is longer than the retention, and ignores it otherwise.",
							&idem_obsolete_retention,
							IDEM_DEFAULT_RETENTION / USECS_PER_SEC, 1, INT_MAX,
							PGC_SUSET,
							GUC_UNIT_S | LOADS_IN_PARALLEL,
							check_retention, NULL, NULL);

	DefineCustomIntVariable("idem_inbox.naptime",
							"Time between two maintenance runs in a database.",
							"A run counts at most ten times as much towards the age of records, so set it to the interval of the scheduler that calls idem_maintain(), too.",
							&idem_naptime,
							60, 1, SECS_PER_DAY,
							PGC_SIGHUP,
							GUC_UNIT_S | LOADS_IN_PARALLEL,
							NULL, NULL, NULL);

	DefineCustomIntVariable("idem_inbox.max_result",
							"Largest result that is stored with a record.",
							NULL,
							&idem_max_result,
							8192, 0, MaxAllocSize / 4,
							PGC_SUSET,
							GUC_UNIT_BYTE | LOADS_IN_PARALLEL,
							NULL, NULL, NULL);

	DefineCustomIntVariable("idem_inbox.attention_after",
							"A record in progress for longer than this needs a person's attention.",
							"Whatever its lease; one whose lease has ended needs it at once.",
							&idem_attention_after,
							SECS_PER_HOUR, 1, INT_MAX,
							PGC_SUSET,
							GUC_UNIT_S | LOADS_IN_PARALLEL,
							NULL, NULL, NULL);

	DefineCustomBoolVariable("idem_inbox.require_finish",
							 "Refuses to commit claims that were not completed by idem_complete() or idem_finish().",
							 "Catches a claim in autocommit mode, and a handler that swallowed its own error.",
							 &idem_require_finish,
							 true,
							 PGC_USERSET,
							 LOADS_IN_PARALLEL,
							 NULL, NULL, NULL);

	DefineCustomBoolVariable("idem_inbox.log_strict",
							 "Logs what idem_claim_strict() answers by an error, also where that is expected.",
							 "If off, duplicate, busy and in progress leave no line in the server's log.",
							 &idem_log_strict,
							 false,
							 PGC_SUSET,
							 LOADS_IN_PARALLEL,
							 NULL, NULL, NULL);

	DefineCustomIntVariable("idem_inbox.log_maintenance_min_duration",
							"Sets the minimum execution time above which maintenance steps will be logged.",
							"Zero logs all steps. -1 turns this logging off.",
							&idem_log_maintenance_min_duration,
							-1, -1, INT_MAX,
							PGC_SUSET,
							GUC_UNIT_MS | LOADS_IN_PARALLEL,
							NULL, NULL, NULL);

	DefineCustomBoolVariable("idem_inbox.worker",
							 "Maintains every database that has the extension.",
							 "If off, call idem_maintain() from a scheduler.",
							 &idem_worker,
							 true,
							 PGC_SIGHUP,
							 LOADS_IN_PARALLEL,
							 NULL, NULL, NULL);

	DefineCustomBoolVariable("idem_inbox.autostart",
							 "Lets the background worker maintain the database.",
							 "Without preloading, any writing call starts the worker. Turn this off for a database whose records shall stay.",
							 &idem_autostart,
							 true,
							 PGC_SUSET,
							 LOADS_IN_PARALLEL,
							 NULL, NULL, NULL);

	if (process_shared_preload_libraries_in_progress)
		define_shared();
	else
		accept_shared();
	define_retired();

	MarkGUCPrefixReserved("idem_inbox");
}
