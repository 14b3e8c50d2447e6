/*-------------------------------------------------------------------------
 *
 * vacuum.c
 *	  Vacuums the tables that maintenance has deleted from.
 *
 * The index of idem_record stays small only if that happens after each packing,
 * whether autovacuum is busy, slow or off.  The VACUUM command cannot run in a
 * function, so this calls the table's access method, as that command does.
 *
 * Like autovacuum, it leaves a table for later if it would have to wait, which
 * would hold up the expiry and the packing of the same step.  The exception is
 * a cursor's pin on an index page, which cannot be seen beforehand.
 *
 *-------------------------------------------------------------------------
 */
#include "core/maintenance/maintenance.h"
#include "core/record/record.h"
#include "core/table/hazard.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/pg_class.h"
#include "commands/vacuum.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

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
bool
idem_is_used_by_others(Oid relid)
{
	LOCKTAG		tag;
	int			users;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	pfree(GetLockConflicts(&tag, AccessExclusiveLock, &users));
	return users > 0;
}

/*
 * A vacuum ends by updating the relation's row in pg_class.  It would wait there
 * for an uncommitted GRANT, REVOKE or ALTER INDEX, none of which locks the table.
 */
bool
idem_has_uncommitted_change(Oid relid)
{
	Relation	classes = table_open(RelationRelationId, AccessShareLock);
	SnapshotData dirty;
	ScanKeyData key;
	SysScanDesc scan;
	bool		is_changed;

	InitDirtySnapshot(dirty);
	ScanKeyInit(&key, Anum_pg_class_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(relid));
	scan = systable_beginscan(classes, ClassOidIndexId, true, &dirty, 1, &key);
	is_changed = HeapTupleIsValid(systable_getnext(scan)) &&
		(TransactionIdIsValid(dirty.xmin) || TransactionIdIsValid(dirty.xmax));
	systable_endscan(scan);
	table_close(classes, AccessShareLock);
	return is_changed;
}

/* Open a table, and lock it and its indexes; NULL if its vacuum would wait. */
static Relation
open_for_vacuum(Oid relid)
{
	Relation	table;
	ListCell   *lc;

	if (idem_has_uncommitted_change(relid) || !ConditionalLockRelationOid(relid, ShareUpdateExclusiveLock))
		return NULL;
	table = table_open(relid, NoLock);
	foreach(lc, RelationGetIndexList(table))
	{
		if (idem_has_uncommitted_change(lfirst_oid(lc)) ||
			!ConditionalLockRelationOid(lfirst_oid(lc), RowExclusiveLock))
		{
			table_close(table, ShareUpdateExclusiveLock);
			return NULL;
		}
	}
	return table;
}

/*
 * Vacuum a table and add its name to *vacuumed.  Its TOAST table follows, or is
 * left to autovacuum if it is in use.
 */
static IdemVacuumResult
vacuum_table(Oid relid, BlockNumber truncate_above, List **vacuumed)
{
	VacuumParams params = {
		.options = VACOPT_VACUUM,
		.freeze_min_age = -1,.freeze_table_age = -1,
		.multixact_freeze_min_age = -1,.multixact_freeze_table_age = -1,
		.index_cleanup = VACOPTVALUE_ENABLED,
		.nworkers = -1
	};
	Relation	table = open_for_vacuum(relid);
	BlockNumber blocks;
	Oid			toast;
	Oid			userid;
	int			context;
	int			level;
	bool		shrunk;

	if (table == NULL)
		return IDEM_VACUUM_DEFERRED;
	/* Summarizing a BRIN index evaluates its expressions. */
	if (table->rd_rel->relkind != RELKIND_TOASTVALUE)
		idem_refuse_hazard(idem_table_hazard(relid, table->rd_rel->relowner, IDEM_SCOPE_READ));
	toast = table->rd_rel->reltoastrelid;
	blocks = RelationGetNumberOfBlocks(table);
	params.truncate = blocks > truncate_above && !idem_is_used_by_others(relid)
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
		if (table->rd_rel->relkind != RELKIND_TOASTVALUE)
			*vacuumed = lappend(*vacuumed, pstrdup(RelationGetRelationName(table)));
	}
	shrunk = RelationGetNumberOfBlocks(table) < blocks;
	table_close(table, NoLock);
	if (OidIsValid(toast))
		shrunk |= vacuum_table(toast, truncate_above, vacuumed) == IDEM_VACUUM_TRUNCATED;
	return shrunk ? IDEM_VACUUM_TRUNCATED : IDEM_VACUUM_DONE;
}

/* After a truncation the transaction should end, which releases the lock on standbys. */
IdemVacuumResult
idem_vacuum_records(BlockNumber truncate_above, List **vacuumed)
{
	return vacuum_table(idem_relation(IDEM_RECORDS(IDEM_RECENT)), truncate_above, vacuumed);
}

/* What is deferred here waits for the next cleanup. */
void
idem_vacuum_history(List **vacuumed)
{
	(void) vacuum_table(idem_relation(IDEM_SEGMENT_TABLE), MaxBlockNumber, vacuumed);
	(void) vacuum_table(idem_relation(IDEM_FILTER_TABLE), MaxBlockNumber, vacuumed);
	(void) vacuum_table(idem_relation(IDEM_BLOCK_TABLE), MaxBlockNumber, vacuumed);
}

/* Pruning keeps idem_ring at one page, unless a snapshot has held it back. */
void
idem_vacuum_state(List **vacuumed)
{
	Relation	ring = idem_table_open(IDEM_RING_TABLE, NoLock);
	BlockNumber blocks = RelationGetNumberOfBlocks(ring);

	table_close(ring, NoLock);
	if (blocks > 1)
		(void) vacuum_table(idem_relation(IDEM_RING_TABLE), MaxBlockNumber, vacuumed);
}

/* Truncate drained tables, so that claims stop searching them; true if any. */
bool
idem_vacuum_drained(List **vacuumed)
{
	bool		shrunk = false;
	ListCell   *lc;

	foreach(lc, idem_drained_tables())
		shrunk |= vacuum_table(lfirst_oid(lc), 0, vacuumed) == IDEM_VACUUM_TRUNCATED;
	return shrunk;
}
