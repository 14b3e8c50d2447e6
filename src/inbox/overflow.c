/*-------------------------------------------------------------------------
 *
 * overflow.c
 *	  Recognizes the claims that a large transaction no longer remembers.
 *
 * Claims beyond IDEM_MAX_REMEMBERED take no memory.  When one is completed or
 * released by id, its state is derived from its record.
 *
 * A claim's record was written by this transaction, is not in idem_kept, and has
 * equal received_at and completed_at; renewing a record or completing a
 * two-phase one changes only one of the two.  idem_import() and idem_dead()
 * write records that look the same, so their command ids are excluded.
 *
 * Such a claim is completed if it has a result, if it predates the last call
 * that completed all claims, or if it was completed by id without a result.
 * Only the last case needs an entry in memory.  Marking the row instead would
 * save nothing, because the update would allocate a combo command id.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/xact_claims.h"
#include "base/tally.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

typedef struct CommandRange
{
	CommandId	first;
	CommandId	end;			/* exclusive */
} CommandRange;

typedef struct CompletedRow
{
	uint64		location;		/* hash key: table and TID */
	TransactionId xid;			/* stops being current if rolled back */
} CompletedRow;

static List *excluded = NIL;	/* of CommandRange, ascending */
static bool last_range_can_grow = false;
static HTAB *completed_rows = NULL;

/* A command id that separates the rows written so far from later ones. */
static CommandId
next_command(void)
{
	CommandCounterIncrement();
	return GetCurrentCommandId(false);
}

/* Call before writing a record that looks like a claim but is not one. */
CommandId
idem_overflow_exclude_begin(void)
{
	return next_command();
}

/* Call afterwards.  Calls with no claim between them share one range. */
void
idem_overflow_exclude_end(CommandId first)
{
	CommandId	end = next_command();

	if (!last_range_can_grow)
	{
		MemoryContext context = MemoryContextSwitchTo(TopTransactionContext);
		CommandRange *range = palloc(sizeof(CommandRange));

		range->first = first;
		excluded = lappend(excluded, range);
		MemoryContextSwitchTo(context);
		last_range_can_grow = true;
	}
	((CommandRange *) llast(excluded))->end = end;
}

/* Call after inserting or updating a claim's record. */
void
idem_overflow_claim_written(void)
{
	last_range_can_grow = false;
}

static bool
is_excluded(CommandId command)
{
	int			low = 0;
	int			high = list_length(excluded);

	while (low < high)
	{
		int			middle = low + (high - low) / 2;
		const CommandRange *range = list_nth(excluded, middle);

		if (command < range->first)
			high = middle;
		else if (command >= range->end)
			low = middle + 1;
		else
			return true;
	}
	return false;
}

/* Are there unremembered claims for this consumer (NULL: for any)? */
bool
idem_claims_overflowed(const int32 *consumer_id)
{
	return idem_tally_get(consumer_id, IDEM_COUNT_OVERFLOWED) > 0;
}

/* Is this record, which matches no remembered claim, a claim all the same? */
bool
idem_overflow_is_claim(const IdemRecord *record)
{
	int32		consumer_id = DatumGetInt32(record->values[IDEM_CONSUMER_ID]);

	return idem_claims_overflowed(&consumer_id) &&
		TransactionIdIsCurrentTransactionId(record->xmin) &&
		record->table != IDEM_KEPT &&
		!record->isnull[IDEM_COMPLETED_AT] &&
		DatumGetTimestampTz(record->values[IDEM_COMPLETED_AT]) ==
		DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]) &&
		!is_excluded(HeapTupleHeaderGetCmin(record->row->t_data));
}

static CompletedRow *
search_completed(const IdemRecord *record, HASHACTION action)
{
	uint64		location = (uint64) record->table << 48;

	location |= (uint64) ItemPointerGetBlockNumber(&record->tid) << 16;
	location |= ItemPointerGetOffsetNumber(&record->tid);
	return hash_search(completed_rows, &location, action, NULL);
}

/* Does an unremembered claim still have to be completed? */
bool
idem_overflow_is_open(const IdemRecord *record)
{
	const CompletedRow *row;

	if (!record->isnull[IDEM_DETAIL] ||
		HeapTupleHeaderGetCmin(record->row->t_data) <
		idem_tally_get(NULL, IDEM_COUNT_COMPLETED_BEFORE))
		return false;

	row = completed_rows != NULL ? search_completed(record, HASH_FIND) : NULL;
	return row == NULL || !TransactionIdIsCurrentTransactionId(row->xid);
}

/* Mark an unremembered claim as completed without a result. */
void
idem_overflow_complete(const IdemRecord *record)
{
	TransactionId xid = GetCurrentTransactionId();

	if (completed_rows == NULL)
	{
		HASHCTL		ctl = {
			.keysize = sizeof(uint64),
			.entrysize = sizeof(CompletedRow),
			.hcxt = TopTransactionContext
		};

		completed_rows = hash_create("idem_inbox completed claims", 256, &ctl,
									 HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	search_completed(record, HASH_ENTER)->xid = xid;
}

/*
 * Mark all unremembered claims as completed.  The command id is kept in the
 * tally so that it rolls back with a savepoint.
 */
void
idem_overflow_complete_all(void)
{
	if (idem_claims_overflowed(NULL))
		idem_tally_add(IDEM_NO_CONSUMER, IDEM_COUNT_COMPLETED_BEFORE,
					   next_command() -
					   idem_tally_get(NULL, IDEM_COUNT_COMPLETED_BEFORE));
}

/* End of transaction.  The memory is freed with TopTransactionContext. */
void
idem_overflow_reset(void)
{
	excluded = NIL;
	last_range_can_grow = false;
	completed_rows = NULL;
}
