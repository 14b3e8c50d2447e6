/*-------------------------------------------------------------------------
 *
 * encode.c
 *	  Encodes packed records as runs, and runs as blocks.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/codec.h"

#include "common/pg_lzcompress.h"

static void
put_unsigned(StringInfo block, uint64 value)
{
	for (; value >= 0x80; value >>= 7)
		appendStringInfoCharMacro(block, (char) (value | 0x80));
	appendStringInfoCharMacro(block, (char) value);
}

static void
put_signed(StringInfo block, int64 value)
{
	put_unsigned(block, value < 0 ? ~((uint64) value << 1) : (uint64) value << 1);
}

static void
put_bytes(StringInfo block, const char *data, uint32 length)
{
	put_unsigned(block, length);
	appendBinaryStringInfo(block, data, length);
}

/* Start a run. */
void
idem_encode_start(IdemCodec *codec, TimestampTz origin, StringInfo records)
{
	start_run(codec, origin);
	resetStringInfo(records);
}

void
idem_encode_record(IdemCodec *codec, const IdemPacked *record, StringInfo records)
{
	IdemPacked *previous = &codec->previous;
	IdemBytes	id = record->id;
	uint32		shared = 0;
	uint8		flags = 0;

	while (shared < Min(id.length, previous->id.length) &&
		   id.data[shared] == codec->id[shared])
		shared++;

	if (record->consumer_id != previous->consumer_id)
		flags |= HAS_CONSUMER;
	if (id.data[0] == '\0' && shared <= 3)
		flags |= HAS_PLAIN_UUID;
	if (TIMESTAMP_IS_NOEND(record->completed_at))
		flags |= IS_ABANDONED;
	else if (record->completed_at != record->received_at)
		flags |= HAS_DURATION;
	if (retention_offset(record) != retention_offset(previous))
		flags |= HAS_OFFSET;
	flags |= (record->attempt != 0 ? HAS_ATTEMPT : 0) |
		(record->fingerprint.data != NULL ? HAS_FINGERPRINT : 0) |
		(record->result.data != NULL ? HAS_RESULT : 0);

	appendStringInfoCharMacro(records, (char) flags);
	if (flags & HAS_CONSUMER)
		put_unsigned(records, (uint32) record->consumer_id);
	if (flags & HAS_PLAIN_UUID)
		appendBinaryStringInfo(records, id.data + 1, UUID_LEN);
	else
	{
		put_unsigned(records, shared);
		put_bytes(records, id.data + shared, id.length - shared);
	}
	put_signed(records, MINUS(record->received_at, previous->received_at));
	if (flags & HAS_DURATION)
		put_signed(records, MINUS(record->completed_at, record->received_at));
	if (flags & HAS_OFFSET)
		put_signed(records, retention_offset(record));
	if (flags & HAS_ATTEMPT)
		put_unsigned(records, (uint32) record->attempt);
	if (flags & HAS_FINGERPRINT)
		put_bytes(records, record->fingerprint.data, record->fingerprint.length);
	if (flags & HAS_RESULT)
		put_bytes(records, record->result.data, record->result.length);

	*previous = *record;
	previous->id.data = memcpy(codec->id, id.data, id.length);
}

/* Append encoded records as a run.  They stay as they are if pglz gains little. */
void
idem_encode_run(IdemBytes records, int64 last_hash, bool compress, StringInfo runs)
{
	uint64		hash = pg_hton64((uint64) last_hash);
	char	   *compressed = compress ? palloc(PGLZ_MAX_OUTPUT(records.length)) : NULL;
	int32		length = compress
	? pglz_compress(records.data, (int32) records.length, compressed, PGLZ_strategy_default) : -1;

	appendBinaryStringInfo(runs, (const char *) &hash, sizeof(hash));
	put_unsigned(runs, records.length);
	if (length >= 0)
		put_bytes(runs, compressed, (uint32) length);
	else
		put_bytes(runs, records.data, records.length);
	if (compressed != NULL)
		pfree(compressed);
}

/* Make a block of runs, in version 1 if that can hold them. */
bytea *
idem_encode_block(const IdemBlockHeader *header, IdemBytes runs)
{
	IdemBytes	body = runs;
	bool		one_run = runs.length == 0 || idem_is_one_plain_run(runs, &body);
	Size		length = IDEM_BLOCK_HEADER_BYTES + (Size) body.length;
	bytea	   *block = palloc(VARHDRSZ + length);
	char	   *data = VARDATA(block);
	uint32		checksum;

	SET_VARSIZE(block, VARHDRSZ + length);
	data[0] = one_run ? VERSION_ONE_RUN : VERSION_MANY_RUNS;
	memcpy(data + IDEM_BLOCK_HEADER_BYTES, body.data, body.length);
	checksum = block_checksum(header, data, length);
	memcpy(data + 1, &checksum, sizeof(checksum));
	return block;
}
