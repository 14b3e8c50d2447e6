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
#include "core/maintenance/maintenance.h"
#include "core/base/settings.h"
#include "core/record/record.h"
#include "core/consumer/manifest.h"
#include "core/table/owner.h"
#include "core/optional.h"

#include "access/table.h"
#include "access/xact.h"
#include "commands/dbcommands.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "portability/instr_time.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/xid8.h"

/* A step of idem_maintain() or of the worker. */
typedef struct Run
{
	IdemStep	step;
	IdemPhaseHook enter_phase;
	List	   *vacuumed;		/* the names of tables */
	bool		is_cleanup;
} Run;

static bool
lock_tables(bool wait)
{
	return idem_records_lock(RowExclusiveLock, wait) &&
		idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, wait);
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

	/*
	 * The default is not stated, or it would outlive a restore's shorter
	 * value.
	 */
	if (worked && (state->configured_retention > 0 || state->retention > IDEM_DEFAULT_RETENTION))
		idem_manifest_state_retention(state->retention);

	/*
	 * Moving this forward would let overlapping snapshots put it off for
	 * ever.
	 */
	if (step->deleted && !FullTransactionIdIsValid(state->vacuum_after))
		state->vacuum_after = GetTopFullTransactionId();
	idem_state_write(ring, state);
	table_close(ring, NoLock);
}

/* Pack or expire rows. */
static IdemStepResult
maintain_tables(Run *run)
{
	IdemStep   *step = &run->step;
	IdemState  *state = &step->state;

	if (!state->packing)
	{
		IdemDirectory *directory = idem_directory_read(SnapshotSelf);
		IdemTableNeed need = idem_survey_table(step, directory);

		if (need == IDEM_TABLE_EXPIRE && idem_expire_rows(step))
			return IDEM_STEP_EXPIRED;
		if (need == IDEM_TABLE_PACK)
			idem_pack_start(state);
		else if (!idem_drain_start(state) && need == IDEM_TABLE_EMPTY && directory->count == 0)
			state->age = 0;
	}
	run->enter_phase("packing");
	if (idem_pack_batch(step) > 0)
		return IDEM_STEP_PACKED;
	if (step->deleted || FullTransactionIdIsValid(state->vacuum_after))
		return IDEM_STEP_NOTHING;
	run->enter_phase("vacuuming");
	return idem_vacuum_drained(&run->vacuumed) ? IDEM_STEP_VACUUMED : IDEM_STEP_NOTHING;
}

/* Do what is due. */
static IdemStepResult
work(Run *run)
{
	IdemStep   *step = &run->step;
	IdemState  *state = &step->state;
	IdemStepResult done = IDEM_STEP_NOTHING;
	IdemStepResult in_tables;
	bool		cleanup_is_due = idem_cleanup_due_in(state) <= 0;

	if (idem_protect_older_letters())
		return IDEM_STEP_PACKED;

	run->enter_phase("vacuuming");
	if ((FullTransactionIdIsValid(state->vacuum_after) || (cleanup_is_due && idem_shrink_is_due(state))) &&
		!idem_pass_is_long(state) && idem_vacuum_is_possible(state))
	{
		IdemVacuumResult vacuum = idem_vacuum_and_shrink(state, &run->vacuumed);

		if (vacuum != IDEM_VACUUM_DEFERRED)
		{
			state->vacuum_after = InvalidFullTransactionId;
			done = IDEM_STEP_VACUUMED;
		}
		if (vacuum == IDEM_VACUUM_TRUNCATED)
			return done;
	}
	if (cleanup_is_due)
	{
		run->is_cleanup = true;
		idem_vacuum_history(&run->vacuumed);
		run->enter_phase("expiring");

		/* With rows left, the cleanup stays due for the next step. */
		if (idem_trim_settled(state))
		{
			done = IDEM_STEP_EXPIRED;
			cleanup_is_due = false;
		}
	}

	run->enter_phase("merging");
	if (idem_combine_segments() || idem_merge_filters())
		done = IDEM_STEP_MERGED;

	run->enter_phase("expiring");
	if (idem_expire_segments(step))
		done = IDEM_STEP_EXPIRED;
	else if (cleanup_is_due)
		state->since_trim = 0;

	/* This comes last, because it locks rows that callers may wait for. */
	if ((in_tables = maintain_tables(run)) != IDEM_STEP_NOTHING)
		return in_tables;
	if (done == IDEM_STEP_NOTHING && (step->due_in <= 0 || FullTransactionIdIsValid(state->vacuum_after)))
		return IDEM_STEP_WAITING;
	return done;
}

static IdemStepReport
take_step(Run *run)
{
	IdemStepReport report = {.result = IDEM_STEP_BLOCKED};
	IdemState  *state = &run->step.state;
	Relation	ring;
	HeapTuple	row;
	bool		possible;
	bool		behind;

	AcceptInvalidationMessages();
	if (!idem_lock(IDEM_RING_TABLE, ShareUpdateExclusiveLock, false) || !idem_manifest_lock(false))
		return report;
	if ((report.paused = idem_subscription_pause()) != NULL)
	{
		report.result = IDEM_STEP_PAUSED;
		return report;
	}

	ring = idem_table_open(IDEM_RING_TABLE, NoLock);
	if ((row = idem_state_row(SnapshotSelf)) != NULL &&
		idem_lock_row(ring, &row->t_self, LockTupleNoKeyExclusive, LockWaitSkip) != TM_Ok)
	{
		table_close(ring, NoLock);
		return report;
	}
	possible = begin_step(&run->step, ring, false);
	behind = state->packing;
	report.paused = state->paused;
	if (possible)
		report.result = work(run);
	else if (report.paused != NULL)
		report.result = IDEM_STEP_PAUSED;
	behind |= state->packing;
	if (report.result == IDEM_STEP_NOTHING)
		report.due_in = run->step.due_in;

	/* Work stays overdue until one step is enough, and no vacuum is held up. */
	if (behind || report.result <= IDEM_STEP_WAITING || FullTransactionIdIsValid(state->vacuum_after))
		state->due_in = Min(state->due_in, 0);
	else
		state->due_in = report.due_in;
	end_step(&run->step, ring, possible);

	/* A table cannot be vacuumed while it is open. */
	if (run->is_cleanup)
		idem_vacuum_state(&run->vacuumed);
	return report;
}

/* What idem_maintain() returns for a result. */
const char *
idem_step_result_name(IdemStepResult result)
{
	static const char *const names[] = {
		[IDEM_STEP_PAUSED] = "waiting",
		[IDEM_STEP_BLOCKED] = "waiting",
		[IDEM_STEP_WAITING] = "waiting",
		[IDEM_STEP_NOTHING] = "nothing",
		[IDEM_STEP_VACUUMED] = "vacuumed",
		[IDEM_STEP_MERGED] = "merged",
		[IDEM_STEP_EXPIRED] = "expired",
		[IDEM_STEP_PACKED] = "packed"
	};

	return names[result];
}

static void
log_step(const Run *run, IdemStepResult result, double milliseconds)
{
	StringInfoData tables;
	ListCell   *lc;

	initStringInfo(&tables);
	foreach(lc, run->vacuumed)
		appendStringInfo(&tables, "%s%s", tables.len > 0 ? ", " : "", (const char *) lfirst(lc));
	ereport(LOG,
			(errmsg("idem_inbox maintenance step in database \"%s\": %s, duration: %.3f ms",
					get_database_name(MyDatabaseId), idem_step_result_name(result), milliseconds),
			 errdetail("Records packed: %lld, expired: %lld. Tables vacuumed: %s.",
					   (long long) run->step.packed, (long long) run->step.expired,
					   tables.len > 0 ? tables.data : "none"),
			 errhidestmt(true)));
}

/* Take one step, and log it if it was slow enough. */
IdemStepReport
idem_maintain_step(IdemPhaseHook enter_phase)
{
	Run			run = {.enter_phase = enter_phase};
	IdemStepReport report;
	instr_time	start;
	instr_time	duration;

	INSTR_TIME_SET_CURRENT(start);
	report = take_step(&run);
	INSTR_TIME_SET_CURRENT(duration);
	INSTR_TIME_SUBTRACT(duration, start);
	if (idem_log_maintenance_min_duration >= 0 &&
		INSTR_TIME_GET_MILLISEC(duration) >= idem_log_maintenance_min_duration)
		log_step(&run, report.result, INSTR_TIME_GET_MILLISEC(duration));
	return report;
}

/* In a client's session, pg_stat_activity keeps showing its query. */
static void
ignore_phase(const char *phase)
{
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
	bool		as_worker = superuser();	/* such as a job of pg_cron */
	IdemStepReport report;
	IdemCaller	caller;

	idem_prevent_if_read_only("idem_maintain()");
	if (as_worker)
		idem_become_owner(&caller, idem_catalog()->owner, SECURITY_RESTRICTED_OPERATION);
	report = idem_maintain_step(ignore_phase);
	if (as_worker)
		idem_leave_owner(&caller, false);
	report_pause(report.paused);
	PG_RETURN_TEXT_P(cstring_to_text(idem_step_result_name(report.result)));
}

static void
finish_pass(IdemStep *step)
{
	while (idem_pack_batch(step) > 0)
		continue;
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
	bool		possible;

	idem_prevent_if_read_only("idem_pack()");
	(void) idem_lock(IDEM_RING_TABLE, ShareUpdateExclusiveLock, true);
	(void) idem_manifest_lock(true);
	report_pause(paused = idem_subscription_pause());
	if (paused != NULL)
		PG_RETURN_INT64(0);

	ring = idem_table_open(IDEM_RING_TABLE, NoLock);
	possible = begin_step(&step, ring, true);
	if (possible)
	{
		if (idem_drain_start(&step.state))
			finish_pass(&step);
		idem_pack_start(&step.state);
		finish_pass(&step);
	}
	report_pause(step.state.paused);
	end_step(&step, ring, possible);
	PG_RETURN_INT64(step.packed);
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
