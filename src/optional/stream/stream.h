/*-------------------------------------------------------------------------
 *
 * stream.h
 *	  Ordered streams.
 *
 * A stream stores only its last claimed position, so nothing here expires.
 * Where a message id is needed (idem_claims(), idem_failing, idem_attention,
 * error messages), a position is called "stream@position".
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STREAM_H
#define IDEM_STREAM_H

#include "optional/batch/batch.h"
#include "optional/table/stream_table.h"

/* Arguments of the claim functions; the first three are shared by others. */
enum
{
	STREAM_ARG_STREAM,
	STREAM_ARG_POSITION,
	STREAM_ARG_CONSUMER,
	STREAM_ARG_AFTER,
	STREAM_ARG_MAX_WAIT
};

typedef struct PositionClaim
{
	IdemClaim	base;
	IdemStream	stream;			/* as it was before the claim */
	int64		after;			/* IDEM_NO_POSITION if not given */
	bool		refuses_gap;	/* a claim's "after" was not given */
} PositionClaim;

/* arguments.c */
extern text *idem_stream_arg(FunctionCallInfo fcinfo);
extern Datum *idem_positions_arg(FunctionCallInfo fcinfo, int *n);
extern void idem_name_position(PositionClaim *claim, int64 position);
extern int64 idem_position_call_start(PositionClaim *claim, const char *function,
									  FunctionCallInfo fcinfo);

#endif							/* IDEM_STREAM_H */
