/*-------------------------------------------------------------------------
 *
 * row_ref.c
 *	  Revisits a row version without an index, or even without its table.
 *
 * Each claim reads a few rows that seldom change.  Locking their tables and
 * searching the buffer table would cost far more than reading them.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/table.h"

#include "access/htup_details.h"
#include "storage/buf_internals.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"

/*
 * ReadRecentBuffer() does not raise a page's usage count.  Below this, the
 * caller reads the page in the ordinary way, which keeps it in memory.
 */
#define ENOUGH_USAGE 2

void
idem_row_remember(IdemRowRef *ref, Relation table, HeapTuple row)
{
	ref->file = idem_locator(table);
	ref->xmin = HeapTupleHeaderGetRawXmin(row->t_data);
	ref->tid = row->t_self;
	ref->buffer = InvalidBuffer;
}

/* Lock the pinned buffer and find the row in it, or else release it. */
static inline Buffer
lock_row(IdemRowRef *ref, HeapTuple row)
{
	Page		page = BufferGetPage(ref->buffer);
	OffsetNumber offset = ItemPointerGetOffsetNumberNoCheck(&ref->tid);
	ItemId		item = PageGetItemId(page, offset);

	LockBuffer(ref->buffer, BUFFER_LOCK_SHARE);
	if (offset <= PageGetMaxOffsetNumber(page) && ItemIdIsNormal(item))
	{
		row->t_data = (HeapTupleHeader) PageGetItem(page, item);
		row->t_len = ItemIdGetLength(item);
		row->t_self = ref->tid;
		ref->data_offset = ItemIdGetOffset(item) + row->t_data->t_hoff;
		if (HeapTupleHeaderGetRawXmin(row->t_data) == ref->xmin)
			return ref->buffer;
	}
	UnlockReleaseBuffer(ref->buffer);
	return InvalidBuffer;
}

/* Start fetching what idem_row_peek() reads, and a line of the row's data. */
void
idem_row_prefetch(const IdemRowRef *ref, Size offset)
{
	const char *page;

	if (ref->buffer <= 0)
		return;
	page = BufferGetPage(ref->buffer);
	idem_prefetch_for_write(GetBufferDescriptor(ref->buffer - 1));
	idem_prefetch(page);
	idem_prefetch(page + ref->data_offset);
	idem_prefetch(page + ref->data_offset + offset);
}

/*
 * If the row is still in the same buffer, return that pinned and share-locked;
 * otherwise InvalidBuffer.  The row may be dead, and since the table is not
 * locked, so may its file.
 */
Buffer
idem_row_peek(IdemRowRef *ref, HeapTuple row)
{
	if (ref->buffer <= 0 ||
		BUF_STATE_GET_USAGECOUNT(idem_buffer_state(GetBufferDescriptor(ref->buffer - 1))) < ENOUGH_USAGE ||
		!ReadRecentBuffer(ref->file, MAIN_FORKNUM,
						  ItemPointerGetBlockNumberNoCheck(&ref->tid), ref->buffer))
		return InvalidBuffer;
	return lock_row(ref, row);
}

/* As idem_row_peek(), but reads the page.  The table must not have a new file. */
Buffer
idem_row_fetch(IdemRowRef *ref, Relation table, HeapTuple row)
{
	BlockNumber block = ItemPointerGetBlockNumber(&ref->tid);

	if (block >= RelationGetNumberOfBlocks(table))
		return InvalidBuffer;
	ref->buffer = ReadBuffer(table, block);
	return lock_row(ref, row);
}
