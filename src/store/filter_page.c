/*-------------------------------------------------------------------------
 *
 * filter_page.c
 *	  The pages of a filter: read, allocate, add, ask.
 *
 * A key's hash chooses a line of 512 bits, which is one cache line, and seven
 * bits in it; 12 bits a key let half a percent of the unknown keys pass.  The
 * first page says how many lines there are and what state the filter is in;
 * backends keep a copy in the relation cache, which goes with an invalidation.
 *
 * Pages are changed past the transaction, by generic WAL.  Bits are only ever
 * set, so that one which belongs to nobody is a false alarm.
 *
 *-------------------------------------------------------------------------
 */
#include "store/filter.h"
#include "store/store_internal.h"

#include "access/generic_xlog.h"
#include "access/xloginsert.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/rel.h"

#define FILTER_MAGIC 0x1de3f117
#define FILTER_VERSION 2
#define META_PAGE 0

#define BITS_PER_KEY 12
#define BITS_SET 7
#define LINE_BITS 512
#define LINE_BYTES (LINE_BITS / 8)

/* The lines fill a page but for as much as one, where its header is. */
#define FIRST_LINE_OFFSET LINE_BYTES
#define LINES_PER_PAGE ((BLCKSZ - FIRST_LINE_OFFSET) / LINE_BYTES)

StaticAssertDecl(SizeOfPageHeaderData <= FIRST_LINE_OFFSET,
				 "the header is in the first line's place");

/* Say once in a session that a filter cannot be used. */
static void
warn(Relation index, const char *problem)
{
	static bool warned = false;

	if (warned)
		return;
	warned = true;
	ereport(WARNING,
			(errcode(ERRCODE_INDEX_CORRUPTED),
			 errmsg("index \"%s\" %s", RelationGetRelationName(index), problem),
			 errdetail("Claims search the generation instead."),
			 errhint("REINDEX it.")));
}

/* Make the first page of a filter that is off. */
void
idem_filter_init_meta(Page page)
{
	IdemFilterMeta meta = {
		.magic = FILTER_MAGIC,
		.version = FILTER_VERSION,
		.state = IDEM_FILTER_OFF
	};

	PageInit(page, BLCKSZ, 0);
	memcpy(PageGetContents(page), &meta, sizeof(meta));
	((PageHeader) page)->pd_lower =
		(char *) PageGetContents(page) + sizeof(meta) - (char *) page;
}

/* Make the fork that an unlogged one starts from after a crash. */
void
idem_filter_build_empty(Relation index)
{
	Buffer		buffer;

	LockRelationForExtension(index, ExclusiveLock);
	buffer = ReadBufferExtended(index, INIT_FORKNUM, P_NEW, RBM_NORMAL, NULL);
	LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
	START_CRIT_SECTION();
	idem_filter_init_meta(BufferGetPage(buffer));
	MarkBufferDirty(buffer);
	log_newpage_buffer(buffer, true);
	END_CRIT_SECTION();
	UnlockReleaseBuffer(buffer);
	UnlockRelationForExtension(index, ExclusiveLock);
}

/*
 * Read the first page; false, with a warning, if it is not one, or if there
 * are less pages than it says.
 */
bool
idem_filter_read(Relation index, IdemFilterMeta *meta)
{
	BlockNumber blocks = RelationGetNumberOfBlocks(index);
	Buffer		buffer;

	memset(meta, 0, sizeof(*meta));
	if (blocks > META_PAGE)
	{
		buffer = ReadBufferExtended(index, MAIN_FORKNUM, META_PAGE,
									RBM_ZERO_ON_ERROR, NULL);
		LockBuffer(buffer, BUFFER_LOCK_SHARE);
		memcpy(meta, PageGetContents(BufferGetPage(buffer)), sizeof(*meta));
		UnlockReleaseBuffer(buffer);
	}

	/* Version 1 has the same layout but may lack keys: scan the table again. */
	if (meta->version == 1)
	{
		meta->version = FILTER_VERSION;
		meta->scanned = 0;
		if (meta->state == IDEM_FILTER_READY)
			meta->state = IDEM_FILTER_COLLECTING;
	}
	if (meta->magic == FILTER_MAGIC && meta->version == FILTER_VERSION &&
		blocks > meta->allocated &&
		(meta->state == IDEM_FILTER_OFF ||
		 (meta->lines > 0 && meta->allocated == meta->pages &&
		  meta->lines <= (uint64) meta->pages * LINES_PER_PAGE)))
		return true;

	warn(index, "is not a filter of this version");
	return false;
}

/*
 * Write the first page.
 *
 * state_changed: whether backends have to read it anew, from the commit on.
 */
void
idem_filter_write(Relation index, const IdemFilterMeta *meta,
				  bool state_changed)
{
	Buffer		buffer = ReadBuffer(index, META_PAGE);
	GenericXLogState *state;
	Page		page;

	LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
	state = GenericXLogStart(index);
	page = GenericXLogRegisterBuffer(state, buffer, 0);
	memcpy(PageGetContents(page), meta, sizeof(*meta));
	GenericXLogFinish(state);
	UnlockReleaseBuffer(buffer);
	if (state_changed)
		CacheInvalidateRelcache(index);
}

/* The copy of the first page in the relation cache; NULL: it is broken. */
const IdemFilterMeta *
idem_filter_cached(Relation index)
{
	if (index->rd_amcache == NULL)
	{
		IdemFilterMeta meta;

		if (!idem_filter_read(index, &meta))
			return NULL;
		index->rd_amcache = MemoryContextAlloc(index->rd_indexcxt,
											   sizeof(meta));
		memcpy(index->rd_amcache, &meta, sizeof(meta));
	}
	return (const IdemFilterMeta *) index->rd_amcache;
}

/* How large a filter is to be for so many rows. */
void
idem_filter_plan(IdemFilterMeta *meta, double rows)
{
	double		lines = Min(rows * BITS_PER_KEY / LINE_BITS, PG_INT32_MAX);

	/* No page is left half used. */
	meta->pages = (BlockNumber) (lines / LINES_PER_PAGE) + 1;
	meta->lines = meta->pages * LINES_PER_PAGE;
	meta->allocated = 0;
	meta->scanned = 0;
}

/*
 * Allocate pages, or empty those that are there, but no more than so many.
 *
 * An empty one says that it has no contents: then it costs hardly any WAL.
 */
void
idem_filter_allocate(Relation index, IdemFilterMeta *meta, BlockNumber most)
{
	BlockNumber end = Min(meta->pages, meta->allocated + most);
	BlockNumber there;

	LockRelationForExtension(index, ExclusiveLock);
	there = RelationGetNumberOfBlocks(index);
	while (meta->allocated < end)
	{
		BlockNumber block = META_PAGE + 1 + meta->allocated;
		Buffer		buffer = ReadBufferExtended(index, MAIN_FORKNUM,
												block < there ? block : P_NEW,
												RBM_ZERO_ON_ERROR, NULL);
		GenericXLogState *state;
		Page		page;

		LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
		state = GenericXLogStart(index);
		page = GenericXLogRegisterBuffer(state, buffer,
										 GENERIC_XLOG_FULL_IMAGE);
		PageInit(page, BLCKSZ, 0);
		((PageHeader) page)->pd_prune_xid = FILTER_MAGIC;
		GenericXLogFinish(state);
		UnlockReleaseBuffer(buffer);
		meta->allocated++;
	}
	UnlockRelationForExtension(index, ExclusiveLock);
}

/* A key's hash: the line is in its upper half. */
uint64
idem_filter_hash(const IdemKey *key)
{
	/* A value from a table may be compressed or out of line. */
	struct varlena *id = PG_DETOAST_DATUM_PACKED(key->message_id);
	uint64		hash = hash_bytes_extended((const unsigned char *) VARDATA_ANY(id),
										   VARSIZE_ANY_EXHDR(id),
										   (uint64) key->consumer_id);

	if (PointerGetDatum(id) != key->message_id)
		pfree(id);
	return hash;
}

static inline uint32
line_of(const IdemFilterMeta *meta, uint64 hash)
{
	return (uint32) (((hash >> 32) * meta->lines) >> 32);
}

static inline BlockNumber
page_of(uint32 line)
{
	return META_PAGE + 1 + line / LINES_PER_PAGE;
}

/* A line's words. */
static inline uint64 *
words_of(Page page, uint32 line)
{
	return (uint64 *) ((char *) page + FIRST_LINE_OFFSET +
					   (line % LINES_PER_PAGE) * LINE_BYTES);
}

/* Seven places in a line, nine bits each, mixed out of all of the hash's. */
static inline uint64
bits_of(uint64 hash)
{
	return (hash ^ (hash >> 29)) * UINT64CONST(0xbf58476d1ce4e5b9);
}

#define PLACE(bits, n) (((bits) >> (9 * (n) + 1)) & (LINE_BITS - 1))

static bool
has_bits(const uint64 *words, uint64 hash)
{
	uint64		bits = bits_of(hash);

	for (int i = 0; i < BITS_SET; i++)
	{
		if ((words[PLACE(bits, i) / 64] & (UINT64CONST(1) << (PLACE(bits, i) % 64))) == 0)
			return false;
	}
	return true;
}

static void
set_bits(uint64 *words, uint64 hash)
{
	uint64		bits = bits_of(hash);

	for (int i = 0; i < BITS_SET; i++)
		words[PLACE(bits, i) / 64] |= UINT64CONST(1) << (PLACE(bits, i) % 64);
}

/* Whether a page is one of lines. */
static bool
is_line_page(Page page)
{
	return !PageIsNew(page) &&
		((PageHeader) page)->pd_prune_xid == FILTER_MAGIC;
}

/* Whether it has none with a bit set. */
static bool
is_empty(Page page)
{
	return ((PageHeader) page)->pd_lower <= SizeOfPageHeaderData;
}

/*
 * Whether a pinned page of a filter has a hash in a line; gives the pin back.
 *
 * broken: set if it is no such page; then it may have everything.
 */
static bool
page_may_have(Buffer buffer, uint32 line, uint64 hash, bool *broken)
{
	Page		page = BufferGetPage(buffer);
	bool		result;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	*broken = !is_line_page(page);
	result = *broken ||
		(!is_empty(page) && has_bits(words_of(page, line), hash));
	UnlockReleaseBuffer(buffer);
	return result;
}

/* Whether the filter may know a hash; a broken page knows everything. */
bool
idem_filter_may_have(Relation index, const IdemFilterMeta *meta, uint64 hash)
{
	uint32		line = line_of(meta, hash);
	Buffer		buffer = idem_read_buffer(index, page_of(line),
										  RBM_ZERO_ON_ERROR);
	bool		broken;
	bool		result = page_may_have(buffer, line, hash, &broken);

	if (broken)
		warn(index, "has a broken page");
	return result;
}

/*
 * As idem_filter_may_have(), if the page is at hand in the shared buffers; else
 * false.  The file need not be there any more, see idem_filter_denies().
 */
bool
idem_filter_peek(IdemLocator file, const IdemFilterMeta *meta, uint64 hash,
				 bool *may_have)
{
	uint32		line = line_of(meta, hash);
	Buffer		buffer = idem_recent_buffer(file, page_of(line));
	bool		broken;

	if (!BufferIsValid(buffer))
		return false;
	*may_have = page_may_have(buffer, line, hash, &broken);
	return !broken;
}

/*
 * Hashes in the order of their pages.  They are counted, as building a filter
 * would spend a third of its time on sorting them.
 */
static uint64 *
order_by_page(const IdemFilterMeta *meta, const uint64 *hashes, int n)
{
	uint64	   *ordered = palloc_extended(n * sizeof(uint64),
										  MCXT_ALLOC_HUGE);
	int		   *place = palloc0((META_PAGE + 1 + meta->pages) * sizeof(int));

	/* How many there are up to each page; that is where the next one begins. */
	for (int i = 0; i < n; i++)
		place[page_of(line_of(meta, hashes[i]))]++;
	for (BlockNumber i = 1; i <= META_PAGE + meta->pages; i++)
		place[i] += place[i - 1];

	for (int i = 0; i < n; i++)
		ordered[place[page_of(line_of(meta, hashes[i])) - 1]++] = hashes[i];
	pfree(place);
	return ordered;
}

/*
 * Add hashes, page by page.  A broken page is left alone: it lets every key
 * pass.
 */
void
idem_filter_add(Relation index, const IdemFilterMeta *meta,
				const uint64 *hashes, int n)
{
	uint64	   *ordered = n > 1 ? order_by_page(meta, hashes, n) : NULL;

	if (ordered != NULL)
		hashes = ordered;

	for (int i = 0; i < n;)
	{
		BlockNumber block = page_of(line_of(meta, hashes[i]));
		Buffer		buffer = ReadBufferExtended(index, MAIN_FORKNUM, block,
												RBM_ZERO_ON_ERROR, NULL);
		GenericXLogState *state;
		Page		page;

		CHECK_FOR_INTERRUPTS();
		LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
		state = GenericXLogStart(index);
		page = GenericXLogRegisterBuffer(state, buffer, 0);
		if (is_line_page(page))
		{
			((PageHeader) page)->pd_lower = BLCKSZ;
			for (; i < n && page_of(line_of(meta, hashes[i])) == block; i++)
				set_bits(words_of(page, line_of(meta, hashes[i])), hashes[i]);
			GenericXLogFinish(state);
		}
		else
		{
			while (i < n && page_of(line_of(meta, hashes[i])) == block)
				i++;
			GenericXLogAbort(state);
		}
		UnlockReleaseBuffer(buffer);
	}
	if (ordered != NULL)
		pfree(ordered);
}
