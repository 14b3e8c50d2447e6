/*-------------------------------------------------------------------------
 *
 * horizon.c
 *	  Decides whether the transactions that a step waits for have ended.
 *
 * Only transactions of this database can use its inbox, so no others count.
 * PostgreSQL's own horizons do not make that distinction: a transaction in any
 * database holds back the xmin of every snapshot in the cluster.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"

#include "access/twophase.h"
#include "miscadmin.h"
#include "storage/lwlock.h"
#include "storage/proc.h"

/*
 * A transaction of the first round may export its snapshot to a newer one, as
 * for pg_dump --snapshot.  The second round waits for those.
 */
#define READER_ROUNDS 2

/* Other backends change their fields without holding ProcArrayLock. */
#define READ_XID(field) (*(const volatile TransactionId *) &(field))

/* Whether a transaction id is not older than a horizon. */
static bool
has_passed(TransactionId oldest, FullTransactionId horizon)
{
	FullTransactionId next = ReadNextFullTransactionId();
	uint32		epoch = EpochFromFullTransactionId(next);

	/* The oldest one was given out at most one wraparound ago. */
	if (oldest > XidFromFullTransactionId(next))
		epoch--;
	return FullTransactionIdPrecedesOrEquals(horizon,
											 FullTransactionIdFromEpochAndXid(epoch,
																			  oldest));
}

/* A PGPROC's xid if it belongs to this database and precedes limit. */
static TransactionId
xid_before(const PGPROC *proc, TransactionId limit)
{
	TransactionId xid = READ_XID(proc->xid);

	return proc->databaseId == MyDatabaseId && TransactionIdIsNormal(xid) &&
		TransactionIdPrecedes(xid, limit) ? xid : InvalidTransactionId;
}

/* The oldest xid running or prepared in this database, or else the next. */
TransactionId
idem_oldest_active_xid(void)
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

/* Whether every transaction that may hold an older view has ended. */
bool
idem_views_passed(const IdemRing *ring)
{
	return has_passed(idem_oldest_active_xid(), ring->horizon);
}

/* Whether no standby reports an older xmin; feedback names no database. */
static bool
standbys_passed(FullTransactionId horizon)
{
	TransactionId oldest;

	ProcArrayGetReplicationSlotXmin(&oldest, NULL);
	LWLockAcquire(ProcArrayLock, LW_SHARED);
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];

		if (proc->pid != 0 && (proc->statusFlags & PROC_AFFECTS_ALL_HORIZONS))
			oldest = TransactionIdOlder(oldest, READ_XID(proc->xmin));
	}
	LWLockRelease(ProcArrayLock);

	return !TransactionIdIsValid(oldest) || has_passed(oldest, horizon);
}

/* Identifies a backend's current transaction, like a virtual xid. */
static int64
reader_id(uint32 procno)
{
	return ((int64) procno << 32) | idem_proc_lxid(&ProcGlobal->allProcs[procno]);
}

static bool
has_older_snapshot(const PGPROC *proc, FullTransactionId horizon)
{
	TransactionId xmin = READ_XID(proc->xmin);

	return proc->pid != 0 && proc->databaseId == MyDatabaseId &&
		(proc->statusFlags & (PROC_IN_VACUUM | PROC_IN_LOGICAL_DECODING)) == 0 &&
		TransactionIdIsNormal(xmin) &&
		TransactionIdPrecedes(xmin, XidFromFullTransactionId(horizon));
}

static void
begin_round(IdemReaders *readers, FullTransactionId horizon)
{
	readers->round++;
	readers->count = 0;
	readers->ids = palloc(ProcGlobal->allProcCount * sizeof(int64));

	LWLockAcquire(ProcArrayLock, LW_SHARED);
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];

		if (has_older_snapshot(proc, horizon) &&
			(proc != MyProc || readers->round == 1))
			readers->ids[readers->count++] = reader_id(i);
	}
	LWLockRelease(ProcArrayLock);
}

static bool
round_is_over(const IdemReaders *readers, FullTransactionId horizon)
{
	for (int i = 0; i < readers->count; i++)
	{
		uint32		procno = (uint32) (readers->ids[i] >> 32);

		if (procno < ProcGlobal->allProcCount &&
			reader_id(procno) == readers->ids[i] &&
			has_older_snapshot(&ProcGlobal->allProcs[procno], horizon))
			return false;
	}
	return true;
}

/*
 * Whether every snapshot that may miss a survivor is gone: one taken before
 * the last departure does not see the record in the current generation, and
 * after TRUNCATE nobody sees it in the previous one.  A pg_dump would lose it.
 *
 * Usually xmin settles this.  If another database holds xmin back, note who
 * has a snapshot once all departures have committed, and wait for them across
 * calls, as CREATE INDEX CONCURRENTLY does within one.
 */
bool
idem_snapshots_passed(IdemRing *ring, Relation table)
{
	FullTransactionId horizon = ring->snapshot_horizon;

	if (has_passed(GetOldestNonRemovableTransactionId(table), horizon))
		return true;
	if (!has_passed(idem_oldest_active_xid(), horizon) ||
		!standbys_passed(horizon))
		return false;

	while (round_is_over(&ring->readers, horizon))
	{
		if (ring->readers.round >= READER_ROUNDS)
			return true;
		begin_round(&ring->readers, horizon);
	}
	return false;
}
