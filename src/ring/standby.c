/*-------------------------------------------------------------------------
 *
 * standby.c
 *	  Looks a record up on a hot standby without queueing behind replay.
 *
 * Replaying the TRUNCATE of the sealed generation takes its exclusive lock.
 * While a long query keeps replay waiting, every later request for that table
 * queues behind it, although all that is left there has expired.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring.h"

#include "utils/inval.h"

/*
 * Find a record, skipping the sealed generation if it cannot be locked at
 * once.  A miss is therefore not proof that there is no record.
 *
 * Tables are searched in the direction in which records move.
 */
bool
idem_standby_find(const IdemKey *key, IdemRecord *record)
{
	IdemView	view;

	AcceptInvalidationMessages();
	view = idem_ring_view();
	if (view.previous < 0)
		return idem_record_find(key, AccessShareLock, record);

	if (idem_lock(IDEM_GENERATION(view.previous), AccessShareLock, false))
	{
		bool		found = idem_record_find(key, AccessShareLock, record);

		idem_unlock(IDEM_GENERATION(view.previous), AccessShareLock);
		return found;
	}
	return idem_find_in_spares(&view, key, record) ||
		idem_generation_find(view.current, key, record) ||
		idem_generation_find(IDEM_KEPT, key, record);
}
