/*-------------------------------------------------------------------------
 *
 * pack.c
 *	  Moves finished records from the tables into a new segment.
 *
 * A pass goes through idem_record, or through the tables of older versions, one
 * batch per step.  Rows that another transaction holds are left for the next
 * pass.  An inbox too small to pack has its expired rows deleted instead.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"
#include "core/table/old_tables.h"

#include "access/table.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/*
 * Pack MANY_ROWS at once, and fewer when the oldest has waited for PACK_AFTER.
 * The smaller the index stays, the fewer full-page images a checkpoint causes.
 */
#define MANY_ROWS 100000
#define ENOUGH_ROWS 500
#define ENOUGH_FOR_FIRST_SEGMENT 5000
#define PACK_AFTER (30 * USECS_PER_MINUTE)

#define BACKLOG_BLOCKS 16384

typedef struct Batch
{
	IdemStep   *step;
	bool		only_expired;
	IdemDirectory *directory;
	MemoryContext context;		/* of the items */
	IdemPacked **items;
	int			count;
	int			size;
	int64		deleted;		/* rows */
} Batch;

/* Marks an item that only removes an older record with its key. */
#define NOT_KEPT DT_NOBEGIN

/*
 * The system time at which a finished record's retention began.  If its own
 * times cannot tell, lease_until does; see idem_record_retain_from().
 */
static TimestampTz
finished_at(const IdemRecord *record)
{
	TimestampTz since = DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]);

	if (!IDEM_IS_ABANDONED(record))
		since = Max(since, DatumGetTimestampTz(record->values[IDEM_COMPLETED_AT]));
	if (!record->isnull[IDEM_LEASE_UNTIL])
		since = Max(since, DatumGetTimestampTz(record->values[IDEM_LEASE_UNTIL]));
	return since;
}

/* The same by the inbox's clock.  The rows of older versions do not tell. */
static TimestampTz
retained_from(const IdemState *state, const IdemRecord *record)
{
	return idem_clock_at(state, record->table == IDEM_RECENT ? finished_at(record) : DT_NOEND);
}

/*
 * Convert a finished row that has not expired; false if it has to stay.  An
 * open claim may still be changed, and a restore may still bring what a
 * forgotten record hides.
 */
static bool
pack_row(const IdemDirectory *directory, const IdemRecord *record, IdemPacked *packed)
{
	IdemKey		key = idem_record_key(record);

	if (TransactionIdIsCurrentTransactionId(record->xmin))
		return false;
	if (IDEM_IS_FORGOTTEN(record))
		return idem_history_may_have(directory, &key) && idem_pack_key(&key, packed);
	return idem_pack_record(record, packed);
}

typedef struct Survey
{
	bool		empty;
	int64		pack_in;
	int64		expiry_in;
} Survey;

/* exact: leave out the rows that have to stay, which takes longer. */
static Survey
survey_rows(const IdemStep *step, const IdemDirectory *directory, bool exact)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox row",
												  ALLOCSET_DEFAULT_SIZES);
	int			enough = directory->count > 0 ? ENOUGH_ROWS : ENOUGH_FOR_FIRST_SEGMENT;
	Survey		survey = {true, PACK_AFTER, PG_INT64_MAX};
	int			rows = 0;
	bool		from_future = false;
	IdemRecordScan scan;
	IdemRecord	record;

	idem_record_scan_begin(&scan, IDEM_RECENT, SnapshotSelf, 0);
	while (rows < MANY_ROWS && idem_record_scan_next(&scan, &record))
	{
		TimestampTz since;
		IdemPacked	packed;
		bool		stays = false;

		survey.empty = false;
		if (!IDEM_IS_FINISHED(&record))
			continue;
		since = retained_from(&step->state, &record);
		survey.expiry_in = Min(survey.expiry_in,
							   idem_expiry_due_in(step, idem_record_key(&record).consumer_id, since));
		if (exact && !IDEM_IS_PLACEHOLDER(&record) &&
			(IDEM_IS_FORGOTTEN(&record) || !idem_is_surely_packable(&record)))
		{
			MemoryContext caller = MemoryContextSwitchTo(per_row);

			stays = !pack_row(directory, &record, &packed);
			MemoryContextSwitchTo(caller);
			MemoryContextReset(per_row);
		}
		if (stays)
			continue;
		survey.pack_in = Min(survey.pack_in, PACK_AFTER - idem_clock_age(&step->state, since));
		rows++;

		/* Such a row does not age until its time has come, or it is packed. */
		from_future |= finished_at(&record) > step->state.counted_at + PACK_AFTER;
	}
	idem_record_scan_end(&scan);
	MemoryContextDelete(per_row);

	if (rows == MANY_ROWS || from_future)
		survey.pack_in = 0;
	else if (rows < enough)
		survey.pack_in = PG_INT64_MAX;
	return survey;
}

/* What idem_record needs; also lowers step->due_in. */
IdemTableNeed
idem_survey_table(IdemStep *step, const IdemDirectory *directory)
{
	Survey		survey = survey_rows(step, directory, false);

	/* Rows that stay would be due for ever, and each step would pack a few. */
	if (survey.pack_in <= 0)
		survey = survey_rows(step, directory, true);

	step->due_in = Min(step->due_in, Min(survey.pack_in, survey.expiry_in));
	if (survey.pack_in <= 0)
		return IDEM_TABLE_PACK;
	if (survey.expiry_in <= 0)
		return IDEM_TABLE_EXPIRE;
	return survey.empty ? IDEM_TABLE_EMPTY : IDEM_TABLE_FINE;
}

static char *
copy_bytes(IdemBytes *bytes, char *to)
{
	if (bytes->data != NULL)
		bytes->data = memcpy(to, bytes->data, bytes->length);
	return to + bytes->length;
}

static void
add_item(Batch *batch, const IdemPacked *packed)
{
	IdemPacked *item = MemoryContextAlloc(batch->context,
										  sizeof(IdemPacked) + packed->id.length +
										  packed->fingerprint.length + packed->result.length);

	*item = *packed;
	(void) copy_bytes(&item->result,
					  copy_bytes(&item->fingerprint, copy_bytes(&item->id, (char *) (item + 1))));
	if (batch->count == batch->size)
		batch->items = repalloc(batch->items, (batch->size *= 2) * sizeof(IdemPacked *));
	batch->items[batch->count++] = item;
}

/*
 * A foreign key would take packing for a deletion, and pass that on to its own
 * rows.  So every key makes packing fail, like one that does not give way.
 *
 * Error: 23503.
 */
static void
check_not_referenced(Relation table)
{
	for (int i = 0; table->trigdesc != NULL && i < table->trigdesc->numtriggers; i++)
	{
		const Trigger *trigger = &table->trigdesc->triggers[i];

		if (trigger->tgfoid == F_RI_FKEY_CASCADE_DEL || trigger->tgfoid == F_RI_FKEY_SETNULL_DEL ||
			trigger->tgfoid == F_RI_FKEY_SETDEFAULT_DEL)
			ereport(ERROR,
					(errcode(ERRCODE_FOREIGN_KEY_VIOLATION),
					 errmsg("cannot pack records, because foreign key \"%s\" would delete or change rows of table \"%s\"",
							get_constraint_name(trigger->tgconstraint), get_rel_name(trigger->tgconstrrelid)),
					 errhint("Drop that foreign key. No record expires until then.")));
	}
}

/* Take a row out of its table and into the batch, if it belongs there. */
static void
take_row(Batch *batch, Relation table, IdemRecord *record)
{
	IdemStep   *step = batch->step;
	IdemKey		key = idem_record_key(record);
	bool		finished = IDEM_IS_FINISHED(record);
	TimestampTz since = finished ? retained_from(&step->state, record) : 0;
	bool		expired = finished && idem_has_expired(step, key.consumer_id, since);
	bool		has_key = false;
	IdemPacked	packed = {0};

	if (IDEM_IS_PLACEHOLDER(record))
		expired = false;
	else if (expired)
		has_key = idem_pack_key(&key, &packed);
	else if (batch->only_expired)
		return;
	else if (!(has_key = finished && pack_row(batch->directory, record, &packed)))
	{
		if (record->table != IDEM_RECENT && !TransactionIdIsCurrentTransactionId(record->xmin))
			batch->deleted += idem_move_old_row(table, record);
		return;
	}

	/* Any other row that is deleted has expired, or goes into the segment. */
	IDEM_ASSERT(IDEM_IS_PLACEHOLDER(record) || (finished && (expired || has_key)));
	if (!expired)
		check_not_referenced(table);
	if (idem_delete_row(table, &record->tid, false) != TM_Ok)
		return;
	batch->deleted++;
	if (expired && !IDEM_IS_ABANDONED(record))
		idem_count_expired(step, key.consumer_id);
	packed.retained_from = expired || IDEM_IS_FORGOTTEN(record) ? NOT_KEPT : since;
	if (has_key)
		add_item(batch, &packed);
}

/* Fill the batch from a block on; returns the next block, if it is full. */
static BlockNumber
collect(Batch *batch, int table, BlockNumber block)
{
	MemoryContext per_row = AllocSetContextCreate(batch->context, "idem_inbox row",
												  ALLOCSET_DEFAULT_SIZES);
	Size		limit = MemoryContextMemAllocated(batch->context, false) +
	(Size) maintenance_work_mem * 1024 / 2;
	BlockNumber next = InvalidBlockNumber;
	IdemRecordScan scan;
	IdemRecord	record;

	idem_record_scan_begin(&scan, table, SnapshotSelf, block);
	while (next == InvalidBlockNumber && idem_record_scan_next(&scan, &record))
	{
		MemoryContext caller = MemoryContextSwitchTo(per_row);

		take_row(batch, scan.table, &record);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);
		if (batch->deleted >= IDEM_STEP_RECORDS ||
			MemoryContextMemAllocated(batch->context, false) >= limit)
			next = ItemPointerGetBlockNumber(&record.tid);
	}
	idem_record_scan_end(&scan);
	return next;
}

static int
compare_items(const void *a, const void *b)
{
	return idem_packed_compare(*(IdemPacked *const *) a, *(IdemPacked *const *) b);
}

/* Process one batch from a table; returns the number of records packed. */
static int64
run_batch(Batch *batch, int table, BlockNumber * block)
{
	MemoryContext caller = CurrentMemoryContext;
	IdemSegmentWriter writer;

	IDEM_ASSERT(IDEM_HOLDS_STEP_LOCK());
	IDEM_ASSERT(table >= 0 && table < IDEM_RECORD_TABLES);
	batch->context = AllocSetContextCreate(caller, "idem_inbox batch", 0, 8192, 16384);
	MemoryContextSwitchTo(batch->context);
	batch->directory = idem_directory_read(SnapshotSelf);
	batch->items = palloc((batch->size = 1024) * sizeof(IdemPacked *));
	*block = collect(batch, table, *block);
	batch->step->deleted |= batch->deleted > 0;
	IDEM_ASSERT(batch->count <= batch->deleted && batch->deleted <= IDEM_STEP_RECORDS);

	qsort(batch->items, batch->count, sizeof(IdemPacked *), compare_items);
	idem_supersede(batch->directory->roots, batch->items, batch->count);
	idem_segment_begin(&writer);
	for (int i = 0; i < batch->count; i++)
	{
		/* The rows of one table have distinct keys. */
		IDEM_ASSERT(i == 0 || idem_packed_compare(batch->items[i - 1], batch->items[i]) < 0);
		if (batch->items[i]->retained_from != NOT_KEPT)
			idem_segment_add(&writer, batch->items[i]);
	}
	idem_segment_end(&writer);
	if (batch->count > 0)
		idem_prune_groups();

	MemoryContextSwitchTo(caller);
	MemoryContextDelete(batch->context);
	return writer.node.records;
}

static void
start_pass(IdemState *state, int table)
{
	state->packing = true;
	state->packing_table = table;
	state->packing_block = 0;
}

/* Start a pass over idem_record. */
void
idem_pack_start(IdemState *state)
{
	start_pass(state, IDEM_RECENT);
}

/* Start a pass over the tables of older versions; false if they are empty. */
bool
idem_drain_start(IdemState *state)
{
	if (idem_old_tables() == 0)
		return false;
	start_pass(state, 0);
	return true;
}

/*
 * Whether many more batches are to come.  Vacuuming after each would then read
 * a large index again and again.
 */
bool
idem_pass_is_long(const IdemState *state)
{
	Relation	table;
	BlockNumber blocks;

	if (!state->packing || state->packing_table != IDEM_RECENT)
		return false;
	table = idem_table_open(IDEM_RECORDS(IDEM_RECENT), NoLock);
	blocks = RelationGetNumberOfBlocks(table);
	table_close(table, NoLock);
	return blocks > state->packing_block + BACKLOG_BLOCKS;
}

/*
 * Continue the pass until a batch has removed any rows, and return how many
 * that were.
 */
int64
idem_pack_batch(IdemStep *step)
{
	IdemState  *state = &step->state;

	while (state->packing)
	{
		Batch		batch = {.step = step};

		step->packed += run_batch(&batch, state->packing_table, &state->packing_block);
		if (state->packing_block == InvalidBlockNumber)
		{
			state->packing_block = 0;
			state->packing = ++state->packing_table < IDEM_OLD_TABLES;
		}
		if (batch.deleted > 0)
			return batch.deleted;
	}
	return 0;
}

/* Delete the expired rows of idem_record; false if all of them are locked. */
bool
idem_expire_rows(IdemStep *step)
{
	Batch		batch = {.step = step,.only_expired = true};
	BlockNumber block = 0;

	(void) run_batch(&batch, IDEM_RECENT, &block);
	return batch.deleted > 0;
}
