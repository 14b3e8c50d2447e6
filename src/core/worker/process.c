/*-------------------------------------------------------------------------
 *
 * process.c
 *	  Starts the launcher, and the processes that work in one database.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"

#ifndef WIN32
#include <dlfcn.h>
#endif

#include "miscadmin.h"
#include "portability/instr_time.h"
#include "storage/ipc.h"
#include "utils/guc.h"

/* The launcher is started again so many seconds after it died. */
#define LAUNCHER_RESTART_TIME 5

#define TYPE_PREFIX "idem_inbox "

const char *const idem_library_version = IDEM_VERSION;

static emit_log_hook_type next_log_hook = NULL;

/* A clock that does not jump. */
double
idem_monotonic_ms(void)
{
	instr_time	now;

	INSTR_TIME_SET_CURRENT(now);
	return INSTR_TIME_GET_MILLISEC(now);
}

/* A step that never fits into transaction_timeout would be repeated forever. */
void
idem_worker_lift_timeout(void)
{
	/* The setting exists from PostgreSQL 17 on. */
	if (GetConfigOption("transaction_timeout", true, false) != NULL)
		SetConfigOption("transaction_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
}

/* Whether this process is a launcher, a worker or a registrar. */
bool
idem_is_own_worker(void)
{
	return MyBgworkerEntry != NULL && strncmp(MyBgworkerEntry->bgw_type, TYPE_PREFIX, strlen(TYPE_PREFIX)) == 0;
}

static void
drop_warning(ErrorData *error)
{
	if (error->elevel == WARNING)
		error->output_to_server = false;
	else if (next_log_hook != NULL)
		next_log_hook(error);
}

/*
 * Loading the library and connecting warn about each invalid setting.  Sessions
 * report that, and a worker would repeat it at every visit of every database.
 */
void
idem_mute_warnings(bool mute)
{
	if (mute)
	{
		next_log_hook = emit_log_hook;
		emit_log_hook = drop_warning;
	}
	else if (emit_log_hook == drop_warning)
		emit_log_hook = next_log_hook;
}

/*
 * The file from which this process has loaded the library.  A new process would
 * search for a plain name in the server's dynamic_library_path, which need not
 * have it.  A path that is too long gives way to that of the control file.
 */
static const char *
library_file(size_t room)
{
#ifndef WIN32
	Dl_info		loaded;

	if (dladdr(&idem_library_version, &loaded) != 0 && strlen(loaded.dli_fname) < room)
		return loaded.dli_fname;
#endif
	return "$libdir/idem_inbox";
}

/* What a launcher's and a worker's registration have in common. */
static void
describe(BackgroundWorker *worker, const char *type, const char *function)
{
	memset(worker, 0, sizeof(BackgroundWorker));
	worker->bgw_flags = BGWORKER_SHMEM_ACCESS |
		BGWORKER_BACKEND_DATABASE_CONNECTION;
	/* not on a standby, but on one that was promoted */
	worker->bgw_start_time = BgWorkerStart_RecoveryFinished;
	strlcpy(worker->bgw_library_name, library_file(sizeof(worker->bgw_library_name)),
			sizeof(worker->bgw_library_name));
	strlcpy(worker->bgw_function_name, function, BGW_MAXLEN);
	strlcpy(worker->bgw_name, type, BGW_MAXLEN);
	strlcpy(worker->bgw_type, type, BGW_MAXLEN);
}

/* Register the launcher, if the library is being preloaded. */
void
idem_launcher_init(void)
{
	BackgroundWorker worker;

	/* pg_upgrade wants the databases as they are. */
	if (!process_shared_preload_libraries_in_progress || IsBinaryUpgrade)
		return;

	describe(&worker, "idem_inbox launcher", "idem_launcher_main");
	worker.bgw_restart_time = LAUNCHER_RESTART_TIME;
	RegisterBackgroundWorker(&worker);
}

/* Start the launcher on a running server; false if there is no slot for it. */
bool
idem_start_launcher(void)
{
	BackgroundWorker worker;

	describe(&worker, "idem_inbox launcher", "idem_autostarted_launcher_main");
	worker.bgw_restart_time = BGW_NEVER_RESTART;
	return RegisterDynamicBackgroundWorker(&worker, NULL);
}

/* Without preloading, a worker loads whichever library is on disk by now. */
bool
idem_has_launchers_version(void)
{
	return strcmp(MyBgworkerEntry->bgw_extra + sizeof(dsm_handle), idem_library_version) == 0;
}

/* Start a worker in a database; NULL if there is no slot for it. */
BackgroundWorkerHandle *
idem_start_worker(const char *type, const char *function, Oid database,
				  dsm_segment *segment)
{
	BackgroundWorkerHandle *handle;
	BackgroundWorker worker;
	dsm_handle	shared = dsm_segment_handle(segment);

	describe(&worker, type, function);
	snprintf(worker.bgw_name, BGW_MAXLEN, "%s for database %u", type, database);
	worker.bgw_restart_time = BGW_NEVER_RESTART;
	worker.bgw_notify_pid = MyProcPid;
	worker.bgw_main_arg = ObjectIdGetDatum(database);
	memcpy(worker.bgw_extra, &shared, sizeof(shared));
	strlcpy(worker.bgw_extra + sizeof(shared), idem_library_version, BGW_EXTRALEN - sizeof(shared));

	return RegisterDynamicBackgroundWorker(&worker, &handle) ? handle : NULL;
}

/*
 * Run a worker in a database, which gets a segment, and wait until it has
 * ended; false if there is no slot for it.
 */
bool
idem_run_worker(const char *type, const char *function, Oid database,
				dsm_segment *segment)
{
	BackgroundWorkerHandle *handle = idem_start_worker(type, function, database, segment);

	if (handle == NULL)
		return false;

	/* It takes its time at most, and interrupts are served meanwhile. */
	if (WaitForBackgroundWorkerShutdown(handle) == BGWH_POSTMASTER_DIED)
		proc_exit(1);
	pfree(handle);

	return true;
}
