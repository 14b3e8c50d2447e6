/*-------------------------------------------------------------------------
 *
 * scan.c
 *	  Returns each record that a snapshot sees once: the rows, then history.
 *
 *-------------------------------------------------------------------------
 */
#include "record/record.h"
#include "legacy/legacy.h"

#include "lib/bloomfilter.h"
#include "miscadmin.h"

struct IdemScan
{
	const IdemDirectory *directory;
	Snapshot	snapshot;
	bool		all_consumers;
	int32		consumer_id;
	MemoryContext context;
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
	scan->context = CurrentMemoryContext;
	if (directory->roots != NIL)
		scan->row_keys = bloom_create(1000000, work_mem, 0);
	return scan;
}

static bool
next_row(IdemScan *scan, IdemRecord *record)
{
	while (idem_record_scan_next(&scan->rows, record))
	{
		IdemKey		key = idem_record_key(record);
		IdemPacked	packed;

		if (IDEM_IS_PLACEHOLDER(record) ||
			!(scan->all_consumers || key.consumer_id == scan->consumer_id))
			continue;
		if (scan->row_keys != NULL && idem_pack_key(&key, &packed))
			bloom_add_element(scan->row_keys, (unsigned char *) &packed.hash, sizeof(int64));
		if (!IDEM_IS_FORGOTTEN(record))
			return true;
	}
	return false;
}

static bool
next_packed(IdemScan *scan, IdemRecord *record)
{
	IdemPacked *packed;

	while ((packed = idem_blocks_next_record(&scan->blocks)) != NULL)
	{
		IdemRecord	row;
		IdemKey		key;

		if (!(scan->all_consumers || packed->consumer_id == scan->consumer_id) ||
			!idem_unpack_record(packed, record))
			continue;
		record->packed_by = scan->blocks.xmin;
		key = idem_record_key(record);
		if (bloom_lacks_element(scan->row_keys, (unsigned char *) &packed->hash, sizeof(int64)) ||
			!(idem_table_find(scan->directory->active, scan->snapshot, &key, &row) ||
			  idem_find_old(scan->directory->old_tables, scan->snapshot, &key, &row)))
			return true;
	}
	return false;
}

/* Open the table or segment at the position, if it may have anything. */
static bool
open_source(IdemScan *scan)
{
	const IdemDirectory *directory = scan->directory;
	const IdemNode *node;

	if (scan->position < IDEM_RECORD_TABLES)
	{
		if (scan->position != directory->active && !(directory->old_tables & 1U << scan->position))
			return false;
		idem_record_scan_begin(&scan->rows, scan->position, scan->snapshot, 0);
		return true;
	}

	node = &directory->nodes[scan->position - IDEM_RECORD_TABLES];
	if (node->is_group ||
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

/* The record is valid until the next call, and may use the caller's memory. */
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
	pfree(scan);
}
