/*-------------------------------------------------------------------------
 *
 * place.c
 *	  Put a claim's record where it belongs.
 *
 * That is the current generation or, while the next one is being opened, next,
 * with a placeholder in current; where an abandoned attempt has left its
 * number, in its row's place.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "base/tally.h"

/* A row of the message's key and nothing else. */
static void
make_row(const IdemClaim *claim, TimestampTz received_at,
		 TimestampTz completed_at, IdemRecord *row)
{
	memset(row->isnull, true, sizeof(row->isnull));
	row->values[IDEM_RECEIVED_AT] = TimestampTzGetDatum(received_at);
	row->isnull[IDEM_RECEIVED_AT] = false;
	row->values[IDEM_COMPLETED_AT] = TimestampTzGetDatum(completed_at);
	row->isnull[IDEM_COMPLETED_AT] = false;
	row->values[IDEM_CONSUMER_ID] = Int32GetDatum(claim->key.consumer_id);
	row->isnull[IDEM_CONSUMER_ID] = false;
	row->values[IDEM_MESSAGE_ID] = claim->key.message_id;
	row->isnull[IDEM_MESSAGE_ID] = false;
}

/* The record of a claim.  attempt: its number; 0: it has none. */
void
idem_make_record(const IdemClaim *claim, int32 attempt, TimestampTz now,
				 IdemRecord *record)
{
	TimestampTz since = claim->imported ? claim->received_at : now;

	make_row(claim, since, since, record);
	if (claim->fingerprint != NULL)
	{
		record->values[IDEM_FINGERPRINT] = PointerGetDatum(claim->fingerprint);
		record->isnull[IDEM_FINGERPRINT] = false;
	}
	if (attempt != 0)
	{
		record->values[IDEM_ATTEMPT] = Int32GetDatum(attempt);
		record->isnull[IDEM_ATTEMPT] = false;
	}
	if (claim->two_phase)
	{
		record->isnull[IDEM_COMPLETED_AT] = true;
		record->values[IDEM_LEASE_UNTIL] =
			TimestampTzGetDatum(idem_lease_end(claim->lease, &claim->consumer,
											   now));
		record->isnull[IDEM_LEASE_UNTIL] = false;
		record->values[IDEM_DETAIL] = idem_describe_caller();
		record->isnull[IDEM_DETAIL] = false;
	}
}

/*
 * Insert the record under a view; false if somebody else's row was in the
 * way.
 *
 * While next is being opened, claims under the view before arbitrate in
 * current and claims under the view after in next, so this one has to win in
 * both: a placeholder in current, then the record in next, always in this
 * order.
 *
 * placeholder: one is there already.
 */
static bool
insert(const IdemClaim *claim, const IdemView *view, bool placeholder,
	   IdemLookup *kept, IdemRecord *record)
{
	IdemRecord	place;

	if (view->next < 0)
		return idem_generation_insert(view->current, record, kept);

	if (!placeholder)
	{
		make_row(claim, GetCurrentTimestamp(), DT_NOBEGIN, &place);
		if (!idem_generation_insert(view->current, &place, NULL))
			return false;
		IDEM_AT_POINT("placeholder");
	}
	if (idem_generation_insert(view->next, record, NULL))
		return true;

	/* Leave no placeholder for a claim that this transaction lost. */
	if (!placeholder)
		idem_record_delete(&place);
	return false;
}

/* Store a row in place of the one that an abandoned attempt has left. */
static void
replace(const IdemRecord *abandoned, IdemRecord *row)
{
	row->generation = abandoned->generation;
	row->tid = abandoned->tid;
	row->row = abandoned->row;
	if (!idem_record_update(row))
		elog(ERROR, "could not update a row that this transaction has locked");
}

/*
 * As insert(), where an abandoned attempt has left its number, in a row that
 * this transaction has locked.
 *
 * That row decides who of many goes on from there, whatever their views.  Where
 * the record belongs, it becomes the record; in current while next is being
 * opened, the placeholder; from elsewhere it goes.
 */
static bool
insert_after(const IdemRecord *abandoned, const IdemClaim *claim,
			 const IdemView *view, IdemLookup *kept, IdemRecord *record)
{
	bool		in_current = abandoned->generation == view->current;
	IdemRecord	place;

	if (abandoned->generation == (view->next < 0 ? view->current : view->next))
	{
		replace(abandoned, record);
		idem_tally_add(claim->key.consumer_id,
					   IDEM_COUNT_STORED + record->generation, 1);
		return true;
	}

	if (in_current)
	{
		make_row(claim, GetCurrentTimestamp(), DT_NOBEGIN, &place);
		replace(abandoned, &place);
	}
	else if (!idem_record_delete(abandoned))
		elog(ERROR, "could not delete a row that this transaction has locked");
	return insert(claim, view, in_current, kept, record);
}

/*
 * Store a claim's record under a view; false if somebody else's row was in the
 * way, and the caller looks again.
 *
 * abandoned: the row that an abandoned attempt has left, which this transaction
 * has locked; NULL: there is none.
 * placeholder: if there is none, whether a committed placeholder stands in
 * current.
 * kept: the look at current under this view, if one was kept.
 */
bool
idem_store_claim(const IdemClaim *claim, const IdemView *view,
				 const IdemRecord *abandoned, bool placeholder,
				 IdemLookup *kept, IdemRecord *record)
{
	return abandoned
		? insert_after(abandoned, claim, view, kept, record)
		: insert(claim, view, placeholder, kept, record);
}
