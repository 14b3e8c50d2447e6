/*-------------------------------------------------------------------------
 *
 * decode.c
 *	  Decodes and searches blocks of packed records.
 *
 * The decoder trusts nothing and raises no error; it reports damage.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/codec.h"

#include "common/pg_lzcompress.h"
#include "port/pg_bitutils.h"
#include "utils/memutils.h"

#define MAX_NUMBER_BYTES 10

/* pglz needs three bytes for at most 273. */
#define MAX_EXPANSION 91

/* A local variable of this type stays in registers. */
typedef struct Reader
{
	const uint8 *next;
	const uint8 *end;
	bool		damaged;
} Reader;

static pg_attribute_always_inline uint64
get_unsigned(Reader *reader)
{
	uint64		value = 0;

	for (int shift = 0; shift < 64 && reader->next < reader->end; shift += 7)
	{
		value |= (uint64) (*reader->next & 0x7f) << shift;
		if (*reader->next++ < 0x80)
			return value;
	}
	reader->damaged = true;
	return 0;
}

/* A time has several bytes, and a loop would mispredict how many. */
static pg_attribute_always_inline int64
get_signed(Reader *reader)
{
	uint64		value = 0;
	uint64		ends = 0;

	if (likely(reader->end - reader->next >= (int) sizeof(value)))
	{
		value = pg_bswap64(read_word((const char *) reader->next, sizeof(value)));
		ends = ~value & UINT64CONST(0x8080808080808080);
	}
	if (likely(ends != 0))
	{
		reader->next += pg_rightmost_one_pos64(ends) / 8 + 1;
		value &= ends ^ (ends - 1);
		value = (value & UINT64CONST(0x007f007f007f007f)) | (value & UINT64CONST(0x7f007f007f007f00)) >> 1;
		value = (value & UINT64CONST(0x00003fff00003fff)) | (value & UINT64CONST(0x3fff00003fff0000)) >> 2;
		value = (value & UINT64CONST(0x000000000fffffff)) | (value >> 32) << 28;
	}
	else
		value = get_unsigned(reader);
	return (int64) (value >> 1 ^ -(value & 1));
}

static pg_attribute_always_inline IdemBytes
get_bytes(Reader *reader, uint64 length)
{
	IdemBytes	bytes = {(const char *) reader->next, 0};

	if (unlikely(length > (uint64) (reader->end - reader->next)))
		reader->damaged = true;
	else
		bytes.length = (uint32) length;
	reader->next += bytes.length;
	return bytes;
}

typedef struct Run
{
	int64		last_hash;
	uint64		length;			/* of its records */
	IdemBytes	stored;			/* compressed if it is shorter */
} Run;

static Run
get_run(Reader *reader)
{
	IdemBytes	hash = get_bytes(reader, sizeof(int64));
	Run			run = {.last_hash = (int64) read_word(hash.data, hash.length)};

	run.length = get_unsigned(reader);
	run.stored = get_bytes(reader, get_unsigned(reader));
	if (run.length < run.stored.length ||
		run.length > Min((uint64) run.stored.length * MAX_EXPANSION, MaxAllocSize))
		reader->damaged = true;
	return run;
}

/* Whether runs are no more than what version 1 holds; sets *records if so. */
bool
idem_is_one_plain_run(IdemBytes runs, IdemBytes *records)
{
	Reader		reader = {(const uint8 *) runs.data, (const uint8 *) runs.data + runs.length, false};
	Run			run = get_run(&reader);

	if (reader.damaged || reader.next != reader.end || run.length != run.stored.length)
		return false;
	*records = run.stored;
	return true;
}

/* The block must outlive the records that are decoded from it. */
void
idem_decode_start(IdemCodec *codec, const IdemBlockHeader *header,
				  IdemBytes block)
{
	uint32		checksum;

	start_run(codec, header->origin);
	codec->origin = header->origin;
	codec->expanded = NULL;
	codec->context = CurrentMemoryContext;
	codec->block_end = (const uint8 *) block.data + block.length;
	codec->next = codec->end = codec->next_run = codec->block_end;
	codec->first_hash = header->first_hash;
	codec->last_hash = header->last_hash;
	codec->damaged = block.length < IDEM_BLOCK_HEADER_BYTES ||
		(block.data[0] != VERSION_ONE_RUN && block.data[0] != VERSION_MANY_RUNS);
	if (codec->damaged)
		return;

	checksum = block_checksum(header, block.data, block.length);
	codec->damaged = memcmp(block.data + 1, &checksum, sizeof(checksum)) != 0;
	if (block.data[0] == VERSION_ONE_RUN)
		codec->next = (const uint8 *) block.data + IDEM_BLOCK_HEADER_BYTES;
	else
	{
		codec->next_run = (const uint8 *) block.data + IDEM_BLOCK_HEADER_BYTES;
		codec->last_hash = MINUS(header->first_hash, 1);
	}
}

void
idem_decode_end(IdemCodec *codec)
{
	if (codec->expanded != NULL)
		pfree(codec->expanded);
	codec->expanded = NULL;
}

/* Advance to the next run that does not end before a hash, if there is one. */
static void
open_run(IdemCodec *codec, int64 hash)
{
	Reader		reader = {codec->next_run, codec->block_end, false};
	Run			run;

	idem_decode_end(codec);
	codec->next = codec->end = codec->block_end;
	do
	{
		if (reader.next == reader.end)
			return;
		run = get_run(&reader);
		codec->next_run = reader.next;
		codec->first_hash = PLUS(codec->last_hash, 1);
		codec->last_hash = run.last_hash;
		if (reader.damaged)
		{
			codec->damaged = true;
			return;
		}
	} while (run.last_hash < hash);

	start_run(codec, codec->origin);
	if (run.stored.length < run.length)
	{
		codec->expanded = MemoryContextAlloc(codec->context, run.length);
		if (pglz_decompress(run.stored.data, (int32) run.stored.length, codec->expanded,
							(int32) run.length, true) != (int32) run.length)
			codec->damaged = true;
		run.stored.data = codec->expanded;
	}
	codec->next = (const uint8 *) run.stored.data;
	codec->end = codec->next + run.length;
}

/* Read a record's flags, consumer and id; the id replaces the one in buffer. */
static pg_attribute_always_inline uint8
get_key(Reader *reader, IdemPacked *record, char *buffer)
{
	uint8		flags = *reader->next++;
	uint64		shared;
	IdemBytes	rest;

	if (flags & HAS_CONSUMER)
		record->consumer_id = (int32) get_unsigned(reader);
	if (likely(flags & HAS_PLAIN_UUID))
	{
		rest = get_bytes(reader, UUID_LEN);
		buffer[0] = '\0';
		if (likely(rest.length == UUID_LEN))
			memcpy(buffer + 1, rest.data, UUID_LEN);
		record->id.length = 1 + UUID_LEN;
		return flags;
	}

	shared = get_unsigned(reader);
	rest = get_bytes(reader, get_unsigned(reader));
	if (shared > record->id.length || shared + rest.length > IDEM_MAX_PACKED_ID)
	{
		reader->damaged = true;
		return flags;
	}
	memcpy(buffer + shared, rest.data, rest.length);
	record->id.length = (uint32) shared + rest.length;
	if (record->id.length < 2 ||
		(buffer[0] == '\0' ? record->id.length != 1 + UUID_LEN : buffer[0] != '\1'))
		reader->damaged = true;
	return flags;
}

/* Read the rest of a record in place of the previous one's. */
static pg_attribute_always_inline void
get_fields(Reader *reader, uint8 flags, IdemPacked *record)
{
	const IdemBytes null = {NULL, 0};
	int64		elapsed = get_signed(reader);

	record->received_at = PLUS(record->received_at, elapsed);
	record->retained_from = PLUS(record->retained_from, elapsed);
	record->completed_at = flags & IS_ABANDONED ? DT_NOEND : record->received_at;
	record->attempt = 0;
	record->fingerprint = record->result = null;
	if (flags < HAS_DURATION)
		return;

	if (flags & HAS_DURATION)
		record->completed_at = PLUS(record->received_at, get_signed(reader));
	if (flags & HAS_OFFSET)
		record->retained_from = PLUS(record->received_at, get_signed(reader));
	if (flags & HAS_ATTEMPT)
		record->attempt = (int32) get_unsigned(reader);
	if (flags & HAS_FINGERPRINT)
		record->fingerprint = get_bytes(reader, get_unsigned(reader));
	if (flags & HAS_RESULT)
		record->result = get_bytes(reader, get_unsigned(reader));
}

/* Read the next record of the current run, which must have one. */
static pg_attribute_always_inline IdemPacked *
read_record(IdemCodec *codec)
{
	Reader		reader = {codec->next, codec->end, false};

	get_fields(&reader, get_key(&reader, &codec->previous, codec->id), &codec->previous);
	codec->next = reader.next;
	codec->damaged = reader.damaged;
	return reader.damaged ? NULL : &codec->previous;
}

/*
 * The next record, valid until the next call; NULL at the end of the block, or
 * if codec->damaged is set.  Its hash is left for the caller to compute.
 */
IdemPacked *
idem_decode_record(IdemCodec *codec)
{
	while (!codec->damaged && codec->next == codec->end && codec->next_run != codec->block_end)
		open_run(codec, PG_INT64_MIN);
	return codec->damaged || codec->next == codec->end ? NULL : read_record(codec);
}

/*
 * Pass over the records with plain UUIDs that cannot be the one sought, keeping
 * only what the next record is relative to.  A search spends its time here.
 */
static void
skip_uuids(IdemCodec *codec, uint64 sought)
{
	Reader		reader = {codec->next, codec->end, false};
	const uint8 *last_uuid = NULL;
	const uint8 *last_offset = NULL;
	int32		consumer_id = codec->previous.consumer_id;
	int64		offset = retention_offset(&codec->previous);
	TimestampTz received_at = codec->previous.received_at;

	/*
	 * The flags, the longest consumer and the UUID need no check of their
	 * own.
	 */
	while (reader.end - reader.next > 1 + MAX_NUMBER_BYTES + UUID_LEN && (*reader.next & HAS_PLAIN_UUID))
	{
		const uint8 *first = reader.next;
		uint8		flags = *reader.next++;
		uint64		word;

		/* If this is the record, reading its consumer twice does no harm. */
		if (flags & HAS_CONSUMER)
			consumer_id = (int32) get_unsigned(&reader);
		memcpy(&word, reader.next + UUID_LEN - sizeof(word), sizeof(word));
		if (unlikely(word == sought))
		{
			reader.next = first;
			break;
		}
		last_uuid = reader.next;
		reader.next += UUID_LEN;
		received_at = PLUS(received_at, get_signed(&reader));
		if (flags & HAS_DURATION)
			(void) get_signed(&reader);
		if (flags & HAS_OFFSET)
		{
			last_offset = reader.next;
			(void) get_signed(&reader);
		}
		if (flags < HAS_ATTEMPT)
			continue;
		if (flags & HAS_ATTEMPT)
			(void) get_unsigned(&reader);
		if (flags & HAS_FINGERPRINT)
			(void) get_bytes(&reader, get_unsigned(&reader));
		if (flags & HAS_RESULT)
			(void) get_bytes(&reader, get_unsigned(&reader));
	}
	codec->next = reader.next;
	codec->damaged |= reader.damaged;
	if (last_uuid == NULL)
		return;

	reader.next = last_offset;
	if (last_offset != NULL)
		offset = get_signed(&reader);
	codec->id[0] = '\0';
	memcpy(codec->id + 1, last_uuid, UUID_LEN);
	codec->previous.id.length = 1 + UUID_LEN;
	codec->previous.consumer_id = consumer_id;
	codec->previous.received_at = received_at;
	codec->previous.retained_from = PLUS(received_at, offset);
}

/* The record with a key, or NULL.  The block must have just been started. */
IdemPacked *
idem_decode_find(IdemCodec *codec, const IdemPacked *key)
{
	uint32		length = key->id.length;
	uint64		last_word = 0;

	if (length >= sizeof(last_word))
		memcpy(&last_word, key->id.data + length - sizeof(last_word), sizeof(last_word));
	if (!codec->damaged && codec->next_run != codec->block_end)
		open_run(codec, key->hash);
	while (!codec->damaged && codec->next < codec->end)
	{
		IdemPacked *record;

		if (*codec->next & HAS_PLAIN_UUID)
			skip_uuids(codec, last_word);
		record = codec->damaged || codec->next == codec->end ? NULL : read_record(codec);
		if (record != NULL && record->id.length == length &&
			codec->id[length - 1] == key->id.data[length - 1] &&
			record->consumer_id == key->consumer_id && memcmp(codec->id, key->id.data, length) == 0)
			return record;
	}
	return NULL;
}
