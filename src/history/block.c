/*-------------------------------------------------------------------------
 *
 * block.c
 *	  Reads and writes the rows of idem_history_block.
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
#include "history/history.h"

#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

/* With the other columns, the largest row that fits on a page. */
#define BLOCK_BYTES 8096

enum
{
	BLOCK_SEGMENT_ID,
	BLOCK_FIRST_HASH,
	BLOCK_LAST_HASH,
	BLOCK_WRITTEN_BY,
	BLOCK_COMMITTED_BY,
	BLOCK_DATA,
	BLOCK_COLUMNS
};

/* Start with the block that covers a hash. */
void
idem_blocks_begin(IdemBlockScan *scan, const IdemNode *segment,
				  Snapshot snapshot, int64 from)
{
	ScanKeyData keys[2];

	memset(scan, 0, offsetof(IdemBlockScan, codec));
	scan->segment = segment;
	scan->from = from;
	scan->context = CurrentMemoryContext;
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ,
				Int64GetDatum(segment->id));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_INT8GE,
				Int64GetDatum(from));
	idem_index_scan_begin(&scan->rows, IDEM_BLOCK_TABLE, IDEM_BLOCK_KEY,
						  snapshot, keys, 2);
}

static void
read_block(IdemBlockScan *scan, HeapTuple row)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);
	TransactionId xmin = HeapTupleHeaderGetRawXmin(row->t_data);
	Datum		values[BLOCK_COLUMNS];
	bool		isnull[BLOCK_COLUMNS];
	IdemBytes	bytes;

	idem_row_read(scan->rows.table, row, BLOCK_COLUMNS, values, isnull);
	scan->header.segment_id = scan->segment->id;
	scan->header.first_hash = DatumGetInt64(values[BLOCK_FIRST_HASH]);
	scan->header.last_hash = DatumGetInt64(values[BLOCK_LAST_HASH]);
	scan->header.origin = scan->segment->packed_at;
	scan->tid = row->t_self;
	scan->xmin = HeapTupleHeaderGetXmin(row->t_data);
	scan->committed_by = DatumGetTransactionId(values[BLOCK_WRITTEN_BY]) == xmin
		? DatumGetTransactionId(values[BLOCK_COMMITTED_BY]) : xmin;
	scan->data = isnull[BLOCK_DATA]
		? cstring_to_text("") : DatumGetByteaPCopy(values[BLOCK_DATA]);
	bytes = (IdemBytes)
	{
		VARDATA(scan->data), VARSIZE(scan->data) - VARHDRSZ
	};
	idem_decode_start(&scan->codec, &scan->header, bytes);
	MemoryContextSwitchTo(caller);
}

/*
 * Advance to the next block; false after the last.  If rows are missing before
 * it, or at the end, scan->missing is set until the next call.
 */
bool
idem_blocks_next(IdemBlockScan *scan)
{
	HeapTuple	row = scan->done ? NULL : idem_index_scan_next(&scan->rows);

	CHECK_FOR_INTERRUPTS();
	if (scan->data != NULL)
		pfree(scan->data);
	scan->data = NULL;
	scan->missing = !scan->done;
	if (row == NULL)
		return false;

	read_block(scan, row);
	scan->missing = scan->header.first_hash > scan->from;
	scan->done = scan->header.last_hash == IDEM_LAST_HASH;
	if (!scan->done)
		scan->from = scan->header.last_hash + 1;
	return true;
}

/* The current block's next record, without its hash; see idem_decode_record(). */
IdemPacked *
idem_block_record(IdemBlockScan *scan)
{
	IdemPacked *record = scan->data ? idem_decode_record(&scan->codec) : NULL;

	if (record != NULL)
		record->committed_by = scan->committed_by;
	return record;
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

/* Errors: 55000 if rows are missing, XX001 if one is damaged. */
void
idem_blocks_check(const IdemBlockScan *scan)
{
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

void
idem_blocks_end(IdemBlockScan *scan)
{
	if (scan->data != NULL)
		pfree(scan->data);
	idem_index_scan_end(&scan->rows);
}

static void
start_block(IdemBlockWriter *writer)
{
	idem_encode_start(&writer->codec, writer->header.origin, &writer->block);
	writer->records = 0;
	writer->committed_by = FrozenTransactionId;
}

/* Start writing blocks at header->first_hash. */
void
idem_block_writer_begin(IdemBlockWriter *writer, const IdemBlockHeader *header)
{
	writer->header = *header;
	writer->bytes = 0;
	writer->next_xid = ReadNextTransactionId();
	initStringInfo(&writer->block);
	start_block(writer);
}

static void
insert_block(IdemBlockWriter *writer, int64 last_hash)
{
	Datum		values[BLOCK_COLUMNS];
	bool		isnull[BLOCK_COLUMNS] = {0};
	text	   *data;

	writer->header.last_hash = last_hash;
	idem_encode_finish(&writer->header, &writer->block);
	data = cstring_to_text_with_len(writer->block.data, writer->block.len);
	values[BLOCK_SEGMENT_ID] = Int64GetDatum(writer->header.segment_id);
	values[BLOCK_FIRST_HASH] = Int64GetDatum(writer->header.first_hash);
	values[BLOCK_LAST_HASH] = Int64GetDatum(last_hash);
	values[BLOCK_WRITTEN_BY] = TransactionIdGetDatum(GetCurrentTransactionId());
	values[BLOCK_COMMITTED_BY] = TransactionIdGetDatum(writer->committed_by);
	values[BLOCK_DATA] = PointerGetDatum(data);
	idem_insert_into(IDEM_BLOCK_TABLE, BLOCK_COLUMNS, values, isnull);
	pfree(data);
	writer->bytes += writer->block.len;
}

void
idem_block_writer_add(IdemBlockWriter *writer, const IdemPacked *record)
{
	TransactionId next = writer->next_xid;
	int64		previous_hash = writer->codec.previous.hash;
	int			length = writer->block.len;

	idem_encode_record(&writer->codec, record, &writer->block);

	/* Records with the same hash have to share a block. */
	if (writer->block.len > BLOCK_BYTES && writer->records > 0 &&
		record->hash != previous_hash)
	{
		writer->block.len = length;
		insert_block(writer, previous_hash);
		writer->header.first_hash = previous_hash + 1;
		start_block(writer);
		idem_encode_record(&writer->codec, record, &writer->block);
	}
	if (writer->records++ == 0 ||
		next - record->committed_by < next - writer->committed_by)
		writer->committed_by = record->committed_by;
}

/* Write the last block, which extends to last_hash even if it is empty. */
void
idem_block_writer_end(IdemBlockWriter *writer, int64 last_hash)
{
	insert_block(writer, last_hash);
	pfree(writer->block.data);
}
