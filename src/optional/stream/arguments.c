/*-------------------------------------------------------------------------
 *
 * arguments.c
 *	  Checks stream names and positions, and names a position as a message.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/stream/stream.h"

#include "utils/builtins.h"

#define MAX_STREAM_BYTES 1000

StaticAssertDecl(MAX_STREAM_BYTES + 1 + MAXINT8LEN <= IDEM_MAX_ID_BYTES,
				 "stream@position must be a valid message id");

/* The stream's name.  Errors: 22004 if null, 22023 if empty or too long. */
text *
idem_stream_arg(FunctionCallInfo fcinfo)
{
	text	   *name;
	Size		length;

	if (PG_ARGISNULL(STREAM_ARG_STREAM))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("stream must not be null"),
				 errhint("Name the sequence that the positions belong to, such as a topic and partition.")));

	name = PG_GETARG_TEXT_PP(STREAM_ARG_STREAM);
	length = VARSIZE_ANY_EXHDR(name);
	if (length == 0 || length > MAX_STREAM_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("stream must have 1 to %d bytes", MAX_STREAM_BYTES),
				 errdetail("It has %zu bytes.", length),
				 errhint("Name the sequence that the positions belong to, such as a topic and partition.")));
	return name;
}

/* Errors: 22004 if null, 22023 if negative. */
static int64
check_position(Datum position, bool isnull)
{
	if (isnull)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("stream position must not be null"),
				 errhint("Pass the message's offset or sequence number.")));
	if (DatumGetInt64(position) < 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("stream position must not be negative"),
				 errdetail("It is %lld.", (long long) DatumGetInt64(position)),
				 errhint("Pass the message's offset or sequence number.")));
	return DatumGetInt64(position);
}

/* The positions of a batch.  Errors: 22004, 22023, 2202E. */
Datum *
idem_positions_arg(FunctionCallInfo fcinfo, int *n)
{
	Oid			type;
	bool	   *isnull;
	Datum	   *positions = idem_array_arg(fcinfo, STREAM_ARG_POSITION,
										   "stream_positions", &type, &isnull, n);
	int64		previous = IDEM_NO_POSITION;

	if (positions == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("stream_positions must not be null"),
				 errhint("Pass an empty array for no messages.")));

	for (int i = 0; i < *n; i++)
	{
		int64		position = check_position(positions[i], isnull[i]);

		if (position <= previous)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("stream_positions must be strictly ascending"),
					 errdetail("Element %d is %lld and follows %lld.", i + 1,
							   (long long) position, (long long) previous),
					 errhint("Claim each stream separately, in the order of delivery.")));
		previous = position;
	}
	return positions;
}

/* Set the claim's message id to "stream@position". */
void
idem_name_position(PositionClaim *claim, int64 position)
{
	Size		length = VARSIZE_ANY_EXHDR(claim->stream.name);
	text	   *id = palloc(VARHDRSZ + length + 1 + MAXINT8LEN + 1);
	Datum		previous = claim->base.key.message_id;

	memcpy(VARDATA(id), VARDATA_ANY(claim->stream.name), length);
	VARDATA(id)[length++] = '@';
	length += pg_lltoa(position, VARDATA(id) + length);
	SET_VARSIZE(id, VARHDRSZ + length);

	claim->base.key.message_id = idem_message_id_make(id);
	claim->base.call.message_id = claim->base.key.message_id;
	pfree(id);
	if (previous != 0)
		pfree(DatumGetPointer(previous));
}

/* Start a call about a single position, and return that position. */
int64
idem_position_call_start(PositionClaim *claim, const char *function, FunctionCallInfo fcinfo)
{
	int64		position;

	idem_call_start(&claim->base.call, function, fcinfo, -1, STREAM_ARG_CONSUMER, true);
	claim->stream.name = idem_stream_arg(fcinfo);
	position = check_position(PG_GETARG_DATUM(STREAM_ARG_POSITION),
							  PG_ARGISNULL(STREAM_ARG_POSITION));
	idem_name_position(claim, position);
	return position;
}
