/*-------------------------------------------------------------------------
 *
 * filter.c
 *	  The Bloom filters of segments and groups, stored as rows.
 *
 * A key sets one bit in each eighth of a 64-byte line.  Lines are in hash
 * order, like the records, so a filter of any size is built slice by slice.
 *
 * A filter's rows never change, so any live version will do, whatever the
 * caller's snapshot.  If a row is missing or damaged, the filter excludes
 * nothing and the blocks decide.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/history.h"

#include "access/table.h"
#include "miscadmin.h"
#include "port/pg_bswap.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

#define LINE_BYTES 64
#define KEYS_PER_LINE 32
#define PART_LINES 126
#define PART_BYTES (PART_LINES * LINE_BYTES)
#define MAX_SLICE_PARTS 256

/* The size of the columns before a row's bits. */
#define PART_HEADER (sizeof(int64) + 2 * sizeof(int32))

enum
{
	FILTER_SEGMENT_ID,
	FILTER_PART,
	FILTER_CHECKSUM,
	FILTER_BITS,
	FILTER_COLUMNS
};

/* One row of a filter, in a locked buffer or as a copy. */
typedef struct Part
{
	uint32		number;
	const uint8 *bits;			/* NULL if it cannot be read */
	Buffer		buffer;
	bytea	   *copy;
} Part;

static inline uint32
count_lines(const IdemNode *node)
{
	return (uint32) (node->filter_keys / KEYS_PER_LINE) + (node->filter_keys > 0);
}

static uint32
count_parts(const IdemNode *node)
{
	return (count_lines(node) + PART_LINES - 1) / PART_LINES;
}

static inline Size
part_bytes(const IdemNode *node, uint32 part)
{
	return (Size) Min(PART_LINES, count_lines(node) - part * PART_LINES) * LINE_BYTES;
}

static inline uint32
line_of(const IdemNode *node, int64 hash)
{
	return (uint32) ((((uint64) hash >> 31) * count_lines(node)) >> 32);
}

static int32
checksum(const IdemNode *node, uint32 part, const uint8 *bits)
{
	int64		numbers[] = {node->id, node->filter_keys, part};

	return (int32) idem_checksum(numbers, lengthof(numbers), (const char *) bits,
								 part_bytes(node, part));
}

int64
idem_filter_bytes(const IdemNode *node)
{
	return (int64) count_lines(node) * LINE_BYTES;
}

/* Set the bits of the keys below source that belong in lines [first, end). */
static void
fill_slice(const IdemNode *node, const IdemNode *source, uint8 *slice,
		   uint32 first, uint32 end)
{
	IdemBlockScan scan;
	IdemPacked *record;
	ListCell   *lc;

	foreach(lc, source->children)
		fill_slice(node, lfirst(lc), slice, first, end);
	if (source->is_group)
		return;

	idem_blocks_begin(&scan, source, SnapshotSelf,
					  (int64) ((((uint64) first << 32) / count_lines(node)) << 31));
	while ((record = idem_blocks_next_record(&scan)) != NULL)
	{
		uint32		line = line_of(node, record->hash);
		uint64		bits = idem_mix(record->hash);

		if (line >= end)
			break;
		for (int i = 0; line >= first && i < LINE_BYTES; i += 8, bits >>= 6)
			slice[(Size) (line - first) * LINE_BYTES + i + (bits >> 3 & 7)] |= 1 << (bits & 7);
	}
	idem_blocks_end(&scan);
}

static void
insert_part(const IdemNode *node, uint32 part, const uint8 *bits)
{
	text	   *data = cstring_to_text_with_len((const char *) bits,
												(int) part_bytes(node, part));
	Datum		values[FILTER_COLUMNS] = {
		Int64GetDatum(node->id), Int32GetDatum(part),
		Int32GetDatum(checksum(node, part, bits)), PointerGetDatum(data)
	};
	bool		isnull[FILTER_COLUMNS] = {0};

	idem_insert_into(IDEM_FILTER_TABLE, FILTER_COLUMNS, values, isnull);
	pfree(data);
}

/* Write the filter of a new segment, whose blocks exist, or of a new group. */
void
idem_filter_build(const IdemNode *node)
{
	uint32		parts = count_parts(node);
	uint32		step = Min(parts, Min(MAX_SLICE_PARTS, (uint32) maintenance_work_mem / 32));
	uint8	   *slice = palloc((Size) step * PART_BYTES);

	for (uint32 first = 0; first < parts; first += step)
	{
		uint32		end = Min(first + step, parts);

		memset(slice, 0, (Size) step * PART_BYTES);
		fill_slice(node, node, slice, first * PART_LINES, end * PART_LINES);
		for (uint32 part = first; part < end; part++)
			insert_part(node, part, slice + (Size) (part - first) * PART_BYTES);
	}
	pfree(slice);
}

/* Look at the row where it was last seen, whose checksum was verified then. */
static inline bool
peek_part(const IdemNode *node, Part *part)
{
	Size		size = part_bytes(node, part->number);
	HeapTupleData row;
	const char *data;

	part->buffer = idem_row_peek(&node->parts[part->number], &row);
	if (!BufferIsValid(part->buffer))
		return false;

	/* The same transaction may have put another row there after a VACUUM. */
	data = (const char *) row.t_data + row.t_data->t_hoff;
	if (row.t_len >= row.t_data->t_hoff + PART_HEADER + VARHDRSZ_SHORT + size &&
		*(const int64 *) data == node->id &&
		*(const uint32 *) (data + sizeof(int64)) == part->number &&
		!VARATT_IS_COMPRESSED(data + PART_HEADER) && !VARATT_IS_EXTERNAL(data + PART_HEADER))
	{
		part->bits = (const uint8 *) VARDATA_ANY(data + PART_HEADER);
		return true;
	}
	UnlockReleaseBuffer(part->buffer);
	part->buffer = InvalidBuffer;
	return false;
}

/*
 * Take the row's bits, if it is the part's row and is intact.  Unless they had
 * to be detoasted, they stay in the buffer, on which the part gets its own pin.
 */
static void
take_part(IdemNode *node, Part *part, Relation table, HeapTuple row, Buffer buffer)
{
	Datum		values[FILTER_COLUMNS];
	bool		isnull[FILTER_COLUMNS];
	bytea	   *bits;
	bool		copied;

	idem_row_read(table, row, FILTER_COLUMNS, values, isnull);
	if (isnull[FILTER_BITS] || DatumGetInt64(values[FILTER_SEGMENT_ID]) != node->id ||
		DatumGetUInt32(values[FILTER_PART]) != part->number)
		return;

	bits = DatumGetByteaPP(values[FILTER_BITS]);
	copied = PointerGetDatum(bits) != values[FILTER_BITS];
	if (VARSIZE_ANY_EXHDR(bits) != part_bytes(node, part->number) ||
		checksum(node, part->number, (uint8 *) VARDATA_ANY(bits)) != DatumGetInt32(values[FILTER_CHECKSUM]))
	{
		if (copied)
			pfree(bits);
		return;
	}
	if (copied)
		part->copy = bits;
	else
	{
		IncrBufferRefCount(buffer);
		part->buffer = buffer;
	}
	part->bits = (uint8 *) VARDATA_ANY(bits);
	idem_row_remember(&node->parts[part->number], table, row);
	node->parts[part->number].buffer = buffer;
}

static void
search_part(IdemNode *node, Snapshot snapshot, Part *part)
{
	ScanKeyData keys[2];
	IdemIndexScan scan;
	HeapTuple	row;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(node->id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(part->number));
	idem_index_scan_begin(&scan, IDEM_FILTER_TABLE, IDEM_FILTER_KEY, snapshot, keys, 2);
	if ((row = idem_index_scan_next(&scan)) != NULL)
		take_part(node, part, scan.table, row, scan.buffer);
	idem_index_scan_end(&scan);
}

/* A session's early claims each do this several times, so avoid an index scan. */
static void
read_part(IdemNode *node, Snapshot snapshot, Part *part)
{
	Relation	table = idem_table_open(IDEM_FILTER_TABLE, AccessShareLock);
	HeapTupleData row;
	Buffer		buffer;

	if (node->parts == NULL)
		node->parts = MemoryContextAllocZero(node->context,
											 count_parts(node) * sizeof(IdemRowRef));
	buffer = idem_guess_row(table, IDEM_FILTER_KEY, node->id, part->number, snapshot, &row);
	if (BufferIsValid(buffer))
	{
		take_part(node, part, table, &row, buffer);
		ReleaseBuffer(buffer);
	}
	if (part->bits == NULL)
		search_part(node, snapshot, part);
	table_close(table, AccessShareLock);

	/* Leave it as peek_part() does, now that no other lock will be taken. */
	if (BufferIsValid(part->buffer))
		LockBuffer(part->buffer, BUFFER_LOCK_SHARE);
}

static inline void
open_part(IdemNode *node, uint32 number, Part *part)
{
	*part = (Part)
	{
		.number = number
	};
	if (unlikely(node->parts == NULL || !peek_part(node, part)))
		read_part(node, SnapshotSelf, part);
}

static inline void
close_part(Part *part)
{
	if (BufferIsValid(part->buffer))
		UnlockReleaseBuffer(part->buffer);
	if (part->copy != NULL)
		pfree(part->copy);
}

/* A probe is a chain of cache misses.  This lets those of several overlap. */
void
idem_filter_prefetch(const List *nodes, const IdemPacked *key)
{
	ListCell   *lc;

	foreach(lc, nodes)
	{
		const IdemNode *node = lfirst(lc);
		uint32		line = line_of(node, key->hash);

		if (node->parts != NULL && idem_node_covers(node, key->prefix))
			idem_row_prefetch(&node->parts[line / PART_LINES],
							  PART_HEADER + VARHDRSZ + line % PART_LINES * LINE_BYTES);
	}
}

/* The lowest bits are in the first byte, on any processor. */
static inline uint64
read_eighth(const uint8 *bytes)
{
	uint64		word;

	memcpy(&word, bytes, sizeof(word));
	return pg_bswap64(pg_ntoh64(word));
}

static inline bool
line_admits(const uint8 *line, int64 hash)
{
	uint64		bits = idem_mix(hash);
	uint64		all = 1;

	/* Stopping at the first zero would be mispredicted half of the time. */
	for (int i = 0; i < LINE_BYTES; i += 8, bits >>= 6)
		all &= read_eighth(line + i) >> (bits & 63);
	return all;
}

/* Whether a segment or group may hold a key. */
bool
idem_filter_admits(IdemNode *node, const IdemPacked *key)
{
	uint32		line = line_of(node, key->hash);
	bool		admits = idem_node_covers(node, key->prefix);
	Part		part;

	if (!admits || node->filter_keys == 0)
		return admits;
	open_part(node, line / PART_LINES, &part);
	admits = part.bits == NULL || line_admits(part.bits + line % PART_LINES * LINE_BYTES, key->hash);
	close_part(&part);
	return admits;
}

/*
 * Copy the keys that a segment or group may hold to selected, and return how
 * many they are.  Keys in hash order are the cheapest.
 */
int
idem_filter_select(IdemNode *node, IdemPacked **keys, int count,
				   IdemPacked **selected)
{
	Part		part = {.number = PG_UINT32_MAX};
	int			found = 0;

	for (int k = 0; k < count; k++)
	{
		uint32		line = line_of(node, keys[k]->hash);

		if (k + 8 < count)
			idem_prefetch(keys[k + 8]);

		/* New ids of an ascending series need no page at all. */
		if (!idem_node_covers(node, keys[k]->prefix))
			continue;
		if (node->filter_keys > 0 && line / PART_LINES != part.number)
		{
			close_part(&part);
			open_part(node, line / PART_LINES, &part);
		}
		if (part.bits == NULL || line_admits(part.bits + line % PART_LINES * LINE_BYTES, keys[k]->hash))
			selected[found++] = keys[k];
	}
	close_part(&part);
	return found;
}

/* Whether all rows of a filter are there and intact. */
bool
idem_filter_is_whole(IdemNode *node, Snapshot snapshot)
{
	bool		whole = true;

	for (uint32 i = 0; whole && i < count_parts(node); i++)
	{
		Part		part = {.number = i};

		CHECK_FOR_INTERRUPTS();
		read_part(node, snapshot, &part);
		whole = part.bits != NULL;
		close_part(&part);
	}
	return whole;
}
