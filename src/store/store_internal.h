/*-------------------------------------------------------------------------
 *
 * store_internal.h
 *	  What the files of this layer have among themselves.
 *
 * The order, lower ones first: row, recent, descent, scan, filter_page, filter,
 * write_executor, write, generation, merge, lookup, consumer and register.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STORE_INTERNAL_H
#define IDEM_STORE_INTERNAL_H

#include "store/store.h"
#include "base/compat.h"

#include "storage/bufmgr.h"
#include "storage/bufpage.h"

/* Columns of idem_consumer, in C's numbering. */
enum
{
	CONSUMER_ID,
	CONSUMER_NAME,
	CONSUMER_RETENTION,
	CONSUMER_LEASE,
	CONSUMER_OWNER,
	CONSUMER_CREATED_AT,
	CONSUMER_COLUMNS			/* and idem_consumer_renew_column() */
};

/* row.c */
extern int	idem_consumer_renew_column(Relation table);
extern bool idem_consumer_renews(Relation table, HeapTuple tuple);
extern HeapTuple idem_row_make(Relation table,
							   int columns, Datum *values, bool *isnull,
							   HeapTuple replaced, TupleDesc replaced_desc);

/* recent.c */
extern Buffer idem_recent_buffer(IdemLocator file, BlockNumber block);
extern Buffer idem_read_buffer(Relation relation, BlockNumber block,
							   ReadBufferMode mode);

/* descent.c */
typedef enum IdemEntries
{
	IDEM_NO_ENTRY,
	IDEM_ONE_ENTRY,
	IDEM_NEEDS_SCAN
} IdemEntries;

extern IdemEntries idem_descend(Relation index, const IdemKey *key,
								ItemPointer tid, Buffer *leaf);

/* scan.c */
extern void idem_text_key(ScanKey key, AttrNumber attno, const char *value);
extern List *idem_find_rows(Relation table, Snapshot snapshot, ScanKey keys,
							int nkeys);
extern List *idem_scan_index(Relation table, Relation index, Snapshot snapshot,
							 ScanKey keys, int nkeys);

/* filter_page.c */
extern void idem_filter_init_meta(Page page);
extern void idem_filter_build_empty(Relation index);
extern const struct IdemFilterMeta *idem_filter_cached(Relation index);
extern bool idem_filter_may_have(Relation index,
								 const struct IdemFilterMeta *meta,
								 uint64 hash);
extern bool idem_filter_peek(IdemLocator file,
							 const struct IdemFilterMeta *meta,
							 uint64 hash, bool *may_have);

/* filter.c */
extern void idem_filter_insert(Relation index, const IdemKey *key);

/* filter_am.c */
extern bytea *idem_am_options(Datum reloptions, bool validate);
extern bool idem_am_validate(Oid opclass);

/* write.c */
extern bool idem_insert_record(Relation table, Relation key_index,
							   IdemRecord *record, Relation origin);

/* consumer.c */
extern void idem_consumer_forget(const char *name);
extern void idem_consumer_forget_on_abort(void);
extern HeapTuple idem_consumer_row(Relation table, const char *name);

#endif							/* IDEM_STORE_INTERNAL_H */
