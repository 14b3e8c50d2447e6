/*-------------------------------------------------------------------------
 *
 * rewind.c
 *	  idem_rewind(): moves a stream back.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/admin/admin.h"

#include "access/table.h"
#include "miscadmin.h"

/* Move a stream back to just before a position; false if it is not past it. */
static bool
move_back(IdemStream *stream, int64 position)
{
	const IdemPatience endless = {.bounded = false};

	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		idem_stream_probe(stream);
		if (TransactionIdIsValid(stream->writer))
			(void) idem_wait_for_xact(stream->writer, &endless);
		else if (stream->position < position)
			return false;
		else if (idem_stream_write(stream, position - 1, &endless) == TM_Ok)
			return true;
	}
}

/*
 * idem_rewind(stream text, stream_position bigint, consumer text) → bool
 *
 * Lets this position and later ones be claimed again, and records the call in
 * idem_resolution.  Never moves a stream forward.
 */
PG_FUNCTION_INFO_V1(idem_rewind);
Datum
idem_rewind(PG_FUNCTION_ARGS)
{
	PositionClaim claim = {0};
	int64		position = idem_position_call_start(&claim, "idem_rewind()", fcinfo);
	bool		changed = false;

	if (idem_consumer_find(claim.base.call.consumer_name, &claim.base.consumer))
	{
		claim.stream.consumer_id = claim.base.consumer.id;
		claim.stream.table = idem_table_open(IDEM_STREAM_TABLE, RowExclusiveLock);
		changed = move_back(&claim.stream, position);
		table_close(claim.stream.table, NoLock);
	}
	idem_note_resolution(&claim.base.call, NULL, "rewind", changed);
	idem_call_end(&claim.base.call);

	PG_RETURN_BOOL(changed);
}
