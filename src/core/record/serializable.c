/*-------------------------------------------------------------------------
 *
 * serializable.c
 *	  The predicate locks for reads of records.
 *
 * A packed record is changed by inserting a row.  A predicate lock on the index
 * page for that row would conflict with claims of unrelated messages, and one on
 * the record's block would be lost when maintenance rewrites it.  So the key
 * itself is locked: its hash stands for a page of idem_history_block.
 *
 *-------------------------------------------------------------------------
 */
#include "core/record/record.h"

#include "access/table.h"
#include "access/xact.h"
#include "storage/predicate.h"

/* False if history cannot hold the key. */
static bool
page_of(const IdemKey *key, BlockNumber * page)
{
	IdemPacked	packed;

	if (!idem_pack_key(key, &packed))
		return false;
	*page = (BlockNumber) (packed.hash >> 32);
	return true;
}

/* Take the predicate locks for a lookup.  found: its record, or NULL. */
void
idem_record_note_read(Snapshot snapshot, const IdemKey *key, const IdemRecord *found)
{
	BlockNumber page;

	if (!IsolationIsSerializable())
		return;

	/* A row may be packed before it is changed. */
	if (found != NULL && page_of(key, &page))
	{
		Relation	table = idem_table_open(IDEM_BLOCK_TABLE, AccessShareLock);

		PredicateLockPage(table, page, snapshot);
		table_close(table, AccessShareLock);
	}
	if (found != NULL && found->table == IDEM_PACKED)
		idem_table_note_unseen(IDEM_RECENT, snapshot, key);
	else
		idem_table_note_read(found ? found->table : IDEM_RECENT, snapshot, key, found);
}

/* After inserting a row over a packed record, note the conflict with its readers. */
void
idem_record_note_override(const IdemKey *key)
{
	BlockNumber page;

	if (IsolationIsSerializable() && page_of(key, &page))
	{
		Relation	table = idem_table_open(IDEM_BLOCK_TABLE, AccessShareLock);

		CheckForSerializableConflictIn(table, NULL, page);
		table_close(table, AccessShareLock);
	}
}
