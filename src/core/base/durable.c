/*-------------------------------------------------------------------------
 *
 * durable.c
 *	  Waits until another transaction's commit is as durable as ours would be.
 *
 * A commit can be visible before it is durable: it was asynchronous, its wait
 * for a standby was canceled, or the server restarted during that wait.  A
 * consumer acknowledges a duplicate, so it must not learn of one that a crash
 * or a failover could still undo.
 *
 * PostgreSQL does not keep the LSN of a synchronous commit, so the wait is for
 * all WAL flushed so far.  To spare old rows that wait, shared memory holds a
 * horizon for each level of synchronous_commit, below which every transaction
 * is durable.  It advances by samples: all transactions older than the oldest
 * running one ended before the current end of WAL, so they are durable once
 * that position is.  A horizon that lags costs a wait, never a wrong answer.
 * So without preloading, each backend simply keeps horizons of its own.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"
#include "storage/spin.h"

/* The levels are the SYNC_REP_WAIT_* modes, followed by this one. */
#define LOCAL_FLUSH NUM_SYNC_REP_WAIT_MODE
#define LEVELS (LOCAL_FLUSH + 1)

/* Transaction IDs include the epoch. */
typedef struct DurableHorizon
{
	pg_atomic_uint64 xid;		/* older transactions are durable */
	slock_t		mutex;			/* protects the sample and changes of xid */
	uint64		sample_xid;		/* becomes xid once sample_lsn is durable */
	XLogRecPtr	sample_lsn;
} DurableHorizon;

static DurableHorizon private_horizons[LEVELS];
static DurableHorizon *horizons = private_horizons;
static bool advance_at_commit = false;
static bool server_has_sync_flags;

static void
init_horizons(void)
{
	for (int i = 0; i < LEVELS; i++)
	{
		pg_atomic_init_u64(&horizons[i].xid, 0);
		SpinLockInit(&horizons[i].mutex);
		horizons[i].sample_xid = 0;
		horizons[i].sample_lsn = InvalidXLogRecPtr;
	}
}

Size
idem_durable_size(void)
{
	return sizeof(private_horizons);
}

/* For the shmem_startup_hook, which holds AddinShmemInitLock. */
void
idem_durable_start(void)
{
	bool		found;

	horizons = ShmemInitStruct("idem_inbox durability", idem_durable_size(), &found);
	if (!found)
		init_horizons();
}

static bool
has_sync_standbys(void)
{
	uint8		status;

	if (max_wal_senders == 0)
		return false;
	status = idem_sync_standbys_byte(WalSndCtl);
	if (!server_has_sync_flags)
		return status != 0;

	/* Until the checkpointer has published it, the setting decides. */
	return (status & SYNC_STANDBY_INIT) != 0
		? (status & SYNC_STANDBY_DEFINED) != 0 : SyncRepStandbyNames[0] != '\0';
}

/* What a commit in this session would wait for. */
static int
required_level(void)
{
	if (synchronous_commit == SYNCHRONOUS_COMMIT_LOCAL_FLUSH ||
		!has_sync_standbys())
		return LOCAL_FLUSH;
	if (synchronous_commit == SYNCHRONOUS_COMMIT_REMOTE_WRITE)
		return SYNC_REP_WAIT_WRITE;
	if (synchronous_commit == SYNCHRONOUS_COMMIT_REMOTE_APPLY)
		return SYNC_REP_WAIT_APPLY;
	return SYNC_REP_WAIT_FLUSH;
}

static XLogRecPtr
durable_lsn(int level)
{
	XLogRecPtr	lsn;

	if (level == LOCAL_FLUSH)
		return GetFlushRecPtr(NULL);

	LWLockAcquire(SyncRepLock, LW_SHARED);
	lsn = WalSndCtl->lsn[level];
	LWLockRelease(SyncRepLock);
	return lsn;
}

/* The insert position skips a new page's header, which cannot be flushed. */
static XLogRecPtr
end_of_wal(void)
{
	XLogRecPtr	lsn = GetXLogInsertRecPtr();

	if (XLogSegmentOffset(lsn, wal_segment_size) == SizeOfXLogLongPHD ||
		lsn % XLOG_BLCKSZ == SizeOfXLogShortPHD)
		lsn -= lsn % XLOG_BLCKSZ;
	return lsn;
}

/*
 * Add the epoch to a transaction ID.  That of a frozen row may come out too
 * recent, which is the safe direction.
 */
static uint64
with_epoch(TransactionId xid)
{
	uint64		next = U64FromFullTransactionId(ReadNextFullTransactionId());
	uint32		age = (uint32) next - xid;

	return next - Min(age, next);
}

/* Replace the samples that have become durable.  Raises no error. */
static void
advance_horizons(void)
{
	/* The transaction ID must be read before the WAL position. */
	uint64		xid = with_epoch(idem_oldest_xid_in_cluster());
	XLogRecPtr	lsn = end_of_wal();

	for (int i = has_sync_standbys() ? 0 : LOCAL_FLUSH; i < LEVELS; i++)
	{
		DurableHorizon *horizon = &horizons[i];
		XLogRecPtr	durable = durable_lsn(i);

		SpinLockAcquire(&horizon->mutex);
		if (horizon->sample_lsn <= durable && horizon->sample_xid <= xid)
		{
			pg_atomic_write_u64(&horizon->xid,
								lsn <= durable ? xid : horizon->sample_xid);
			horizon->sample_xid = xid;
			horizon->sample_lsn = lsn;
		}
		SpinLockRelease(&horizon->mutex);
	}
}

static bool
is_known_durable(TransactionId xid, int level)
{
	uint64		full = with_epoch(xid);

	if (full >= pg_atomic_read_u64(&horizons[level].xid))
		advance_horizons();
	return full < pg_atomic_read_u64(&horizons[level].xid);
}

/*
 * Whether the synchronous standbys have confirmed a position.  durable_lsn()
 * only advances when one of them replies, which an idle one that has just been
 * made synchronous has no reason to do.
 */
static bool
standbys_have(XLogRecPtr lsn, int level)
{
	SyncRepStandbyData *standbys;
	int			confirmed = 0;
	int			n;

	if (lsn <= durable_lsn(level))
		return true;
	if (SyncRepConfig == NULL)
		return false;

	n = SyncRepGetCandidateStandbys(&standbys);
	for (int i = 0; i < n; i++)
		confirmed += lsn <= (level == SYNC_REP_WAIT_WRITE ? standbys[i].write :
							 level == SYNC_REP_WAIT_FLUSH ? standbys[i].flush :
							 standbys[i].apply);
	pfree(standbys);
	return confirmed >= SyncRepConfig->num_sync;
}

/*
 * SyncRepWaitForLSN() will not do: it has no timeout, and it returns normally
 * when canceled.  As there, clearing synchronous_standby_names ends the wait.
 */
static bool
await_standbys(int level, const IdemPatience *patience)
{
	XLogRecPtr	lsn = GetFlushRecPtr(NULL);
	long		pause = 1;

	if (standbys_have(lsn, level))
		return true;

	/* That position may lie inside a record, which no standby can apply. */
	XLogFlush(end_of_wal());
	while (!standbys_have(lsn, level) && has_sync_standbys())
	{
		if (!idem_pause(patience, &pause, WAIT_EVENT_SYNC_REP))
			return false;
	}
	return true;
}

/*
 * Wait until the commit of a row version is as durable as this session's
 * synchronous_commit demands; false on timeout.  Writes no WAL.
 *
 * row: committed, or written by this transaction.
 */
bool
idem_await_durable(HeapTuple row, const IdemPatience *patience)
{
	/* Freezing says nothing about standbys, hence the raw value. */
	TransactionId xmin = HeapTupleHeaderGetRawXmin(row->t_data);
	int			level = required_level();

	if (synchronous_commit == SYNCHRONOUS_COMMIT_OFF || RecoveryInProgress() ||
		TransactionIdIsCurrentTransactionId(xmin) ||
		is_known_durable(xmin, level))
		return true;

	/* The commit log may no longer cover a frozen row. */
	XLogFlush(HeapTupleHeaderXminFrozen(row->t_data)
			  ? end_of_wal() : TransactionIdGetCommitLSN(xmin));
	return level == LOCAL_FLUSH || await_standbys(level, patience);
}

/* The same for a transaction that the commit log may no longer cover. */
bool
idem_await_xid_durable(TransactionId xid, const IdemPatience *patience)
{
	return RecoveryInProgress() || TransactionIdIsCurrentTransactionId(xid) ||
		is_known_durable(xid, required_level()) ||
		idem_await_all_durable(patience);
}

/* The same for every commit so far. */
bool
idem_await_all_durable(const IdemPatience *patience)
{
	int			level = required_level();

	if (synchronous_commit == SYNCHRONOUS_COMMIT_OFF)
		return true;
	XLogFlush(end_of_wal());
	return level == LOCAL_FLUSH || await_standbys(level, patience);
}

/*
 * Called for each write.  Sampling at commit keeps the horizon current, so
 * duplicates of replicated records are still answered if the standby fails.
 */
void
idem_durable_note_write(void)
{
	if (has_sync_standbys())
		advance_at_commit = true;
}

static void
transaction_ends(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT && advance_at_commit)
	{
		advance_at_commit = false;
		advance_horizons();
	}
}

void
idem_durable_init(void)
{
	server_has_sync_flags =
		atoi(GetConfigOption("server_version_num", false, false)) >= IDEM_SYNC_FLAGS_SINCE;
	init_horizons();
	RegisterXactCallback(transaction_ends, NULL);
}
