/*-------------------------------------------------------------------------
 *
 * format.h
 *	  The bytes of packed records; docs/storage.md specifies them.
 *
 * They travel in dumps, so nothing here may depend on byte order, collation,
 * server version or database encoding.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_FORMAT_H
#define IDEM_FORMAT_H

#include "base/base.h"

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
