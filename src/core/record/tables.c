/*-------------------------------------------------------------------------
 *
 * tables.c
 *	  The tables that hold records, for callers that need not know which they are.
 *
 *-------------------------------------------------------------------------
 */
#include "core/record/record.h"
#include "core/table/old_tables.h"

/* Lock them all, history included; false if that would mean waiting. */
bool
idem_records_lock(LOCKMODE lockmode, bool wait)
{
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (!idem_lock(IDEM_RECORDS(i), lockmode, wait))
			return false;
	}
	return idem_history_lock(lockmode, wait);
}

/* The OIDs of those that get no more rows, but are searched until truncated. */
List *
idem_drained_tables(void)
{
	uint32		tables = idem_old_tables();
	List	   *oids = NIL;

	for (int i = 0; i < IDEM_OLD_TABLES; i++)
	{
		if (tables & 1U << i)
			oids = lappend_oid(oids, idem_relation(IDEM_RECORDS(i)));
	}
	return oids;
}
