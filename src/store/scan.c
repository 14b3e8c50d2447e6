/*-------------------------------------------------------------------------
 *
 * scan.c
 *	  Reads rows as they are now, regardless of the transaction's snapshot.
 *
 *-------------------------------------------------------------------------
 */
#include "store/store_internal.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/*
 * Find out who holds a key in a unique index.
 *
 * found: on IDEM_FOUND, receives a copy of the row; may be NULL.
 * pending: on IDEM_PENDING, receives the (sub)transaction to wait for.
 *
 * A committed version is returned even while another transaction updates or
 * deletes it.  If an update commits during the scan, every version may be
 * missed, so IDEM_NOTHING is conclusive only once an insert has succeeded.
 */
IdemProbe
idem_probe_unique(Relation table, Relation index, ScanKey keys, int nkeys,
				  HeapTuple *found, TransactionId *pending)
{
	TupleTableSlot *slot = table_slot_create(table, NULL);
	IdemProbe	result;
	SnapshotData dirty;

	InitDirtySnapshot(dirty);
	for (;;)
	{
		IndexScanDesc scan = idem_index_beginscan(table, index, &dirty, nkeys);
		uint32		token = 0;

		result = IDEM_NOTHING;
		index_rescan(scan, keys, nkeys, NULL, 0);
		while (result != IDEM_FOUND &&
			   index_getnext_slot(scan, ForwardScanDirection, slot))
		{
			result = TransactionIdIsValid(dirty.xmin) ? IDEM_PENDING : IDEM_FOUND;
			*pending = dirty.xmin;
			token = dirty.speculativeToken;
		}
		if (result == IDEM_FOUND && found != NULL)
			*found = ExecCopySlotHeapTuple(slot);
		index_endscan(scan);
		if (token == 0)
			break;

		/* That insert may still back out: don't wait for its transaction. */
		SpeculativeInsertionWait(*pending, token);
		CHECK_FOR_INTERRUPTS();
	}
	ExecDropSingleTupleTableSlot(slot);

	return result;
}

/* Copies of the rows that an index scan returns under a snapshot. */
List *
idem_scan_index(Relation table, Relation index, Snapshot snapshot,
				ScanKey keys, int nkeys)
{
	TupleTableSlot *slot = table_slot_create(table, NULL);
	IndexScanDesc scan = idem_index_beginscan(table, index, snapshot, nkeys);
	List	   *rows = NIL;

	index_rescan(scan, keys, nkeys, NULL, 0);
	while (index_getnext_slot(scan, ForwardScanDirection, slot))
		rows = lappend(rows, ExecCopySlotHeapTuple(slot));
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	return rows;
}

static List *
scan_table(Relation table, Snapshot snapshot, ScanKey keys, int nkeys)
{
	TupleTableSlot *slot = table_slot_create(table, NULL);
	TableScanDesc scan = table_beginscan_strat(table, snapshot, nkeys, keys,
											   true, false);
	List	   *rows = NIL;

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
		rows = lappend(rows, ExecCopySlotHeapTuple(slot));
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	return rows;
}

/*
 * Copies of the matching rows that are committed by now or were written by
 * this transaction.
 *
 * keys: for the leading columns of the index, in order; with InvalidOid as the
 * index, for any columns of the table.
 */
List *
idem_read_rows(Relation table, Oid index_oid, ScanKey keys, int nkeys)
{
	Snapshot	snapshot;
	List	   *rows;

	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	if (OidIsValid(index_oid))
	{
		Relation	index = index_open(index_oid, AccessShareLock);

		for (int i = 0; i < nkeys; i++)
			keys[i].sk_attno = (AttrNumber) (i + 1);
		rows = idem_scan_index(table, index, snapshot, keys, nkeys);
		index_close(index, AccessShareLock);
	}
	else
		rows = scan_table(table, snapshot, keys, nkeys);
	UnregisterSnapshot(snapshot);

	return rows;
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
	if (IsolationIsSerializable())
		idem_require_visible(xmin);
}

/* Error: 40001 if the transaction's snapshot cannot see this commit. */
void
idem_require_visible(TransactionId xmin)
{
	if (TransactionIdIsCurrentTransactionId(xmin) ||
		!XidInMVCCSnapshot(xmin, GetTransactionSnapshot()))
		return;

	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to concurrent update"),
			 errhint("The transaction might succeed if retried.")));
}
