/*-------------------------------------------------------------------------
 *
 * wait.c
 *	  Waits that are limited by max_wait.
 *
 * A lock queue can be left only with an error, so a bounded wait polls.
 *
 *-------------------------------------------------------------------------
 */
#include "base/base.h"

#include "miscadmin.h"
#include "storage/latch.h"

#define MAX_POLL_MS 16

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

	(void) WaitLatch(MyLatch,
					 WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
					 Min(left, *pause), wait_event);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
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
