/*-------------------------------------------------------------------------
 *
 * filter.c
 *	  Ask a generation's filter, and tell it of new rows.
 *
 * A backend remembers of each filter whether it is off, so that a claim pays
 * nothing for one that is: neither when it looks nor when it inserts.  What it
 * remembers goes with an invalidation, as the catalog does.
 *
 *-------------------------------------------------------------------------
 */
#include "store/filter.h"
#include "store/store_internal.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/rel.h"

/* What this backend knows of the filters; one that is not there is off. */
static bool known[IDEM_GENERATIONS];
static IdemFilterMeta metas[IDEM_GENERATIONS];
static IdemLocator files[IDEM_GENERATIONS];

/* Something has changed about a filter, or about its table. */
static void
forget(void)
{
	memset(known, 0, sizeof(known));
}

void
idem_filter_init(void)
{
	for (int i = 0; i < IDEM_GENERATIONS; i++)
	{
		idem_call_on_change(IDEM_GENERATION(i), forget);
		idem_call_on_change(IDEM_GENERATION_FILTER(i), forget);
	}
}

/* Whether an index is a filter that is told of every key in the generation. */
static bool
is_filter_of(Relation index, Oid table)
{
	return index->rd_rel->relkind == RELKIND_INDEX &&
		index->rd_indam->ambuildempty == idem_filter_build_empty &&
		index->rd_index->indrelid == table && index->rd_index->indisready &&
		index->rd_index->indkey.values[0] == IDEM_CONSUMER_ID + 1 &&
		index->rd_index->indkey.values[1] == IDEM_MESSAGE_ID + 1 &&
		heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL);
}

/*
 * Open a generation's filter; NULL if there is none, or if somebody is in the
 * way and is not to be waited for.
 *
 * The table need not be locked: what is read here is the index's own, and who
 * empties the table or makes the index anew locks that, too.  No other lock is
 * taken meanwhile.
 */
Relation
idem_filter_open(int generation, LOCKMODE lockmode, bool wait)
{
	IdemRelation name = IDEM_GENERATION_FILTER(generation);
	Oid			relid;
	Relation	index;

	for (;;)
	{
		relid = idem_relation(name);
		if (!OidIsValid(relid))
			return NULL;
		if (wait)
			LockRelationOid(relid, lockmode);
		else if (!ConditionalLockRelationOid(relid, lockmode))
			return NULL;
		if (idem_relation(name) == relid)
			break;
		UnlockRelationOid(relid, lockmode);
	}

	index = RelationIdGetRelation(relid);
	if (RelationIsValid(index) &&
		is_filter_of(index, idem_relation(IDEM_GENERATION(generation))))
		return index;

	if (RelationIsValid(index))
		RelationClose(index);
	UnlockRelationOid(relid, lockmode);
	return NULL;
}

/* Close it; NoLock: the lock stays. */
void
idem_filter_close(Relation index, LOCKMODE lockmode)
{
	Oid			relid = RelationGetRelid(index);

	RelationClose(index);
	if (lockmode != NoLock)
		UnlockRelationOid(relid, lockmode);
}

/*
 * Add the key of a row that has just been inserted.
 *
 * Who gets its transaction id after the filter's state has changed has
 * accepted that invalidation by now; the filter waits for all others before
 * it believes in what it has collected.
 */
void
idem_filter_insert(Relation index, const IdemKey *key)
{
	const IdemFilterMeta *meta = idem_filter_cached(index);
	uint64		hash;

	if (meta == NULL || meta->state == IDEM_FILTER_OFF)
		return;
	hash = idem_filter_hash(key);
	if (!idem_filter_may_have(index, meta, hash))
		idem_filter_add(index, meta, &hash, 1);
}

/* Find out about a generation's filter, which is open, or NULL. */
static void
note_state(int generation, Relation index)
{
	const IdemFilterMeta *meta = index != NULL ? idem_filter_cached(index) : NULL;

	/* Not before that: what arrives while it is read makes it unknown again. */
	metas[generation].state = IDEM_FILTER_OFF;
	if (meta != NULL)
	{
		metas[generation] = *meta;
		files[generation] = idem_locator(index);
	}
	known[generation] = true;
}

/* Add the key of a row that this transaction has inserted into a generation. */
void
idem_filter_enter(int generation, const IdemKey *key)
{
	Relation	index;

	if (generation >= IDEM_GENERATIONS ||
		(known[generation] && metas[generation].state == IDEM_FILTER_OFF))
		return;

	index = idem_filter_open(generation, RowExclusiveLock, true);
	note_state(generation, index);
	if (index == NULL)
		return;
	idem_filter_insert(index, key);
	idem_filter_close(index, NoLock);
}

/*
 * Whether a generation's filter is to be asked, as far as this backend knows.
 *
 * A serializable transaction asks nobody but the table: what it has not seen
 * there must be known to those who check for conflicts.
 */
static bool
may_be_ready(int generation)
{
	return generation < IDEM_GENERATIONS && !IsolationIsSerializable() &&
		(!known[generation] || metas[generation].state == IDEM_FILTER_READY);
}

/* Open a generation's filter if it is ready; else NULL. */
static Relation
open_ready(int generation)
{
	Relation	index;

	if (!may_be_ready(generation))
		return NULL;

	index = idem_filter_open(generation, AccessShareLock, true);
	note_state(generation, index);
	if (index != NULL && metas[generation].state != IDEM_FILTER_READY)
	{
		idem_filter_close(index, AccessShareLock);
		return NULL;
	}
	return index;
}

/* Whether a filter that is ready and open denies a key. */
bool
idem_filter_lacks(Relation index, const IdemKey *key)
{
	const IdemFilterMeta *meta = idem_filter_cached(index);

	return meta != NULL && meta->state == IDEM_FILTER_READY &&
		!idem_filter_may_have(index, meta, idem_filter_hash(key));
}

/*
 * Whether a generation certainly has no row with this key that is committed.
 *
 * Opening and locking the filter would cost three times what looking into it
 * does.  So first it is looked into without, as far as it is at hand in the
 * shared buffers, and that is an answer if it is still known afterwards: who
 * empties or replaces a filter does not let go of it, so that nobody can
 * insert a row past it, before all backends are told.
 */
bool
idem_filter_denies(int generation, const IdemKey *key)
{
	Relation	index;
	bool		denies;

	if (may_be_ready(generation) && known[generation] &&
		idem_filter_peek(files[generation], &metas[generation],
						 idem_filter_hash(key), &denies))
	{
		denies = !denies;
		IDEM_AT_POINT("peek");
		AcceptInvalidationMessages();
		if (known[generation])
			return denies;
	}

	index = open_ready(generation);
	if (index == NULL)
		return false;
	denies = idem_filter_lacks(index, key);
	idem_filter_close(index, AccessShareLock);
	return denies;
}
