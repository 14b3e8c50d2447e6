/*-------------------------------------------------------------------------
 *
 * renew.c
 *	  Retention from the last delivery, for consumers that want it.
 *
 * A record's time may lag behind its last delivery by a fraction of the
 * retention, and is kept that much longer.  So most duplicates write nothing.
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"
#include "core/base/settings.h"
#include "core/maintenance/maintenance.h"

#include "access/xact.h"

static bool
is_due(const IdemRecord *record)
{
	TimestampTz since = DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]);
	int64		retention = IDEM_DEFAULT_RETENTION;
	int64		stored = idem_directory()->retention;
	TimestampTz now = GetCurrentTimestamp();

	/* This transaction has already recorded a delivery. */
	if (since >= GetCurrentTransactionStartTimestamp() &&
		TransactionIdIsCurrentTransactionId(record->xmin))
		return false;

	if (stored > 0)
		retention = Min(retention, stored);

	/* The clock may be behind now, or have been ahead at the last delivery. */
	return since < Max(now, idem_last_step()) - retention / IDEM_RENEWALS ||
		since > now + retention / IDEM_RENEWALS;
}

/*
 * Renew a duplicate's record if that is due; false if the caller has to repeat
 * its lookup.  Does not wait: whoever holds the row is most likely renewing it.
 */
bool
idem_renew(const IdemClaim *claim, IdemRecord *record)
{
	const IdemPatience no_wait = {.bounded = true};
	TM_Result	result;

	/* An error would undo it, and an import is no delivery. */
	if (!claim->consumer.renews || claim->strict || claim->imported || !is_due(record))
		return true;

	/*
	 * Only its letter has refused the copy, and the fingerprint is the
	 * letter's.
	 */
	if (IDEM_IS_ABANDONED(record))
		return true;
	IDEM_AT_POINT("renew");

	record->values[IDEM_RECEIVED_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
	result = idem_record_update_within(record, &no_wait);
	return result == TM_Ok || result == TM_WouldBlock;
}
