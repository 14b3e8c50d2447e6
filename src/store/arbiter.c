/*-------------------------------------------------------------------------
 *
 * arbiter.c
 *	  Rows of a table under the arbitration of a unique index.
 *
 * The direct way past SPI: an insertion whose unique index only reports a
 * conflict instead of raising 23505.  What this file knows is heap, index and
 * transactions; what the rows mean is its callers' business.
 *
 * How two insertions of one key end:  both rows may reach the table, but the
 * index checks a key and adds its entry under one page lock, so the second
 * one to arrive learns of the first.  It deletes its own row and its caller
 * starts again, now finding the first one's.  If a third transaction saw both
 * conflict, both may give way; then both start again.  Nobody waits with a
 * live row of his own still in the way, so two losers never wait for each
 * other.  Who met a loser's row just before it was deleted waits for that
 * loser's transaction to end, though: an undue wait, which the deadlock
 * detector sees like any other.
 *
 * PostgreSQL's speculative insertion does the same with a token per row, which
 * costs a second WAL record for each row; here only the loser of a race pays.
 *
 *-------------------------------------------------------------------------
 */
#include "store/store_internal.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/latch.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* A bounded wait polls, from 1 ms between two tries up to this many. */
#define MAX_POLL_MS 16

/*
 * Insert a row, unless another live row has its key.
 *
 * table: locked RowExclusiveLock by the caller, until the transaction ends.
 * tuple: on success, it has the row's place.
 * arbiter: the unique index that decides; keys, nkeys: the row's key for it.
 * skipped_index: an index that the row does not belong to, or InvalidOid.
 *
 * Returns false if the row was not inserted; the caller looks again, to see
 * what it lost to.
 */
bool
idem_insert_tuple(Relation table, HeapTuple tuple, Oid arbiter,
				  Oid skipped_index, ScanKey keys, int nkeys)
{
	heap_insert(table, tuple, GetCurrentCommandId(true), 0, NULL);
	if (idem_insert_entries(table, tuple, skipped_index, arbiter, keys, nkeys))
		return true;

	(void) idem_delete_row(table, &tuple->t_self, true);
	return false;
}

/*
 * As idem_insert_tuple(), for values.
 *
 * columns, values, isnull: see idem_row_make().
 * tid: the row's place.
 */
bool
idem_insert_unique(Relation table, int columns, Datum *values, bool *isnull,
				   Oid arbiter, Oid skipped_index,
				   ScanKey keys, int nkeys, ItemPointer tid)
{
	HeapTuple	tuple = idem_row_make(table, columns, values, isnull, NULL,
									  NULL);
	bool		won = idem_insert_tuple(table, tuple, arbiter, skipped_index,
										keys, nkeys);

	*tid = tuple->t_self;
	heap_freetuple(tuple);

	return won;
}

/*
 * Lock the row version at *tid, and no later one.
 *
 * policy: LockWaitBlock, to wait for whoever changes the row, or
 * LockWaitSkip.
 * Returns TM_Ok, or TM_WouldBlock, TM_Updated or TM_Deleted.
 */
TM_Result
idem_lock_row(Relation table, const ItemPointerData *tid, LockTupleMode mode,
			  LockWaitPolicy policy)
{
	TupleTableSlot *slot = table_slot_create(table, NULL);
	ItemPointerData place = *tid;
	Snapshot	snapshot;
	TM_FailureData failure;
	TM_Result	result;

	/* A row that this very command inserted is not its to lock. */
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	result = table_tuple_lock(table, &place, snapshot, slot,
							  GetCurrentCommandId(true), mode, policy, 0,
							  &failure);
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);

	return result;
}

/* Pause between two tries; false if patience has run out. */
bool
idem_pause_within(const IdemPatience *patience, long *pause)
{
	static uint32 wait_event = 0;
	long		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(),
													   patience->until);

	if (left <= 0)
		return false;

	(void) WaitLatch(MyLatch,
					 WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
					 Min(left, *pause),
					 idem_wait_event(&wait_event, "IdemInboxClaim"));
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
	*pause = Min(*pause * 2, MAX_POLL_MS);
	return true;
}

/*
 * As idem_lock_row(), waiting as long as patience lets it; TM_WouldBlock if
 * that ran out.
 */
TM_Result
idem_lock_row_within(Relation table, const ItemPointerData *tid,
					 LockTupleMode mode, const IdemPatience *patience)
{
	LockWaitPolicy policy = patience->bounded ? LockWaitSkip : LockWaitBlock;
	long		pause = 1;
	TM_Result	result;

	do
	{
		result = idem_lock_row(table, tid, mode, policy);
	} while (result == TM_WouldBlock && idem_pause_within(patience, &pause));

	return result;
}

/* A copy of the row version at *tid, be it dead. */
static HeapTuple
read_version(Relation table, ItemPointer tid)
{
	TupleTableSlot *slot = table_slot_create(table, NULL);
	HeapTuple	tuple;

	if (!table_tuple_fetch_row_version(table, tid, SnapshotAny, slot))
		elog(ERROR, "could not read a row that this transaction has replaced");
	tuple = ExecCopySlotHeapTuple(slot);
	ExecDropSingleTupleTableSlot(slot);
	return tuple;
}

/*
 * Replace the row version at *tid, and no later one; *tid becomes the new
 * version's place.
 *
 * columns, values, isnull: see idem_row_make().
 * wait: for another transaction that is changing the row, or return
 * TM_WouldBlock.
 *
 * Returns TM_Ok, or TM_Updated or TM_Deleted if there is a later version or
 * none; the caller looks again.
 */
TM_Result
idem_update_row(Relation table, ItemPointer tid,
				int columns, Datum *values, bool *isnull, bool wait)
{
	HeapTuple	tuple;
	TupleTableSlot *slot;
	TM_FailureData failure;
	LockTupleMode lockmode;
	IdemUpdatedIndexes updated;
	TM_Result	result;

	/* A row that this very command inserted is not its to change. */
	CommandCounterIncrement();

	/* The heap itself cannot update without waiting. */
	if (!wait)
	{
		result = idem_lock_row(table, tid, LockTupleNoKeyExclusive,
							   LockWaitSkip);
		if (result != TM_Ok)
			return result;
	}

	tuple = idem_row_change(table, tid, columns, values, isnull);
	if (tuple == NULL)
		return TM_Deleted;

	slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsHeapTuple);
	ExecStoreHeapTuple(tuple, slot, false);
	result = idem_tuple_update(table, tid, slot, GetCurrentCommandId(true), true,
							   &failure, &lockmode, &updated);
	if (result == TM_Ok)
	{
		HeapTuple	replaced = lockmode == LockTupleNoKeyExclusive
		? NULL : read_version(table, tid);

		/* The slot was updated, not the tuple that it was made of. */
		*tid = tuple->t_self = slot->tts_tid;
		idem_update_entries(table, tuple, replaced, &updated);
		CommandCounterIncrement();
	}
	ExecDropSingleTupleTableSlot(slot);
	heap_freetuple(tuple);

	return result;
}

/* Delete the row version at *tid, and no later one; as idem_update_row(). */
TM_Result
idem_delete_row(Relation table, ItemPointer tid, bool wait)
{
	TM_FailureData failure;
	TM_Result	result;

	/* A row that this very command inserted is not its to delete. */
	CommandCounterIncrement();
	result = idem_tuple_delete(table, tid, GetCurrentCommandId(true), wait,
							   &failure);
	CommandCounterIncrement();

	return result;
}

/*
 * Copies of the rows with these key values that are committed by now, or this
 * transaction's, those of its current command included.
 *
 * index: InvalidOid: none, then keys is only a filter; keys have the table's
 * column numbers.
 */
List *
idem_read_rows(Relation table, Oid index, ScanKey keys, int nkeys)
{
	List	   *rows = NIL;
	Snapshot	snapshot;
	SysScanDesc scan;
	HeapTuple	tuple;

	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	scan = systable_beginscan(table, index, OidIsValid(index), snapshot,
							  nkeys, keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		rows = lappend(rows, heap_copytuple(tuple));
	systable_endscan(scan);
	UnregisterSnapshot(snapshot);

	return rows;
}

/*
 * Wait for a (sub)transaction to end; false if patience ran out first.
 *
 * Without a bound this is PostgreSQL's own wait on the transaction's lock, so
 * that lock_timeout, the deadlock detector, pg_blocking_pids() and
 * cancellation all work.  A bounded wait polls: a lock queue cannot be left
 * without an error.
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
		if (!idem_pause_within(patience, &pause))
			return false;
	}
	return true;
}

/*
 * Refuse to act on a row that the transaction's snapshot cannot see, where
 * PostgreSQL would: under SERIALIZABLE.
 *
 * The other levels get the answer of the moment: a message is a duplicate
 * whenever its record was committed.
 */
void
idem_check_serializable(TransactionId xmin)
{
	if (!IsolationIsSerializable() ||
		TransactionIdIsCurrentTransactionId(xmin) ||
		!XidInMVCCSnapshot(xmin, GetTransactionSnapshot()))
		return;

	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to concurrent update"),
			 errhint("The transaction might succeed if retried.")));
}
