/*-------------------------------------------------------------------------
 *
 * step.c
 *	  One step of maintenance: idem_maintain() and idem_pack().
 *
 * A step vacuums, merges, expires and packs a bounded amount of each, in the
 * caller's transaction.  It waits for no lock and no transaction; what cannot be
 * done is left for a later step.  A crash needs no repair.
 *
 *-------------------------------------------------------------------------
 */
#include "maintenance/maintenance.h"
#include "record/record.h"
#include "consumer/manifest.h"

#include "access/table.h"
#include "access/xact.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/snapmgr.h"
#include "utils/xid8.h"

static bool
lock_tables(bool wait)
{
	return idem_records_lock(RowExclusiveLock, wait) &&
		idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, wait);
}

/* Why not even the state may be written, or NULL. */
static const char *
reason_to_keep_out(void)
{
	if (!idem_has_history())
		return "the SQL objects are outdated; run ALTER EXTENSION idem_inbox UPDATE";
	return idem_subscription_pause();
}

/* Read the state and advance the clock; false if no work can be done. */
static bool
begin_step(IdemStep *step, Relation ring, bool wait)
{
	IdemState  *state = &step->state;
	int64		counted;

	memset(step, 0, sizeof(*step));
	CommandCounterIncrement();
	idem_state_read(ring, SnapshotSelf, state);
	counted = idem_clock_advance(state);
	state->due_in -= counted;
	if (!lock_tables(wait) || !idem_manifest_refresh(&state->paused))
		return false;

	idem_apply_retention(step);
	step->due_in = state->retention;

	/* A restore has yet to bring the consumers and their retentions. */
	if (step->npolicies == 0 && idem_manifest_groups() == NIL)
		state->age = 0;
	return true;
}

static void
end_step(IdemStep *step, Relation ring, bool worked)
{
	IdemState  *state = &step->state;

	for (int i = 0; i < step->npolicies; i++)
	{
		if (step->policies[i].expired > 0)
			idem_tally_add(step->policies[i].consumer_id, IDEM_COUNT_EXPIRED,
						   step->policies[i].expired);
	}
	if (worked)
		idem_manifest_set_retention(state->retention, state->configured_retention > 0 ||
									idem_setting_source("idem_inbox.retention") != PGC_S_DEFAULT);

	/*
	 * Moving this forward would let overlapping snapshots put it off for
	 * ever.
	 */
	if (step->deleted && !FullTransactionIdIsValid(state->vacuum_after))
		state->vacuum_after = GetTopFullTransactionId();
	idem_state_write(ring, state);
	table_close(ring, NoLock);
}

/* Pack or expire rows; returns what was done, or NULL. */
static const char *
maintain_tables(IdemStep *step)
{
	IdemState  *state = &step->state;
	int64		packed = 0;

	if (!state->packing)
	{
		IdemDirectory *directory = idem_directory_read(SnapshotSelf);
		IdemTableNeed need = idem_survey_table(step, directory);

		if (need == IDEM_TABLE_EXPIRE && idem_expire_rows(step))
			return "expired";
		if (need == IDEM_TABLE_PACK)
			idem_pack_start(state);
		else if (!idem_drain_start(state) && need == IDEM_TABLE_EMPTY && directory->count == 0)
			state->age = 0;
	}
	if (idem_pack_batch(step, &packed) > 0)
		return "packed";
	if (!step->deleted && !FullTransactionIdIsValid(state->vacuum_after) &&
		idem_vacuum_drained())
		return "vacuumed";
	return NULL;
}

/* Do what is due, and return the last thing that was done. */
static const char *
work(IdemStep *step)
{
	IdemState  *state = &step->state;
	const char *done = NULL;
	const char *in_tables;
	bool		cleanup_is_due = idem_cleanup_due_in(state) <= 0;

	if (idem_protect_older_letters())
		return "packed";
	if (FullTransactionIdIsValid(state->vacuum_after) && !idem_pass_is_long(state) &&
		idem_vacuum_is_possible(state))
	{
		state->vacuum_after = InvalidFullTransactionId;
		done = "vacuumed";
		if (idem_vacuum_records())
			return done;
	}
	if (cleanup_is_due)
	{
		idem_vacuum_history();

		/* With rows left, the cleanup stays due for the next step. */
		if (idem_trim_settled(state))
		{
			done = "expired";
			cleanup_is_due = false;
		}
	}
	if (idem_combine_segments() || idem_merge_filters())
		done = "merged";
	if (idem_expire_segments(step))
		done = "expired";
	else if (cleanup_is_due)
		state->since_trim = 0;

	/* This comes last, because it locks rows that callers may wait for. */
	if ((in_tables = maintain_tables(step)) != NULL)
		return in_tables;
	if (done != NULL)
		return done;
	return step->due_in <= 0 || FullTransactionIdIsValid(state->vacuum_after)
		? "waiting" : "nothing";
}

/*
 * Take one step.  Returns 'packed', 'expired', 'merged', 'vacuumed', 'waiting'
 * (something is due but not yet possible) or 'nothing'.
 *
 * due_in: microseconds until it is worth calling again if nobody writes, or 0.
 * paused: why maintenance stands still until an operator acts, or NULL.
 */
const char *
idem_maintain_step(int64 *due_in, const char **paused)
{
	const char *done = "waiting";
	IdemStep	step;
	Relation	ring;
	HeapTuple	row;
	bool		possible;
	bool		behind;

	*due_in = 0;
	*paused = NULL;
	AcceptInvalidationMessages();
	if (!idem_lock(IDEM_RING_TABLE, ShareUpdateExclusiveLock, false) ||
		!idem_manifest_lock(false) || (*paused = reason_to_keep_out()) != NULL)
		return done;

	ring = idem_table_open(IDEM_RING_TABLE, NoLock);
	if ((row = idem_state_row(SnapshotSelf)) != NULL &&
		idem_lock_row(ring, &row->t_self, LockTupleNoKeyExclusive, LockWaitSkip) != TM_Ok)
	{
		table_close(ring, NoLock);
		return done;
	}
	possible = begin_step(&step, ring, false);
	behind = step.state.packing;
	if (possible)
		done = work(&step);
	behind |= step.state.packing;
	if (strcmp(done, "nothing") == 0)
		*due_in = step.due_in;

	/* Work stays overdue until one step is enough, and no vacuum is held up. */
	if (behind || strcmp(done, "waiting") == 0 || FullTransactionIdIsValid(step.state.vacuum_after))
		step.state.due_in = Min(step.state.due_in, 0);
	else
		step.state.due_in = *due_in;
	*paused = step.state.paused;
	end_step(&step, ring, possible);
	return done;
}

static void
report_pause(const char *reason)
{
	if (reason != NULL)
		ereport(NOTICE, (errmsg("maintenance is paused: %s", reason)));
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
	report_pause(paused);
	PG_RETURN_TEXT_P(cstring_to_text(done));
}

/* Returns the number of records packed. */
static int64
finish_pass(IdemStep *step)
{
	int64		packed = 0;

	while (idem_pack_batch(step, &packed) > 0)
		continue;
	return packed;
}

/*
 * idem_pack() → bigint
 *
 * Packs every finished record that no open transaction holds, and returns how
 * many.  Unlike a step, this waits for other maintenance.
 */
PG_FUNCTION_INFO_V1(idem_pack);
Datum
idem_pack(PG_FUNCTION_ARGS)
{
	const char *paused;
	IdemStep	step;
	Relation	ring;
	int64		packed = 0;
	bool		possible;

	idem_prevent_if_read_only("idem_pack()");
	(void) idem_lock(IDEM_RING_TABLE, ShareUpdateExclusiveLock, true);
	(void) idem_manifest_lock(true);
	report_pause(paused = reason_to_keep_out());
	if (paused != NULL)
		PG_RETURN_INT64(0);

	ring = idem_table_open(IDEM_RING_TABLE, NoLock);
	possible = begin_step(&step, ring, true);
	if (possible)
	{
		if (idem_drain_start(&step.state))
			packed += finish_pass(&step);
		idem_pack_start(&step.state);
		packed += finish_pass(&step);
	}
	report_pause(step.state.paused);
	end_step(&step, ring, possible);
	PG_RETURN_INT64(packed);
}

/*
 * idem_next_step() → (step text, generation int, due_in interval,
 *					   older_than xid8, snapshots bool)
 *
 * For the view idem_generation: what the last step left to do.
 */
PG_FUNCTION_INFO_V1(idem_next_step);
Datum
idem_next_step(PG_FUNCTION_ARGS)
{
	Relation	ring = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	Interval	due_in = {0};
	Datum		values[5];
	bool		isnull[5] = {0};
	TupleDesc	desc;
	IdemState	state;
	bool		vacuum;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	idem_check_result_columns(desc, lengthof(values));

	idem_state_read(ring, snapshot, &state);
	UnregisterSnapshot(snapshot);
	table_close(ring, AccessShareLock);
	vacuum = !state.packing && FullTransactionIdIsValid(state.vacuum_after);
	due_in.time = vacuum ? 0 : Max(0, state.due_in);

	values[0] = CStringGetTextDatum(state.packing ? "pack" : vacuum ? "vacuum" : "expire");
	values[1] = Int32GetDatum(state.generation + 1);
	values[2] = IntervalPGetDatum(&due_in);
	values[3] = FullTransactionIdGetDatum(state.vacuum_after);
	isnull[3] = !vacuum || RecoveryInProgress() || idem_vacuum_is_possible(&state);
	values[4] = BoolGetDatum(!isnull[3]);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, values, isnull)));
}
