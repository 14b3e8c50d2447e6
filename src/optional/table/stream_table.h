/*-------------------------------------------------------------------------
 *
 * stream_table.h
 *	  Access to idem_stream, the table of stream positions.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STREAM_TABLE_H
#define IDEM_STREAM_TABLE_H

#include "core/table/table.h"
#include "core/optional.h"

/* Columns of idem_stream, from 0. */
enum
{
	STREAM_POSITION = IDEM_STREAM_POSITION,
	STREAM_UPDATED_AT,
	STREAM_CONSUMER_ID,
	STREAM_NAME,
	STREAM_COLUMNS
};

/* Lower than every valid position. */
#define IDEM_NO_POSITION INT64CONST(-1)

/* A consumer's stream, and the version of its row that was last read. */
typedef struct IdemStream
{
	Relation	table;			/* opened by the caller */
	int32		consumer_id;
	text	   *name;

	HeapTuple	row;			/* NULL if there is none */
	int64		position;		/* IDEM_NO_POSITION without a row */
	TransactionId writer;		/* another transaction that is changing it */
} IdemStream;

extern void idem_stream_read(IdemStream *stream);
extern void idem_stream_probe(IdemStream *stream);
extern TM_Result idem_stream_write(const IdemStream *stream, int64 position,
								   const IdemPatience *patience);
extern void idem_streams_delete(int32 consumer_id);

#endif							/* IDEM_STREAM_TABLE_H */
