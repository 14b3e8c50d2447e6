/*-------------------------------------------------------------------------
 *
 * consumer_lock.c
 *	  Takes the locks for looking up or registering a consumer within max_wait.
 *
 * A backend cannot leave a lock queue without an error, so a claim with
 * max_wait polls for these locks in advance.  It holds none of them between
 * attempts, because the deadlock detector cannot see that it is waiting.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer.h"
#include "core/consumer/consumer_internal.h"

#include "access/table.h"
#include "storage/lmgr.h"

struct HeldLock
{
	Oid			relid;
	LOCKMODE	mode;
};

static List *
remember(List *held, Oid relid, LOCKMODE mode)
{
	struct HeldLock *lock = palloc(sizeof(*lock));

	lock->relid = relid;
	lock->mode = mode;
	return lappend(held, lock);
}

static bool
try_relation(IdemRelation relation, LOCKMODE mode, List **held)
{
	if (!idem_lock(relation, mode, false))
		return false;
	*held = remember(*held, idem_relation(relation), mode);
	return true;
}

/* Lock a table and all its indexes. */
static bool
try_table(IdemRelation name, LOCKMODE mode, List **held)
{
	Relation	table;
	List	   *indexes;
	ListCell   *lc;
	bool		locked = true;

	if (!try_relation(name, mode, held))
		return false;

	table = idem_table_open(name, NoLock);
	indexes = RelationGetIndexList(table);
	table_close(table, NoLock);
	foreach(lc, indexes)
	{
		locked = ConditionalLockRelationOid(lfirst_oid(lc), mode);
		if (!locked)
			break;
		*held = remember(*held, lfirst_oid(lc), mode);
	}
	list_free(indexes);
	return locked;
}

/* Lock what idem_consumer_has_rows() reads. */
static bool
try_filed_tables(List **held)
{
	for (int i = 0; i < idem_filed_table_count; i++)
	{
		IdemRelation table = idem_filed_tables[i].table;

		if (idem_relation_exists(table) && !try_table(table, AccessShareLock, held))
			return false;
	}
	return try_table(IDEM_SEGMENT_TABLE, AccessShareLock, held);
}

static bool
try_all(bool to_register, List **held)
{
	LOCKMODE	mode = to_register ? RowExclusiveLock : AccessShareLock;

	if (!try_table(IDEM_CONSUMER_TABLE, mode, held) || !try_table(IDEM_MANIFEST_TABLE, mode, held))
		return false;

	/* A new consumer's number is checked against all stored records. */
	return !to_register ||
		(try_filed_tables(held) && try_relation(IDEM_CONSUMER_NUMBERS, RowExclusiveLock, held));
}

/* Lock the consumers and their rows for reading, or nothing; never waits. */
bool
idem_consumer_try_lock_rows(List **held)
{
	*held = NIL;
	if (try_all(false, held) && try_filed_tables(held))
		return true;
	idem_consumer_unlock(*held);
	return false;
}

/*
 * Lock what a lookup, or else a registration, will open; false on timeout.
 * Without max_wait this locks nothing.  Pass *held to idem_consumer_unlock().
 */
bool
idem_consumer_lock(bool to_register, const IdemPatience *patience, List **held)
{
	long		pause = 1;

	*held = NIL;
	while (patience->bounded && !try_all(to_register, held))
	{
		idem_consumer_unlock(*held);
		*held = NIL;
		if (!idem_pause(patience, &pause, idem_claim_wait_event()))
			return false;
	}
	return true;
}

/* Locks are counted, so those that a write took in the meantime remain. */
void
idem_consumer_unlock(List *held)
{
	ListCell   *lc;

	foreach(lc, held)
	{
		const struct HeldLock *lock = lfirst(lc);

		UnlockRelationOid(lock->relid, lock->mode);
	}
	list_free_deep(held);
}
