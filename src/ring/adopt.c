/*-------------------------------------------------------------------------
 *
 * adopt.c
 *	  Takes over data that a restore or a subscription has loaded.
 *
 * No record is moved, since the load may still be running.  Records that
 * landed in a spare generation stay there: claims search it (see ring.c), and
 * it is opened and expires in its turn.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"
#include "store/manifest.h"

#include "access/table.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/fmgrprotos.h"
#include "utils/inval.h"

/* Higher ids were chosen manually; following them would use the ids up. */
#define MAX_FOLLOWED_ID (PG_INT32_MAX / 2)

/* Whether a table has rows; false if finding out would mean waiting. */
static bool
known_to_have_rows(IdemRelation table)
{
	int32		consumer_id;
	bool		result;

	if (!idem_lock(table, AccessShareLock, false))
		return false;
	result = idem_find_any_row(table, &consumer_id);
	idem_unlock(table, AccessShareLock);
	return result;
}

/*
 * Delete the placeholders that were loaded into a generation which is to take
 * records; false if the table is locked.  A spare normally has no blocks.
 */
bool
idem_clear_placeholders(int generation)
{
	return idem_delete_until(IDEM_GENERATION(generation), IDEM_COMPLETED_AT + 1,
							 DT_NOBEGIN);
}

/* Logical replication copies the consumers but not their sequence. */
static void
catch_up_sequence(const List *manifest)
{
	int64		highest = 0;
	ListCell   *lc;
	Oid			userid;
	int			context;

	if (!idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false))
		return;
	foreach(lc, list_concat(idem_manifest_consumers(), manifest))
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->relation == IDEM_CONSUMER_TABLE &&
			entry->consumer_id <= MAX_FOLLOWED_ID)
			highest = Max(highest, entry->consumer_id);
	}
	idem_unlock(IDEM_CONSUMER_TABLE, AccessShareLock);

	/* The lock keeps nextval() out, so the sequence cannot go backward. */
	if (idem_sequence_last(IDEM_CONSUMER_NUMBERS) >= highest ||
		!idem_lock(IDEM_CONSUMER_NUMBERS, ShareRowExclusiveLock, false) ||
		idem_sequence_last(IDEM_CONSUMER_NUMBERS) >= highest)
		return;

	GetUserIdAndSecContext(&userid, &context);
	SetUserIdAndSecContext(idem_catalog()->owner,
						   context | SECURITY_LOCAL_USERID_CHANGE);
	DirectFunctionCall2(setval_oid,
						ObjectIdGetDatum(idem_relation(IDEM_CONSUMER_NUMBERS)),
						Int64GetDatum(highest));
	SetUserIdAndSecContext(userid, context);
}

/* Records without any consumer will no longer look like a partial load. */
static void
accept_orphans(const List *manifest)
{
	int32		orphan;

	if (idem_load_lacks_consumers(manifest, &orphan))
		idem_manifest_set_consumer(orphan, NULL, DT_NOBEGIN);
}

/* Call this after the step: it may assign an xid, which the step would wait for. */
void
idem_finish_adoption(const List *manifest)
{
	catch_up_sequence(manifest);
	if (idem_load_is_pending(manifest) && idem_load_has_consumers(manifest))
		accept_orphans(manifest);
	idem_ledger_adopt(manifest);
}

/* Whether the inbox has consumers apart from a pending load. */
static bool
is_merge(const List *manifest)
{
	IdemLedgerSums sums;
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (IDEM_IS_STATE_OF(entry, IDEM_CONSUMER_TABLE) && !entry->loaded)
			return true;
	}
	idem_ledger_sum(manifest, false, &sums);
	return sums.entries[IDEM_CONSUMER_TABLE][IDEM_ENTRY_MERGED] > 0 ||
		idem_ledger_lost_consumers(manifest);
}

/* Whether the ring's row came from the same inbox as the loaded manifest. */
static bool
ring_was_loaded(const IdemRing *ring, const List *manifest)
{
	bool		found = false;
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (!entry->loaded || !IDEM_IS_STATE_OF(entry, IDEM_RING_TABLE) ||
			entry->since == 0)
			continue;
		if (entry->since != ring->sealed_at)
			return false;
		found = true;
	}
	return found;
}

/* Discard what the ring's row knew before the load; false if locked out. */
static bool
reset_ring(IdemRing *ring, const List *manifest)
{
	IdemRelation after = IDEM_GENERATION((ring->current + 1) % IDEM_GENERATIONS);

	if (!ring->next_open && idem_has_blocks(after) &&
		!idem_clear_placeholders(ring->current))
		return false;

	/* The sealed generation may now hold records of any age. */
	if (is_merge(manifest) || !ring_was_loaded(ring, manifest))
	{
		TimestampTz now = GetCurrentTimestamp();

		ring->previous_age = 0;
		if (ring->previous_sealed && ring->counted_at < now)
		{
			ring->skipped += now - ring->counted_at;
			ring->counted_at = now;
		}
	}

	/* As idem_replace_ring() does, unless triggers were disabled. */
	ring->has_horizon = false;
	ring->has_snapshot_horizon = false;
	ring->survivors.phase = IDEM_SURVIVORS_UNSEARCHED;
	ring->filter_collects = false;

	CacheInvalidateRelcacheByRelid(idem_relation(IDEM_RING_TABLE));
	return true;
}

/*
 * Prepare the ring for a step over data that may have been loaded.  False if
 * no step may be taken; ring->paused says why, unless a lock is the reason.
 */
bool
idem_adopt_load(IdemRing *ring, const List *manifest)
{
	if (idem_load_is_pending(manifest))
	{
		if (!idem_contents_try_lock())
			return false;
		ring->paused = idem_load_mismatch(manifest);
		if (ring->paused != NULL || !reset_ring(ring, manifest))
			return false;
	}
	ring->paused = NULL;

	/* Claims search it already; this makes its records expire. */
	if (!ring->look_in_kept && known_to_have_rows(IDEM_GENERATION(IDEM_KEPT)))
	{
		ring->look_in_kept = true;
		ring->has_horizon = false;
		CacheInvalidateRelcacheByRelid(idem_relation(IDEM_RING_TABLE));
		return false;
	}
	return true;
}

/*
 * idem_accept_load() → bool
 *
 * Declares a partly loaded inbox complete; false if there was no problem.
 *
 * Errors: 42501 for roles other than the extension's owner, 25006 when
 * read-only.
 */
PG_FUNCTION_INFO_V1(idem_accept_load);
Datum
idem_accept_load(PG_FUNCTION_ARGS)
{
	IdemRing	ring;
	Relation	table;
	List	   *manifest;
	bool		partial;

	idem_prevent_if_read_only("idem_accept_load()");
	if (!has_privs_of_role(GetUserId(), idem_catalog()->owner))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_EXTENSION, "idem_inbox");

	table = idem_table_open(IDEM_RING_TABLE, ExclusiveLock);
	(void) idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, true);
	for (int i = 0; i < IDEM_DATA_TABLES; i++)
		(void) idem_lock(IDEM_DATA_TABLE(i), RowExclusiveLock, true);

	manifest = idem_load_read_manifest();
	partial = idem_find_load_problem(manifest, true) != NULL;
	if (partial)
	{
		/* With the locks above, neither the reset nor the write can fail. */
		idem_ring_read(table, &ring);
		(void) reset_ring(&ring, manifest);
		idem_apply_retention(&ring);
		ring.paused = NULL;
		if (ring.exists)
			(void) idem_ring_write(table, &ring, true);
		idem_manifest_refresh(manifest, ring.retention, ring.sealed_at);
		idem_ledger_clear(manifest);
		accept_orphans(manifest);

		/* If this rolls back, the session must check again. */
		CacheInvalidateRelcacheByRelid(idem_relation(IDEM_MANIFEST_TABLE));
	}
	table_close(table, NoLock);

	PG_RETURN_BOOL(partial);
}
