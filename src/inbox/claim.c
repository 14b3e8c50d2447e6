/*-------------------------------------------------------------------------
 *
 * claim.c
 *	  Decide the outcome of a delivery; idem_claim().
 *
 * First look, then write.  The look needs no transaction id, so a duplicate
 * writes nothing at all.  Only when it found nothing does the claim get its
 * transaction id, accept invalidations and, if the ring still stands as it
 * did under the look, insert.  What a concurrent claim does between look and
 * insertion shows in the insertion's failure; then everything starts again
 * and finds it.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "base/tally.h"
#include "ring/ring.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/inval.h"

/* A placeholder can be met under a stale view; this often it is an error. */
#define MAX_STRAYS 10

/* Whether both fingerprints are known and differ. */
static bool
content_differs(const IdemClaim *claim, const IdemRecord *record)
{
	bytea	   *known;

	if (claim->fingerprint == NULL || record->isnull[IDEM_FINGERPRINT])
		return false;

	known = DatumGetByteaPP(record->values[IDEM_FINGERPRINT]);
	return VARSIZE_ANY_EXHDR(known) != VARSIZE_ANY_EXHDR(claim->fingerprint) ||
		memcmp(VARDATA_ANY(known), VARDATA_ANY(claim->fingerprint),
			   VARSIZE_ANY_EXHDR(known)) != 0;
}

/* The outcome for a message that has a record. */
static IdemOutcome
outcome_of_record(const IdemClaim *claim, const IdemRecord *record)
{
	/* Whatever it is, it is newer than an imported one. */
	if (claim->imported)
		return IDEM_DUPLICATE;
	if (content_differs(claim, record))
	{
		/* An error would roll back what is kept of it. */
		if (!claim->strict)
			idem_quarantine(&claim->call, &claim->key,
							record->values[IDEM_FINGERPRINT],
							PointerGetDatum(claim->fingerprint),
							&claim->patience);
		return IDEM_MISMATCH;
	}
	if (!record->isnull[IDEM_COMPLETED_AT])
		return IDEM_DUPLICATE;
	if (idem_lease_runs(record, GetCurrentTimestamp()))
		return IDEM_IN_PROGRESS;
	return IDEM_NEEDS_RECONCILIATION;
}

/*
 * Look for the message's record under a view.
 *
 * placeholder: set if a committed placeholder stands in current; whether
 * there is a record as well, next tells.
 * kept: the look at current, if nothing was found there and no next generation
 * is open.
 */
static IdemProbe
look(const IdemView *view, const IdemKey *key, IdemRecord *record,
	 bool *placeholder, TransactionId *pending, IdemLookup *kept)
{
	IdemProbe	probe;

	*placeholder = false;

	if (unlikely(view->spares != 0) && idem_find_in_spares(view, key, record))
		return IDEM_FOUND;

	/*
	 * What is pending in a sealed generation is no claim: those that could
	 * write a record there had ended when it was sealed, and a placeholder's
	 * record is in what is current now.
	 */
	if (view->previous >= 0 &&
		idem_generation_find(view->previous, key, record))
		return IDEM_FOUND;

	/* After the generation that records come from. */
	if (view->kept >= 0 && idem_generation_find(view->kept, key, record))
		return IDEM_FOUND;

	probe = idem_generation_probe(view->current, key, record, pending,
								  view->next < 0 ? kept : NULL);
	if (probe == IDEM_FOUND && IDEM_IS_PLACEHOLDER(record))
	{
		*placeholder = true;
		probe = IDEM_NOTHING;
	}
	if (probe == IDEM_NOTHING && view->next >= 0)
	{
		probe = idem_generation_probe(view->next, key, record, pending, NULL);

		/* Placeholders in next belong to a later turn; the view is stale. */
		if (probe == IDEM_FOUND && IDEM_IS_PLACEHOLDER(record))
			probe = IDEM_NOTHING;
	}
	return probe;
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

/*
 * Claim a message, or say why not.
 *
 * claim: the consumer is looked up, all else is set.
 */
IdemOutcome
idem_claim_message(IdemClaim *claim)
{
	IdemRecord	record;
	IdemRecord	abandoned;
	IdemOutcome outcome;
	int32		attempt = claim->two_phase ? 1 : 0;
	int			strays = 0;

	for (;;)
	{
		IdemView	view;
		IdemView	latest;
		TransactionId pending;
		TM_Result	locked;
		bool		placeholder;
		bool		counts_on = false;
		IdemLookup	kept = {0};

		CHECK_FOR_INTERRUPTS();

		if (!idem_consumer_find_or_register(claim->call.consumer_name,
											&claim->patience,
											&claim->consumer))
			return IDEM_BUSY;
		claim->key.consumer_id = claim->consumer.id;

		view = idem_ring_view();
		switch (look(&view, &claim->key, &record, &placeholder, &pending,
					 &kept))
		{
			case IDEM_FOUND:
				idem_check_serializable(record.xmin);
				if (!IDEM_IS_ABANDONED(&record))
				{
					if (!record.isnull[IDEM_COMPLETED_AT] &&
						!idem_await_durable(record.row, &claim->patience))
						return idem_claim_answer(claim, IDEM_BUSY);
					outcome = outcome_of_record(claim, &record);
					if (outcome == IDEM_DUPLICATE &&
						!idem_renew(claim, &view, &record))
						continue;
					return idem_claim_answer(claim, outcome);
				}

				IDEM_AT_POINT("abandoned");
				if (!idem_ring_hold(&view, record.generation))
					continue;

				/* Exactly one of many takes its place. */
				locked = lock_abandoned(claim, &record);
				if (locked == TM_WouldBlock)
					return idem_claim_answer(claim, IDEM_BUSY);
				if (locked != TM_Ok)
					continue;
				abandoned = record;
				attempt = DatumGetInt32(record.values[IDEM_ATTEMPT]) + 1;
				counts_on = true;
				break;
			case IDEM_PENDING:
				if (!idem_claim_wait(claim, pending))
					return idem_claim_answer(claim, IDEM_BUSY);
				continue;
			case IDEM_NOTHING:
				break;
		}
		IDEM_AT_POINT("looked");

		/*
		 * A placeholder tells of an open next generation before the
		 * invalidation that does; so the state is read whether or not it
		 * arrived.
		 */
		if (placeholder && view.next < 0)
		{
			if (++strays > MAX_STRAYS)
				elog(ERROR, "placeholder in generation %d while no next one is open",
					 view.current + 1);
			idem_ring_forget_view();
			continue;
		}

		/*
		 * The order of these three is the ring's waiting rule, see ring.c,
		 * and idem_unregister()'s.
		 */
		(void) GetCurrentTransactionId();
		AcceptInvalidationMessages();
		latest = idem_ring_view();
		if (!idem_view_equal(&view, &latest) || idem_consumers_changed())
		{
			idem_lookup_end(&kept);
			continue;
		}
		IDEM_AT_POINT("view");

		idem_make_record(claim, attempt, GetCurrentTimestamp(), &record);
		if (idem_store_claim(claim, &view, counts_on ? &abandoned : NULL,
							 placeholder, &kept, &record))
			break;
	}

	claim->attempt = attempt;
	if (claim->two_phase)
		idem_commit_synchronously();
	if (!claim->imported)
		idem_remember_claim(&claim->key, claim->call.consumer_name,
							claim->two_phase, attempt);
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
static bytea *
fingerprint_arg(FunctionCallInfo fcinfo, int argno)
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
	claim->fingerprint = fingerprint_arg(fcinfo, 2);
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
