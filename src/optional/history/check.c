/*-------------------------------------------------------------------------
 *
 * check.c
 *	  idem_check(): whether history is complete and consistent.
 *
 * The check uses nothing of the packer.  It derives each key from the id's text,
 * as a claim does, and then asks whether a lookup would reach that record.
 *
 *-------------------------------------------------------------------------
 */
#include "core/record/record.h"

#include "access/xact.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* Neighbors in hash order share a filter's rows, so they are probed together. */
#define BATCH_KEYS 4096

typedef struct Sought
{
	IdemPacked	packed;			/* first, because filters return pointers to
								 * it */
	IdemKey		key;
	bool		has_copy;
} Sought;

typedef struct Check
{
	ReturnSetInfo *result;
	Snapshot	snapshot;
	IdemDirectory *directory;
	MemoryContext per_record;
	MemoryContext per_batch;
	IdemPacked **batch;			/* of Sought, from one segment */
	int			count;
} Check;

/* key: the record concerned, or NULL. */
static void
report(const Check *check, IdemRelation table, const IdemKey *key, int64 id,
	   const char *problem)
{
	Datum		values[] = {
		CStringGetTextDatum(idem_relation_name(table)),
		Int32GetDatum(key ? key->consumer_id : 0),
		key ? idem_message_id_text_datum(key->message_id) : (Datum) 0,
		CStringGetTextDatum(psprintf("segment %lld %s", (long long) id, problem))
	};
	bool		isnull[] = {false, key == NULL, key == NULL, false};

	idem_row_put(check->result, lengthof(values), values, isnull);
}

static void
report_copy(const Check *check, IdemNode *other, Sought *sought, const IdemNode *known)
{
	IdemDirectory one = {.roots = list_make1(other)};
	MemoryContext caller = MemoryContextSwitchTo(check->per_record);
	IdemRecord	record;

	if (!sought->has_copy && idem_history_find(&one, check->snapshot, &sought->key, &record))
	{
		sought->has_copy = true;
		report(check, IDEM_BLOCK_TABLE, &sought->key, known->id, "shares this record with another");
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(check->per_record);
}

/* Report the keys that a segment newer than the known one holds too, except below one node. */
static void
check_copies(const Check *check, const List *nodes, const IdemNode *except,
			 IdemPacked **keys, int count, const IdemNode *known)
{
	IdemPacked **admitted = palloc(count * sizeof(IdemPacked *));
	ListCell   *lc;

	foreach(lc, nodes)
	{
		IdemNode   *node = lfirst(lc);
		int			found;

		if (node == except || node->id <= known->id)
			continue;
		found = idem_filter_select(node, keys, count, admitted);
		if (node->is_group)
			check_copies(check, node->children, NULL, admitted, found, known);
		else
		{
			for (int i = 0; i < found; i++)
				report_copy(check, node, (Sought *) admitted[i], known);
		}
	}
	pfree(admitted);
}

/* Report the keys of the batch that a node's filter excludes, although it holds them. */
static void
check_filter(const Check *check, IdemNode *node)
{
	IdemPacked **admitted = palloc(check->count * sizeof(IdemPacked *));
	int			found = idem_filter_select(node, check->batch, check->count, admitted);
	int			next = 0;

	for (int i = 0; i < check->count; i++)
	{
		if (next < found && admitted[next] == check->batch[i])
			next++;
		else
			report(check, IDEM_FILTER_TABLE, &((Sought *) check->batch[i])->key, node->id,
				   "has a filter that denies this record");
	}
	pfree(admitted);
}

/* Check the batch from its segment up to the root, with the siblings on the way, and empty it. */
static void
check_batch(Check *check, IdemNode *segment, bool others_readable)
{
	MemoryContext caller = MemoryContextSwitchTo(check->per_batch);
	IdemNode   *node = segment;

	while (node != NULL)
	{
		IdemNode   *parent = idem_directory_node(check->directory, node->parent_id);

		check_filter(check, node);
		if (others_readable)
			check_copies(check, parent != NULL ? parent->children : check->directory->roots, node,
						 check->batch, check->count, segment);
		node = parent;
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(check->per_batch);
	check->count = 0;
}

/* The key that a claim would derive from an id's text, in the batch's memory. */
static Sought *
make_sought(const Check *check, int32 consumer_id, text *id, bool *is_packable)
{
	MemoryContext caller = MemoryContextSwitchTo(check->per_batch);
	Sought	   *sought = palloc(sizeof(Sought));

	sought->has_copy = false;
	sought->key.consumer_id = consumer_id;
	sought->key.message_id = idem_message_id_make(id);
	*is_packable = idem_pack_key(&sought->key, &sought->packed);
	MemoryContextSwitchTo(caller);
	return sought;
}

/* Check what needs no filter, and add the record to the batch. */
static void
check_record(Check *check, IdemNode *segment, const IdemBlockScan *block,
			 const IdemPacked *stored, const Bitmapset *consumers)
{
	IdemRecord	record;
	Sought	   *sought;
	bool		is_packable;

	if (!idem_unpack_record(stored, &record))
		return;
	sought = make_sought(check, stored->consumer_id,
						 DatumGetTextPP(idem_message_id_text_datum(record.values[IDEM_MESSAGE_ID])), &is_packable);
	if (!is_packable || sought->packed.hash < Max(block->header.first_hash, block->codec.first_hash) ||
		sought->packed.hash > Min(block->header.last_hash, block->codec.last_hash))
	{
		report(check, IDEM_BLOCK_TABLE, &sought->key, segment->id, "has this record in the wrong row");
		return;
	}

	if (stored->consumer_id > segment->highest_consumer ||
		!bms_is_member((uint16) stored->consumer_id, consumers) ||
		stored->retained_from < segment->oldest || stored->retained_from > segment->newest ||
		stored->received_at < segment->first_received || stored->received_at > segment->last_received)
		report(check, IDEM_SEGMENT_TABLE, &sought->key, segment->id, "does not account for this record");
	check->batch[check->count++] = &sought->packed;
}

/* Returns whether all its blocks can be read. */
static bool
check_segment(Check *check, IdemNode *segment, bool others_readable)
{
	MemoryContext caller = MemoryContextSwitchTo(check->per_record);
	const int32 *ids;
	int			count = idem_segment_consumers(segment, check->snapshot, &ids, NULL);
	Bitmapset  *consumers = NULL;
	IdemBlockScan scan;
	IdemPacked *record;
	int64		records = 0;
	bool		readable = true;

	/* The low bits suffice for a check, and keep the set small. */
	MemoryContextSwitchTo(caller);
	for (int i = 0; i < count; i++)
		consumers = bms_add_member(consumers, (uint16) ids[i]);

	idem_blocks_begin(&scan, segment, check->snapshot, 0);
	for (bool more = true; more;)
	{
		more = idem_blocks_next(&scan);
		for (; (record = idem_block_record(&scan)) != NULL; records++)
		{
			MemoryContextSwitchTo(check->per_record);
			check_record(check, segment, &scan, record, consumers);
			MemoryContextSwitchTo(caller);
			MemoryContextReset(check->per_record);
			if (records % BATCH_KEYS == BATCH_KEYS - 1)
				check_batch(check, segment, others_readable);
		}
		if (idem_blocks_problem(&scan) != NULL)
		{
			report(check, IDEM_BLOCK_TABLE, NULL, segment->id, idem_blocks_problem(&scan));
			readable = false;
		}
	}
	check_batch(check, segment, others_readable);
	idem_blocks_end(&scan);
	bms_free(consumers);

	if (readable && records != segment->records)
		report(check, IDEM_SEGMENT_TABLE, NULL, segment->id, "has a wrong count of records");
	return readable;
}

static void
check_orphans(const Check *check)
{
	IdemIndexScan scan;
	int64		last = 0;
	bool		isnull;

	idem_index_scan_begin(&scan, IDEM_BLOCK_TABLE, IDEM_BLOCK_KEY, check->snapshot, NULL, 0);
	while (idem_index_scan_next(&scan) != NULL)
	{
		int64		id = DatumGetInt64(slot_getattr(scan.slot, 1, &isnull));

		if (id != last && idem_directory_node(check->directory, id) == NULL)
			report(check, IDEM_SEGMENT_TABLE, NULL, id, "is missing");
		last = id;
	}
	idem_index_scan_end(&scan);
}

/*
 * idem_check() → setof (relation text, consumer_id int, message_id text,
 *						 problem text)
 *
 * Reads all of history; no row means that all is well.
 */
PG_FUNCTION_INFO_V1(idem_check);
Datum
idem_check(PG_FUNCTION_ARGS)
{
	Check		check = {.result = (ReturnSetInfo *) fcinfo->resultinfo};
	bool		readable = true;

	InitMaterializedSRF(fcinfo, 0);
	(void) idem_history_lock(AccessShareLock, true);
	CommandCounterIncrement();
	check.snapshot = RegisterSnapshot(GetLatestSnapshot());
	check.directory = idem_directory_read(check.snapshot);
	check.per_record = AllocSetContextCreate(CurrentMemoryContext, "idem_check record",
											 ALLOCSET_DEFAULT_SIZES);
	check.per_batch = AllocSetContextCreate(CurrentMemoryContext, "idem_check batch",
											ALLOCSET_DEFAULT_SIZES);
	check.batch = palloc(BATCH_KEYS * sizeof(IdemPacked *));
	check_orphans(&check);

	/* Newest first, because each segment is compared with the newer ones. */
	for (int i = check.directory->count - 1; i >= 0; i--)
	{
		IdemNode   *node = &check.directory->nodes[i];

		if (!idem_filter_is_whole(node, check.snapshot))
			report(&check, IDEM_FILTER_TABLE, NULL, node->id, "has an incomplete or damaged filter");
		if (!node->is_group)
			readable &= check_segment(&check, node, readable);
	}
	UnregisterSnapshot(check.snapshot);
	return (Datum) 0;
}
