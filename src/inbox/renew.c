/*-------------------------------------------------------------------------
 *
 * renew.c
 *	  Retention from the last delivery, for consumers that want it.
 *
 * A duplicate whose record would expire too early gives it a new time, and
 * moves it out of the sealed generation.  That is due once a turn of the ring
 * and message; all other duplicates write nothing.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox_internal.h"
#include "base/settings.h"
#include "ring/ring.h"

#include "access/xact.h"

/*
 * Whether a duplicate has to renew its record.
 *
 * One in the current generation is kept for the ring's retention from any
 * delivery on.  A longer retention goes by the record's time, which may be
 * behind by as long as the ring's; idem_consumers_kept_longer() adds that.
 */
static bool
is_due(const IdemView *view, const IdemRecord *record)
{
	TimestampTz since =
	DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]);

	/* An open claim is recognized by its times, which must not change. */
	if (since >= GetCurrentTransactionStartTimestamp() &&
		TransactionIdIsCurrentTransactionId(record->xmin))
		return false;

	return record->generation == view->previous ||
		since < GetCurrentTimestamp() - (int64) idem_retention * USECS_PER_SEC;
}

/*
 * A duplicate was delivered: renew its record, if that is due.  False if it is
 * not as it was found any more, and the caller looks again.
 *
 * view: under which it was found.
 *
 * Nobody is waited for.  Who holds the row mostly renews it for another copy
 * of the message.
 */
bool
idem_renew(const IdemClaim *claim, const IdemView *view, IdemRecord *record)
{
	const IdemPatience none = {.bounded = true};
	TM_Result	locked;

	/* An error would undo it, and an import is no delivery. */
	if (!claim->consumer.renews || claim->strict || claim->imported ||
		!is_due(view, record))
		return true;
	IDEM_AT_POINT("renew");

	if (!idem_ring_hold(view, record->generation))
		return false;

	locked = idem_record_lock_within(record, &none);
	if (locked != TM_Ok)
		return locked == TM_WouldBlock;

	record->values[IDEM_RECEIVED_AT] =
		TimestampTzGetDatum(GetCurrentTimestamp());
	if (record->generation != view->previous)
		return idem_record_update(record);

	/* Only a row written past the functions can be in the way; it is newer. */
	(void) idem_record_renew(record, view->current);
	return true;
}
