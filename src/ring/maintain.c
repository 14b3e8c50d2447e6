/*-------------------------------------------------------------------------
 *
 * maintain.c
 *	  One step of maintenance: count ages, turn the ring, empty a generation.
 *
 * Each call takes one step at most, in the caller's transaction, and waits
 * for nobody: neither for a lock nor for a transaction.  What cannot be done
 * now is left for a later call, so a crash or a fail-over between two steps
 * needs no repair.
 *
 * The one rule: no step while a transaction runs that may still hold the view
 * before last.  After a step has committed, a later transaction stores the
 * next transaction id as the horizon; a claim that gets its id from then on
 * accepts the step's invalidation before it reads its view.  So once every
 * transaction older than the horizon has ended, only the newest view is left,
 * and the next step makes it two.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"
#include "base/settings.h"
#include "base/tally.h"
#include "store/manifest.h"

#include "access/table.h"
#include "access/xact.h"
#include "funcapi.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/xid8.h"

/* What the ring waits for next, apart from the horizon. */
typedef enum Step
{
	STEP_OPEN,
	STEP_SEAL,
	STEP_EMPTY
} Step;

/*
 * Claims write twice until the next generation, being opened, is sealed off from
 * the current one; most transactions that this waits for end soon.
 * Microseconds.
 */
#define WINDOW_RETRY 10000

static const char *const step_names[] = {"open", "seal", "empty"};

/*
 * Add the time since the last run to the ages, at most ten naptimes of it: a
 * clock that jumps, or a server that was down while the broker kept its
 * messages, must not expire a record early.
 */
static void
count_ages(IdemRing *ring)
{
	TimestampTz now = GetCurrentTimestamp();
	int64		limit = (int64) idem_naptime * 10 * USECS_PER_SEC;
	int64		elapsed = now - ring->counted_at;
	int64		counted = Max(0, Min(elapsed, limit));

	ring->current_age += counted;
	if (ring->previous_sealed)
		ring->previous_age += counted;
	if (elapsed > counted)
		ring->skipped += elapsed - counted;

	/* A time in the future is set to now. */
	ring->counted_at = now;
	ring->opened_at = Min(ring->opened_at, now);
	ring->sealed_at = Min(ring->sealed_at, now);
}

/* The ring as it is created, from now on. */
static void
start_ring(IdemRing *ring)
{
	ring->counted_at = GetCurrentTimestamp();
	ring->opened_at = ring->counted_at;
	ring->sealed_at = DT_NOBEGIN;
}

/*
 * Store a horizon, if there is none.  One that lies beyond the next
 * transaction id was stored in another cluster, from which this database was
 * restored.  Returns whether the horizon is new.
 */
static bool
set_horizon(bool *has_horizon, FullTransactionId *horizon)
{
	FullTransactionId next = ReadNextFullTransactionId();

	if (*has_horizon && FullTransactionIdPrecedesOrEquals(*horizon, next))
		return false;

	*has_horizon = true;
	*horizon = next;
	return true;
}

/*
 * Whether records have departed since the count that is stored; stores it
 * anew.
 */
static bool
have_departed(IdemRing *ring)
{
	int64		count = idem_departures();
	bool		departed = count != ring->departures;

	ring->departures = count;
	return departed;
}

/*
 * Store the horizon of snapshots that may miss a survivor, unless the stored
 * one still holds.  To be called when none is left, and by no transaction
 * that has moved one itself.
 *
 * Who departs later, or has not committed yet, has counted or will have, or
 * has a transaction id older than the horizon, as have the snapshots that do
 * not see it.
 */
static void
set_snapshot_horizon(IdemRing *ring)
{
	if (have_departed(ring))
		ring->has_snapshot_horizon = false;
	if (set_horizon(&ring->has_snapshot_horizon, &ring->snapshot_horizon))
		memset(&ring->readers, 0, sizeof(ring->readers));
}

static Step
next_step(const IdemRing *ring)
{
	if (ring->next_open)
		return STEP_SEAL;
	return ring->previous_sealed ? STEP_EMPTY : STEP_OPEN;
}

/* How long until the next step is due by age; 0 or less: it is. */
static int64
until_due(const IdemRing *ring)
{
	switch (next_step(ring))
	{
		case STEP_OPEN:
			return ring->retention - ring->current_age;
		case STEP_EMPTY:
			return ring->retention - ring->previous_age;
		case STEP_SEAL:
			break;
	}
	return 0;
}

/* Give back the first n locks of a list. */
static void
unlock(List *relids, int n)
{
	while (n-- > 0)
		UnlockRelationOid(list_nth_oid(relids, n), AccessExclusiveLock);
}

/* Lock all, or none if somebody uses one of them. */
static bool
lock(List *relids)
{
	int			n = 0;
	ListCell   *lc;

	foreach(lc, relids)
	{
		if (!ConditionalLockRelationOid(lfirst_oid(lc), AccessExclusiveLock))
		{
			unlock(relids, n);
			return false;
		}
		n++;
	}
	return true;
}

/*
 * Whether the sealed generation may be emptied by now, all that it still has
 * being expired.
 */
static bool
may_be_emptied(int generation, IdemRing *ring)
{
	Relation	table = idem_table_open(IDEM_GENERATION(generation), NoLock);
	bool		passed = idem_snapshots_passed(ring, table);

	table_close(table, NoLock);
	return passed && idem_survivors_gone(generation, ring);
}

/*
 * Empty the sealed generation, unless somebody uses it or has used it since
 * may_be_emptied() was asked.
 *
 * What TRUNCATE locks is only taken if it is free: queueing for the table
 * behind a long pg_dump would stop every claim that comes after, and so would
 * waiting for its TOAST table while holding it.
 */
static bool
empty_generation(int generation, IdemRing *ring)
{
	Relation	table;
	List	   *storage;
	bool		emptied = false;

	if (!idem_lock(IDEM_GENERATION(generation), AccessExclusiveLock, false))
		return false;

	table = idem_table_open(IDEM_GENERATION(generation), NoLock);
	storage = RelationGetIndexList(table);
	if (OidIsValid(table->rd_rel->reltoastrelid))
		storage = lcons_oid(table->rd_rel->reltoastrelid, storage);
	if (lock(storage))
	{
		/*
		 * An open cursor of this very session counts as a user.  All who have
		 * departed have committed by now.
		 */
		if (have_departed(ring))
			ring->has_snapshot_horizon = false;
		emptied = table->rd_refcnt == 1 && ring->has_snapshot_horizon &&
			may_be_emptied(generation, ring);
		if (emptied)
			idem_truncate(table);
		else
			unlock(storage, list_length(storage));
	}
	table_close(table, emptied ? NoLock : AccessExclusiveLock);

	return emptied;
}

/*
 * Take the step that is due; returns what was done.
 *
 * view_changed: set if claims have to go by another view from now on.
 */
static const char *
take_step(IdemRing *ring, bool *view_changed)
{
	IdemView	view = idem_view_of_ring(ring);

	switch (next_step(ring))
	{
		case STEP_OPEN:
			if (!idem_clear_placeholders((ring->current + 1) % IDEM_GENERATIONS))
				return "waiting";
			ring->next_open = true;
			*view_changed = true;
			return "opened";

		case STEP_SEAL:
			ring->current = view.next;
			ring->next_open = false;
			ring->previous_sealed = true;
			ring->filter_collects = false;
			ring->sealed_at = ring->counted_at;
			ring->previous_age = 0;
			ring->opened_at = ring->counted_at;
			ring->current_age = 0;
			idem_ring_note_turn(ring);
			*view_changed = true;
			return "sealed";

		case STEP_EMPTY:
			switch (idem_move_survivors(view.previous, view.current, ring))
			{
				case IDEM_SURVIVORS_MOVED:
					/* In a transaction that comes after the last move's. */
					ring->has_snapshot_horizon = false;
					return "moved";
				case IDEM_SURVIVORS_HELD:
					ring->has_snapshot_horizon = false;
					return "waiting";
				case IDEM_SURVIVORS_UNSEEN:
					ring->look_in_kept = true;
					*view_changed = true;
					return "opened";
				case IDEM_SURVIVORS_GONE:
					break;
			}
			set_snapshot_horizon(ring);
			if (!may_be_emptied(view.previous, ring))
				return "waiting";
			/* Before the lock that stops everybody. */
			idem_trim_history(ring);
			if (!empty_generation(view.previous, ring))
				return "waiting";
			ring->has_snapshot_horizon = false;
			ring->survivors.phase = IDEM_SURVIVORS_UNSEARCHED;
			ring->previous_sealed = false;
			ring->previous_age = 0;
			ring->sealed_at = DT_NOBEGIN;
			idem_kept_turn(ring);
			*view_changed = true;
			idem_tally_add(IDEM_NO_CONSUMER, IDEM_COUNT_EMPTIED,
						   view.previous + 1);
			return "emptied";
	}
	pg_unreachable();
}

/* What there is to do between two turns. */
static const char *
take_small_step(IdemRing *ring)
{
	int			previous = idem_view_of_ring(ring).previous;
	IdemFilterStep step = previous >= 0
	? idem_filter_step(previous, idem_views_passed(ring), ring)
	: IDEM_FILTER_NO_STEP;

	if (step != IDEM_FILTER_NO_STEP)
		return step == IDEM_FILTER_STEP ? "filtered" : "waiting";
	if (ring->kept_is_due)
		return idem_kept_expire(ring) ? "expired" : "waiting";
	return "nothing";
}

/* Bring the ages up to date and take whichever step is due. */
static const char *
advance(IdemRing *ring, bool *view_changed)
{
	if (ring->exists)
		count_ages(ring);
	idem_apply_retention(ring);
	(void) set_horizon(&ring->has_horizon, &ring->horizon);

	if (until_due(ring) > 0)
		return take_small_step(ring);
	return idem_views_passed(ring) ? take_step(ring, view_changed) : "waiting";
}

/*
 * Take one maintenance step, if one is due and can be taken now.
 *
 * Returns 'opened', 'sealed', 'filtered', 'moved', 'emptied', 'expired',
 * 'waiting' (a step is due but not yet possible) or 'nothing' (no step is
 * due).
 *
 * due_in: microseconds until it is worth calling again, if nobody writes; 0: who
 * is in the way does not tell.
 * paused: why maintenance stands still until an operator acts, or NULL.
 */
const char *
idem_maintain_step(int64 *due_in, const char **paused)
{
	Relation	table;
	IdemRing	ring;
	bool		view_changed = false;
	const char *done;

	*due_in = 0;
	*paused = NULL;
	AcceptInvalidationMessages();

	/*
	 * One maintainer at a time, and the lock is released only after the
	 * step's invalidation was sent: whoever has it knows that.
	 */
	if (!idem_lock(IDEM_RING_TABLE, ShareUpdateExclusiveLock, false) ||
		!idem_manifest_lock(false))
		return "waiting";

	/* On a subscriber even the ring's row is the publisher's to write. */
	*paused = idem_subscription_pause();
	if (*paused != NULL)
		return "waiting";

	table = idem_table_open(IDEM_RING_TABLE, NoLock);
	CommandCounterIncrement();
	idem_ring_read(table, &ring);

	/* The horizon of a step belongs to a later transaction. */
	if (ring.exists && TransactionIdIsCurrentTransactionId(ring.xmin))
	{
		table_close(table, NoLock);
		return "waiting";
	}

	if (!ring.exists)
		start_ring(&ring);
	if (idem_adopt_load(&ring))
	{
		done = advance(&ring, &view_changed);

		/* This may assign an xid, which the step would have waited for. */
		idem_manifest_set_retention(ring.retention, ring.configured_retention > 0 ||
									idem_setting_source("idem_inbox.retention") != PGC_S_DEFAULT);
	}
	else
		done = "waiting";
	*paused = ring.paused;

	if (view_changed)
		ring.has_horizon = false;
	if (!idem_ring_write(table, &ring, view_changed))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("the ring's state was changed by another transaction"),
				 errhint("Call idem_maintain() again.")));
	table_close(table, NoLock);

	if (strcmp(done, "nothing") == 0)
		*due_in = until_due(&ring);
	else if (strcmp(done, "waiting") == 0 && ring.next_open)
		*due_in = WINDOW_RETRY;
	return done;
}

/*
 * idem_maintain() → text
 */
PG_FUNCTION_INFO_V1(idem_maintain);
Datum
idem_maintain(PG_FUNCTION_ARGS)
{
	int64		due_in;
	const char *paused;
	const char *done;

	idem_prevent_if_read_only("idem_maintain()");
	done = idem_maintain_step(&due_in, &paused);
	if (paused != NULL)
		ereport(NOTICE, (errmsg("maintenance is paused: %s", paused)));
	PG_RETURN_TEXT_P(cstring_to_text(done));
}

/*
 * idem_next_step() → (step text, generation int, due_in interval,
 *					   older_than xid8, snapshots bool)
 *
 * For the view idem_generation: the step that comes next, the number of the
 * generation it changes, how long until it is due by age, and the horizon that
 * it waits for, if transactions older than that are left, or snapshots.
 */
PG_FUNCTION_INFO_V1(idem_next_step);
Datum
idem_next_step(PG_FUNCTION_ARGS)
{
	Relation	table = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
	TupleDesc	desc;
	Datum		values[5];
	bool		isnull[5] = {0};
	IdemRing	ring;
	Interval	due_in = {0};
	Step		step;
	int			changed;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	idem_check_result_columns(desc, lengthof(values));

	idem_ring_read(table, &ring);
	ring.retention = idem_retention_in_force(&ring);
	step = next_step(&ring);
	due_in.time = Max(0, until_due(&ring));
	changed = (ring.current + (step == STEP_EMPTY ? 2 : 1)) % IDEM_GENERATIONS;

	values[0] = CStringGetTextDatum(step_names[step]);
	values[1] = Int32GetDatum(changed + 1);
	values[2] = IntervalPGetDatum(&due_in);
	isnull[3] = true;
	values[4] = BoolGetDatum(false);
	if (!RecoveryInProgress())
	{
		if (ring.has_horizon && !idem_views_passed(&ring))
		{
			values[3] = FullTransactionIdGetDatum(ring.horizon);
			isnull[3] = false;
		}
		else if (ring.has_snapshot_horizon && !idem_snapshots_passed(&ring, table))
		{
			values[3] = FullTransactionIdGetDatum(ring.snapshot_horizon);
			isnull[3] = false;
			values[4] = BoolGetDatum(true);
		}
	}
	table_close(table, AccessShareLock);

	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, values, isnull)));
}
