/*-------------------------------------------------------------------------
 *
 * vacuum.c
 *	  Vacuums the tables that maintenance has deleted from.
 *
 * The index of idem_record stays small only if that happens after each packing,
 * whether autovacuum is busy, slow or off.  The VACUUM command cannot run in a
 * function, so this calls the table's access method, as that command does.
 *
 *-------------------------------------------------------------------------
 */
#include "maintenance/maintenance.h"
#include "record/record.h"

#include "access/table.h"
#include "commands/vacuum.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/guc.h"

/* A table this large holds a backlog, or did.  Truncating it takes a lock. */
#define OVERSIZE_BLOCKS 16384

/* Whether no snapshot needs the rows that were last deleted. */
bool
idem_vacuum_is_possible(const IdemState *state)
{
	Relation	table = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
	TransactionId horizon = GetOldestNonRemovableTransactionId(table);
	uint64		next = U64FromFullTransactionId(ReadNextFullTransactionId());
	uint64		deleter = U64FromFullTransactionId(state->vacuum_after);

	table_close(table, AccessShareLock);

	/* An id in the future was restored from another cluster. */
	return deleter >= next || deleter < next - ((uint32) next - horizon);
}

/*
 * Truncation needs a moment in which nobody uses the table, and waits five
 * seconds for one.  A consumer whose handlers overlap never leaves it one.
 */
static bool
is_used_by_others(Oid relid)
{
	LOCKTAG		tag;
	int			users;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	pfree(GetLockConflicts(&tag, AccessExclusiveLock, &users));
	return users > 0;
}

/* Vacuum a table and its TOAST table unless in use; true if it has shrunk. */
static bool
vacuum_table(Oid relid, BlockNumber truncate_above)
{
	VacuumParams params = {
		.options = VACOPT_VACUUM,
		.freeze_min_age = -1,.freeze_table_age = -1,
		.multixact_freeze_min_age = -1,.multixact_freeze_table_age = -1,
		.index_cleanup = VACOPTVALUE_ENABLED,
		.nworkers = -1
	};
	Relation	table;
	BlockNumber blocks;
	Oid			toast;
	Oid			userid;
	int			context;
	int			level;
	bool		shrunk;

	if (!OidIsValid(relid) || !ConditionalLockRelationOid(relid, ShareUpdateExclusiveLock))
		return false;
	table = table_open(relid, NoLock);
	toast = table->rd_rel->reltoastrelid;
	blocks = RelationGetNumberOfBlocks(table);
	params.truncate = blocks > truncate_above && !is_used_by_others(relid)
		? VACOPTVALUE_ENABLED : VACOPTVALUE_DISABLED;

	/* This transaction must have no open scan of the table, and no DDL on it. */
	if (table->rd_refcnt == 1 && !CheckRelationLockedByMe(table, ShareLock, true))
	{
		/* A ring of buffers leaves the application's pages in the cache. */
		BufferAccessStrategy ring = GetAccessStrategy(BAS_VACUUM);

		GetUserIdAndSecContext(&userid, &context);
		SetUserIdAndSecContext(table->rd_rel->relowner, context | SECURITY_RESTRICTED_OPERATION);
		level = NewGUCNestLevel();
		table_relation_vacuum(table, &params, ring);
		AtEOXact_GUC(false, level);
		SetUserIdAndSecContext(userid, context);
		FreeAccessStrategy(ring);
	}
	shrunk = RelationGetNumberOfBlocks(table) < blocks;
	table_close(table, NoLock);
	return vacuum_table(toast, truncate_above) || shrunk;
}

/*
 * True if the table was truncated.  The transaction should then end, which
 * releases the lock on standbys.
 */
bool
idem_vacuum_records(void)
{
	return vacuum_table(idem_relation(IDEM_RECORDS(IDEM_RECENT)), OVERSIZE_BLOCKS);
}

void
idem_vacuum_history(void)
{
	(void) vacuum_table(idem_relation(IDEM_SEGMENT_TABLE), MaxBlockNumber);
	(void) vacuum_table(idem_relation(IDEM_FILTER_TABLE), MaxBlockNumber);
	(void) vacuum_table(idem_relation(IDEM_BLOCK_TABLE), MaxBlockNumber);
}

/* Truncate drained tables, so that claims stop searching them; true if any. */
bool
idem_vacuum_drained(void)
{
	bool		shrunk = false;
	ListCell   *lc;

	foreach(lc, idem_drained_tables())
		shrunk |= vacuum_table(lfirst_oid(lc), 0);
	return shrunk;
}
