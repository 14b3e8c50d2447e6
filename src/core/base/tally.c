/*-------------------------------------------------------------------------
 *
 * tally.c
 *	  What this transaction has done so far, counted per consumer.
 *
 * guard.c asks it before the commit and hands it to the counters in shared
 * memory afterwards (guard.c), so a claim touches no shared memory.
 *
 * Answers count however the transaction ends: a duplicate was told so.
 * Effects go with the savepoint or transaction that they are rolled back
 * with.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/tally.h"

#include "access/xact.h"
#include "utils/memutils.h"

/* On a stack, those of the innermost subtransaction on top. */
static IdemTally *tallies = NULL;
static int	ntallies = 0;
static int	max_tallies = 0;

/* The tally of a consumer in a subtransaction, from the top; NULL: none. */
static IdemTally *
find_tally(SubTransactionId subid, int32 consumer_id)
{
	for (int i = ntallies - 1; i >= 0 && tallies[i].subid >= subid; i--)
	{
		if (tallies[i].subid == subid && tallies[i].consumer_id == consumer_id)
			return &tallies[i];
	}
	return NULL;
}

/* Count n more for a consumer in the current subtransaction. */
void
idem_tally_add(int32 consumer_id, IdemCount what, int64 n)
{
	SubTransactionId subid = GetCurrentSubTransactionId();
	IdemTally  *tally = find_tally(subid, consumer_id);

	if (tally == NULL)
	{
		if (tallies == NULL)
		{
			max_tallies = 4;
			tallies = MemoryContextAlloc(TopTransactionContext,
										 max_tallies * sizeof(IdemTally));
		}
		else if (ntallies == max_tallies)
		{
			tallies = repalloc(tallies, 2 * max_tallies * sizeof(IdemTally));
			max_tallies *= 2;
		}
		tally = &tallies[ntallies++];
		memset(tally, 0, sizeof(IdemTally));
		tally->subid = subid;
		tally->consumers = idem_relation(IDEM_CONSUMER_TABLE);
		tally->consumer_id = consumer_id;
	}
	tally->counts[what] += n;
}

/* The tallies so far, n of them. */
const IdemTally *
idem_tallies(int *n)
{
	*n = ntallies;
	return tallies;
}

/* The transaction's count, for one consumer or, with NULL, for all. */
int64
idem_tally_get(const int32 *consumer_id, IdemCount what)
{
	int64		sum = 0;

	for (int i = 0; i < ntallies; i++)
	{
		if (consumer_id == NULL || tallies[i].consumer_id == *consumer_id)
			sum += tallies[i].counts[what];
	}
	return sum;
}

/*
 * Take the effects back; false if the consumer was registered by what is
 * rolled back: nobody will know it by this number.
 */
static bool
undo(IdemTally *tally)
{
	if (tally->counts[IDEM_COUNT_REGISTERED] > 0)
		return false;

	tally->counts[IDEM_COUNT_ROLLED_BACK] += tally->counts[IDEM_COUNT_CLAIMED];
	memset(&tally->counts[IDEM_FIRST_EFFECT], 0,
		   (IDEM_COUNTS - IDEM_FIRST_EFFECT) * sizeof(int64));
	return true;
}

/* A subtransaction ends: what remains of it is its parent's. */
void
idem_tally_end_sub(bool committed, SubTransactionId subid,
				   SubTransactionId parent)
{
	int			first = ntallies;

	while (first > 0 && tallies[first - 1].subid == subid)
		first--;

	/* The parent's tallies lie below, so those that stay move down. */
	for (int i = first, n = ntallies; i < n; i++)
	{
		IdemTally	tally = tallies[i];
		IdemTally  *into;

		ntallies = first;
		if (!committed && !undo(&tally))
			continue;
		into = find_tally(parent, tally.consumer_id);
		if (into == NULL)
		{
			into = &tallies[first++];
			*into = tally;
			into->subid = parent;
		}
		else
		{
			for (int j = 0; j < IDEM_COUNTS; j++)
				into->counts[j] += tally.counts[j];
		}
		ntallies = first;
	}
}

/*
 * The transaction ends: forget its tallies.  Returns those that are left to be
 * reported, n of them, in memory that goes with TopTransactionContext.
 */
const IdemTally *
idem_tally_end(bool committed, int *n)
{
	IdemTally  *left = tallies;

	*n = 0;
	for (int i = 0; i < ntallies; i++)
	{
		if (committed || undo(&left[i]))
			left[(*n)++] = left[i];
	}
	tallies = NULL;
	ntallies = 0;
	return left;
}
