/*-------------------------------------------------------------------------
 *
 * history.h
 *	  Packed records: segments, their filters, and the directory of both.
 *
 * Only maintenance writes history.  Each transaction that does also updates
 * the row of idem_ring, so that row's version identifies the directory.
 *
 * History holds a key at most once, and a row in a table takes precedence over
 * it.  Forgetting or renewing a packed record therefore inserts a row, and
 * packing that row removes the older record.  See src/STORAGE.md.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_HISTORY_H
#define IDEM_HISTORY_H

#include "core/history/format.h"
#include "core/table/table.h"

#include "utils/hsearch.h"

/* The leading columns of idem_history_segment, in C's numbering. */
enum
{
	SEGMENT_ID,
	SEGMENT_PARENT_ID,
	SEGMENT_RECORDS,
	SEGMENT_FILTER_KEYS,
	SEGMENT_LOWEST_ID,
	SEGMENT_HIGHEST_ID,
	SEGMENT_PACKED_AT,
	SEGMENT_HIGHEST_CONSUMER,
	SEGMENT_OLDEST,
	SEGMENT_NEWEST,
	SEGMENT_BYTES,
	SEGMENT_CONSUMER_IDS,
	SEGMENT_CONSUMER_OLDEST,
	SEGMENT_FIRST_RECEIVED,		/* see idem_segments_have_times() */
	SEGMENT_LAST_RECEIVED,
	SEGMENT_COLUMNS
};

/* The columns of idem_history_block. */
enum
{
	BLOCK_SEGMENT_ID,
	BLOCK_FIRST_HASH,
	BLOCK_LAST_HASH,
	BLOCK_WRITTEN_BY,
	BLOCK_COMMITTED_BY,
	BLOCK_DATA,
	BLOCK_COLUMNS
};

/* A segment, or a group of them with a common filter. */
typedef struct IdemNode
{
	int64		id;
	int64		parent_id;		/* 0 for a root */
	bool		is_group;
	int64		records;		/* of a group: in all its segments */
	int64		bytes;			/* likewise; as they were written */
	int64		filter_keys;	/* what its filter was sized for; 0 if none */
	int64		lowest_id;		/* see idem_id_prefix() */
	int64		highest_id;
	TimestampTz packed_at;
	int32		highest_consumer;
	TimestampTz oldest;			/* a segment's range of retained_from */
	TimestampTz newest;
	TimestampTz first_received; /* its range of received_at, or infinite */
	TimestampTz last_received;
	TransactionId xmin;			/* of its row */
	List	   *children;
	IdemRowRef *parts;			/* where its filter's rows were last seen */
	MemoryContext context;		/* for parts */
} IdemNode;

static inline bool
idem_node_covers(const IdemNode *node, int64 prefix)
{
	return prefix >= node->lowest_id && prefix <= node->highest_id;
}

typedef struct IdemDirectory
{
	int			count;
	IdemNode   *nodes;			/* by id */
	List	   *roots;
	int64		records;		/* in all segments */
	bool		missing_ok;		/* a search skips missing and damaged blocks */

	/* only in the directory that idem_directory() returns */
	uint32		old_tables;		/* a bit for each other table with blocks */
	int64		retention;		/* as last applied; 0 if unknown */
	int64		orphan;			/* see idem_first_orphan() */
	uint64		version;		/* counts this backend's reloads */
	IdemNode   *last_found;		/* the segment of the previous search's record */
} IdemDirectory;

/* A search for a key, between its filters and its blocks. */
typedef struct IdemSearch
{
	IdemPacked	key;
	IdemNode   *likely;			/* a segment to try first, or NULL */
	int			first_root;		/* those before it deny the key */
} IdemSearch;

/* Reads the blocks of one segment in order.  It holds no lock and no buffer. */
typedef struct IdemBlockScan
{
	const IdemNode *segment;
	Snapshot	snapshot;
	int64		from;			/* the first hash not yet covered */
	bool		done;
	bool		missing;
	bool		salvage;		/* skip what cannot be read */
	IdemBlockHeader header;		/* of the current block */
	ItemPointerData tid;
	TransactionId xmin;
	TransactionId committed_by;
	bytea	   *data;
	MemoryContext context;
	IdemCodec	codec;
} IdemBlockScan;

/* Writes records, in order, as blocks. */
typedef struct IdemBlockWriter
{
	IdemBlockHeader header;
	StringInfoData block;		/* the runs that have ended */
	int64		block_hash;		/* of the last record in them */
	TransactionId committed_by;
	StringInfoData run;			/* the records that follow */
	int			run_limit;
	int			run_records;
	Size		run_results;	/* bytes */
	TransactionId run_committed_by;
	IdemCodec	codec;
	TransactionId next_xid;		/* for telling which id is the newest */
	int64		bytes;			/* written so far */
} IdemBlockWriter;

typedef struct IdemSegmentWriter
{
	IdemNode	node;
	IdemBlockWriter blocks;
	HTAB	   *consumers;
} IdemSegmentWriter;

/* convert.c */
extern bool idem_pack_key(const IdemKey *key, IdemPacked *packed);
extern bool idem_pack_record(const IdemRecord *record, IdemPacked *packed);
extern bool idem_is_surely_packable(const IdemRecord *record);
extern bool idem_unpack_key(const IdemPacked *packed, IdemKey *key);
extern bool idem_unpack_record(const IdemPacked *packed, IdemRecord *record);

/* directory.c */
extern IdemDirectory *idem_directory_read(Snapshot snapshot);
extern bool idem_segments_have_times(Relation table);
extern IdemNode *idem_directory_node(const IdemDirectory *directory, int64 id);
extern int64 idem_first_orphan(const IdemDirectory *directory, Snapshot snapshot);
extern bool idem_history_lock(LOCKMODE lockmode, bool wait);
extern void idem_history_unlock(LOCKMODE lockmode);

/* directory_cache.c */
extern void idem_directory_init(void);
extern IdemDirectory *idem_directory(void);
extern bool idem_directory_unchanged(uint64 version);
extern TimestampTz idem_last_step(void);

/* consumers.c */
extern int	idem_segment_consumers(const IdemNode *segment, Snapshot snapshot,
								   const int32 **ids, const int64 **oldest);
extern bool idem_segment_has_consumer(const IdemNode *segment,
									  Snapshot snapshot, int32 consumer_id);
extern bool idem_history_has_consumer(const int32 *consumer_id);

/* block.c */
extern void idem_segment_lacks_rows(int64 id, IdemRelation table);
extern void idem_blocks_begin(IdemBlockScan *scan, const IdemNode *segment,
							  Snapshot snapshot, int64 from);
extern bool idem_blocks_next(IdemBlockScan *scan);
extern IdemPacked *idem_block_record(IdemBlockScan *scan);
extern void idem_block_rewind(IdemBlockScan *scan);
extern IdemPacked *idem_block_find(IdemBlockScan *scan, const IdemPacked *key);
extern const char *idem_blocks_problem(const IdemBlockScan *scan);
extern void idem_blocks_check(const IdemBlockScan *scan);
extern IdemPacked *idem_blocks_next_record(IdemBlockScan *scan);
extern void idem_blocks_end(IdemBlockScan *scan);

/* block_write.c */
extern void idem_block_writer_begin(IdemBlockWriter *writer,
									const IdemBlockHeader *header);
extern void idem_block_writer_add(IdemBlockWriter *writer,
								  const IdemPacked *record);
extern void idem_block_writer_end(IdemBlockWriter *writer, int64 last_hash);

/* filter.c */
extern int64 idem_filter_bytes(const IdemNode *node);
extern void idem_filter_build(const IdemNode *node);
extern void idem_filter_prefetch(const List *nodes, const IdemPacked *key);
extern bool idem_filter_admits(IdemNode *node, const IdemPacked *key);
extern int	idem_filter_select(IdemNode *node, IdemPacked **keys, int count,
							   IdemPacked **selected);
extern bool idem_filter_is_whole(IdemNode *node, Snapshot snapshot);

/* search.c */
extern bool idem_history_may_have(const IdemDirectory *directory,
								  const IdemKey *key);
extern bool idem_search_begin(IdemSearch *search, IdemDirectory *directory,
							  const IdemKey *key);
extern bool idem_search_finish(IdemSearch *search, IdemDirectory *directory,
							   Snapshot snapshot, IdemRecord *record);
extern bool idem_history_find(const IdemDirectory *directory, Snapshot snapshot,
							  const IdemKey *key, IdemRecord *record);

/* segment.c */
extern void idem_node_start(IdemNode *node);
extern void idem_group_insert(const IdemNode *group);
extern void idem_node_update(const IdemNode *node);
extern void idem_node_delete(const IdemNode *node);
extern void idem_segment_begin(IdemSegmentWriter *writer);
extern void idem_segment_add(IdemSegmentWriter *writer, const IdemPacked *record);
extern void idem_segment_end(IdemSegmentWriter *writer);

#endif							/* IDEM_HISTORY_H */
