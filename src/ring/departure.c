/*-------------------------------------------------------------------------
 *
 * departure.c
 *	  Counts the records that leave the sealed generation before it is emptied.
 *
 * A sealed generation is emptied by TRUNCATE, which takes away also what only
 * older snapshots see.  Maintenance waits for those (maintain.c), and has to
 * wait anew if a record departs later.  The count is kept in a sequence: no
 * row that one departure would have to wait for another for, and it goes on
 * even if a departure rolls back; then maintenance waits in vain.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"

#include "access/xact.h"
#include "utils/inval.h"

/*
 * Count a departure by this transaction, the first one for all.
 *
 * Its id comes first: if that is not older than maintenance's horizon, the
 * count goes on after maintenance has read it.
 */
static void
count_departure(void)
{
	static FullTransactionId counted = {0};
	FullTransactionId xid = GetTopFullTransactionId();

	if (FullTransactionIdEquals(counted, xid))
		return;

	(void) idem_sequence_next(IDEM_DEPARTURES);
	counted = xid;
}

/*
 * Count a record that leaves the sealed generation.
 *
 * Elsewhere nobody waits for departures, and many of them would keep
 * maintenance waiting for ever.  Who is one view behind, and takes the
 * generation for the current one, has a transaction id from before the ring's
 * horizon: nothing is emptied until that has ended.
 */
static void
note_departure(const IdemRecord *record)
{
	if (IDEM_IS_PLACEHOLDER(record))
		return;

	(void) GetCurrentTransactionId();
	AcceptInvalidationMessages();
	if (record->generation == idem_ring_view().previous)
		count_departure();
}

/*
 * Delete a record, waiting for whoever changes it; false if that is not the
 * latest version any more, and the caller looks again.
 */
bool
idem_record_delete(const IdemRecord *record)
{
	note_departure(record);
	return idem_generation_delete(record);
}

/*
 * Move a record, whose row this transaction has locked, into another
 * generation, with the values that it has now; false if a row of its key is
 * there.  Then nothing has changed.
 *
 * The record becomes the one in its new place.
 */
bool
idem_record_move(IdemRecord *record, int generation)
{
	IdemRecord	left = *record;

	if (!idem_generation_move(record, generation))
		return false;
	note_departure(&left);
	return true;
}

/*
 * Move a completed record that a redelivery has renewed; as idem_record_move().
 *
 * That is not counted: many of them would keep maintenance waiting for ever.
 * Nor need it be.  The horizon of snapshots is stored when nothing is left in
 * the sealed generation but what has expired; so that is all that an older
 * snapshot can miss by a later renewal.
 */
bool
idem_record_renew(IdemRecord *record, int generation)
{
	return idem_generation_move(record, generation);
}

/*
 * The count.  Asking takes no transaction id: one's own would be older than
 * the horizon that is read afterwards.
 */
int64
idem_departures(void)
{
	return idem_sequence_last(IDEM_DEPARTURES);
}
