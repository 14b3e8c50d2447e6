/*-------------------------------------------------------------------------
 *
 * segment.c
 *	  Creates and deletes segments and groups.  Only for maintenance.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"

#include "access/table.h"
#include "catalog/pg_type.h"
#include "common/pg_prng.h"
#include "utils/array.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

#define MAX_FIRST_ID (INT64CONST(1) << 48)
#define MAX_ID_STEP (INT64CONST(1) << 24)

typedef struct SegmentConsumer
{
	int32		consumer_id;	/* hash key */
	TimestampTz oldest;
} SegmentConsumer;

static void
scan_rows_of(IdemIndexScan *scan, IdemRelation table, IdemRelation index,
			 StrategyNumber strategy, int64 id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, strategy,
				strategy == BTEqualStrategyNumber ? F_INT8EQ : F_INT8GE,
				Int64GetDatum(id));
	idem_index_scan_begin(scan, table, index, SnapshotSelf, &key, 1);
}

/*
 * An id above all that there have been.  The steps are random, so that it does
 * not collide with those of a restore that is still running.
 */
static int64
next_id(void)
{
	Relation	ring = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
	IdemState	state;
	IdemIndexScan scan;
	int64		last;
	bool		isnull;

	idem_state_read(ring, SnapshotSelf, &state);
	table_close(ring, AccessShareLock);

	last = state.summary.last_segment_id;
	scan_rows_of(&scan, IDEM_SEGMENT_TABLE, IDEM_SEGMENT_KEY, BTGreaterEqualStrategyNumber, last);
	while (idem_index_scan_next(&scan) != NULL)
		last = DatumGetInt64(slot_getattr(scan.slot, SEGMENT_ID + 1, &isnull));
	idem_index_scan_end(&scan);

	return last + (int64) pg_prng_uint64_range(&pg_global_prng_state, 1,
											   last == 0 ? MAX_FIRST_ID : MAX_ID_STEP);
}

/* Initialize a node with a new id. */
void
idem_node_start(IdemNode *node)
{
	IDEM_ASSERT(IDEM_HOLDS_STEP_LOCK());
	memset(node, 0, sizeof(*node));
	node->id = next_id();
	node->packed_at = GetCurrentTimestamp();
	node->lowest_id = node->oldest = node->first_received = PG_INT64_MAX;
	node->highest_id = node->newest = node->last_received = PG_INT64_MIN;
}

static void
insert_node(Datum *values, bool *isnull)
{
	Relation	table = idem_table_open(IDEM_SEGMENT_TABLE, RowExclusiveLock);

	idem_insert_into(IDEM_SEGMENT_TABLE,
					 idem_segments_have_times(table) ? SEGMENT_COLUMNS : SEGMENT_FIRST_RECEIVED,
					 values, isnull);
	table_close(table, NoLock);
}

static void
set_columns(const IdemNode *node, Datum *values, bool *isnull)
{
	for (int i = 0; i < SEGMENT_COLUMNS; i++)
		isnull[i] = node->is_group && (i == SEGMENT_RECORDS || i > SEGMENT_PACKED_AT);
	isnull[SEGMENT_PARENT_ID] = node->parent_id == 0;
	values[SEGMENT_ID] = Int64GetDatum(node->id);
	values[SEGMENT_PARENT_ID] = Int64GetDatum(node->parent_id);
	values[SEGMENT_RECORDS] = Int64GetDatum(node->records);
	values[SEGMENT_FILTER_KEYS] = Int64GetDatum(node->filter_keys);
	values[SEGMENT_LOWEST_ID] = Int64GetDatum(node->lowest_id);
	values[SEGMENT_HIGHEST_ID] = Int64GetDatum(node->highest_id);
	values[SEGMENT_PACKED_AT] = TimestampTzGetDatum(node->packed_at);
}

/* Store a new group and its filter.  The caller updates the children. */
void
idem_group_insert(const IdemNode *group)
{
	Datum		values[SEGMENT_COLUMNS] = {0};
	bool		isnull[SEGMENT_COLUMNS];

	idem_filter_build(group);
	set_columns(group, values, isnull);
	insert_node(values, isnull);
}

/* Store a node's parent and number of records. */
void
idem_node_update(const IdemNode *node)
{
	Datum		values[SEGMENT_COLUMNS];
	bool		isnull[SEGMENT_COLUMNS];
	IdemIndexScan scan;
	HeapTuple	row;
	ItemPointerData tid;

	IDEM_ASSERT(IDEM_HOLDS_STEP_LOCK());
	IDEM_ASSERT(node->is_group || node->records > 0);
	set_columns(node, values, isnull);
	scan_rows_of(&scan, IDEM_SEGMENT_TABLE, IDEM_SEGMENT_KEY,
				 BTEqualStrategyNumber, node->id);
	row = idem_index_scan_next(&scan);
	if (row != NULL)
		tid = row->t_self;
	idem_history_written(row == NULL ? TM_Deleted
						 : idem_update_row(scan.table, &tid, SEGMENT_RECORDS + 1,
										   values, isnull, false));
	idem_index_scan_end(&scan);
}

static void
delete_rows_of(IdemRelation table, IdemRelation index, int64 id)
{
	IdemIndexScan scan;
	HeapTuple	row;

	scan_rows_of(&scan, table, index, BTEqualStrategyNumber, id);
	while ((row = idem_index_scan_next(&scan)) != NULL)
		idem_history_written(idem_delete_row(scan.table, &row->t_self, false));
	idem_index_scan_end(&scan);
}

/* Delete a segment, or a group without its children. */
void
idem_node_delete(const IdemNode *node)
{
	IDEM_ASSERT(IDEM_HOLDS_STEP_LOCK());
	delete_rows_of(IDEM_SEGMENT_TABLE, IDEM_SEGMENT_KEY, node->id);
	delete_rows_of(IDEM_FILTER_TABLE, IDEM_FILTER_KEY, node->id);
	delete_rows_of(IDEM_BLOCK_TABLE, IDEM_BLOCK_KEY, node->id);
}

void
idem_segment_begin(IdemSegmentWriter *writer)
{
	HASHCTL		ctl = {
		.keysize = sizeof(int32),
		.entrysize = sizeof(SegmentConsumer),
		.hcxt = CurrentMemoryContext
	};
	IdemBlockHeader header = {0};

	idem_node_start(&writer->node);
	header.segment_id = writer->node.id;
	header.origin = writer->node.packed_at;
	idem_block_writer_begin(&writer->blocks, &header);
	writer->consumers = hash_create("idem_inbox segment", 16, &ctl,
									HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Records have to come in the order of idem_packed_compare(). */
void
idem_segment_add(IdemSegmentWriter *writer, const IdemPacked *record)
{
	IdemNode   *node = &writer->node;
	int64		prefix = idem_id_prefix(record->id);
	bool		known;
	SegmentConsumer *consumer = hash_search(writer->consumers,
											&record->consumer_id, HASH_ENTER,
											&known);

	if (!known || record->retained_from < consumer->oldest)
		consumer->oldest = record->retained_from;
	node->oldest = Min(node->oldest, record->retained_from);
	node->newest = Max(node->newest, record->retained_from);
	node->first_received = Min(node->first_received, record->received_at);
	node->last_received = Max(node->last_received, record->received_at);
	node->lowest_id = Min(node->lowest_id, prefix);
	node->highest_id = Max(node->highest_id, prefix);
	node->highest_consumer = Max(node->highest_consumer, record->consumer_id);
	node->filter_keys = ++node->records;
	idem_block_writer_add(&writer->blocks, record);
}

/* Times are stored relative to packed_at, so that idem_age() moves them all. */
static void
set_segment_columns(const IdemSegmentWriter *writer, Datum *values)
{
	const IdemNode *node = &writer->node;
	Size		size = hash_get_num_entries(writer->consumers) * sizeof(Datum);
	Datum	   *ids = palloc(size);
	Datum	   *oldest = palloc(size);
	SegmentConsumer *consumer;
	HASH_SEQ_STATUS status;
	int			n = 0;

	hash_seq_init(&status, writer->consumers);
	while ((consumer = hash_seq_search(&status)) != NULL)
	{
		ids[n] = Int32GetDatum(consumer->consumer_id);
		oldest[n++] = Int64GetDatum(consumer->oldest - node->packed_at);
	}
	values[SEGMENT_HIGHEST_CONSUMER] = Int64GetDatum(node->highest_consumer);
	values[SEGMENT_OLDEST] = Int64GetDatum(node->oldest - node->packed_at);
	values[SEGMENT_NEWEST] = Int64GetDatum(node->newest - node->packed_at);
	values[SEGMENT_FIRST_RECEIVED] = Int64GetDatum(node->first_received - node->packed_at);
	values[SEGMENT_LAST_RECEIVED] = Int64GetDatum(node->last_received - node->packed_at);
	values[SEGMENT_BYTES] = Int64GetDatum(writer->blocks.bytes + idem_filter_bytes(node));
	values[SEGMENT_CONSUMER_IDS] =
		PointerGetDatum(construct_array(ids, n, INT4OID, sizeof(int32), true,
										TYPALIGN_INT));
	values[SEGMENT_CONSUMER_OLDEST] =
		PointerGetDatum(construct_array(oldest, n, INT8OID, sizeof(int64),
										FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

/* Store the segment as a new root, unless it is empty. */
void
idem_segment_end(IdemSegmentWriter *writer)
{
	Datum		values[SEGMENT_COLUMNS];
	bool		isnull[SEGMENT_COLUMNS];

	if (writer->node.records > 0)
	{
		idem_block_writer_end(&writer->blocks, IDEM_LAST_HASH);
		idem_filter_build(&writer->node);
		set_columns(&writer->node, values, isnull);
		set_segment_columns(writer, values);
		insert_node(values, isnull);
	}
	hash_destroy(writer->consumers);
}
