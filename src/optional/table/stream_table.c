/*-------------------------------------------------------------------------
 *
 * stream_table.c
 *	  Access to idem_stream, the table of stream positions.
 *
 * A write replaces exactly the row version that was read, or fails.  The
 * primary key arbitrates a stream's first position and the row lock all later
 * ones.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/table/stream_table.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/transam.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/procarray.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static void
make_keys(const IdemStream *stream, ScanKey keys)
{
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(stream->consumer_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ,
				PointerGetDatum(stream->name));
}

/*
 * The transaction that is updating or deleting a row, if any.  One that has
 * committed since the row was read counts too, so that the caller reads again.
 */
static TransactionId
writer_of(Relation table, HeapTuple copy)
{
	HeapTupleData row = {.t_self = copy->t_self};
	TransactionId xid = InvalidTransactionId;
	Buffer		buffer;

	if ((copy->t_data->t_infomask & HEAP_XMAX_INVALID) ||
		!heap_fetch(table, SnapshotAny, &row, &buffer, false))
		return InvalidTransactionId;

	/* The copy was made without this lock, so its xmax may be torn. */
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	if (!HeapTupleHeaderIsOnlyLocked(row.t_data))
		xid = HeapTupleHeaderGetUpdateXid(row.t_data);
	UnlockReleaseBuffer(buffer);

	if (TransactionIdIsValid(xid) &&
		(TransactionIdIsInProgress(xid) || TransactionIdDidCommit(xid)))
		return xid;
	return InvalidTransactionId;
}

static void
set_row(IdemStream *stream, HeapTuple row)
{
	bool		isnull;

	stream->row = row;
	stream->position = IDEM_NO_POSITION;
	stream->writer = InvalidTransactionId;
	if (row == NULL)
		return;

	idem_check_serializable(HeapTupleHeaderGetXmin(row->t_data));
	stream->position =
		DatumGetInt64(heap_getattr(row, STREAM_POSITION + 1,
								   RelationGetDescr(stream->table), &isnull));
	stream->writer = writer_of(stream->table, row);
}

/*
 * Read the latest committed position, or this transaction's own.
 *
 * Error: 40001 under SERIALIZABLE if the snapshot cannot see it.
 */
void
idem_stream_read(IdemStream *stream)
{
	ScanKeyData keys[2];
	List	   *rows;

	make_keys(stream, keys);
	rows = idem_read_rows(stream->table, idem_relation(IDEM_STREAM_KEY),
						  keys, lengthof(keys));
	set_row(stream, rows != NIL ? linitial(rows) : NULL);
}

/* Like idem_stream_read(), but also reports an uncommitted first position. */
void
idem_stream_probe(IdemStream *stream)
{
	Relation	index = idem_index_open(IDEM_STREAM_KEY, AccessShareLock);
	ScanKeyData keys[2];
	HeapTuple	row;
	TransactionId pending;
	IdemProbe	probe;

	make_keys(stream, keys);
	probe = idem_probe_unique(stream->table, index, keys, lengthof(keys),
							  &row, &pending);
	index_close(index, NoLock);
	if (probe == IDEM_FOUND)
	{
		set_row(stream, row);
		return;
	}

	/* A probe can miss a row whose update commits during the scan. */
	idem_stream_read(stream);
	if (stream->row == NULL && probe == IDEM_PENDING)
		stream->writer = pending;
}

/*
 * Store a position; IDEM_NO_POSITION deletes the row.
 *
 * Returns TM_Ok, TM_WouldBlock on timeout, or another value if the row has
 * changed since it was read.
 */
TM_Result
idem_stream_write(const IdemStream *stream, int64 position,
				  const IdemPatience *patience)
{
	Datum		values[STREAM_COLUMNS] = {
		[STREAM_POSITION] = Int64GetDatum(position),
		[STREAM_UPDATED_AT] = TimestampTzGetDatum(GetCurrentTimestamp()),
		[STREAM_CONSUMER_ID] = Int32GetDatum(stream->consumer_id),
		[STREAM_NAME] = PointerGetDatum(stream->name)
	};
	bool		isnull[STREAM_COLUMNS] = {0};
	ItemPointerData tid;

	if (stream->row == NULL)
		return idem_insert_row(stream->table, STREAM_COLUMNS, values, isnull,
							   idem_relation(IDEM_STREAM_KEY), &tid)
			? TM_Ok : TM_Updated;

	/* Locking first costs a WAL record, but an update cannot time out. */
	tid = stream->row->t_self;
	if (patience->bounded)
	{
		TM_Result	result = idem_lock_row_within(stream->table, &tid,
												  LockTupleNoKeyExclusive,
												  patience);

		if (result != TM_Ok)
			return result;
	}
	if (position == IDEM_NO_POSITION)
		return idem_delete_row(stream->table, &tid, true);
	return idem_update_row(stream->table, &tid, STREAM_COLUMNS, values, isnull,
						   true);
}

/*
 * Delete a consumer's rows; false if one was updated concurrently.  There may
 * be millions, so they are not collected first.
 */
static bool
delete_visible(Relation table, int32 consumer_id)
{
	Relation	index = idem_index_open(IDEM_STREAM_KEY, AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	IndexScanDesc scan = idem_index_beginscan(table, index, snapshot, 1);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext,
												  "idem_inbox stream deletion",
												  ALLOCSET_DEFAULT_SIZES);
	ScanKeyData key;
	bool		all = true;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(consumer_id));
	index_rescan(scan, &key, 1, NULL, 0);
	while (index_getnext_slot(scan, ForwardScanDirection, slot))
	{
		MemoryContext context = MemoryContextSwitchTo(per_row);

		CHECK_FOR_INTERRUPTS();
		if (idem_delete_row(table, &slot->tts_tid, true) == TM_Updated)
			all = false;
		MemoryContextSwitchTo(context);
		MemoryContextReset(per_row);
	}
	MemoryContextDelete(per_row);
	ExecDropSingleTupleTableSlot(slot);
	index_endscan(scan);
	UnregisterSnapshot(snapshot);
	index_close(index, NoLock);
	return all;
}

/* Delete the streams of a consumer that can no longer claim. */
void
idem_streams_delete(int32 consumer_id)
{
	Relation	table = idem_table_open(IDEM_STREAM_TABLE, RowExclusiveLock);

	while (!delete_visible(table, consumer_id))
		CHECK_FOR_INTERRUPTS();
	table_close(table, NoLock);
}
