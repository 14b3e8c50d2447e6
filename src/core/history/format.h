/*-------------------------------------------------------------------------
 *
 * format.h
 *	  The bytes of packed records.
 *
 * They travel in dumps, so nothing here may depend on byte order, collation,
 * server version or database encoding.
 *
 * Text is UTF-8.  A record that cannot be converted both ways stays a row, as
 * does any with non-ASCII text in a SQL_ASCII database.  An id is a zero byte
 * and 16 bytes for a UUID, otherwise a one byte and its text.
 *
 * Segments.  Sessions cache filters by segment id, so ids only grow, in
 * random steps that avoid those of a running restore.  A segment knows its
 * range of received_at, which lets the view skip it, unless version 1.2
 * packed it.
 *
 * Hash.  With SplitMix64's finalizer as mix, start with
 * h = mix(consumer << 32 | length).  For each eight bytes of the id,
 * big-endian and padded with zeros, h = mix(h ^ word).  The hash is h >> 1.
 * A segment is sorted by hash, consumer, length and id.
 *
 * Blocks.  The rows of idem_history_block cover all hashes without a gap.
 * Each holds a version byte, a big-endian CRC-32C of segment_id, first_hash,
 * last_hash (big-endian) and the body, and then the body.  In version 1, the
 * body is one run of records.  Numbers are LEB128, zigzag-encoded if signed,
 * and strings have their length first.  A record is a byte of flags and these
 * fields:
 *
 *   Flag         Field
 *   1            consumer, if different from the previous one (at first 0)
 *   2            with the flag, a UUID's 16 bytes; otherwise how many bytes
 *                the id shares with the previous one, and the rest
 *   always       received_at, in signed microseconds from the previous one
 *                (at first packed_at)
 *   4            completed_at, likewise from received_at, if different
 *   8            none; the attempt was abandoned
 *   16           start of retention on the inbox's clock, from received_at,
 *                if that offset changed (at first 0)
 *   32, 64, 128  attempt, fingerprint, result as JSON text
 *
 * In version 2, the body has several runs, and "previous" starts over in
 * each.  A run is the highest hash that it covers (big-endian), the length of
 * its records, and a string with those records, compressed with pglz if it is
 * shorter.  Only runs that consist mostly of results are compressed.
 *
 * If a block is missing or damaged, lookups fail for the consumers in its
 * segment.  If the segment's own row is missing, they fail for all consumers.
 *
 * Filters.  A filter has filter_keys / 32 + 1 lines of 64 bytes, 126 to a
 * row, or none if filter_keys is 0.  A key's line is
 *
 *   (hash >> 31) * lines >> 32
 *
 * Six bits of mix(hash) at a time, from the lowest, select one bit in
 * each eighth of the line.  Ids whose first eight bytes lie outside lowest_id
 * to highest_id are excluded at once.  A row that is missing, or fails its
 * CRC-32C of segment_id, filter_keys, part and the bits, excludes nothing.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_FORMAT_H
#define IDEM_FORMAT_H

#include "core/base/base.h"

#include "lib/stringinfo.h"

#define IDEM_LAST_HASH PG_INT64_MAX

/* A form byte, and an id in which every byte became a UTF-8 character. */
#define IDEM_MAX_PACKED_ID (1 + 4 * IDEM_MAX_ID_BYTES)

/* A block starts with its version and its checksum. */
#define IDEM_BLOCK_HEADER_BYTES 5

typedef struct IdemBytes
{
	const char *data;			/* NULL stands for SQL's null */
	uint32		length;
} IdemBytes;

/* A finished record as history holds it.  All text is in UTF-8. */
typedef struct IdemPacked
{
	int64		hash;			/* of the key; never negative */
	int64		prefix;			/* of a key to search for; see
								 * idem_id_prefix() */
	int32		consumer_id;
	int32		attempt;		/* 0 if it has no number */
	IdemBytes	id;				/* the contents of an idem_message_id */
	IdemBytes	fingerprint;
	IdemBytes	result;			/* JSON text */
	TimestampTz received_at;
	TimestampTz completed_at;	/* infinity for an abandoned attempt */
	TimestampTz retained_from;	/* on the inbox's clock */
	TransactionId committed_by; /* not encoded; see block.c */
} IdemPacked;

/* What a block's row says about its bytes. */
typedef struct IdemBlockHeader
{
	int64		segment_id;
	int64		first_hash;
	int64		last_hash;
	TimestampTz origin;			/* the segment's packed_at */
} IdemBlockHeader;

/*
 * Each record is encoded relative to the previous one in its run.  A block of
 * version 1 is one run.  Version 2 has several, which may be compressed.
 */
typedef struct IdemCodec
{
	IdemPacked	previous;

	/* only for reading */
	const uint8 *next;			/* in the current run */
	const uint8 *end;
	const uint8 *next_run;
	const uint8 *block_end;
	int64		first_hash;		/* what a search expects in the current run */
	int64		last_hash;
	TimestampTz origin;
	char	   *expanded;		/* the current run, if it was compressed */
	MemoryContext context;		/* for that */
	bool		damaged;

	char		id[IDEM_MAX_PACKED_ID];
} IdemCodec;

/* format.c */
extern uint64 idem_mix(uint64 value);
extern int64 idem_key_hash(int32 consumer_id, IdemBytes id);
extern int64 idem_id_prefix(IdemBytes id);
extern int	idem_packed_compare(const IdemPacked *a, const IdemPacked *b);
extern uint32 idem_checksum(const int64 *numbers, int count,
							const char *data, Size length);

/* encode.c */
extern void idem_encode_start(IdemCodec *codec, TimestampTz origin,
							  StringInfo records);
extern void idem_encode_record(IdemCodec *codec, const IdemPacked *record,
							   StringInfo records);
extern void idem_encode_run(IdemBytes records, int64 last_hash, bool compress,
							StringInfo runs);
extern bytea *idem_encode_block(const IdemBlockHeader *header, IdemBytes runs);

/* decode.c */
extern void idem_decode_start(IdemCodec *codec, const IdemBlockHeader *header,
							  IdemBytes block);
extern IdemPacked *idem_decode_record(IdemCodec *codec);
extern IdemPacked *idem_decode_find(IdemCodec *codec, const IdemPacked *key);
extern void idem_decode_end(IdemCodec *codec);

#endif							/* IDEM_FORMAT_H */
