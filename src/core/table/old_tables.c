/*-------------------------------------------------------------------------
 *
 * old_tables.c
 *	  Searches and drains the record tables of older versions.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/old_tables.h"

#include "access/table.h"
#include "storage/bufmgr.h"

/* A bit for each table that has blocks. */
uint32
idem_old_tables(void)
{
	uint32		tables = 0;

	for (int i = 0; i < IDEM_OLD_TABLES; i++)
	{
		Relation	table = idem_table_open(IDEM_RECORDS(i), AccessShareLock);

		if (RelationGetNumberOfBlocks(table) > 0)
			tables |= 1U << i;
		table_close(table, AccessShareLock);
	}
	return tables;
}

bool
idem_find_old(uint32 tables, Snapshot snapshot, const IdemKey *key, IdemRecord *record)
{
	for (int i = 0; i < IDEM_OLD_TABLES; i++)
	{
		if ((tables & 1U << i) && idem_table_find(i, snapshot, key, record))
			return true;
	}
	return false;
}

/* Move a row that cannot be packed to idem_record; false if it is in use. */
bool
idem_move_old_row(Relation table, IdemRecord *record)
{
	IdemKey		key = idem_record_key(record);
	IdemRecord	moved = *record;
	IdemRecord	other;
	IdemLookup	lookup;
	IdemProbe	probe;
	TransactionId pending;

	if (idem_lock_row(table, &record->tid, LockTupleExclusive, LockWaitSkip) != TM_Ok)
		return false;

	/* Only a merging load can bring a key twice; the newer row stays. */
	probe = idem_table_probe(&lookup, IDEM_RECENT, &key, &other, &pending);
	if (probe == IDEM_NOTHING)
	{
		Relation	recent = idem_table_open(IDEM_RECORDS(IDEM_RECENT), NoLock);

		moved.table = IDEM_RECENT;
		if (idem_insert_record(recent, lookup.index, &moved, table, NULL))
			probe = IDEM_FOUND;
		table_close(recent, NoLock);
	}
	idem_lookup_end(&lookup);
	return probe == IDEM_FOUND && idem_delete_row(table, &record->tid, true) == TM_Ok;
}
