/*-------------------------------------------------------------------------
 *
 * format.c
 *	  Encodes and decodes blocks of packed records, and hashes their keys.
 *
 * The decoder trusts nothing and raises no error; it reports damage.  Times
 * are computed modulo 2^64, so that no input can overflow them.
 *
 *-------------------------------------------------------------------------
 */
#include "history/format.h"

#include "port/pg_bswap.h"
#include "port/pg_crc32c.h"
#include "utils/uuid.h"

#define FORMAT_VERSION 1
#define HEADER_BYTES (1 + sizeof(uint32))

/* The first byte of a record says which fields follow. */
#define HAS_CONSUMER	0x01
#define HAS_PLAIN_UUID	0x02
#define HAS_DURATION	0x04
#define IS_ABANDONED	0x08
#define HAS_OFFSET		0x10
#define HAS_ATTEMPT		0x20
#define HAS_FINGERPRINT 0x40
#define HAS_RESULT		0x80

#define PLUS(a, b) ((int64) ((uint64) (a) + (uint64) (b)))
#define MINUS(a, b) ((int64) ((uint64) (a) - (uint64) (b)))

/* The finalizer of SplitMix64. */
uint64
idem_mix(uint64 value)
{
	value = (value ^ (value >> 30)) * UINT64CONST(0xbf58476d1ce4e5b9);
	value = (value ^ (value >> 27)) * UINT64CONST(0x94d049bb133111eb);
	return value ^ (value >> 31);
}

/* Up to eight bytes as a big-endian number, padded with zeros on the right. */
static inline uint64
read_word(const char *data, Size length)
{
	uint64		word = 0;

	if (length >= sizeof(word))
	{
		memcpy(&word, data, sizeof(word));
		return pg_ntoh64(word);
	}
	for (Size i = 0; i < length; i++)
		word |= (uint64) (uint8) data[i] << (56 - 8 * i);
	return word;
}

/* PostgreSQL's own hash functions depend on byte order. */
int64
idem_key_hash(int32 consumer_id, IdemBytes id)
{
	uint64		hash = idem_mix((uint64) (uint32) consumer_id << 32 | id.length);

	for (uint32 i = 0; i < id.length; i += sizeof(uint64))
		hash = idem_mix(hash ^ read_word(id.data + i, id.length - i));
	return (int64) (hash >> 1);
}

/* A number that never decreases from one id to a later one. */
int64
idem_id_prefix(IdemBytes id)
{
	return (int64) read_word(id.data, id.length);
}

/* The order of records in a segment; 0 if they have the same key. */
int
idem_packed_compare(const IdemPacked *a, const IdemPacked *b)
{
	if (a->hash != b->hash)
		return a->hash < b->hash ? -1 : 1;
	if (a->consumer_id != b->consumer_id)
		return a->consumer_id < b->consumer_id ? -1 : 1;
	if (a->id.length != b->id.length)
		return a->id.length < b->id.length ? -1 : 1;
	return memcmp(a->id.data, b->id.data, a->id.length);
}

/* CRC-32C of the numbers that identify a row, followed by its data. */
uint32
idem_checksum(const int64 *numbers, int count, const char *data, Size length)
{
	pg_crc32c	crc;

	INIT_CRC32C(crc);
	for (int i = 0; i < count; i++)
	{
		uint64		number = pg_hton64((uint64) numbers[i]);

		COMP_CRC32C(crc, &number, sizeof(number));
	}
	COMP_CRC32C(crc, data, length);
	FIN_CRC32C(crc);
	return crc;
}

static uint32
block_checksum(const IdemBlockHeader *header, const char *data, Size length)
{
	int64		numbers[] = {header->segment_id, header->first_hash, header->last_hash};

	return pg_hton32(idem_checksum(numbers, lengthof(numbers),
								   data + HEADER_BYTES, length - HEADER_BYTES));
}

static void
start(IdemCodec *codec, TimestampTz origin)
{
	memset(&codec->previous, 0, sizeof(codec->previous));
	codec->previous.id.data = codec->id;
	codec->previous.received_at = codec->previous.retained_from = origin;
}

static int64
retention_offset(const IdemPacked *record)
{
	return MINUS(record->retained_from, record->received_at);
}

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

void
idem_encode_start(IdemCodec *codec, TimestampTz origin, StringInfo block)
{
	start(codec, origin);
	resetStringInfo(block);
	appendStringInfoSpaces(block, HEADER_BYTES);
}

void
idem_encode_record(IdemCodec *codec, const IdemPacked *record, StringInfo block)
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

	appendStringInfoCharMacro(block, (char) flags);
	if (flags & HAS_CONSUMER)
		put_unsigned(block, (uint32) record->consumer_id);
	if (flags & HAS_PLAIN_UUID)
		appendBinaryStringInfo(block, id.data + 1, UUID_LEN);
	else
	{
		put_unsigned(block, shared);
		put_bytes(block, id.data + shared, id.length - shared);
	}
	put_signed(block, MINUS(record->received_at, previous->received_at));
	if (flags & HAS_DURATION)
		put_signed(block, MINUS(record->completed_at, record->received_at));
	if (flags & HAS_OFFSET)
		put_signed(block, retention_offset(record));
	if (flags & HAS_ATTEMPT)
		put_unsigned(block, (uint32) record->attempt);
	if (flags & HAS_FINGERPRINT)
		put_bytes(block, record->fingerprint.data, record->fingerprint.length);
	if (flags & HAS_RESULT)
		put_bytes(block, record->result.data, record->result.length);

	*previous = *record;
	previous->id.data = memcpy(codec->id, id.data, id.length);
}

void
idem_encode_finish(const IdemBlockHeader *header, StringInfo block)
{
	uint32		checksum = block_checksum(header, block->data, block->len);

	block->data[0] = FORMAT_VERSION;
	memcpy(block->data + 1, &checksum, sizeof(checksum));
}

static inline uint64
get_unsigned(IdemCodec *codec)
{
	uint64		value = 0;

	for (int shift = 0; shift < 64 && codec->next < codec->end; shift += 7)
	{
		value |= (uint64) (*codec->next & 0x7f) << shift;
		if (*codec->next++ < 0x80)
			return value;
	}
	codec->damaged = true;
	return 0;
}

static inline int64
get_signed(IdemCodec *codec)
{
	uint64		value = get_unsigned(codec);

	return (int64) (value & 1 ? ~(value >> 1) : value >> 1);
}

static inline IdemBytes
get_bytes(IdemCodec *codec, uint64 length)
{
	IdemBytes	bytes = {(const char *) codec->next, 0};

	if (length > (uint64) (codec->end - codec->next))
		codec->damaged = true;
	else
		bytes.length = (uint32) length;
	codec->next += bytes.length;
	return bytes;
}

static void
get_id(IdemCodec *codec, bool plain_uuid)
{
	uint64		shared = plain_uuid ? 1 : get_unsigned(codec);
	IdemBytes	rest = get_bytes(codec, plain_uuid ? UUID_LEN : get_unsigned(codec));
	IdemBytes  *id = &codec->previous.id;

	if (plain_uuid)
		codec->id[0] = '\0';
	else if (shared > id->length || shared + rest.length > IDEM_MAX_PACKED_ID)
		codec->damaged = true;
	if (codec->damaged)
		return;

	memcpy(codec->id + shared, rest.data, rest.length);
	id->length = (uint32) shared + rest.length;
	if (id->length < 2 ||
		(codec->id[0] == '\0' ? id->length != 1 + UUID_LEN : codec->id[0] != '\1'))
		codec->damaged = true;
}

/* The block must outlive the records that are decoded from it. */
void
idem_decode_start(IdemCodec *codec, const IdemBlockHeader *header,
				  IdemBytes block)
{
	uint32		checksum;

	start(codec, header->origin);
	codec->next = codec->end = (const uint8 *) block.data + block.length;
	codec->damaged = block.length < HEADER_BYTES || block.data[0] != FORMAT_VERSION;
	if (codec->damaged)
		return;

	checksum = block_checksum(header, block.data, block.length);
	codec->damaged = memcmp(block.data + 1, &checksum, sizeof(checksum)) != 0;
	codec->next = (const uint8 *) block.data + HEADER_BYTES;
}

/*
 * The next record, valid until the next call; NULL at the end of the block, or
 * if codec->damaged is set.  Its hash is left for the caller to compute.
 */
IdemPacked *
idem_decode_record(IdemCodec *codec)
{
	const IdemBytes null = {NULL, 0};
	IdemPacked *record = &codec->previous;
	int64		offset = retention_offset(record);
	uint8		flags;

	if (codec->damaged || codec->next == codec->end)
		return NULL;

	flags = *codec->next++;
	if (flags & HAS_CONSUMER)
		record->consumer_id = (int32) get_unsigned(codec);
	get_id(codec, (flags & HAS_PLAIN_UUID) != 0);
	record->received_at = PLUS(record->received_at, get_signed(codec));
	record->completed_at = flags & IS_ABANDONED ? DT_NOEND : record->received_at;
	if (flags & HAS_DURATION)
		record->completed_at = PLUS(record->received_at, get_signed(codec));
	if (flags & HAS_OFFSET)
		offset = get_signed(codec);
	record->retained_from = PLUS(record->received_at, offset);
	record->attempt = flags & HAS_ATTEMPT ? (int32) get_unsigned(codec) : 0;
	record->fingerprint =
		flags & HAS_FINGERPRINT ? get_bytes(codec, get_unsigned(codec)) : null;
	record->result =
		flags & HAS_RESULT ? get_bytes(codec, get_unsigned(codec)) : null;

	return codec->damaged ? NULL : record;
}
