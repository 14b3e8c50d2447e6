/*-------------------------------------------------------------------------
 *
 * scan.c
 *	  Reads rows as they are now, regardless of the transaction's snapshot.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/table_internal.h"

#include "access/xact.h"
#include "catalog/pg_am.h"
#include "catalog/pg_collation.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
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
 *
 * The scan goes backward, because the entries of a key are in the order of the
 * table's pages.  A transaction that updates a row many times then finds its
 * latest version without passing all the others.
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
			   index_getnext_slot(scan, BackwardScanDirection, slot))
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

/* Scan key for a text column that is compared byte by byte. */
void
idem_text_key(ScanKey key, AttrNumber attno, const char *value)
{
	ScanKeyEntryInitialize(key, 0, attno, BTEqualStrategyNumber, InvalidOid,
						   C_COLLATION_OID, F_TEXTEQ, CStringGetTextDatum(value));
}

static bool
serves_keys(Relation index, const ScanKeyData *keys, int nkeys)
{
	bool		serves = index->rd_rel->relam == BTREE_AM_OID &&
	index->rd_index->indisvalid && RelationGetIndexPredicate(index) == NIL &&
	IndexRelationGetNumberOfKeyAttributes(index) >= nkeys;

	for (int i = 0; i < nkeys && serves; i++)
		serves = index->rd_index->indkey.values[i] == keys[i].sk_attno &&
			(!OidIsValid(index->rd_indcollation[i]) ||
			 index->rd_indcollation[i] == keys[i].sk_collation);
	return serves;
}

/*
 * Copies of the rows that match equality keys on the table's columns, found
 * through an index if there is a suitable one and the table is not tiny.
 *
 * snapshot: NULL for the rows that idem_read_rows() would see.
 */
List *
idem_find_rows(Relation table, Snapshot snapshot, ScanKey keys, int nkeys)
{
	/* One page is cheaper than an index, but that narrows predicate locks. */
	bool		use_index = nkeys > 0 && (IsolationIsSerializable() || RelationGetNumberOfBlocks(table) > 1);
	List	   *indexes = use_index ? RelationGetIndexList(table) : NIL;
	List	   *rows = NIL;
	bool		scanned = false;

	if (snapshot == NULL)
		CommandCounterIncrement();
	snapshot = RegisterSnapshot(snapshot != NULL ? snapshot : GetLatestSnapshot());
	for (int n = 0; n < list_length(indexes) && !scanned; n++)
	{
		Relation	index = index_open(list_nth_oid(indexes, n), AccessShareLock);

		scanned = serves_keys(index, keys, nkeys);
		for (int i = 0; i < nkeys && scanned; i++)
			keys[i].sk_attno = (AttrNumber) (i + 1);
		if (scanned)
			rows = idem_scan_index(table, index, snapshot, keys, nkeys);
		index_close(index, AccessShareLock);
	}
	if (!scanned)
		rows = scan_table(table, snapshot, keys, nkeys);
	UnregisterSnapshot(snapshot);
	list_free(indexes);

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
