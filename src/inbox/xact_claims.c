/*-------------------------------------------------------------------------
 *
 * xact_claims.c
 *	  Tracks the claims of the current transaction; idem_claims().
 *
 * All claims are counted (tally.c), but only the first IDEM_MAX_REMEMBERED are
 * remembered by key, so memory use is bounded.  Rolling back to a savepoint
 * undoes the claims, completions and releases made since.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "base/tally.h"
#include "watch/watch.h"

#include "access/xact.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

/*
 * The most rolled-back claims that a transaction reports to idem_failing.  An
 * abort cannot be canceled, and each report may scan the whole list.
 */
#define MAX_LISTED 100

static RememberedClaim *remembered = NULL;
static int	nremembered = 0;
static int	max_remembered = 0;
static Oid	consumers = InvalidOid; /* idem_consumer, as of the claims */
static int	nlisted = 0;

/* A copy of a consumer's name that lasts until the transaction ends. */
static const char *
keep_name(int32 consumer_id, const char *name)
{
	if (nremembered > 0 &&
		remembered[nremembered - 1].key.consumer_id == consumer_id)
		return remembered[nremembered - 1].consumer;
	return MemoryContextStrdup(TopTransactionContext, name);
}

static void
remember(const IdemKey *key, const char *consumer, IdemClaimKind kind,
		 int32 attempt)
{
	RememberedClaim claim = {.key = *key,.kind = kind,.attempt = attempt};
	MemoryContext context;

	idem_tally_add(key->consumer_id, IDEM_COUNT_CLAIMED, 1);
	idem_tally_add(key->consumer_id, kind == IDEM_KIND_TWO_PHASE
				   ? IDEM_COUNT_BEGUN : IDEM_COUNT_UNDECLARED, 1);
	if (nremembered == IDEM_MAX_REMEMBERED)
	{
		idem_tally_add(key->consumer_id, IDEM_COUNT_OVERFLOWED, 1);
		return;
	}

	context = MemoryContextSwitchTo(TopTransactionContext);
	if (remembered == NULL)
	{
		max_remembered = 8;
		remembered = palloc(max_remembered * sizeof(RememberedClaim));
	}
	else if (nremembered == max_remembered)
	{
		int			size = Min(2 * max_remembered, IDEM_MAX_REMEMBERED);

		remembered = repalloc(remembered, size * sizeof(RememberedClaim));
		max_remembered = size;
	}
	consumers = idem_relation(IDEM_CONSUMER_TABLE);
	claim.claimed_in = GetCurrentSubTransactionId();
	claim.role = GetUserId();
	claim.consumer = keep_name(key->consumer_id, consumer);
	claim.key.message_id = datumCopy(key->message_id, false, -1);
	remembered[nremembered++] = claim;
	MemoryContextSwitchTo(context);
}

/* Track a claimed message.  attempt is 0 if it has no number. */
void
idem_remember_claim(const IdemKey *key, const char *consumer, bool two_phase,
					int32 attempt)
{
	idem_overflow_claim_written();
	remember(key, consumer,
			 two_phase ? IDEM_KIND_TWO_PHASE : IDEM_KIND_MESSAGE, attempt);
}

/* Track a claimed stream position. */
void
idem_remember_position(const IdemKey *key, const char *consumer)
{
	remember(key, consumer, IDEM_KIND_POSITION, 0);
}

/*
 * The remembered claims, oldest first.  The array moves when a claim is added,
 * which a trigger can do during any write.
 */
RememberedClaim *
idem_remembered_claims(int *n)
{
	*n = nremembered;
	return remembered;
}

/* The latest unreleased claim with this key and kind, or NULL. */
RememberedClaim *
idem_remembered_claim(const IdemKey *key, IdemClaimKind kind)
{
	for (int i = nremembered - 1; i >= 0; i--)
	{
		RememberedClaim *claim = &remembered[i];

		if (claim->kind == kind && !idem_claim_is_released(claim) &&
			claim->key.consumer_id == key->consumer_id &&
			idem_message_id_compare(claim->key.message_id,
									key->message_id) == 0)
			return claim;
	}
	return NULL;
}

/* Are any claims open?  Dropping the extension discards them. */
bool
idem_has_open_claims(void)
{
	return idem_tally_get(NULL, IDEM_COUNT_UNDECLARED) > 0 &&
		SearchSysCacheExists1(RELOID, ObjectIdGetDatum(consumers));
}

/* Tell idem_failing how a claim ended, unless idem_release() already has. */
static void
report_end(const RememberedClaim *claim, bool committed)
{
	if (committed ? idem_claim_is_released(claim) : claim->failure_counted)
		return;

	/* A committed attempt has not succeeded yet. */
	if (committed && claim->kind == IDEM_KIND_TWO_PHASE)
		return;
	if (committed || nlisted++ < MAX_LISTED)
		idem_failing_claim_ended(consumers, claim->consumer,
								 claim->key.message_id, committed);
}

/* Undo a subtransaction.  Higher ids belong to its children. */
void
idem_claims_abort_sub(SubTransactionId subid)
{
	while (nremembered > 0 && remembered[nremembered - 1].claimed_in >= subid)
	{
		RememberedClaim *claim = &remembered[--nremembered];

		report_end(claim, false);
		pfree(DatumGetPointer(claim->key.message_id));
	}
	for (int i = 0; i < nremembered; i++)
	{
		if (remembered[i].completed_in >= subid)
			remembered[i].completed_in = InvalidSubTransactionId;
		if (remembered[i].released_in >= subid)
			remembered[i].released_in = InvalidSubTransactionId;
	}
}

/* End of transaction.  The memory is freed with TopTransactionContext. */
void
idem_claims_end(bool committed)
{
	for (int i = 0; i < nremembered; i++)
		report_end(&remembered[i], committed);
	remembered = NULL;
	nremembered = 0;
	nlisted = 0;
	idem_overflow_reset();
}

/*
 * idem_claims() → setof (message_id text, consumer text, two_phase bool)
 *
 * The first 1000 claims of this transaction in order, except released ones.
 */
PG_FUNCTION_INFO_V1(idem_claims);
Datum
idem_claims(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;

	InitMaterializedSRF(fcinfo, 0);
	for (int i = 0; i < nremembered; i++)
	{
		const RememberedClaim *claim = &remembered[i];
		Datum		values[] = {
			idem_message_id_text_datum(claim->key.message_id),
			CStringGetTextDatum(idem_consumer_name(claim->key.consumer_id)),
			BoolGetDatum(claim->kind == IDEM_KIND_TWO_PHASE)
		};
		bool		isnull[lengthof(values)] = {0};

		if (!idem_claim_is_released(claim))
			idem_row_put(rsinfo, lengthof(values), values, isnull);
	}
	return (Datum) 0;
}
