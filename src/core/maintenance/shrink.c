/*-------------------------------------------------------------------------
 *
 * shrink.c
 *	  Returns the space that a backlog, such as an import, has left in idem_record.
 *
 * A vacuum can truncate the table, but never shrinks an index, so the primary
 * key is rebuilt.  That is the only DDL at run time.  Other indexes stay, because
 * they are small or the user's, and could run the user's code.
 *
 * Both need AccessExclusiveLock.  Neither queues for it, so claims wait only
 * while it is held.  Standbys replay that lock, and cancel a query that keeps
 * them from it.  So an inbox whose backlogs recur takes it only once a day.
 *
 *-------------------------------------------------------------------------
 */
#include "core/maintenance/maintenance.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#define MEGABYTE (1024 * 1024 / BLCKSZ)

/* What ordinary packing may leave in the table and in its key. */
#define LARGE_TABLE (16 * MEGABYTE)
#define LARGE_KEY (8 * MEGABYTE)

/* A table this large is truncated without waiting for the next day. */
#define HUGE_TABLE (128 * MEGABYTE)

#define SHRINK_INTERVAL USECS_PER_DAY

/* The claims that have waited for the truncation hold the table right after it. */
#define LOCK_TRIES 20
#define LOCK_PAUSE_US 5000

/* What this transaction is to rebuild when it commits; InvalidOid if nothing. */
static Oid	pending_table = InvalidOid;
static Oid	pending_key = InvalidOid;

/* 0 if the relation is gone, or if its lock would mean waiting. */
static BlockNumber
blocks_of(Oid relid)
{
	Relation	relation;
	BlockNumber blocks;

	if (!ConditionalLockRelationOid(relid, AccessShareLock) || (relation = try_relation_open(relid, NoLock)) == NULL)
		return 0;
	blocks = RelationGetNumberOfBlocks(relation);
	relation_close(relation, NoLock);
	return blocks;
}

/*
 * Whether a backlog has left space behind.  Long ids give a steady inbox a large
 * key too, but only a truncation leaves the key that much larger than its table.
 */
static bool
had_backlog(Oid table, Oid key)
{
	BlockNumber blocks = blocks_of(table);

	return blocks > LARGE_TABLE || blocks_of(key) > blocks + LARGE_KEY;
}

/* Claims wait for the rebuild, which reads the table, so that must be small first. */
static bool
needs_rebuild(Oid table, Oid key)
{
	return blocks_of(key) > LARGE_KEY && blocks_of(table) <= LARGE_TABLE;
}

static bool
lock_in_a_gap(Oid table)
{
	for (int i = 0; i < LOCK_TRIES; i++)
	{
		if (ConditionalLockRelationOid(table, AccessExclusiveLock))
			return true;
		pg_usleep(LOCK_PAUSE_US);
	}
	return false;
}

static void
rebuild_key(Oid table, Oid key)
{
	ReindexParams params = {0};
	int			level;

	/*
	 * A commit that waits for a synchronous standby would keep the lock
	 * meanwhile.
	 */
	if (SyncRepRequested() && SyncRepStandbyNames[0] != '\0')
		return;
	if (!needs_rebuild(table, key) || !lock_in_a_gap(table))
		return;

	/*
	 * The rebuild updates both rows of pg_class.  A GRANT can still come
	 * between, hence the timeout.
	 */
	if (!ConditionalLockRelationOid(key, AccessExclusiveLock) || !needs_rebuild(table, key) ||
		idem_has_uncommitted_change(table) || idem_has_uncommitted_change(key))
		return;
	level = NewGUCNestLevel();
	(void) set_config_option("lock_timeout", "100ms", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	PushActiveSnapshot(GetTransactionSnapshot());
	idem_reindex_index(key, get_rel_persistence(key), &params);
	CommandCounterIncrement();
	PopActiveSnapshot();
	AtEOXact_GUC(false, level);
}

/* The lock lasts until the commit, and the caller of idem_maintain() may go on for long before that. */
static void
rebuild_at_commit(XactEvent event, void *arg)
{
	Oid			table = pending_table;

	pending_table = InvalidOid;
	if (event == XACT_EVENT_PRE_COMMIT && OidIsValid(table))
		rebuild_key(table, pending_key);
}

static void
request_rebuild(Oid table, Oid key)
{
	static bool is_registered = false;

	if (!is_registered)
		RegisterXactCallback(rebuild_at_commit, NULL);
	is_registered = true;
	pending_table = table;
	pending_key = key;
}

/* Whether there is space to return, and the last time was a day ago or, by a wrong clock, in the future. */
bool
idem_shrink_is_due(const IdemState *state)
{
	return (uint64) state->counted_at - (uint64) state->shrunk_at >= (uint64) SHRINK_INTERVAL &&
		had_backlog(idem_relation(IDEM_RECORDS(IDEM_RECENT)), idem_relation(IDEM_RECORDS_KEY(IDEM_RECENT)));
}

/* Vacuum idem_record, and shrink it if that is due and nobody else uses it. */
IdemVacuumResult
idem_vacuum_and_shrink(IdemState *state, List **vacuumed)
{
	Oid			table = idem_relation(IDEM_RECORDS(IDEM_RECENT));
	Oid			key = idem_relation(IDEM_RECORDS_KEY(IDEM_RECENT));
	bool		is_due = idem_shrink_is_due(state) && !idem_is_used_by_others(table);
	IdemVacuumResult result = idem_vacuum_records(is_due ? LARGE_TABLE : HUGE_TABLE, vacuumed);

	if (!is_due || result == IDEM_VACUUM_DEFERRED)
		return result;
	if (needs_rebuild(table, key))
	{
		request_rebuild(table, key);
		result = IDEM_VACUUM_TRUNCATED;
	}
	if (result == IDEM_VACUUM_TRUNCATED)
		state->shrunk_at = state->counted_at;
	return result;
}
