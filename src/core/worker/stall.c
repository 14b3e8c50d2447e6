/*-------------------------------------------------------------------------
 *
 * stall.c
 *	  Reports why a database is not maintained.
 *
 * The log gets one line when a stall begins, and one when it ends.  Meanwhile
 * idem_generation.last_error has the reason.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"
#include "core/table/owner.h"
#include "core/worker/last_error.h"

#include "access/xact.h"
#include "commands/extension.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

static void
log_resumed(const IdemStall *stall)
{
	ereport(LOG,
			(errmsg("idem_inbox maintenance has resumed in database \"%s\"",
					NameStr(stall->database))));
}

/* reason: NULL if maintenance is not paused. */
void
idem_report_paused(IdemStall *stall, const char *reason)
{
	if (reason != NULL && !stall->paused)
		ereport(LOG,
				(errmsg("idem_inbox maintenance is paused in database \"%s\": %s",
						NameStr(stall->database), reason)));
	else if (reason == NULL && stall->paused)
		log_resumed(stall);
	stall->paused = reason != NULL;
}

/* For the worker, and for the launcher if it starts none. */
void
idem_report_skipped(IdemStall *stall, Oid database, IdemSkip reason)
{
	static const char *const reasons[] = {
		[IDEM_SKIP_READ_ONLY] = "default_transaction_read_only is on for the server, the database or the bootstrap superuser",
		[IDEM_SKIP_TEMPLATE] = "the database is a template",
		[IDEM_SKIP_NO_CONNECTIONS] = "the database does not allow connections",
		[IDEM_SKIP_LOCKED] = "another transaction has locked the database or its pg_class"
	};

	if (reason != IDEM_NOT_SKIPPED)
		idem_set_last_error(database, reason == IDEM_SKIP_READ_ONLY ? IDEM_STALL_READ_ONLY : IDEM_STALL_OTHER,
							reasons[reason]);
	if (reason == stall->skipped)
		return;
	stall->skipped = reason;

	if (reason == IDEM_NOT_SKIPPED)
		log_resumed(stall);
	else
		ereport(LOG,
				(errmsg("idem_inbox worker skips database \"%s\": %s",
						NameStr(stall->database), reasons[reason]),
				 errdetail("No record expires there unless a scheduler calls idem_maintain().")));
}

/*
 * A sentence that names who blocks maintenance; NULL if that is not known.
 * It locks none of the inbox's tables.
 */
static char *
describe_blocker(void)
{
	MemoryContext caller = CurrentMemoryContext;
	char	   *description = NULL;

	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	if (OidIsValid(get_extension_oid("idem_inbox", true)) &&
		idem_read_extension().version >= IDEM_OLDEST_SERVED && OidIsValid(idem_find_private_schema()) &&
		idem_member_hazard(idem_read_extension().owner, false) == NULL)
	{
		IdemCaller	worker;

		idem_become_owner(&worker, idem_read_extension().owner, SECURITY_RESTRICTED_OPERATION);
		SPI_connect();
		if (SPI_execute("SELECT description FROM " IDEM_PRIVATE_SCHEMA "._idem_blocker()", true, 1) != SPI_OK_SELECT)
			elog(ERROR, "could not call _idem_blocker()");
		description = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1);
		if (description != NULL)
			description = MemoryContextStrdup(caller, description);
		SPI_finish();
		idem_leave_owner(&worker, false);
	}
	PopActiveSnapshot();
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
	return description;
}

/*
 * For a worker that could take no step, outside any transaction.
 *
 * lock_error: the message, if the step gave way by an error; or NULL.
 */
void
idem_report_blocked(IdemStall *stall, const char *lock_error)
{
	const char *reason = lock_error != NULL ? lock_error : "another transaction holds a conflicting lock";
	const char *blocker;

	stall->blocked = Min(stall->blocked + 1, IDEM_BLOCKED_TIMES + 1);
	if (stall->blocked >= IDEM_BLOCKED_TIMES)
		idem_set_last_error(MyDatabaseId, IDEM_STALL_OTHER, reason);
	else
		idem_clear_last_error(MyDatabaseId);
	if (stall->blocked != IDEM_BLOCKED_TIMES)
		return;

	blocker = describe_blocker();
	ereport(LOG,
			(errmsg("idem_inbox maintenance is blocked in database \"%s\": %s",
					NameStr(stall->database), reason),
			 blocker != NULL ? errdetail_internal("%s", blocker) : 0,
			 errhint("No record expires until that ends. See idem_health().")));
}

/* For a worker that has taken a step. */
void
idem_report_unblocked(IdemStall *stall)
{
	if (stall->blocked >= IDEM_BLOCKED_TIMES)
		ereport(LOG,
				(errmsg("idem_inbox maintenance is no longer blocked in database \"%s\"",
						NameStr(stall->database))));
	stall->blocked = 0;
}
