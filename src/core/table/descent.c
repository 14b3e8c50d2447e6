/*-------------------------------------------------------------------------
 *
 * descent.c
 *	  A read-only B-tree descent for the primary keys of records and history.
 *
 * Most lookups find no entry or exactly one, and setting up an index scan costs
 * as much as the descent itself.  This file handles those two cases.  For any
 * other, such as a concurrent split, an unknown page format or an untested
 * PostgreSQL version, it tells the caller to use an index scan.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/table_internal.h"
#include "core/base/message_id.h"

#include "access/nbtree.h"
#include "catalog/pg_type.h"
#include "pgstat.h"
#include "utils/rel.h"

#if IDEM_DESCENT_TESTED

#define KNOWN_BTREE_VERSION 4

/* A leaf's header and about two hundred line pointers. */
#define PREFETCH_BYTES 896
#define CACHE_LINE_BYTES 64

/* The search key, with the message ID unpacked. */
typedef struct Sought
{
	IdemKey		key;
	const char *id;
	int			length;
	uint64		prefix;			/* the first bytes, zero-padded */
} Sought;

/* A key of a bigint and either a bigint or an integer. */
typedef struct Numbers
{
	int64		first;
	int64		second;
	bool		second_is_int4;
} Numbers;

/*
 * Compares an index tuple with a key.  Truncated columns of a pivot tuple,
 * including the heap TID, sort before any value.
 */
typedef int (*Comparator) (Page page, OffsetNumber offset, const void *key, bool pivot);

static pg_attribute_always_inline int
compare_record(Page page, OffsetNumber offset, const void *sought, bool pivot)
{
	const Sought *key = sought;
	IndexTuple	entry = (IndexTuple) PageGetItem(page,
												 PageGetItemId(page, offset));

	/* A primary key has no null bitmap. */
	char	   *data = (char *) entry + MAXALIGN(sizeof(IndexTupleData));
	char	   *id = data + sizeof(int32);
	int			columns = IDEM_KEY_COLUMNS;
	int			cmp;

	if (pivot && BTreeTupleIsPivot(entry))
		columns = ItemPointerGetOffsetNumberNoCheck(&entry->t_tid) & BT_OFFSET_MASK;
	if (columns == 0)
		return -1;
	if (*(int32 *) data != key->key.consumer_id)
		return *(int32 *) data < key->key.consumer_id ? -1 : 1;
	if (columns < IDEM_KEY_COLUMNS)
		return -1;

	if (likely(VARATT_IS_1B(id) && VARSIZE_1B(id) > sizeof(uint64)) &&
		(cmp = idem_compare_word(VARDATA_1B(id), (const char *) &key->prefix)) != 0)
		return cmp;

	if (likely(VARATT_IS_1B(id) && !VARATT_IS_1B_E(id)))
		cmp = idem_compare_bytes(VARDATA_1B(id),
								 (int) (VARSIZE_1B(id) - VARHDRSZ_SHORT),
								 key->id, key->length);
	else
		cmp = idem_message_id_compare(PointerGetDatum(id), key->key.message_id);
	return cmp == 0 && pivot && BTreeTupleGetHeapTID(entry) == NULL ? -1 : cmp;
}

static pg_attribute_always_inline int
compare_numbers(Page page, OffsetNumber offset, const void *sought, bool pivot)
{
	IndexTuple	entry = (IndexTuple) PageGetItem(page, PageGetItemId(page, offset));
	const int64 *data = (const int64 *) ((char *) entry + MAXALIGN(sizeof(IndexTupleData)));
	const Numbers *key = sought;
	int			columns = 2;

	if (pivot && BTreeTupleIsPivot(entry))
		columns = ItemPointerGetOffsetNumberNoCheck(&entry->t_tid) & BT_OFFSET_MASK;
	if (columns > 0 && data[0] != key->first)
		return data[0] < key->first ? -1 : 1;
	if (columns > 1)
	{
		int64		second = key->second_is_int4 ? *(const int32 *) &data[1] : data[1];

		if (second != key->second)
			return second < key->second ? -1 : 1;
	}
	return pivot && BTreeTupleGetHeapTID(entry) == NULL ? -1 : 0;
}

/* The first tuple from "low" on that is not less than the key. */
static pg_attribute_always_inline OffsetNumber
lower_bound(Page page, int low, Comparator compare, const void *key, bool pivot)
{
	int			high = (int) PageGetMaxOffsetNumber(page) + 1;

	while (low < high)
	{
		int			middle = (low + high) >> 1;

		if (compare(page, middle, key, pivot) < 0)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

/* Pin and share-lock a page.  hot: nearly every lookup reads it. */
static Buffer
lock_page(Relation index, BlockNumber block, bool hot)
{
	Buffer		buffer = ReadBuffer(index, block);

	for (int i = 0; !hot && i < PREFETCH_BYTES; i += CACHE_LINE_BYTES)
		idem_prefetch((char *) BufferGetPage(buffer) + i);
	_bt_lockbuf(index, buffer, BT_READ);
	_bt_checkpage(index, buffer);
	return buffer;
}

/*
 * Ascending IDs all belong on the rightmost leaf.  Its block number is cached
 * where nbtree's insert keeps the same hint; both verify it before use.
 */
static Buffer
lock_rightmost_leaf(Relation index, const Sought *key)
{
	BlockNumber block = RelationGetTargetBlock(index);
	Buffer		buffer;
	Page		page;
	BTPageOpaque opaque;

	if (block == InvalidBlockNumber)
		return InvalidBuffer;

	buffer = lock_page(index, block, true);
	page = BufferGetPage(buffer);
	opaque = BTPageGetOpaque(page);
	if (P_ISLEAF(opaque) && !P_IGNORE(opaque) && P_RIGHTMOST(opaque) &&
		PageGetMaxOffsetNumber(page) >= P_FIRSTDATAKEY(opaque) &&
		compare_record(page, P_FIRSTDATAKEY(opaque), key, false) < 0)
		return buffer;

	_bt_relbuf(index, buffer);
	RelationSetTargetBlock(index, InvalidBlockNumber);
	return InvalidBuffer;
}

/* Lock the only leaf that can hold the key, or return InvalidBuffer. */
static pg_attribute_always_inline Buffer
lock_leaf(Relation index, BlockNumber root, uint32 level, Comparator compare, const void *key)
{
	for (BlockNumber block = root;; level--)
	{
		Buffer		buffer = lock_page(index, block, level > 0);
		Page		page = BufferGetPage(buffer);
		BTPageOpaque opaque = BTPageGetOpaque(page);
		OffsetNumber child;

		if (P_IGNORE(opaque) || opaque->btpo_level != level ||
			(block == root && !(P_LEFTMOST(opaque) && P_RIGHTMOST(opaque))) ||
			(!P_RIGHTMOST(opaque) && compare(page, P_HIKEY, key, true) <= 0) ||
			(level > 0 &&
			 PageGetMaxOffsetNumber(page) < P_FIRSTDATAKEY(opaque)))
		{
			_bt_relbuf(index, buffer);
			return InvalidBuffer;
		}
		if (level == 0)
		{
			if (P_RIGHTMOST(opaque) && block != root)
				RelationSetTargetBlock(index, block);
			return buffer;
		}

		/* The first downlink has no lower bound. */
		child = lower_bound(page, P_FIRSTDATAKEY(opaque) + 1, compare, key, true) - 1;
		block = BTreeTupleGetDownLink((IndexTuple)
									  PageGetItem(page, PageGetItemId(page, child)));
		_bt_relbuf(index, buffer);
		IDEM_AT_POINT("descent");
	}
}

static IdemEntries
read_leaf(Page page, const Sought *key, ItemPointer tid)
{
	OffsetNumber last = PageGetMaxOffsetNumber(page);
	OffsetNumber offset = lower_bound(page, P_FIRSTDATAKEY(BTPageGetOpaque(page)),
									  compare_record, key, false);
	IndexTuple	entry;

	if (offset > last || compare_record(page, offset, key, false) != 0)
		return IDEM_NO_ENTRY;

	entry = (IndexTuple) PageGetItem(page, PageGetItemId(page, offset));
	if (ItemIdIsDead(PageGetItemId(page, offset)) || BTreeTupleIsPosting(entry) ||
		(offset < last && compare_record(page, offset + 1, key, false) == 0))
		return IDEM_NEEDS_SCAN;

	*tid = entry->t_tid;
	return IDEM_ONE_ENTRY;
}

/*
 * Search for a key.  On IDEM_ONE_ENTRY, *tid is set and *leaf stays pinned so
 * that VACUUM cannot recycle the TID; the caller releases it.
 */
IdemEntries
idem_descend(Relation index, const IdemKey *key, ItemPointer tid, Buffer *leaf)
{
	const		BTMetaPageData *meta = index->rd_amcache;
	Pointer		id = DatumGetPointer(key->message_id);
	Sought		sought = {*key, VARDATA_ANY(id), (int) VARSIZE_ANY_EXHDR(id), 0};
	IdemEntries entries;

	/* The first scan or insert caches the metapage. */
	if (!index->rd_index->indisprimary ||
		meta == NULL || meta->btm_version != KNOWN_BTREE_VERSION ||
		VARATT_IS_COMPRESSED(id) || VARATT_IS_EXTERNAL(id))
		return IDEM_NEEDS_SCAN;

	memcpy(&sought.prefix, sought.id, Min((Size) sought.length, sizeof(uint64)));
	*leaf = lock_rightmost_leaf(index, &sought);
	if (!BufferIsValid(*leaf))
		*leaf = lock_leaf(index, meta->btm_fastroot, meta->btm_fastlevel, compare_record, &sought);
	if (!BufferIsValid(*leaf))
		return IDEM_NEEDS_SCAN;

	pgstat_count_index_scan(index);
	entries = read_leaf(BufferGetPage(*leaf), &sought, tid);
	_bt_unlockbuf(index, *leaf);
	if (entries != IDEM_ONE_ENTRY)
		ReleaseBuffer(*leaf);
	return entries;
}

/*
 * The TID of the first entry that is not less than a key of two numbers; false
 * if that takes an index scan.  Nothing stays pinned.
 */
bool
idem_descend_numbers(Relation index, int64 first, int64 second, ItemPointer tid)
{
	const		BTMetaPageData *meta = index->rd_amcache;
	Numbers		key = {first, second, index->rd_opcintype[1] == INT4OID};
	OffsetNumber offset;
	Buffer		leaf;
	Page		page;
	bool		found;

	if (!index->rd_index->indisprimary || meta == NULL || meta->btm_version != KNOWN_BTREE_VERSION)
		return false;
	leaf = lock_leaf(index, meta->btm_fastroot, meta->btm_fastlevel, compare_numbers, &key);
	if (!BufferIsValid(leaf))
		return false;

	pgstat_count_index_scan(index);
	page = BufferGetPage(leaf);
	offset = lower_bound(page, P_FIRSTDATAKEY(BTPageGetOpaque(page)), compare_numbers, &key, false);
	found = offset <= PageGetMaxOffsetNumber(page);
	if (found)
		*tid = *BTreeTupleGetHeapTID((IndexTuple) PageGetItem(page, PageGetItemId(page, offset)));
	_bt_relbuf(index, leaf);
	return found;
}

#else

IdemEntries
idem_descend(Relation index, const IdemKey *key, ItemPointer tid, Buffer *leaf)
{
	return IDEM_NEEDS_SCAN;
}

bool
idem_descend_numbers(Relation index, int64 first, int64 second, ItemPointer tid)
{
	return false;
}

#endif							/* IDEM_DESCENT_TESTED */
