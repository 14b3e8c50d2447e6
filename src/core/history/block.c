/*-------------------------------------------------------------------------
 *
 * block.c
 *	  Reads the rows of idem_history_block.
 *
 * The blocks of a segment cover all hashes without a gap, so a reader notices
 * a missing row.
 *
 * A duplicate must wait until its record's commit is durable, but not until
 * the packing is.  So a block names the newest transaction that wrote one of
 * its records.  That id means something only in the cluster that wrote the
 * block, which is the case if written_by is the row's xmin.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/history.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* Start with the block that covers a hash. */
void
idem_blocks_begin(IdemBlockScan *scan, const IdemNode *segment,
				  Snapshot snapshot, int64 from)
{
	memset(scan, 0, offsetof(IdemBlockScan, codec));
	scan->segment = segment;
	scan->snapshot = snapshot;
	scan->from = from;
	scan->context = CurrentMemoryContext;
}

static void
start_decoding(IdemBlockScan *scan)
{
	IdemBytes	bytes = {VARDATA(scan->data), VARSIZE(scan->data) - VARHDRSZ};

	idem_decode_start(&scan->codec, &scan->header, bytes);
	scan->codec.context = scan->context;
}

/* Make a row the current block.  guessed: only if it covers scan->from. */
static void
read_block(IdemBlockScan *scan, Relation table, HeapTuple row, bool guessed)
{
	TransactionId xmin = HeapTupleHeaderGetRawXmin(row->t_data);
	Datum		values[BLOCK_COLUMNS];
	bool		isnull[BLOCK_COLUMNS];
	IdemBlockHeader header = {.origin = scan->segment->packed_at};

	idem_row_read(table, row, BLOCK_COLUMNS, values, isnull);
	header.segment_id = DatumGetInt64(values[BLOCK_SEGMENT_ID]);
	header.first_hash = DatumGetInt64(values[BLOCK_FIRST_HASH]);
	header.last_hash = DatumGetInt64(values[BLOCK_LAST_HASH]);
	if (guessed && (header.segment_id != scan->segment->id ||
					header.first_hash > scan->from || header.last_hash < scan->from))
		return;

	scan->header = header;
	scan->tid = row->t_self;
	scan->xmin = HeapTupleHeaderGetXmin(row->t_data);
	scan->committed_by = DatumGetTransactionId(values[BLOCK_WRITTEN_BY]) == xmin
		? DatumGetTransactionId(values[BLOCK_COMMITTED_BY]) : xmin;
	scan->data = isnull[BLOCK_DATA]
		? cstring_to_text("") : DatumGetByteaPCopy(values[BLOCK_DATA]);
	start_decoding(scan);
}

/* An index scan would read the rest of its leaf, which costs more than all else. */
static void
guess_block(IdemBlockScan *scan)
{
	Relation	table = idem_table_open(IDEM_BLOCK_TABLE, AccessShareLock);
	HeapTupleData row;
	Buffer		buffer = idem_guess_row(table, IDEM_BLOCK_KEY, scan->segment->id, scan->from,
										scan->snapshot, &row);

	if (BufferIsValid(buffer))
	{
		read_block(scan, table, &row, true);
		ReleaseBuffer(buffer);
	}
	table_close(table, AccessShareLock);
}

static void
search_block(IdemBlockScan *scan)
{
	ScanKeyData keys[2];
	IdemIndexScan rows;
	HeapTuple	row;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(scan->segment->id));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(scan->from));
	idem_index_scan_begin(&rows, IDEM_BLOCK_TABLE, IDEM_BLOCK_KEY, scan->snapshot, keys, 2);
	if ((row = idem_index_scan_next(&rows)) != NULL)
		read_block(scan, rows.table, row, false);
	idem_index_scan_end(&rows);
}

/*
 * Advance to the next block; false after the last.  If rows are missing before
 * it, or at the end, scan->missing is set until the next call.
 *
 * Each block is looked up again: a pin that an idle cursor kept on the index
 * would hold up vacuuming, and with it a step.
 */
bool
idem_blocks_next(IdemBlockScan *scan)
{
	MemoryContext caller;

	CHECK_FOR_INTERRUPTS();
	idem_blocks_end(scan);
	scan->missing = !scan->done;
	if (scan->done)
		return false;

	caller = MemoryContextSwitchTo(scan->context);
	guess_block(scan);
	if (scan->data == NULL)
		search_block(scan);
	MemoryContextSwitchTo(caller);
	if (scan->data == NULL)
		return false;

	scan->missing = scan->header.first_hash > scan->from;
	scan->done = scan->header.last_hash == IDEM_LAST_HASH;
	if (!scan->done)
		scan->from = scan->header.last_hash + 1;
	return true;
}

static IdemPacked *
with_writer(const IdemBlockScan *scan, IdemPacked *record)
{
	if (record != NULL)
		record->committed_by = scan->committed_by;
	return record;
}

/* The current block's next record, without its hash; see idem_decode_record(). */
IdemPacked *
idem_block_record(IdemBlockScan *scan)
{
	return with_writer(scan, scan->data ? idem_decode_record(&scan->codec) : NULL);
}

/* Search the current block, of which nothing has been read yet. */
IdemPacked *
idem_block_find(IdemBlockScan *scan, const IdemPacked *key)
{
	return with_writer(scan, scan->data ? idem_decode_find(&scan->codec, key) : NULL);
}

/* Go back to the current block's first record. */
void
idem_block_rewind(IdemBlockScan *scan)
{
	idem_decode_end(&scan->codec);
	start_decoding(scan);
}

/* What is wrong at the scan's position, or NULL. */
const char *
idem_blocks_problem(const IdemBlockScan *scan)
{
	if (scan->missing)
		return "lacks rows";
	return scan->data != NULL && scan->codec.damaged ? "has a damaged row" : NULL;
}

#define SALVAGE_HINT \
	"Restore the inbox again, or call idem_accept_load() to continue without those records."

void
idem_segment_lacks_rows(int64 id, IdemRelation table)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("segment %lld of the history lacks rows", (long long) id),
			 errdetail("Table \"%s\" is incomplete.", idem_relation_name(table)),
			 errhint(SALVAGE_HINT)));
}

/* A repack hides rows from older snapshots, and updates the table's row in pg_class. */
static bool
may_be_repacked_since(Snapshot snapshot)
{
	Oid			relid = idem_relation(IDEM_BLOCK_TABLE);
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	TransactionId xmin;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for relation %u", relid);
	xmin = HeapTupleHeaderGetXmin(tuple->t_data);
	ReleaseSysCache(tuple);
	return IsMVCCSnapshot(snapshot) && !TransactionIdIsCurrentTransactionId(xmin) &&
		XidInMVCCSnapshot(xmin, snapshot);
}

/*
 * Errors: 55000 if rows are missing, 40001 if they may only be hidden from the
 * snapshot, XX001 if one is damaged.
 */
void
idem_blocks_check(const IdemBlockScan *scan)
{
	if (scan->missing && may_be_repacked_since(scan->snapshot))
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent rewrite of table \"%s\"",
						idem_relation_name(IDEM_BLOCK_TABLE)),
				 errhint("The transaction might succeed if retried.")));
	if (scan->missing)
		idem_segment_lacks_rows(scan->segment->id, IDEM_BLOCK_TABLE);
	if (idem_blocks_problem(scan) != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED),
				 errmsg("segment %lld of the history has a damaged row", (long long) scan->segment->id),
				 errdetail("A row of table \"idem_history_block\" has a wrong checksum or an unknown format."),
				 errhint(SALVAGE_HINT)));
}

/*
 * The segment's next record, with its hash; NULL after the last.  What cannot
 * be read is an error, or is skipped if scan->salvage is set.
 */
IdemPacked *
idem_blocks_next_record(IdemBlockScan *scan)
{
	IdemPacked *record;

	while ((record = idem_block_record(scan)) == NULL)
	{
		bool		more;

		if (!scan->salvage)
			idem_blocks_check(scan);
		more = idem_blocks_next(scan);
		if (!scan->salvage)
			idem_blocks_check(scan);
		if (!more)
			return NULL;
	}
	record->hash = idem_key_hash(record->consumer_id, record->id);
	return record;
}

/* Free the current block. */
void
idem_blocks_end(IdemBlockScan *scan)
{
	if (scan->data == NULL)
		return;
	idem_decode_end(&scan->codec);
	pfree(scan->data);
	scan->data = NULL;
}
