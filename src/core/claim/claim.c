/*-------------------------------------------------------------------------
 *
 * claim.c
 *	  Decide the outcome of a delivery; idem_claim().
 *
 * The lookup comes first and needs no transaction id, so a duplicate writes
 * nothing.  Whatever a concurrent claim or maintenance does between the lookup
 * and the insert makes the insert fail, and the claim starts over.
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"
#include "core/base/settings.h"
#include "core/base/tally.h"
#include "core/optional.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/inval.h"

/* The outcome for a message that has a record. */
static IdemOutcome
outcome_of_record(const IdemClaim *claim, const IdemRecord *record)
{
	/* Whatever it is, it is newer than an imported one. */
	if (claim->imported)
		return IDEM_DUPLICATE;
	if (idem_content_differs(claim->fingerprint, record))
		return IDEM_MISMATCH;
	if (!record->isnull[IDEM_COMPLETED_AT])
		return IDEM_DUPLICATE;
	if (idem_lease_runs(record, GetCurrentTimestamp()))
		return IDEM_IN_PROGRESS;
	return IDEM_NEEDS_RECONCILIATION;
}

/* Count a wait for others that has ended. */
static void
count_wait(const IdemClaim *claim, TimestampTz start)
{
	/* Who may not wait has only looked. */
	if (claim->patience.bounded && start >= claim->patience.until)
		return;

	idem_tally_add(claim->key.consumer_id, IDEM_COUNT_WAITS, 1);
	idem_tally_add(claim->key.consumer_id, IDEM_COUNT_WAITED,
				   Max(0, GetCurrentTimestamp() - start));
}

/* Wait for whoever holds the message; false if patience ran out. */
bool
idem_claim_wait(const IdemClaim *claim, TransactionId pending)
{
	TimestampTz start = GetCurrentTimestamp();
	bool		ended = idem_wait_for_xact(pending, &claim->patience);

	count_wait(claim, start);
	return ended;
}

/*
 * Lock the row that an abandoned attempt has left, waiting for whoever is about
 * to take its place; as idem_record_lock_within().
 */
static TM_Result
lock_abandoned(const IdemClaim *claim, const IdemRecord *abandoned)
{
	IdemPatience none = {.bounded = true};
	TimestampTz start = GetCurrentTimestamp();
	TM_Result	result = idem_record_lock_within(abandoned, &none);

	if (result == TM_WouldBlock)
	{
		result = idem_record_lock_within(abandoned, &claim->patience);
		count_wait(claim, start);
	}
	return result;
}

/* Count an answer other than a claim, unless nobody asked. */
IdemOutcome
idem_claim_answer(const IdemClaim *claim, IdemOutcome outcome)
{
	static const IdemCount counts[IDEM_OUTCOMES] = {
		[IDEM_DUPLICATE] = IDEM_COUNT_DUPLICATE,
		[IDEM_BUSY] = IDEM_COUNT_BUSY,
		[IDEM_IN_PROGRESS] = IDEM_COUNT_IN_PROGRESS,
		[IDEM_NEEDS_RECONCILIATION] = IDEM_COUNT_NEEDS_RECONCILIATION,
		[IDEM_MISMATCH] = IDEM_COUNT_MISMATCH,
		[IDEM_OUT_OF_ORDER] = IDEM_COUNT_OUT_OF_ORDER
	};

	if (!claim->imported)
		idem_tally_add(claim->key.consumer_id, counts[outcome], 1);
	return outcome;
}

static void
set_column(IdemRecord *record, int column, Datum value)
{
	record->values[column] = value;
	record->isnull[column] = false;
}

/*
 * When a lease taken now ends: the call's, else the consumer's, else the
 * setting's.
 */
TimestampTz
idem_lease_end(const Interval *lease, const IdemConsumer *consumer,
			   TimestampTz now)
{
	if (lease == NULL && consumer->has_lease)
		lease = &consumer->lease;
	if (lease != NULL)
		return idem_interval_end(lease, now);
	return TimestampTzPlusMilliseconds(now, idem_lease);
}

/* Fill in the values of a claim's record. */
static void
make_record(const IdemClaim *claim, int32 attempt, IdemRecord *record)
{
	TimestampTz now = GetCurrentTimestamp();
	Datum		since = TimestampTzGetDatum(claim->imported ? claim->received_at : now);

	memset(record->isnull, true, sizeof(record->isnull));
	set_column(record, IDEM_RECEIVED_AT, since);
	set_column(record, IDEM_CONSUMER_ID, Int32GetDatum(claim->key.consumer_id));
	set_column(record, IDEM_MESSAGE_ID, claim->key.message_id);
	if (claim->fingerprint != NULL)
		set_column(record, IDEM_FINGERPRINT, PointerGetDatum(claim->fingerprint));
	if (attempt != 0)
		set_column(record, IDEM_ATTEMPT, Int32GetDatum(attempt));
	if (claim->two_phase)
	{
		set_column(record, IDEM_LEASE_UNTIL,
				   TimestampTzGetDatum(idem_lease_end(claim->lease, &claim->consumer, now)));
		set_column(record, IDEM_DETAIL, idem_describe_caller());
	}
	else
		set_column(record, IDEM_COMPLETED_AT, since);
	if (!claim->imported)
		return;

	if (claim->receiving)
	{
		/* The mark of an open letter that admits a copy; see letter/mark.c. */
		set_column(record, IDEM_COMPLETED_AT, TimestampTzGetDatum(DT_NOEND));
		set_column(record, IDEM_LEASE_UNTIL, TimestampTzGetDatum(DT_NOEND));
	}
	else
		idem_record_retain_from(record, now);
}

/*
 * Store a claim's record; false if the lookup has to be repeated.
 *
 * left: what an earlier attempt has left, locked if it is a row; or NULL.
 */
static bool
store_claim(IdemClaim *claim, IdemLookup *lookup, IdemRecord *left)
{
	IdemRecord	record;
	bool		has_letter = left != NULL && IDEM_IS_DEAD_LETTER(left);

	/* Only a record that does not stand for a processed message is replaced. */
	IDEM_ASSERT(left == NULL || IDEM_IS_ABANDONED(left) || IDEM_IS_PLACEHOLDER(left) ||
				(claim->retry && has_letter));

	claim->attempt = left != NULL && !left->isnull[IDEM_ATTEMPT]
		? DatumGetInt32(left->values[IDEM_ATTEMPT]) + 1 : claim->two_phase;

	/* idem_unregister() relies on this order. */
	(void) GetCurrentTransactionId();
	AcceptInvalidationMessages();
	if (idem_consumers_changed())
		return false;
	IDEM_AT_POINT("insert");

	/* The record is locked, so replacing it cannot fail afterwards. */
	if (unlikely(has_letter))
	{
		/* An older snapshot would not find the letter. */
		if (IsolationUsesXactSnapshot())
			idem_require_visible(left->xmin);
		idem_letter_close(claim);
	}

	make_record(claim, claim->attempt, &record);
	return left != NULL ? idem_record_replace(left, &record, lookup)
		: idem_record_insert(&record, lookup);
}

/*
 * Whether a record, which may be NULL, is that of an open letter.
 *
 * Error: 0A000 for a two-phase attempt, whose side effect might be repeated.
 */
static bool
is_retriable(const IdemRecord *record)
{
	if (record == NULL || !IDEM_IS_DEAD_LETTER(record))
		return false;
	if (!record->isnull[IDEM_ATTEMPT])
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot replay a two-phase attempt"),
				 errhint("If its side effect certainly did not happen, use 'forget' and publish the message again.")));
	return true;
}

/* Whether a record decides the outcome, or may be replaced; see idem_letter_refuses(). */
static bool
is_in_force(const IdemClaim *claim, IdemRecord *record)
{
	if (IDEM_IS_ABANDONED(record))
		return IDEM_IS_DEAD_LETTER(record) &&
			(claim->imported ? claim->receiving : idem_letter_refuses(claim, record));
	return !IDEM_IS_PLACEHOLDER(record);
}

/* How one round of lookup and insert has ended. */
typedef enum Round
{
	ROUND_DECIDED,				/* the outcome is set */
	ROUND_BUSY,					/* max_wait has passed; do not try again */
	ROUND_AGAIN					/* what the lookup found has changed */
} Round;

static Round
decide(IdemOutcome *outcome, IdemOutcome value)
{
	*outcome = value;
	return ROUND_DECIDED;
}

/* Answer a copy of a message whose record is in force. */
static Round
answer_copy(const IdemClaim *claim, IdemRecord *record, IdemOutcome *outcome)
{
	IdemOutcome answer;

	if (!record->isnull[IDEM_COMPLETED_AT] && !idem_record_await_durable(record, &claim->patience))
		return ROUND_BUSY;
	answer = outcome_of_record(claim, record);
	if (answer == IDEM_DUPLICATE && !idem_renew(claim, record))
		return ROUND_AGAIN;

	/* A strict claim's error would roll back what is kept of it. */
	if (answer == IDEM_MISMATCH && !claim->strict && !idem_quarantine(claim, record))
		return ROUND_AGAIN;
	return decide(outcome, answer);
}

static Round
try_claim(IdemClaim *claim, IdemLookup *lookup, IdemOutcome *outcome)
{
	IdemRecord	record;
	TransactionId pending;
	IdemProbe	probe = idem_record_probe(&claim->key, lookup, &record, &pending);

	if (probe == IDEM_PENDING)
	{
		IDEM_ASSERT(TransactionIdIsValid(pending) && !TransactionIdIsCurrentTransactionId(pending));
		idem_lookup_end(lookup);
		return idem_claim_wait(claim, pending) ? ROUND_AGAIN : ROUND_BUSY;
	}
	if (probe == IDEM_FOUND)
	{
		IDEM_ASSERT(idem_record_key(&record).consumer_id == claim->key.consumer_id);
		IDEM_ASSERT(idem_message_id_compare(record.values[IDEM_MESSAGE_ID], claim->key.message_id) == 0);
		idem_record_check_serializable(&record);
	}

	if (unlikely(claim->retry))
	{
		if (!is_retriable(probe == IDEM_FOUND ? &record : NULL))
			return decide(outcome, IDEM_DUPLICATE);
	}
	else if (probe == IDEM_FOUND && is_in_force(claim, &record))
	{
		idem_lookup_end(lookup);
		return answer_copy(claim, &record, outcome);
	}

	if (claim->order_key != NULL && idem_is_out_of_order(claim))
		return decide(outcome, IDEM_OUT_OF_ORDER);

	IDEM_AT_POINT(probe == IDEM_FOUND ? "abandoned" : "looked");
	if (probe == IDEM_FOUND && record.table != IDEM_PACKED)
	{
		/* Exactly one of many takes its place. */
		TM_Result	locked = lock_abandoned(claim, &record);

		if (locked != TM_Ok)
			return locked == TM_WouldBlock ? ROUND_BUSY : ROUND_AGAIN;
		if (IDEM_IS_DEAD_LETTER(&record) && !idem_letter_is_available(claim))
			return ROUND_BUSY;
	}
	if (!store_claim(claim, lookup, probe == IDEM_FOUND ? &record : NULL))
		return ROUND_AGAIN;
	return decide(outcome, IDEM_CLAIMED);
}

/*
 * Claim a message, or say why not.
 *
 * claim: the consumer is looked up, all else is set.
 */
IdemOutcome
idem_claim_message(IdemClaim *claim)
{
	IdemOutcome outcome = IDEM_BUSY;	/* unless a round decides */
	Round		round;

	do
	{
		IdemLookup	lookup;

		CHECK_FOR_INTERRUPTS();
		if (!idem_consumer_find_or_register(claim->call.consumer_name,
											&claim->patience,
											&claim->consumer))
			return IDEM_BUSY;
		claim->key.consumer_id = claim->consumer.id;
		round = try_claim(claim, &lookup, &outcome);
		idem_lookup_end(&lookup);
	} while (round == ROUND_AGAIN);

	if (outcome != IDEM_CLAIMED)
	{
		claim->attempt = 0;
		return idem_claim_answer(claim, outcome);
	}
	if (claim->two_phase)
		idem_commit_synchronously();
	if (!claim->imported)
		idem_remember_claim(&claim->key, claim->call.consumer_name,
							claim->two_phase ? IDEM_KIND_TWO_PHASE : IDEM_KIND_MESSAGE,
							claim->attempt);
	return IDEM_CLAIMED;
}

/* An outcome as SQL has it. */
Datum
idem_outcome_datum(IdemOutcome outcome)
{
	return ObjectIdGetDatum(idem_catalog()->outcomes[outcome]);
}

/*
 * Check a fingerprint, and return it.
 *
 * Error: 22023 if it is empty or longer than any digest.
 */
bytea *
idem_check_fingerprint(bytea *fingerprint)
{
	if (VARSIZE_ANY_EXHDR(fingerprint) == 0 ||
		VARSIZE_ANY_EXHDR(fingerprint) > IDEM_MAX_FINGERPRINT_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("fingerprint must have 1 to %d bytes",
						IDEM_MAX_FINGERPRINT_BYTES),
				 errdetail("It has %zu bytes.",
						   (Size) VARSIZE_ANY_EXHDR(fingerprint)),
				 errhint("Pass a digest of the content, such as idem_fingerprint(payload).")));
	return fingerprint;
}

/* The argument as a fingerprint; NULL if not given. */
bytea *
idem_fingerprint_arg(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno)
		? NULL : idem_check_fingerprint(PG_GETARG_BYTEA_PP(argno));
}

/* Claim what the arguments of an SQL function say, those of idem_claim(). */
IdemOutcome
idem_call_claim(IdemClaim *claim, const char *function, FunctionCallInfo fcinfo)
{
	IdemOutcome outcome;

	idem_watch_cursor(fcinfo);
	idem_call_start(&claim->call, function, fcinfo, 0, 1, true);
	claim->key.message_id = claim->call.message_id;
	claim->fingerprint = idem_fingerprint_arg(fcinfo, 2);
	idem_patience_arg(fcinfo, 3, &claim->patience);
	outcome = idem_claim_message(claim);
	idem_call_end(&claim->call);

	return outcome;
}

/*
 * idem_claim(message_id, consumer text, fingerprint bytea,
 *			  max_wait interval) → idem_outcome
 *
 * One-transaction claim: the record says completed, because it commits only
 * with the work.
 */
PG_FUNCTION_INFO_V1(idem_claim);
Datum
idem_claim(PG_FUNCTION_ARGS)
{
	IdemClaim	claim = {0};

	return idem_outcome_datum(idem_call_claim(&claim, "idem_claim()", fcinfo));
}
