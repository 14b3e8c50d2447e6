/*-------------------------------------------------------------------------
 *
 * codec.h
 *	  What the encoder and the decoder of blocks share.
 *
 * Times are computed modulo 2^64, so that no input can overflow them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_CODEC_H
#define IDEM_CODEC_H

#include "core/history/format.h"

#include "port/pg_bswap.h"
#include "utils/uuid.h"

#define VERSION_ONE_RUN 1
#define VERSION_MANY_RUNS 2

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

static inline uint32
block_checksum(const IdemBlockHeader *header, const char *data, Size length)
{
	int64		numbers[] = {header->segment_id, header->first_hash, header->last_hash};

	return pg_hton32(idem_checksum(numbers, lengthof(numbers),
								   data + IDEM_BLOCK_HEADER_BYTES, length - IDEM_BLOCK_HEADER_BYTES));
}

static inline void
start_run(IdemCodec *codec, TimestampTz origin)
{
	memset(&codec->previous, 0, sizeof(codec->previous));
	codec->previous.id.data = codec->id;
	codec->previous.received_at = codec->previous.retained_from = origin;
}

static inline int64
retention_offset(const IdemPacked *record)
{
	return MINUS(record->retained_from, record->received_at);
}

/* decode.c */
extern bool idem_is_one_plain_run(IdemBytes runs, IdemBytes *records);

#endif							/* IDEM_CODEC_H */
