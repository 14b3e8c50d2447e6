/*-------------------------------------------------------------------------
 *
 * advance.c
 *	  Moves a stream forward: claiming, dead-lettering and importing positions.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/stream/stream.h"
#include "optional/letter/letter.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/inval.h"

static void
after_arg(PositionClaim *claim, FunctionCallInfo fcinfo, int argno)
{
	claim->refuses_gap = PG_ARGISNULL(argno);
	claim->after = PG_ARGISNULL(argno) ? IDEM_NO_POSITION : PG_GETARG_INT64(argno);
}

/*
 * Check that "after" can precede the first position that is not a duplicate.
 * After a redelivery it need not precede those that are.  Without "after", a
 * gap cannot be told from a message whose work has failed.
 *
 * Error: 22023.
 */
static void
check_after(const PositionClaim *claim, const Datum *positions)
{
	int64		stored = claim->stream.position;
	int64		next;

	while ((next = DatumGetInt64(*positions)) <= stored)
		positions++;
	if (claim->refuses_gap && stored == IDEM_NO_POSITION && next > 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("a new stream must begin at position 0 without \"after\""),
				 errdetail("The first position claimed is %lld.", (long long) next),
				 errhint("Process the earlier positions first. To begin here, pass -1 as \"after\", but only for the stream's first message. Do not dead-letter the message.")));
	if (claim->refuses_gap && next - 1 > stored)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("cannot skip stream positions without \"after\""),
				 errdetail("The stream is at position %lld, and the next one claimed is %lld.",
						   (long long) stored, (long long) next),
				 errhint("Process the missing positions first. If the stream has gaps, pass the position of the previous message as \"after\". Do not dead-letter the message.")));
	if (claim->after < IDEM_NO_POSITION || claim->after >= next)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("\"after\" must be at least -1 and less than the stream position"),
				 errdetail("It is %lld.", (long long) claim->after),
				 errhint("Pass the position of the previous message, or the result of idem_position() after seeking back. Do not dead-letter the message.")));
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

	idem_note_batch();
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
	Datum		position = Int64GetDatum(idem_position_call_start(claim, function, fcinfo));
	IdemOutcome outcome;

	idem_watch_cursor(fcinfo);
	after_arg(claim, fcinfo, STREAM_ARG_AFTER);
	idem_patience_arg(fcinfo, STREAM_ARG_MAX_WAIT, &claim->base.patience);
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

	idem_name_position(claim, DatumGetInt64(positions[0]));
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
		idem_name_position(claim, position);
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
	idem_note_batch();			/* it may be empty */
	idem_call_start(&claim.base.call, "idem_claim_positions()", fcinfo, -1,
					STREAM_ARG_CONSUMER, true);
	claim.stream.name = idem_stream_arg(fcinfo);
	positions = idem_positions_arg(fcinfo, &n);
	after_arg(&claim, fcinfo, STREAM_ARG_AFTER);
	idem_patience_arg(fcinfo, STREAM_ARG_MAX_WAIT, &claim.base.patience);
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
	Datum		position = Int64GetDatum(idem_position_call_start(&claim, "idem_dead_position()", fcinfo));
	IdemFailure failure = {
		.kind = IDEM_KIND_POSITION,
		.reason = idem_reason_arg(fcinfo, 3),
		.payload = idem_payload_arg(fcinfo, 4)
	};
	IdemOutcome outcome;

	after_arg(&claim, fcinfo, 5);
	outcome = advance(&claim, &position, 1);
	if (outcome == IDEM_DUPLICATE &&
		idem_remembered_claim(&claim.base.key, IDEM_KIND_POSITION) != NULL)
		outcome = IDEM_CLAIMED;
	if (outcome == IDEM_CLAIMED)
		idem_dead_letter(&claim.base, &failure);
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
	Datum		position = Int64GetDatum(idem_position_call_start(&claim, "idem_import_position()", fcinfo));
	bool		moved = advance(&claim, &position, 1) == IDEM_CLAIMED;

	idem_call_end(&claim.base.call);

	PG_RETURN_BOOL(moved);
}
