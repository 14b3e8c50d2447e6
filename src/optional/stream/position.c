/*-------------------------------------------------------------------------
 *
 * position.c
 *	  idem_position(): reads a stream's position.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/stream/stream.h"

#include "access/table.h"

/*
 * idem_position(stream text, consumer text) → bigint
 *
 * The last claimed position, or NULL.
 */
PG_FUNCTION_INFO_V1(idem_position);
Datum
idem_position(PG_FUNCTION_ARGS)
{
	const IdemPatience endless = {.bounded = false};
	IdemCall	call;
	IdemConsumer consumer;
	IdemStream	stream = {0};

	idem_call_start(&call, "idem_position()", fcinfo, -1, 1, false);
	stream.name = idem_stream_arg(fcinfo);
	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		stream.consumer_id = consumer.id;
		stream.table = idem_table_open(IDEM_STREAM_TABLE, AccessShareLock);
		idem_stream_read(&stream);
		table_close(stream.table, AccessShareLock);
	}
	else
		idem_consumer_check_unknown(call.consumer_name);

	/* Seeking past a position skips messages just as a duplicate does. */
	if (stream.row != NULL)
		(void) idem_await_durable(stream.row, &endless);
	idem_call_end(&call);

	if (stream.row == NULL)
		PG_RETURN_NULL();
	PG_RETURN_INT64(stream.position);
}
