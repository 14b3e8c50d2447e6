/*-------------------------------------------------------------------------
 *
 * autostart.c
 *	  Starts and ends the launcher on a server that does not preload the library.
 *
 * Unless a setting is against it, a session's first writing call starts the
 * launcher if none is running, and so does a later call once per naptime.
 * That is the only recovery from a restart, a crash, a promotion, a terminated
 * launcher or a lack of slots.  The postmaster must not restart the launcher,
 * because it would try forever once the library's file is gone.
 *
 * The caller may be a claim.  So that check logs nothing, and reads a catalog only
 * if there is no launcher.  idem_health() reports a missing one.
 *
 * A lock takes the place of shared memory: the launcher holds launcher_lock for
 * as long as it runs.  If sessions start several at once, all but one end before
 * they connect.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"
#include "core/base/settings.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/builtins.h"

static const LOCKTAG launcher_lock = IDEM_SERVER_LOCK(IDEM_LOCK_LAUNCHER, 0);

static bool
has_launcher(void)
{
	return LockWaiterCount(&launcher_lock) > 0;
}

/*
 * Whether idem_autostart_worker(false) has been called.  A pool's older sessions
 * lack that setting, and would start the launcher again whenever it has ended.
 */
static bool
database_declines(void)
{
	ListCell   *lc;

	foreach(lc, idem_stored_settings("idem_inbox.autostart"))
	{
		const IdemStoredSetting *stored = lfirst(lc);
		bool		is_on;

		if (stored->database == MyDatabaseId && !OidIsValid(stored->role) && parse_bool(stored->value, &is_on))
			return !is_on;
	}
	return false;
}

static void
check_once_per_naptime(void)
{
	static TimestampTz checked_at = 0;
	TimestampTz now;

	if (!idem_autostart || !idem_worker)
		return;

	/* The cast makes a check due when the clock has been set back. */
	now = GetCurrentTransactionStartTimestamp();
	if ((uint64) (now - checked_at) >= (uint64) idem_naptime * USECS_PER_SEC)
	{
		checked_at = now;
		if (!has_launcher() && !database_declines())
			(void) idem_start_launcher();
	}
}

void
idem_autostart_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		idem_writing_call_hook = check_once_per_naptime;
}

/*
 * _idem_request_launcher() → bool
 *
 * Starts the launcher, unless it is running.  False if there is no slot for it.
 * The library must not be preloaded.
 */
PG_FUNCTION_INFO_V1(idem_request_launcher);
Datum
idem_request_launcher(PG_FUNCTION_ARGS)
{
	if (idem_writing_call_hook == NULL)
		elog(ERROR, "the postmaster starts the launcher of a preloaded library");

	PG_RETURN_BOOL(has_launcher() || idem_start_launcher());
}

/* The server releases a process's locks only if that has got far enough in connecting. */
static void
release_locks(int code, Datum arg)
{
	LockReleaseSession(USER_LOCKMETHOD);
}

/* False if another process is the launcher. */
bool
idem_become_launcher(void)
{
	before_shmem_exit(release_locks, 0);
	return LockAcquire(&launcher_lock, ExclusiveLock, true, true) != LOCKACQUIRE_NOT_AVAIL;
}

/* End the launcher.  With replace, start one from the library that is now on disk. */
void
idem_end_launcher(bool replace)
{
	/* This one goes first, so that the successor can take it. */
	LockRelease(&launcher_lock, ExclusiveLock, true);
	if (replace)
		(void) idem_start_launcher();
	proc_exit(0);
}
