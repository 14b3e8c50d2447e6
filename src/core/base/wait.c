/*-------------------------------------------------------------------------
 *
 * wait.c
 *	  Waits for other transactions, which max_wait may limit.
 *
 * A lock queue can be left only with an error, so a bounded wait polls.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"

#include "access/twophase.h"
#include "miscadmin.h"
#include "storage/latch.h"
#include "storage/proc.h"

#define MAX_POLL_MS 16

/* Sleep until the time is up or the latch is set. */
void
idem_sleep(long ms, uint32 wait_event)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
					 ms, wait_event);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

/*
 * Sleep between two polls; false if the timeout has expired.
 *
 * pause: in milliseconds, 1 at first; doubled for the next call.
 */
bool
idem_pause(const IdemPatience *patience, long *pause, uint32 wait_event)
{
	long		left = *pause;

	if (patience->bounded)
		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(),
											   patience->until);
	if (left <= 0)
		return false;

	idem_sleep(Min(left, *pause), wait_event);
	*pause = Min(*pause * 2, MAX_POLL_MS);
	return true;
}

/* The wait event of a call that polls for another transaction's lock. */
uint32
idem_claim_wait_event(void)
{
	static uint32 wait_event = 0;

	return idem_wait_event(&wait_event, "IdemInboxClaim");
}

/*
 * Wait for a (sub)transaction to end; false on timeout.
 *
 * Without a timeout this is an ordinary lock wait, so lock_timeout, the
 * deadlock detector and pg_blocking_pids() all work.
 */
bool
idem_wait_for_xact(TransactionId xid, const IdemPatience *patience)
{
	long		pause = 1;

	if (!patience->bounded)
	{
		XactLockTableWait(xid, NULL, NULL, XLTW_None);
		return true;
	}

	while (!idem_try_xact_wait(xid))
	{
		if (!idem_pause(patience, &pause, idem_claim_wait_event()))
			return false;
	}
	return true;
}

/* Other backends change their fields without holding ProcArrayLock. */
#define READ_XID(field) (*(const volatile TransactionId *) &(field))

/* A PGPROC's xid if it belongs to this database and precedes limit. */
static TransactionId
xid_before(const PGPROC *proc, TransactionId limit)
{
	TransactionId xid = READ_XID(proc->xid);

	return proc->databaseId == MyDatabaseId && TransactionIdIsNormal(xid) &&
		TransactionIdPrecedes(xid, limit) ? xid : InvalidTransactionId;
}

/* The oldest xid running or prepared in this database, or else the next. */
static TransactionId
oldest_active_xid(void)
{
	/* Taking XidGenLock ensures that every older xid is in its PGPROC. */
	TransactionId oldest = ReadNextTransactionId();

	LWLockAcquire(ProcArrayLock, LW_SHARED);
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		TransactionId xid = xid_before(&ProcGlobal->allProcs[i], oldest);

		if (TransactionIdIsValid(xid))
			oldest = xid;
	}
	LWLockRelease(ProcArrayLock);

	/*
	 * These come second because PREPARE fills one before it clears the
	 * backend's.  They keep their xid after the transaction has ended.
	 */
	for (int i = 0; i < max_prepared_xacts; i++)
	{
		TransactionId xid = xid_before(&PreparedXactProcs[i], oldest);

		if (TransactionIdIsValid(xid) && TransactionIdIsInProgress(xid))
			oldest = xid;
	}
	return oldest;
}

/* Wait until this database's transactions that have an id by now have ended. */
void
idem_wait_for_older(void)
{
	TransactionId horizon = ReadNextTransactionId();
	TransactionId oldest;

	while (TransactionIdPrecedes(oldest = oldest_active_xid(), horizon))
	{
		CHECK_FOR_INTERRUPTS();
		XactLockTableWait(oldest, NULL, NULL, XLTW_None);
	}
}
