/*-------------------------------------------------------------------------
 *
 * block_write.c
 *	  Writes the rows of idem_history_block, so that each fills a page.
 *
 * Records are collected in a run, which is compressed if it consists mostly of
 * results.  A lookup expands the whole run, which limits its length.  Other
 * runs are kept short too, because a lookup skips those before its own.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/history.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"

/* With the header and the other columns, the largest row that fits on a page. */
#define BLOCK_BYTES (8096 - IDEM_BLOCK_HEADER_BYTES)

/* Less room than this is not worth another run. */
#define MIN_ROOM 256

/* Expanding this many results takes about as long as parsing one. */
#define RESULTS_PER_RUN 8
#define MAX_RUN_BYTES (128 * 1024)

/* A lookup decodes half a run on average, and each run costs about 16 bytes. */
#define PLAIN_RUN_RECORDS 64

/* A hash and two lengths; see idem_encode_run(). */
#define RUN_HEADER_BYTES 12

static IdemBytes
bytes_of(const StringInfoData *string)
{
	return (IdemBytes)
	{
		string->data, (uint32) string->len
	};
}

/* InvalidTransactionId stands for no record. */
static TransactionId
newer(const IdemBlockWriter *writer, TransactionId a, TransactionId b)
{
	return !TransactionIdIsValid(a) || writer->next_xid - b < writer->next_xid - a ? b : a;
}

static void
start_run(IdemBlockWriter *writer)
{
	idem_encode_start(&writer->codec, writer->header.origin, &writer->run);
	writer->run_records = 0;
	writer->run_results = 0;
	writer->run_committed_by = InvalidTransactionId;
}

static bool
is_mostly_results(const IdemBlockWriter *writer)
{
	return writer->run_results > (Size) writer->run.len / 2;
}

/* Start writing blocks at header->first_hash. */
void
idem_block_writer_begin(IdemBlockWriter *writer, const IdemBlockHeader *header)
{
	writer->header = *header;
	writer->bytes = 0;
	writer->next_xid = ReadNextTransactionId();
	writer->committed_by = InvalidTransactionId;
	writer->run_limit = BLOCK_BYTES;
	initStringInfo(&writer->block);
	initStringInfo(&writer->run);
	start_run(writer);
}

/* Insert the runs that have ended. */
static void
insert_block(IdemBlockWriter *writer, int64 last_hash)
{
	Datum		values[BLOCK_COLUMNS];
	bool		isnull[BLOCK_COLUMNS] = {0};
	bytea	   *data;

	CHECK_FOR_INTERRUPTS();
	writer->header.last_hash = last_hash;
	data = idem_encode_block(&writer->header, bytes_of(&writer->block));
	values[BLOCK_SEGMENT_ID] = Int64GetDatum(writer->header.segment_id);
	values[BLOCK_FIRST_HASH] = Int64GetDatum(writer->header.first_hash);
	values[BLOCK_LAST_HASH] = Int64GetDatum(last_hash);
	values[BLOCK_WRITTEN_BY] = TransactionIdGetDatum(GetCurrentTransactionId());
	values[BLOCK_COMMITTED_BY] =
		TransactionIdGetDatum(writer->block.len > 0 ? writer->committed_by : FrozenTransactionId);
	values[BLOCK_DATA] = PointerGetDatum(data);
	idem_insert_into(IDEM_BLOCK_TABLE, BLOCK_COLUMNS, values, isnull);
	writer->bytes += VARSIZE(data) - VARHDRSZ;
	pfree(data);

	resetStringInfo(&writer->block);
	writer->committed_by = InvalidTransactionId;
}

/*
 * Whether a run has to start another block.  If that would leave much of a page
 * empty, it is better that the block overflows into the TOAST table.
 */
static bool
block_is_full(const IdemBlockWriter *writer, int length)
{
	return writer->block.len + length > BLOCK_BYTES && writer->block.len > BLOCK_BYTES * 3 / 4;
}

/* Expect the next run to shrink almost as much as this one has, to stored bytes. */
static int
next_run_limit(const IdemBlockWriter *writer, int stored)
{
	int64		length = writer->run.len;
	int64		longest = Min(length / writer->run_records * RESULTS_PER_RUN, MAX_RUN_BYTES);
	int64		room = BLOCK_BYTES - writer->block.len;

	if (!is_mostly_results(writer) && room >= MIN_ROOM)
		return (int) room - RUN_HEADER_BYTES;
	if (room < MIN_ROOM)
		return (int) Max(BLOCK_BYTES, Min(longest, BLOCK_BYTES * length / stored * 7 / 8));
	return (int) Min(Max(BLOCK_BYTES, longest), room * length / stored * 15 / 16);
}

static void
end_run(IdemBlockWriter *writer, int64 last_hash)
{
	StringInfoData run;

	initStringInfo(&run);
	idem_encode_run(bytes_of(&writer->run), last_hash, is_mostly_results(writer), &run);
	if (block_is_full(writer, run.len))
	{
		insert_block(writer, writer->block_hash);
		writer->header.first_hash = writer->block_hash + 1;
	}
	appendBinaryStringInfo(&writer->block, run.data, run.len);
	writer->block_hash = last_hash;
	writer->committed_by = newer(writer, writer->committed_by, writer->run_committed_by);
	writer->run_limit = next_run_limit(writer, run.len);
	pfree(run.data);
	start_run(writer);
}

void
idem_block_writer_add(IdemBlockWriter *writer, const IdemPacked *record)
{
	int64		previous_hash = writer->codec.previous.hash;
	int			length = writer->run.len;
	bool		is_full = writer->run_records >= PLAIN_RUN_RECORDS && !is_mostly_results(writer);

	IDEM_ASSERT(record->hash >= writer->header.first_hash && (length == 0 || record->hash >= previous_hash));
	idem_encode_record(&writer->codec, record, &writer->run);

	/* Records with the same hash have to share a run. */
	if ((is_full || writer->run.len > writer->run_limit) && length > 0 && record->hash != previous_hash)
	{
		writer->run.len = length;
		end_run(writer, previous_hash);
		idem_encode_record(&writer->codec, record, &writer->run);
	}
	writer->run_records++;
	writer->run_results += record->result.length;
	writer->run_committed_by = newer(writer, writer->run_committed_by, record->committed_by);
}

/* Write the last block, which extends to last_hash even if it is empty. */
void
idem_block_writer_end(IdemBlockWriter *writer, int64 last_hash)
{
	if (writer->run.len > 0)
		end_run(writer, last_hash);
	insert_block(writer, last_hash);
	pfree(writer->block.data);
	pfree(writer->run.data);
}
