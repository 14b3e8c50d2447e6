/*-------------------------------------------------------------------------
 *
 * stream.c
 *	  Ordered streams: claiming, reading and rewinding positions.
 *
 * A stream stores only its last claimed position, so nothing here involves the
 * ring or expires.  Where a message id is needed (idem_claims(), idem_failing,
 * idem_attention, error messages), a position is called "stream@position".
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "table/stream_table.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/inval.h"

#define MAX_STREAM_BYTES 1000

StaticAssertDecl(MAX_STREAM_BYTES + 1 + MAXINT8LEN <= IDEM_MAX_ID_BYTES,
				 "stream@position must be a valid message id");

/* Arguments of the claim functions; the first three are shared by others. */
enum
{
	ARG_STREAM,
	ARG_POSITION,
	ARG_CONSUMER,
	ARG_AFTER,
	ARG_MAX_WAIT
};

typedef struct PositionClaim
{
	IdemClaim	base;
	IdemStream	stream;			/* as it was before the claim */
	int64		after;			/* IDEM_NO_POSITION if not given */
} PositionClaim;

/* The stream's name.  Errors: 22004 if null, 22023 if empty or too long. */
static text *
stream_arg(FunctionCallInfo fcinfo)
{
	text	   *name;
	Size		length;

	if (PG_ARGISNULL(ARG_STREAM))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("stream must not be null"),
				 errhint("Name the sequence that the positions belong to, such as a topic and partition.")));

	name = PG_GETARG_TEXT_PP(ARG_STREAM);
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
static Datum *
positions_arg(FunctionCallInfo fcinfo, int *n)
{
	Oid			type;
	bool	   *isnull;
	Datum	   *positions = idem_array_arg(fcinfo, ARG_POSITION,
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

static int64
after_arg(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? IDEM_NO_POSITION : PG_GETARG_INT64(argno);
}

/*
 * Check that "after" can precede the first position that is not a duplicate.
 * After a redelivery it need not precede those that are.
 *
 * Error: 22023.
 */
static void
check_after(const PositionClaim *claim, const Datum *positions)
{
	while (DatumGetInt64(*positions) <= claim->stream.position)
		positions++;
	if (claim->after < IDEM_NO_POSITION || claim->after >= DatumGetInt64(*positions))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("\"after\" must be at least -1 and less than the stream position"),
				 errdetail("It is %lld.", (long long) claim->after),
				 errhint("Pass the position of the previous message, or the result of idem_position() after seeking back. Do not dead-letter the message.")));
}

/* Set the claim's message id to "stream@position". */
static void
name_position(PositionClaim *claim, int64 position)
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
static int64
start_call(PositionClaim *claim, const char *function, FunctionCallInfo fcinfo)
{
	int64		position;

	idem_call_start(&claim->base.call, function, fcinfo, -1, ARG_CONSUMER, true);
	claim->stream.name = stream_arg(fcinfo);
	position = check_position(PG_GETARG_DATUM(ARG_POSITION),
							  PG_ARGISNULL(ARG_POSITION));
	name_position(claim, position);
	return position;
}

/* Had this transaction already moved the stream? */
static bool
moved_here(const IdemStream *stream)
{
	return stream->row != NULL &&
		TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(stream->row->t_data));
}

/*
 * Wait until the commit that passed the named position is durable.  If we have
 * moved the stream on since, its row no longer tells which commit that was.
 */
static bool
await_durable(const PositionClaim *claim)
{
	if (moved_here(&claim->stream) &&
		idem_remembered_claim(&claim->base.key, IDEM_KIND_POSITION) == NULL)
		return idem_await_all_durable(&claim->base.patience);
	return idem_await_durable(claim->stream.row, &claim->base.patience);
}

/* The body of advance(), with the table open. */
static IdemOutcome
decide(PositionClaim *claim, const Datum *positions, int n)
{
	int64		first = DatumGetInt64(positions[0]);
	int64		last = DatumGetInt64(positions[n - 1]);
	IdemClaim  *base = &claim->base;
	IdemStream *stream = &claim->stream;

	for (;;)
	{
		TM_Result	result;

		CHECK_FOR_INTERRUPTS();
		if (!idem_consumer_find_or_register(base->call.consumer_name,
											&base->patience, &base->consumer))
			return IDEM_BUSY;
		stream->consumer_id = base->key.consumer_id = base->consumer.id;
		idem_stream_probe(stream);

		/* Duplicates are acknowledged even if the rest of a batch fails. */
		if (first <= stream->position && !await_durable(claim))
			return IDEM_BUSY;
		if (last <= stream->position)
			return IDEM_DUPLICATE;

		/* Wait first: the writer may be claiming the position in "after". */
		if (TransactionIdIsValid(stream->writer))
		{
			if (!idem_claim_wait(base, stream->writer))
				return IDEM_BUSY;
			continue;
		}
		check_after(claim, positions);
		if (stream->position < claim->after)
			return IDEM_OUT_OF_ORDER;

		/* The handler must see the work of the positions before this one. */
		if (IsolationUsesXactSnapshot() && stream->row != NULL)
			idem_require_visible(HeapTupleHeaderGetXmin(stream->row->t_data));
		IDEM_AT_POINT("looked");

		/* idem_unregister() relies on this order. */
		(void) GetCurrentTransactionId();
		AcceptInvalidationMessages();
		if (idem_consumers_changed())
			continue;

		result = idem_stream_write(stream, last, &base->patience);
		if (result == TM_Ok)
			return IDEM_CLAIMED;
		if (result == TM_WouldBlock)
			return IDEM_BUSY;
	}
}

/* Claim ascending positions; returns the outcome of the last. */
static IdemOutcome
advance(PositionClaim *claim, const Datum *positions, int n)
{
	IdemOutcome outcome;

	claim->stream.table = idem_table_open(IDEM_STREAM_TABLE, RowExclusiveLock);
	outcome = decide(claim, positions, n);
	table_close(claim->stream.table, NoLock);
	return outcome;
}

/* Report the outcome of the named position to the guards and counters. */
static void
track(const PositionClaim *claim, IdemOutcome outcome)
{
	if (outcome == IDEM_CLAIMED)
		idem_remember_claim(&claim->base.key, claim->base.call.consumer_name,
							IDEM_KIND_POSITION, 0);
	else
		(void) idem_claim_answer(&claim->base, outcome);
}

static IdemOutcome
claim_one(PositionClaim *claim, const char *function, FunctionCallInfo fcinfo)
{
	Datum		position = Int64GetDatum(start_call(claim, function, fcinfo));
	IdemOutcome outcome;

	idem_watch_cursor(fcinfo);
	claim->after = after_arg(fcinfo, ARG_AFTER);
	idem_patience_arg(fcinfo, ARG_MAX_WAIT, &claim->base.patience);
	outcome = advance(claim, &position, 1);
	track(claim, outcome);
	idem_call_end(&claim->base.call);

	return outcome;
}

/*
 * idem_claim_position(stream text, stream_position bigint, consumer text,
 *					   after bigint, max_wait interval) → idem_outcome
 */
PG_FUNCTION_INFO_V1(idem_claim_position);
Datum
idem_claim_position(PG_FUNCTION_ARGS)
{
	PositionClaim claim = {0};

	return idem_outcome_datum(claim_one(&claim, "idem_claim_position()", fcinfo));
}

/*
 * idem_claim_position_strict(), with the same arguments → idem_outcome
 *
 * Errors: ID001 duplicate, ID002 busy, ID006 out of order; 55000 for a
 * duplicate that the error itself might undo.
 */
PG_FUNCTION_INFO_V1(idem_claim_position_strict);
Datum
idem_claim_position_strict(PG_FUNCTION_ARGS)
{
	PositionClaim claim = {0};
	IdemOutcome outcome = claim_one(&claim, "idem_claim_position_strict()",
									fcinfo);

	idem_require_claimed(&claim.base, outcome,
						 outcome == IDEM_DUPLICATE && moved_here(&claim.stream));
	return idem_outcome_datum(outcome);
}

static void
claim_batch(PositionClaim *claim, const Datum *positions, int n,
			ReturnSetInfo *rsinfo)
{
	IdemOutcome last;

	name_position(claim, DatumGetInt64(positions[0]));
	last = advance(claim, positions, n);

	for (int i = 0; i < n; i++)
	{
		int64		position = DatumGetInt64(positions[i]);
		IdemOutcome outcome = last;
		Datum		values[2];
		bool		isnull[lengthof(values)] = {0};

		CHECK_FOR_INTERRUPTS();
		if (last != IDEM_BUSY && position <= claim->stream.position)
			outcome = IDEM_DUPLICATE;
		name_position(claim, position);
		track(claim, outcome);

		values[0] = positions[i];
		values[1] = idem_outcome_datum(outcome);
		idem_row_put(rsinfo, lengthof(values), values, isnull);
	}
}

/*
 * idem_claim_positions(stream text, stream_positions bigint[], consumer text,
 *						after bigint, max_wait interval)
 *		→ setof (stream_position bigint, outcome idem_outcome)
 */
PG_FUNCTION_INFO_V1(idem_claim_positions);
Datum
idem_claim_positions(PG_FUNCTION_ARGS)
{
	PositionClaim claim = {0};
	Datum	   *positions;
	int			n;

	InitMaterializedSRF(fcinfo, 0);
	idem_watch_cursor(fcinfo);
	idem_call_start(&claim.base.call, "idem_claim_positions()", fcinfo, -1,
					ARG_CONSUMER, true);
	claim.stream.name = stream_arg(fcinfo);
	positions = positions_arg(fcinfo, &n);
	claim.after = after_arg(fcinfo, ARG_AFTER);
	idem_patience_arg(fcinfo, ARG_MAX_WAIT, &claim.base.patience);
	if (n > 0)
		claim_batch(&claim, positions, n, (ReturnSetInfo *) fcinfo->resultinfo);
	idem_call_end(&claim.base.call);

	return (Datum) 0;
}

/*
 * idem_dead_position(stream text, stream_position bigint, consumer text,
 *					  reason text, payload jsonb, after bigint) → idem_outcome
 *
 * Moves the stream past a poison message and lists it in idem_attention.  Any
 * outcome other than claimed changes nothing.
 */
PG_FUNCTION_INFO_V1(idem_dead_position);
Datum
idem_dead_position(PG_FUNCTION_ARGS)
{
	PositionClaim claim = {0};
	Datum		position = Int64GetDatum(start_call(&claim, "idem_dead_position()", fcinfo));
	text	   *reason = idem_reason_arg(fcinfo, 3);
	IdemOutcome outcome;

	claim.after = after_arg(fcinfo, 5);
	outcome = advance(&claim, &position, 1);
	if (outcome == IDEM_DUPLICATE &&
		idem_remembered_claim(&claim.base.key, IDEM_KIND_POSITION) != NULL)
		outcome = IDEM_CLAIMED;
	if (outcome == IDEM_CLAIMED)
		idem_dead_letter(&claim.base, IDEM_KIND_POSITION, reason,
						 PG_ARGISNULL(4) ? NULL : PG_GETARG_JSONB_P(4));
	idem_call_end(&claim.base.call);

	return idem_outcome_datum(outcome);
}

/*
 * idem_import_position(stream text, stream_position bigint, consumer text) → bool
 *
 * Moves a stream forward as a claim would, but opens and counts no claim.
 */
PG_FUNCTION_INFO_V1(idem_import_position);
Datum
idem_import_position(PG_FUNCTION_ARGS)
{
	PositionClaim claim = {.after = IDEM_NO_POSITION};
	Datum		position = Int64GetDatum(start_call(&claim, "idem_import_position()", fcinfo));
	bool		moved = advance(&claim, &position, 1) == IDEM_CLAIMED;

	idem_call_end(&claim.base.call);

	PG_RETURN_BOOL(moved);
}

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
	stream.name = stream_arg(fcinfo);
	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		stream.consumer_id = consumer.id;
		stream.table = idem_table_open(IDEM_STREAM_TABLE, AccessShareLock);
		idem_stream_read(&stream);
		table_close(stream.table, AccessShareLock);
	}

	/* Seeking past a position skips messages just as a duplicate does. */
	if (stream.row != NULL)
		(void) idem_await_durable(stream.row, &endless);
	idem_call_end(&call);

	if (stream.row == NULL)
		PG_RETURN_NULL();
	PG_RETURN_INT64(stream.position);
}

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
	int64		position = start_call(&claim, "idem_rewind()", fcinfo);
	bool		changed = false;

	if (idem_consumer_find(claim.base.call.consumer_name, &claim.base.consumer))
	{
		claim.stream.consumer_id = claim.base.consumer.id;
		claim.stream.table = idem_table_open(IDEM_STREAM_TABLE, RowExclusiveLock);
		changed = move_back(&claim.stream, position);
		table_close(claim.stream.table, NoLock);
	}
	idem_note_resolution(&claim.base.call, "rewind", changed);
	idem_call_end(&claim.base.call);

	PG_RETURN_BOOL(changed);
}
