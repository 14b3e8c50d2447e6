/*-------------------------------------------------------------------------
 *
 * xact_claims.c
 *	  Tracks the claims of the current transaction; idem_claims().
 *
 * Claims are kept in an array, oldest first, which grows with the transaction.
 * The hash table over it is filled by the first lookup by id, so a transaction
 * that needs none pays nothing for it.  Rolling back to a savepoint undoes the
 * claims, completions and releases made since, without visiting the others.
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"
#include "core/base/tally.h"
#include "core/optional.h"

#include "access/xact.h"
#include "common/hashfn.h"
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

/* What to restore if a subtransaction rolls back. */
typedef struct ClaimUndo
{
	SubTransactionId subid;
	int			claim;			/* whose state, or -1 for completed_before */
	int			value;
	bool		was_forgotten;
} ClaimUndo;

static RememberedClaim *remembered = NULL;
static int	nremembered = 0;
static int	max_remembered = 0; /* a power of two */
static int	completed_before = 0;	/* the claims before it are not open */
static int *buckets = NULL;		/* the latest claim of each, or -1 */
static int	nhashed = 0;		/* claims that are in the buckets */
static List *undo_log = NIL;	/* of ClaimUndo, oldest first */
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

/* Make room for a claim.  There are as many buckets as places for claims. */
static void
grow(void)
{
	int			size = remembered == NULL ? 8 : 2 * max_remembered;

	remembered = remembered == NULL
		? palloc(size * sizeof(RememberedClaim))
		: repalloc_huge(remembered, size * sizeof(RememberedClaim));
	max_remembered = size;
	if (buckets != NULL)
		pfree(buckets);
	buckets = NULL;
	nhashed = 0;
}

/* Count and track a claim.  attempt is 0 if it has no number. */
void
idem_remember_claim(const IdemKey *key, const char *consumer,
					IdemClaimKind kind, int32 attempt)
{
	RememberedClaim claim = {.key = *key,.kind = kind,.attempt = attempt};
	MemoryContext context;

	if (unlikely(idem_may_have_citus) && nremembered == 0)
		idem_require_citus_setup();
	idem_tally_add(key->consumer_id, kind == IDEM_KIND_COMPLETION
				   ? IDEM_COUNT_COMPLETED : IDEM_COUNT_CLAIMED, 1);
	if (kind == IDEM_KIND_TWO_PHASE)
		idem_tally_add(key->consumer_id, IDEM_COUNT_BEGUN, 1);

	context = MemoryContextSwitchTo(TopTransactionContext);
	if (nremembered == max_remembered)
		grow();
	consumers = idem_relation(IDEM_CONSUMER_TABLE);
	claim.claimed_in = GetCurrentSubTransactionId();
	claim.role = GetUserId();
	claim.consumer = keep_name(key->consumer_id, consumer);
	claim.key.message_id = datumCopy(key->message_id, false, -1);
	remembered[nremembered++] = claim;
	MemoryContextSwitchTo(context);
}

/* A claim by its number from 0; NULL if there is none. */
RememberedClaim *
idem_nth_claim(int n)
{
	return n >= 0 && n < nremembered ? &remembered[n] : NULL;
}

/* The consumer is not hashed, because idem_send() may omit it. */
static int *
bucket_of(Datum message_id)
{
	const char *id = DatumGetPointer(message_id);
	uint32		hash = hash_bytes((const unsigned char *) VARDATA_ANY(id),
								  VARSIZE_ANY_EXHDR(id));

	return &buckets[hash & (max_remembered - 1)];
}

/* Add the claims made since the last lookup to the hash table. */
static void
hash_new_claims(void)
{
	if (buckets == NULL)
	{
		buckets = MemoryContextAllocHuge(TopTransactionContext,
										 max_remembered * sizeof(int));
		memset(buckets, -1, max_remembered * sizeof(int));
	}
	while (nhashed < nremembered)
	{
		int		   *bucket = bucket_of(remembered[nhashed].key.message_id);

		remembered[nhashed].older = *bucket;
		*bucket = nhashed++;
	}
}

/*
 * Iterate backward over the claims with a message id, or over all if it is 0.
 * claim is the previous result, or NULL to start.  Returns NULL at the end.
 */
RememberedClaim *
idem_previous_claim(const RememberedClaim *claim, Datum message_id)
{
	int			i;

	if (message_id == 0 || nremembered == 0)
		return idem_nth_claim((claim != NULL ? (int) (claim - remembered) : nremembered) - 1);

	hash_new_claims();
	i = claim != NULL ? claim->older : *bucket_of(message_id);
	while (i >= 0 &&
		   idem_message_id_compare(remembered[i].key.message_id, message_id) != 0)
		i = remembered[i].older;
	return idem_nth_claim(i);
}

/* The latest unreleased claim with this key and kind, or NULL. */
RememberedClaim *
idem_remembered_claim(const IdemKey *key, IdemClaimKind kind)
{
	RememberedClaim *claim = NULL;

	while ((claim = idem_previous_claim(claim, key->message_id)) != NULL)
	{
		if (claim->kind == kind && claim->state != IDEM_CLAIM_RELEASED &&
			claim->key.consumer_id == key->consumer_id)
			break;
	}
	return claim;
}

static void
log_undo(int claim, int value)
{
	MemoryContext context = MemoryContextSwitchTo(TopTransactionContext);
	ClaimUndo  *undo = palloc(sizeof(ClaimUndo));

	undo->subid = GetCurrentSubTransactionId();
	undo->claim = claim;
	undo->value = value;
	undo->was_forgotten = claim >= 0 && remembered[claim].is_forgotten;
	undo_log = lappend(undo_log, undo);
	MemoryContextSwitchTo(context);
}

/* Mark a claim as completed or released. */
void
idem_claim_set_state(RememberedClaim *claim, IdemClaimState state)
{
	/* Otherwise a rollback removes the claim itself. */
	if (claim->claimed_in < GetCurrentSubTransactionId())
		log_undo((int) (claim - remembered), claim->state);
	claim->state = state;
}

/* A message is about to become claimable again, so idem_finish() must not count its claim. */
void
idem_note_forgetting(const IdemKey *key)
{
	RememberedClaim *claim = idem_remembered_claim(key, IDEM_KIND_MESSAGE);

	if (claim == NULL || claim->is_forgotten)
		return;
	idem_claim_set_state(claim, claim->state);	/* for a savepoint's undo */
	claim->is_forgotten = true;
	idem_tally_add(key->consumer_id, IDEM_COUNT_FORGOTTEN, 1);
}

/* Is this a one-transaction claim that still has to be completed? */
bool
idem_claim_is_open(const RememberedClaim *claim)
{
	return (claim->kind == IDEM_KIND_MESSAGE || claim->kind == IDEM_KIND_POSITION) &&
		claim->state == IDEM_CLAIM_MADE && claim - remembered >= completed_before;
}

/* The number of the first claim that may be open. */
int
idem_completed_before(void)
{
	return completed_before;
}

/* Complete all claims; false if none was open. */
bool
idem_complete_all(void)
{
	int			last = nremembered - 1;
	bool		any_open;

	while (last >= completed_before && !idem_claim_is_open(&remembered[last]))
		last--;
	any_open = last >= completed_before;
	if (completed_before < nremembered && IsSubTransaction())
		log_undo(-1, completed_before);
	completed_before = nremembered;
	return any_open;
}

/*
 * Count the open claims and, if there are any, set the last.
 * Dropping the extension discards them.
 */
int
idem_open_claims(const RememberedClaim **last)
{
	int			n = 0;

	for (int i = completed_before; i < nremembered; i++)
	{
		if (!idem_claim_is_open(&remembered[i]))
			continue;
		*last = &remembered[i];
		n++;
	}
	return n > 0 && SearchSysCacheExists1(RELOID, ObjectIdGetDatum(consumers)) ? n : 0;
}

/* Tell idem_failing how a claim ended, unless idem_release() already has. */
static void
report_end(const RememberedClaim *claim, bool committed)
{
	if (claim->kind == IDEM_KIND_COMPLETION ||
		(committed ? claim->state == IDEM_CLAIM_RELEASED : claim->failure_counted))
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
	while (undo_log != NIL && ((ClaimUndo *) llast(undo_log))->subid >= subid)
	{
		ClaimUndo  *undo = llast(undo_log);

		if (undo->claim < 0)
			completed_before = undo->value;
		else
		{
			remembered[undo->claim].state = undo->value;
			remembered[undo->claim].is_forgotten = undo->was_forgotten;
		}
		undo_log = list_delete_last(undo_log);
		pfree(undo);
	}
	while (nremembered > 0 && remembered[nremembered - 1].claimed_in >= subid)
	{
		RememberedClaim *claim = &remembered[--nremembered];

		/* The latest claim is the first of its bucket. */
		if (nhashed > nremembered)
		{
			*bucket_of(claim->key.message_id) = claim->older;
			nhashed--;
		}
		report_end(claim, false);
		pfree(DatumGetPointer(claim->key.message_id));
	}
}

/* End of transaction.  The memory is freed with TopTransactionContext. */
void
idem_claims_end(bool committed)
{
	for (int i = 0; i < nremembered; i++)
		report_end(&remembered[i], committed);
	remembered = NULL;
	buckets = NULL;
	undo_log = NIL;
	nremembered = max_remembered = completed_before = nhashed = nlisted = 0;
}

/*
 * idem_claims() → setof (message_id text, consumer text, two_phase bool)
 *
 * The claims of this transaction in order, except released ones.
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
		Datum		values[3];
		bool		isnull[lengthof(values)] = {0};

		if (claim->kind == IDEM_KIND_COMPLETION || claim->state == IDEM_CLAIM_RELEASED)
			continue;
		values[0] = idem_message_id_text_datum(claim->key.message_id);
		values[1] = CStringGetTextDatum(idem_consumer_name(claim->key.consumer_id));
		values[2] = BoolGetDatum(claim->kind == IDEM_KIND_TWO_PHASE);
		idem_row_put(rsinfo, lengthof(values), values, isnull);
	}
	return (Datum) 0;
}
