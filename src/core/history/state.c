/*-------------------------------------------------------------------------
 *
 * state.c
 *	  Reads and writes the row of idem_ring.
 *
 * Columns are found by name, because those that a user added before an update
 * come before the newer ones.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/xid8.h"

typedef struct Row
{
	TupleDesc	desc;
	Datum	   *values;
	bool	   *isnull;
} Row;

static Row
deform(Relation table, HeapTuple tuple)
{
	TupleDesc	desc = RelationGetDescr(table);
	Row			row = {desc, palloc(desc->natts * sizeof(Datum)), palloc(desc->natts)};

	heap_deform_tuple(tuple, desc, row.values, row.isnull);
	return row;
}

/* A column's position, or -1. */
static int
find_column(const Row *row, const char *name, Oid type)
{
	int			attnum = SPI_fnumber(row->desc, name);

	return attnum > 0 && SPI_gettypeid(row->desc, attnum) == type ? attnum - 1 : -1;
}

/* A column's value, or 0 if it is null or missing. */
static Datum
get(const Row *row, const char *name, Oid type)
{
	int			i = find_column(row, name, type);

	return i < 0 || row->isnull[i] ? (Datum) 0 : row->values[i];
}

static void
set(Row *row, const char *name, Oid type, Datum value, bool isnull)
{
	int			i = find_column(row, name, type);

	if (i >= 0)
	{
		row->values[i] = value;
		row->isnull[i] = isnull;
	}
}

static int64
microseconds(Datum interval)
{
	return interval == 0 ? 0 : idem_interval_microseconds(DatumGetIntervalP(interval));
}

static Datum
interval_of(int64 time)
{
	Interval   *value = palloc0(sizeof(Interval));

	value->time = time;
	return IntervalPGetDatum(value);
}

static void
read_marks(const Row *row, IdemState *state)
{
	Datum		times = get(row, "turned_at", TIMESTAMPTZARRAYOID);
	Datum		skips = get(row, "turned_skipped", INTERVALARRAYOID);
	Datum	   *at;
	Datum	   *skipped;
	int			count;

	if (times == 0 || skips == 0)
		return;
	deconstruct_array(DatumGetArrayTypeP(times), TIMESTAMPTZOID, sizeof(int64),
					  FLOAT8PASSBYVAL, TYPALIGN_DOUBLE, &at, NULL, &state->nmarks);
	deconstruct_array(DatumGetArrayTypeP(skips), INTERVALOID, sizeof(Interval),
					  false, TYPALIGN_DOUBLE, &skipped, NULL, &count);
	state->nmarks = Min(Min(state->nmarks, count), IDEM_MAX_MARKS);
	for (int i = 0; i < state->nmarks; i++)
		state->marks[i] = (IdemMark)
	{
		DatumGetTimestampTz(at[i]), microseconds(skipped[i])
	};
}

static void
write_marks(Row *row, const IdemState *state)
{
	Datum		at[IDEM_MAX_MARKS];
	Datum		skipped[IDEM_MAX_MARKS];

	for (int i = 0; i < state->nmarks; i++)
	{
		at[i] = TimestampTzGetDatum(state->marks[i].at);
		skipped[i] = interval_of(state->marks[i].skipped);
	}
	set(row, "turned_at", TIMESTAMPTZARRAYOID,
		PointerGetDatum(construct_array(at, state->nmarks, TIMESTAMPTZOID, sizeof(int64),
										FLOAT8PASSBYVAL, TYPALIGN_DOUBLE)), false);
	set(row, "turned_skipped", INTERVALARRAYOID,
		PointerGetDatum(construct_array(skipped, state->nmarks, INTERVALOID, sizeof(Interval),
										false, TYPALIGN_DOUBLE)), false);
}

/* A copy of the row, or NULL. */
HeapTuple
idem_state_row(Snapshot snapshot)
{
	IdemIndexScan scan;
	HeapTuple	row;

	idem_index_scan_begin(&scan, IDEM_RING_TABLE, IDEM_RING_KEY, snapshot, NULL, 0);
	row = heap_copytuple(idem_index_scan_next(&scan));
	idem_index_scan_end(&scan);
	return row;
}

/* Read the state.  Without a row, all of it is zero. */
void
idem_state_read(Relation table, Snapshot snapshot, IdemState *state)
{
	Row			row;
	Datum		value;

	memset(state, 0, sizeof(*state));
	state->row = idem_state_row(snapshot);
	if (state->row == NULL)
		return;

	row = deform(table, state->row);
	state->generation = DatumGetInt16(get(&row, "current", INT2OID)) - 1;
	state->generation = Max(0, Min(state->generation, IDEM_GENERATIONS - 1));
	if ((value = get(&row, "counted_at", TIMESTAMPTZOID)) != 0)
		state->counted_at = DatumGetTimestampTz(value);
	state->skipped = microseconds(get(&row, "skipped", INTERVALOID));
	state->age = microseconds(get(&row, "current_age", INTERVALOID));
	state->since_trim = microseconds(get(&row, "previous_age", INTERVALOID));
	read_marks(&row, state);
	state->retention = microseconds(get(&row, "retention", INTERVALOID));
	state->configured_retention = microseconds(get(&row, "configured_retention", INTERVALOID));
	if ((value = get(&row, "paused", TEXTOID)) != 0)
		state->paused = TextDatumGetCString(value);
	state->packing_table = DatumGetInt16(get(&row, "packing_table", INT2OID)) - 1;
	state->packing = state->packing_table >= 0 && state->packing_table < IDEM_RECORD_TABLES;
	if ((value = get(&row, "packing_block", INT8OID)) != 0)
		state->packing_block = (BlockNumber) DatumGetInt64(value);
	if ((value = get(&row, "vacuum_after", XID8OID)) != 0)
		state->vacuum_after = DatumGetFullTransactionId(value);
	if ((value = get(&row, "sealed_at", TIMESTAMPTZOID)) != 0)
		state->shrunk_at = DatumGetTimestampTz(value);
	state->due_in = microseconds(get(&row, "due_in", INTERVALOID));
	if ((value = get(&row, "last_segment_id", INT8OID)) != 0)
		state->summary.last_segment_id = DatumGetInt64(value);
	if ((value = get(&row, "packed_records", INT8OID)) != 0)
		state->summary.records = DatumGetInt64(value);
}

static bool
may_have_orphan(const IdemDirectory *directory)
{
	return !idem_lock(IDEM_BLOCK_TABLE, AccessShareLock, false) ||
		idem_first_orphan(directory, SnapshotSelf) != 0;
}

/*
 * Sessions look for orphans only if the directory disagrees with the stored
 * number of records.  So a new number is stored only if there is none.
 */
static void
summarize_history(Row *row, const IdemSummary *stored)
{
	IdemDirectory *directory;
	int64		last = stored->last_segment_id;

	/* Without the lock, this transaction has not changed history. */
	if (!idem_lock(IDEM_SEGMENT_TABLE, RowExclusiveLock, false))
		return;
	directory = idem_directory_read(SnapshotSelf);
	if (directory->count > 0)
		last = Max(last, directory->nodes[directory->count - 1].id);
	set(row, "last_segment_id", INT8OID, Int64GetDatum(last), last == 0);
	set(row, "packed_records", INT8OID, Int64GetDatum(directory->records),
		directory->records != stored->records && may_have_orphan(directory));
}

/* Error: 55006 unless a write of history succeeded. */
void
idem_history_written(TM_Result result)
{
	if (result != TM_Ok)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("the inbox's history was changed by another transaction"),
				 errhint("Call idem_maintain() again.")));
}

/* Write the state.  Error: 55006 if another transaction has changed it. */
void
idem_state_write(Relation table, IdemState *state)
{
	HeapTuple	tuple = state->row;
	ItemPointerData tid;
	Row			row;

	IDEM_ASSERT(IDEM_HOLDS_STEP_LOCK());
	IDEM_ASSERT(state->nmarks >= 0 && state->nmarks <= IDEM_MAX_MARKS);
	if (tuple == NULL)
	{
		Datum		only_row = BoolGetDatum(true);
		bool		isnull = false;

		if (!idem_insert_row(table, 1, &only_row, &isnull, idem_relation(IDEM_RING_KEY), &tid))
			idem_history_written(TM_Updated);
		tuple = idem_state_row(SnapshotSelf);
		CacheInvalidateRelcache(table);
	}

	row = deform(table, tuple);
	set(&row, "counted_at", TIMESTAMPTZOID, TimestampTzGetDatum(state->counted_at), false);
	set(&row, "skipped", INTERVALOID, interval_of(state->skipped), false);
	set(&row, "current_age", INTERVALOID, interval_of(state->age), false);
	set(&row, "previous_age", INTERVALOID, interval_of(state->since_trim), false);
	write_marks(&row, state);
	set(&row, "retention", INTERVALOID, interval_of(state->retention), state->retention == 0);
	set(&row, "paused", TEXTOID, CStringGetTextDatum(state->paused ? state->paused : ""),
		state->paused == NULL);
	set(&row, "packing_table", INT2OID, Int16GetDatum(state->packing_table + 1), !state->packing);
	set(&row, "packing_block", INT8OID, Int64GetDatum(state->packing_block), !state->packing);
	set(&row, "vacuum_after", XID8OID, FullTransactionIdGetDatum(state->vacuum_after),
		!FullTransactionIdIsValid(state->vacuum_after));
	set(&row, "sealed_at", TIMESTAMPTZOID, TimestampTzGetDatum(state->shrunk_at), state->shrunk_at == 0);
	set(&row, "due_in", INTERVALOID, interval_of(state->due_in), false);
	summarize_history(&row, &state->summary);

	tid = tuple->t_self;
	idem_history_written(idem_update_row(table, &tid, row.desc->natts, row.values,
										 row.isnull, false));
}

/*
 * Before version 1.7, the number of records was stored despite an orphan, so a
 * dump can bring one that hides the damage.  Dumps have history before this row.
 */
static HeapTuple
verify_restored_summary(Relation table, HeapTuple tuple)
{
	Row			row = deform(table, tuple);

	if (get(&row, "packed_records", INT8OID) == 0 ||
		(idem_lock(IDEM_SEGMENT_TABLE, AccessShareLock, false) &&
		 !may_have_orphan(idem_directory_read(SnapshotSelf))))
		return tuple;
	set(&row, "packed_records", INT8OID, (Datum) 0, true);
	return heap_form_tuple(row.desc, row.values, row.isnull);
}

/*
 * idem_replace_ring() → trigger
 *
 * An inserted row takes the place of the one that is there: maintenance may
 * have visited the database before a restore reaches this table.
 */
PG_FUNCTION_INFO_V1(idem_replace_ring);
Datum
idem_replace_ring(PG_FUNCTION_ARGS)
{
	TriggerData *trigger = (TriggerData *) fcinfo->context;
	ListCell   *lc;

	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR,
				(errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
				 errmsg("function \"%s\" was not called by trigger manager",
						"idem_replace_ring")));

	if (TRIGGER_FIRED_BY_UPDATE(trigger->tg_event))
		return PointerGetDatum(trigger->tg_newtuple);
	if (RelationGetRelid(trigger->tg_relation) == idem_relation(IDEM_RING_TABLE))
	{
		/* Maintenance holds this lock while it writes. */
		LockRelation(trigger->tg_relation, ShareUpdateExclusiveLock);
		foreach(lc, idem_read_rows(trigger->tg_relation, InvalidOid, NULL, 0))
			(void) idem_delete_row(trigger->tg_relation,
								   &((HeapTuple) lfirst(lc))->t_self, true);
		return PointerGetDatum(verify_restored_summary(trigger->tg_relation,
													   trigger->tg_trigtuple));
	}
	return PointerGetDatum(trigger->tg_trigtuple);
}
