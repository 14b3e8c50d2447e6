/*-------------------------------------------------------------------------
 *
 * store_internal.h
 *	  What the files of this layer have among themselves: searches in an
 *	  index, and the entries that a row version gets there.
 *
 * The order, lower ones first: row, recent, search, probe, filter_page, filter,
 * entries, arbiter, generation, merge, look, run, consumer and register.  A search
 * keeps a pin on one leaf from one call to the next, and no lock;
 * idem_search_end() gives it back.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STORE_INTERNAL_H
#define IDEM_STORE_INTERNAL_H

#include "store/look.h"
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
extern HeapTuple idem_row_make(Relation table,
							   int columns, Datum *values, bool *isnull,
							   HeapTuple replaced, TupleDesc replaced_desc);
extern HeapTuple idem_row_change(Relation table, ItemPointer tid,
								 int columns, Datum *values, bool *isnull);

/* recent.c */
extern Buffer idem_recent_buffer(IdemLocator file, BlockNumber block);
extern Buffer idem_read_buffer(Relation relation, BlockNumber block,
							   ReadBufferMode mode);

/* search.c */
extern void idem_search_begin(IdemSearch *search, Relation index);
extern IdemEntries idem_search(IdemSearch *search, const IdemKey *key,
							   bool ascending);
extern bool idem_search_fetch(const IdemSearch *search, Relation table,
							  Snapshot snapshot, Buffer *buffer, HeapTuple row);
extern bool idem_search_enter(IdemSearch *search, const IdemKey *key,
							  const ItemPointerData *tid);
extern void idem_search_end(IdemSearch *search);

/* probe.c */
extern IdemProbe idem_probe_place(Relation table, const IdemSearch *search,
								  HeapTuple *found, TransactionId *pending);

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

/* entries.c */
extern bool idem_enter_unique(Relation table, Relation index, ScanKey keys,
							  int nkeys, ItemPointer tid);
extern bool idem_insert_entries(Relation table, HeapTuple tuple,
								Oid skipped_index, Oid arbiter, ScanKey keys,
								int nkeys);
extern void idem_update_entries(Relation table, HeapTuple tuple,
								HeapTuple replaced,
								IdemUpdatedIndexes *updated);

/* arbiter.c */
extern bool idem_pause_within(const IdemPatience *patience, long *pause);
extern bool idem_insert_tuple(Relation table, HeapTuple tuple,
							  Oid arbiter, Oid skipped_index,
							  ScanKey keys, int nkeys);

/* generation.c */
extern void idem_note_insertion(int generation, const IdemKey *key,
								IdemRecord *record, HeapTuple tuple, bool won);
extern bool idem_read_found(Relation table, HeapTuple row, int generation,
							IdemRecord *record);
extern bool idem_find_in_generation(Relation table, Relation index,
									int generation, const IdemKey *key,
									Snapshot snapshot, IdemRecord *record);

/* look.c */
extern bool idem_only_own_indexes(const List *indexes, int generation);

/* consumer.c */
extern void idem_consumer_name_key(ScanKey key, AttrNumber attno,
								   const char *name);
extern HeapTuple idem_consumer_row(Relation table, const char *name);
extern int	idem_consumer_renew_column(Relation table);

#endif							/* IDEM_STORE_INTERNAL_H */
