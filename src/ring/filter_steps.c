/*-------------------------------------------------------------------------
 *
 * filter_steps.c
 *	  Builds the filter of the sealed generation, in steps of maintenance.
 *
 * First its pages are allocated, then it collects: from the commit on, whoever
 * inserts a row enters its key.  That is a step of the ring as any other, so
 * before the next one every transaction has ended that may not know of it.
 * Then the table is gone through, so many blocks a step, and in the end the
 * filter is ready.
 *
 * The filter's pages are written past the transaction.  So that it collects
 * is also said by the ring's row: only a step that has committed has told the
 * other backends.  What was collected twice does no harm.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"
#include "store/filter.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/index.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"

/* At most so many pages are allocated in one step. */
#define ALLOCATE_PAGES 4096

/*
 * A step goes through a part of the table: each writes all of the filter
 * anew, but none shall take long.
 */
#define STEPS 8
#define LEAST_BLOCKS 1024
#define MOST_BLOCKS 16384

/* So many blocks tell how many rows a block has. */
#define SAMPLED_BLOCKS 100

/* How many rows a table has, by a sample. */
static double
estimate_rows(Relation table)
{
	BlockNumber blocks = RelationGetNumberOfBlocks(table);
	BlockNumber step = Max(1, blocks / SAMPLED_BLOCKS);
	int			sampled = 0;
	double		rows = 0;

	for (uint64 block = step / 2; block < blocks; block += step)
	{
		Buffer		buffer = ReadBuffer(table, (BlockNumber) block);
		Page		page = BufferGetPage(buffer);

		LockBuffer(buffer, BUFFER_LOCK_SHARE);
		for (OffsetNumber i = FirstOffsetNumber; i <= PageGetMaxOffsetNumber(page); i++)
			rows += ItemIdIsNormal(PageGetItemId(page, i));
		UnlockReleaseBuffer(buffer);
		sampled++;
	}
	return sampled == 0 ? 0 : rows * blocks / sampled;
}

/* Append a row's hash; state points to the end of the array. */
static void
hash_row(Relation index, ItemPointer tid, Datum *values, bool *isnull,
		 bool alive, void *state)
{
	uint64	  **end = state;
	IdemKey		key = {DatumGetInt32(values[0]), values[1]};

	*(*end)++ = idem_filter_hash(&key);
}

/*
 * Enter the keys of the rows in some blocks.
 *
 * The filter outlives a rollback, so no snapshot may decide what goes in.  As
 * when BRIN summarizes a range, every row counts unless it is dead to all.
 */
static void
scan_blocks(Relation table, Relation index, const IdemFilterMeta *meta,
			BlockNumber end)
{
	BlockNumber blocks = end - meta->scanned;
	uint64	   *hashes = palloc(sizeof(uint64) * MaxHeapTuplesPerPage * blocks);
	uint64	   *next = hashes;

	(void) table_index_build_range_scan(table, index, BuildIndexInfo(index),
										false, true, false, meta->scanned,
										blocks, hash_row, &next, NULL);
	idem_filter_add(index, meta, hashes, (int) (next - hashes));
	pfree(hashes);
}

/* Collect, from the commit on. */
static void
begin_collecting(Relation index, IdemFilterMeta *meta, IdemRing *ring)
{
	meta->state = IDEM_FILTER_COLLECTING;
	meta->scanned = 0;
	idem_filter_write(index, meta, true);
	ring->filter_collects = true;
	ring->has_horizon = false;
}

/* Go through the next part of the table. */
static void
collect(Relation table, Relation index, IdemFilterMeta *meta)
{
	BlockNumber blocks = RelationGetNumberOfBlocks(table);
	BlockNumber part = Min(Max(blocks / STEPS, LEAST_BLOCKS), MOST_BLOCKS);
	BlockNumber end = meta->scanned < blocks
	? Min(blocks, meta->scanned + part) : blocks;

	if (meta->scanned < end)
		scan_blocks(table, index, meta, end);
	meta->scanned = end;
	if (end == blocks)
		meta->state = IDEM_FILTER_READY;
	idem_filter_write(index, meta, end == blocks);
}

/* Take the next step of a filter that is not ready, whose first page this is. */
static void
take_step(Relation table, Relation index, IdemFilterMeta *meta,
		  IdemRing *ring)
{
	bool		collects = ring->filter_collects;

	if (meta->state == IDEM_FILTER_COLLECTING)
	{
		if (collects)
			collect(table, index, meta);
		else
			begin_collecting(index, meta, ring);
		return;
	}

	/* It was made anew since the ring said so. */
	ring->filter_collects = false;
	if (meta->allocated == meta->pages)
		idem_filter_plan(meta, estimate_rows(table));
	idem_filter_allocate(index, meta, ALLOCATE_PAGES);
	if (meta->allocated == meta->pages && !collects)
		begin_collecting(index, meta, ring);
	else
		idem_filter_write(index, meta, false);
}

/*
 * Take a step of building the filter.
 *
 * may_step: whether no transaction is left that may hold an older view.
 */
IdemFilterStep
idem_filter_step(int generation, bool may_step, IdemRing *ring)
{
	IdemFilterStep result = IDEM_FILTER_NO_STEP;
	IdemFilterMeta meta;
	Relation	index;

	/* The table's lock comes before its index's. */
	if (!idem_lock(IDEM_GENERATION(generation), AccessShareLock, false))
		return IDEM_FILTER_NO_STEP;
	index = idem_filter_open(generation, RowExclusiveLock, false);
	if (index != NULL)
	{
		if (idem_filter_read(index, &meta) && meta.state != IDEM_FILTER_READY)
			result = may_step ? IDEM_FILTER_STEP : IDEM_FILTER_WAITS;
		if (result == IDEM_FILTER_STEP)
		{
			Relation	table = idem_table_open(IDEM_GENERATION(generation),
												NoLock);

			take_step(table, index, &meta, ring);
			table_close(table, NoLock);
		}
		idem_filter_close(index, result == IDEM_FILTER_STEP
						  ? NoLock : RowExclusiveLock);
	}
	if (result != IDEM_FILTER_STEP)
		idem_unlock(IDEM_GENERATION(generation), AccessShareLock);
	return result;
}
