/*-------------------------------------------------------------------------
 *
 * scan.c
 *	  Returns each record that a snapshot sees once: the rows, then history.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/record/scan.h"
#include "core/table/old_tables.h"

#include "lib/bloomfilter.h"
#include "miscadmin.h"
#include "utils/memutils.h"

struct IdemScan
{
	const IdemDirectory *directory;
	Snapshot	snapshot;
	bool		all_consumers;
	int32		consumer_id;
	TimestampTz first;			/* the range of received_at */
	TimestampTz last;
	MemoryContext context;
	MemoryContext scratch;		/* for records that may be skipped */
	int			position;		/* the tables, and then the nodes */
	bool		open;			/* what is at the position */
	bloom_filter *row_keys;		/* those that may hide a packed record */
	IdemRecordScan rows;
	IdemBlockScan blocks;
};

/* consumer_id: NULL for all consumers. */
IdemScan *
idem_scan_begin(const IdemDirectory *directory, Snapshot snapshot,
				const int32 *consumer_id)
{
	IdemScan   *scan = palloc0(sizeof(IdemScan));

	scan->directory = directory;
	scan->snapshot = snapshot;
	scan->all_consumers = consumer_id == NULL;
	scan->consumer_id = consumer_id != NULL ? *consumer_id : 0;
	scan->first = DT_NOBEGIN;
	scan->last = DT_NOEND;
	scan->context = CurrentMemoryContext;
	scan->scratch = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox scan",
										  ALLOCSET_DEFAULT_SIZES);
	if (directory->roots != NIL)
	{
		(void) idem_history_lock(AccessShareLock, true);
		scan->row_keys = bloom_create(1000000, work_mem, 0);
	}
	return scan;
}

/* Return only the records that were received from first to last, inclusive. */
void
idem_scan_restrict(IdemScan *scan, TimestampTz first, TimestampTz last)
{
	scan->first = first;
	scan->last = last;
}

static bool
is_in_range(const IdemScan *scan, TimestampTz received_at)
{
	return received_at >= scan->first && received_at <= scan->last;
}

static void
remember_key(IdemScan *scan, const IdemKey *key)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->scratch);
	IdemPacked	packed;

	if (idem_pack_key(key, &packed))
		bloom_add_element(scan->row_keys, (unsigned char *) &packed.hash, sizeof(int64));
	MemoryContextSwitchTo(caller);
	MemoryContextReset(scan->scratch);
}

static bool
next_row(IdemScan *scan, IdemRecord *record)
{
	while (idem_record_scan_next(&scan->rows, record))
	{
		IdemKey		key = idem_record_key(record);

		if (IDEM_IS_PLACEHOLDER(record) ||
			!(scan->all_consumers || key.consumer_id == scan->consumer_id))
			continue;
		if (scan->row_keys != NULL)
			remember_key(scan, &key);
		if (!IDEM_IS_FORGOTTEN(record) &&
			is_in_range(scan, DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT])))
			return true;
	}
	return false;
}

/* Whether a row takes precedence over a packed record. */
static bool
is_hidden(IdemScan *scan, IdemPacked *packed)
{
	IdemKey		key;
	IdemRecord	row;

	return !bloom_lacks_element(scan->row_keys, (unsigned char *) &packed->hash, sizeof(int64)) &&
		idem_unpack_key(packed, &key) &&
		(idem_table_find(IDEM_RECENT, scan->snapshot, &key, &row) ||
		 idem_find_old(scan->directory->old_tables, scan->snapshot, &key, &row));
}

static bool
next_packed(IdemScan *scan, IdemRecord *record)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->scratch);
	IdemPacked *packed;

	while ((packed = idem_blocks_next_record(&scan->blocks)) != NULL)
	{
		MemoryContextReset(scan->scratch);
		if ((scan->all_consumers || packed->consumer_id == scan->consumer_id) &&
			is_in_range(scan, packed->received_at) && !is_hidden(scan, packed) &&
			idem_unpack_record(packed, record))
			break;
	}
	MemoryContextSwitchTo(caller);
	record->packed_by = scan->blocks.xmin;
	return packed != NULL;
}

/* Open the table or segment at the position, if it may have anything. */
static bool
open_source(IdemScan *scan)
{
	const IdemDirectory *directory = scan->directory;
	const IdemNode *node;

	if (scan->position < IDEM_RECORD_TABLES)
	{
		if (scan->position != IDEM_RECENT && !(directory->old_tables & 1U << scan->position))
			return false;
		idem_record_scan_begin(&scan->rows, scan->position, scan->snapshot, 0);
		return true;
	}

	node = &directory->nodes[scan->position - IDEM_RECORD_TABLES];
	if (node->is_group || node->last_received < scan->first || node->first_received > scan->last ||
		!(scan->all_consumers || idem_segment_has_consumer(node, scan->snapshot, scan->consumer_id)))
		return false;
	idem_blocks_begin(&scan->blocks, node, scan->snapshot, 0);
	return true;
}

static void
close_source(IdemScan *scan)
{
	if (scan->open && scan->position < IDEM_RECORD_TABLES)
		idem_record_scan_end(&scan->rows);
	else if (scan->open)
		idem_blocks_end(&scan->blocks);
	scan->open = false;
}

/* The record is valid until the next call. */
bool
idem_scan_next(IdemScan *scan, IdemRecord *record)
{
	for (; scan->position < IDEM_RECORD_TABLES + scan->directory->count; scan->position++)
	{
		if (!scan->open)
		{
			MemoryContext caller = MemoryContextSwitchTo(scan->context);

			scan->open = open_source(scan);
			MemoryContextSwitchTo(caller);
		}
		if (scan->open && (scan->position < IDEM_RECORD_TABLES
						   ? next_row(scan, record) : next_packed(scan, record)))
			return true;
		close_source(scan);
	}
	return false;
}

void
idem_scan_end(IdemScan *scan)
{
	close_source(scan);
	if (scan->row_keys != NULL)
		bloom_free(scan->row_keys);
	MemoryContextDelete(scan->scratch);
	pfree(scan);
}
