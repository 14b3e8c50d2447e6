/*-------------------------------------------------------------------------
 *
 * complete.c
 *	  Ending a claim: idem_complete(), idem_finish().
 *
 * A one-transaction claim is stored as completed from the start, because it
 * commits only with the work.  Completing it therefore writes nothing but a
 * result; otherwise it tells the commit-time checks that the handler finished.
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"
#include "core/base/json_size.h"
#include "core/base/settings.h"
#include "core/base/tally.h"
#include "core/optional.h"

#include "access/detoast.h"
#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* Arguments of idem_complete(). */
enum
{
	ARG_MESSAGE_ID,
	ARG_CONSUMER,
	ARG_RESULT,
	ARG_ATTEMPT
};

/* Is this the record that was claimed, and not a later one with its key? */
static bool
is_record_of(const RememberedClaim *claim, const IdemRecord *record)
{
	int32		attempt = 0;

	if (!record->isnull[IDEM_ATTEMPT])
		attempt = DatumGetInt32(record->values[IDEM_ATTEMPT]);
	return !claim->is_forgotten && !IDEM_IS_ABANDONED(record) && attempt == claim->attempt &&
		TransactionIdIsCurrentTransactionId(record->xmin);
}

/*
 * Find this transaction's claim of the call's message and, if asked to, its
 * record.  Looking that up costs more than all the rest of a completion.
 *
 * Error: 0A000 if the id names a claimed stream position.
 */
bool
idem_find_held_claim(const IdemCall *call, IdemHeldClaim *claim, bool with_record)
{
	IdemConsumer consumer;

	if (!idem_consumer_find(call->consumer_name, &consumer))
		return false;
	claim->key.consumer_id = consumer.id;
	claim->key.message_id = call->message_id;

	claim->remembered = idem_remembered_claim(&claim->key, IDEM_KIND_MESSAGE);
	if (claim->remembered != NULL && !claim->remembered->is_forgotten &&
		(!with_record || (idem_record_find(&claim->key, &claim->record) &&
						  is_record_of(claim->remembered, &claim->record))))
		return true;

	if (idem_remembered_claim(&claim->key, IDEM_KIND_POSITION) != NULL &&
		!idem_record_find(&claim->key, &claim->record))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot complete or release a single stream position"),
				 errhint("Call idem_complete() without arguments, or roll back and claim fewer positions.")));
	return false;
}

static void
store_result(IdemRecord *record, Datum result)
{
	record->values[IDEM_DETAIL] = result;
	record->isnull[IDEM_DETAIL] = false;
	if (!idem_record_update(record))
		elog(ERROR, "could not update a record that this transaction inserted");
}

/*
 * A SECURITY DEFINER function may have made the claim.  Its caller may store a
 * result only if allowed to act for the consumer.
 *
 * Error: 42501.
 */
static void
check_role(const RememberedClaim *claim)
{
	IdemConsumer consumer;

	if (claim->role != GetUserId())
		(void) idem_consumer_find(idem_consumer_name(claim->key.consumer_id),
								  &consumer);
}

/*
 * Store a result with the claims from number "first" on that are still held,
 * and have none.
 *
 * Error: 0A000 for a result if all of them are stream positions.
 */
static void
store_results(int first, Datum result, bool only_open)
{
	bool		has_position = false;
	int			last = -1;
	const RememberedClaim *claim;

	for (int i = first; (claim = idem_nth_claim(i)) != NULL; i++)
	{
		IdemRecord	record;

		CHECK_FOR_INTERRUPTS();
		if (only_open ? !idem_claim_is_open(claim) : claim->state == IDEM_CLAIM_RELEASED)
			continue;
		has_position |= claim->kind == IDEM_KIND_POSITION;

		/* The record may have been forgotten since. */
		if (claim->kind != IDEM_KIND_MESSAGE ||
			!idem_record_find(&claim->key, &record) ||
			!is_record_of(claim, &record))
			continue;
		last = i;
		if (record.isnull[IDEM_DETAIL])
		{
			check_role(claim);
			store_result(&record, result);
		}
	}

	if (has_position && last < 0)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot store a result with a stream position"),
				 errhint("Complete without a result, or claim the message with idem_claim().")));
	if (!only_open && last >= 0)
		idem_claim_set_state(idem_nth_claim(last), IDEM_CLAIM_FINISHED);
}

/* The number of the claim up to which idem_finish() has stored results. */
static int
last_finished(void)
{
	const RememberedClaim *claim = idem_previous_claim(NULL, 0);
	const RememberedClaim *first = idem_nth_claim(0);

	while (claim > first && (claim->state != IDEM_CLAIM_FINISHED || claim->is_forgotten))
		claim--;
	return (int) (claim - first);
}

/*
 * Check a result that is to be stored.
 *
 * Error: 54000 if it is larger than idem_inbox.max_result, or cannot be printed.
 */
static void
check_result(Datum result)
{
	Size		size = toast_raw_datum_size(result) - VARHDRSZ;

	if (size > (Size) idem_max_result)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("result is too large"),
				 errdetail("It has %zu bytes, idem_inbox.max_result allows %d.",
						   size, idem_max_result),
				 errhint("Store it elsewhere and a reference to it here, or raise the setting.")));
	idem_check_printable("result", DatumGetJsonbP(result));
}

/* A result argument, or NULL if it is null.  Error: 54000 if too large. */
static const Datum *
result_arg(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		return NULL;
	check_result(PG_GETARG_DATUM(argno));
	return &fcinfo->args[argno].value;
}

/*
 * The caller has lost its claim, or has ignored the claim's outcome.  A retry
 * cures neither, so both get one error.
 *
 * Error: P0002.
 */
static void
refuse_without_claim(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_NO_DATA_FOUND),
			 errmsg("transaction does not hold the claim to complete"),
			 errdetail("The claim did not succeed, as for a duplicate, or it was rolled back, or made on another connection or under another id."),
			 errhint("Work and call idem_complete() only if the outcome is 'claimed'. If it was, the claim is lost: do not repeat the message, because writes after the loss may have committed.")));
}

/* idem_complete() without a message id. */
static bool
complete_open_claims(const Datum *result)
{
	idem_prevent_if_read_only("idem_complete()");
	if (idem_require_finish && !idem_has_claimed())
		refuse_without_claim();
	if (result != NULL)
		store_results(idem_completed_before(), *result, true);
	return idem_complete_all();
}

static bool
complete_claim(IdemHeldClaim *claim, const Datum *result, const int32 *attempt)
{
	if (attempt != NULL)
		idem_check_attempt(attempt, &claim->record);
	if (!idem_claim_is_open(claim->remembered))
		return false;

	idem_claim_set_state(claim->remembered, IDEM_CLAIM_COMPLETED);
	if (result != NULL)
		store_result(&claim->record, *result);
	return true;
}

/*
 * Whether a call without a claim and without a number can mean the message's
 * two-phase record.  A claim that follows an abandoned attempt is numbered too,
 * but never 1.
 */
static bool
means_attempt(IdemCall *call)
{
	IdemConsumer consumer;
	IdemRecord	record;

	return idem_call_find(call, &consumer, &record) && !record.isnull[IDEM_ATTEMPT] &&
		(record.isnull[IDEM_COMPLETED_AT] || DatumGetInt32(record.values[IDEM_ATTEMPT]) == 1);
}

/* idem_complete() with a message id. */
static bool
complete_message(FunctionCallInfo fcinfo)
{
	int32		number = PG_GETARG_INT32(ARG_ATTEMPT);
	const int32 *attempt = PG_ARGISNULL(ARG_ATTEMPT) ? NULL : &number;
	const Datum *result;
	IdemCall	call;
	IdemHeldClaim claim = {0};
	bool		completed;

	idem_call_start(&call, "idem_complete()", fcinfo, ARG_MESSAGE_ID,
					ARG_CONSUMER, true);
	result = result_arg(fcinfo, ARG_RESULT);
	if (idem_find_held_claim(&call, &claim, result != NULL || attempt != NULL))
		completed = complete_claim(&claim, result, attempt);
	else
	{
		if (attempt == NULL && !means_attempt(&call))
			refuse_without_claim();
		completed = idem_call_complete(&call, result, attempt);
	}
	idem_call_end(&call);

	return completed;
}

/* Is this the type of the default for idem_complete()'s message id? */
static bool
is_omitted(Oid type)
{
	HeapTuple	tuple = SearchSysCache1(TYPEOID, ObjectIdGetDatum(type));
	bool		omitted;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for type %u", type);
	omitted = strcmp(NameStr(((Form_pg_type) GETSTRUCT(tuple))->typname),
					 "idem_omitted") == 0;
	ReleaseSysCache(tuple);
	return omitted;
}

/*
 * idem_complete(message_id, consumer text, result jsonb, attempt int) → bool
 *
 * With a message id, completes that claim or two-phase record.  Without one,
 * completes all open claims; a lone jsonb argument is then the result.
 * Returns false if that was completed already.
 *
 * Error: P0002 if the transaction holds no such claim.  With
 * idem_inbox.require_finish off, only a call with a message id raises it.
 */
PG_FUNCTION_INFO_V1(idem_complete);
Datum
idem_complete(PG_FUNCTION_ARGS)
{
	Oid			type;

	if (!PG_ARGISNULL(ARG_CONSUMER) || !PG_ARGISNULL(ARG_ATTEMPT))
		PG_RETURN_BOOL(complete_message(fcinfo));

	type = get_fn_expr_argtype(fcinfo->flinfo, ARG_MESSAGE_ID);
	if (PG_ARGISNULL(ARG_MESSAGE_ID) && is_omitted(type))
		PG_RETURN_BOOL(complete_open_claims(result_arg(fcinfo, ARG_RESULT)));

	/* An uncast JSON literal arrives as text. */
	if (type == TEXTOID && !PG_ARGISNULL(ARG_MESSAGE_ID) &&
		strspn(TextDatumGetCString(PG_GETARG_DATUM(ARG_MESSAGE_ID)), "{[\"") > 0)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("message id requires a consumer"),
				 errhint("To pass only a result, write idem_complete(result => ...).")));
	if (getBaseType(type) != JSONBOID)
		PG_RETURN_BOOL(complete_message(fcinfo));
	if (!PG_ARGISNULL(ARG_RESULT))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("result is specified more than once"),
				 errhint("A jsonb argument without a consumer is the result; pass only one.")));
	PG_RETURN_BOOL(complete_open_claims(result_arg(fcinfo, ARG_MESSAGE_ID)));
}

/*
 * idem_finish(result jsonb) → int
 *
 * Like idem_complete() without a message id, but covers completed claims too,
 * and returns the number of claims, which may be 0.  An existing result is kept.
 */
PG_FUNCTION_INFO_V1(idem_complete_claims);
Datum
idem_complete_claims(PG_FUNCTION_ARGS)
{
	const Datum *result;
	int64		count;

	idem_prevent_if_read_only("idem_finish()");
	result = result_arg(fcinfo, 0);
	if (result != NULL)
		store_results(last_finished(), *result, false);
	count = idem_tally_get(NULL, IDEM_COUNT_CLAIMED) - idem_tally_get(NULL, IDEM_COUNT_BEGUN) -
		idem_tally_get(NULL, IDEM_COUNT_FORGOTTEN);
	(void) idem_complete_all();

	PG_RETURN_INT32((int32) count);
}
