/*-------------------------------------------------------------------------
 *
 * store.h
 *	  Rows and the indexes that decide who may have a key; what a generation
 *	  holds, and the consumers' table (consumer.h).
 *
 * Promises to look, insert, lock, change and delete one row version, past
 * SPI, and to say what was lost to whom instead of raising 23505.  It does
 * not know which generation is current or sealed, nor what a record means to
 * a claim: a false comes back, and the caller looks again.
 *
 * Invariants.  Locks: a table before its indexes, RowExclusiveLock at most,
 * kept to the end of the transaction where something was written.  Buffers:
 * none is held between two calls.  Memory: rows that were found are copies in
 * the memory context of the caller.  An insert that lost its key has left
 * nothing behind, so its caller may wait.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STORE_H
#define IDEM_STORE_H

#include "base/base.h"

#include "access/htup.h"
#include "access/skey.h"
#include "executor/tuptable.h"
#include "nodes/execnodes.h"
#include "nodes/lockoptions.h"
#include "nodes/pg_list.h"
#include "storage/itemptr.h"

/* Columns of a generation's key index. */
#define IDEM_KEY_COLUMNS 2

/* What a record's place in an index is found by. */
typedef struct IdemKey
{
	int32		consumer_id;
	Datum		message_id;		/* an idem_message_id */
} IdemKey;

/* Columns of a generation, in C's numbering. */
enum
{
	IDEM_RECEIVED_AT,
	IDEM_COMPLETED_AT,
	IDEM_LEASE_UNTIL,
	IDEM_CONSUMER_ID,
	IDEM_ATTEMPT,
	IDEM_MESSAGE_ID,
	IDEM_FINGERPRINT,
	IDEM_DETAIL,
	IDEM_COLUMNS
};

/*
 * One version of a row of a generation: where it lies and what it holds.
 * Values by reference live in the memory context of whoever read it.
 */
typedef struct IdemRecord
{
	int			generation;		/* or IDEM_KEPT */
	ItemPointerData tid;
	TransactionId xmin;
	HeapTuple	row;			/* what was read, for other columns */
	Datum		values[IDEM_COLUMNS];
	bool		isnull[IDEM_COLUMNS];
} IdemRecord;

/*
 * A placeholder holds a key's place in the current generation while the
 * record itself goes into the next one; it is never an answer by itself.
 */
#define IDEM_IS_PLACEHOLDER(record) \
	(!(record)->isnull[IDEM_COMPLETED_AT] && \
	 TIMESTAMP_IS_NOBEGIN(DatumGetTimestampTz((record)->values[IDEM_COMPLETED_AT])))

/*
 * An attempt that was given up leaves its number, in a row that is no record:
 * whoever claims the message next takes that row's place and counts on.
 */
#define IDEM_IS_ABANDONED(record) \
	(!(record)->isnull[IDEM_COMPLETED_AT] && \
	 TIMESTAMP_IS_NOEND(DatumGetTimestampTz((record)->values[IDEM_COMPLETED_AT])))

typedef enum IdemProbe
{
	IDEM_NOTHING,				/* no row, and nobody is about to add one */
	IDEM_FOUND,					/* a committed row, or this transaction's */
	IDEM_PENDING				/* another open transaction's row */
} IdemProbe;

/* A lookup in one generation, whose locks an insert can take over. */
typedef struct IdemLookup
{
	int			generation;
	LOCKMODE	lock;			/* to release, on both table and index */
	Relation	index;			/* NULL once the lookup has ended */
} IdemLookup;

/* A search for a consumer's records in all tables. */
typedef struct IdemMerge IdemMerge;

/* row.c */
extern TableScanDesc idem_scan_blocks(Relation table, Snapshot snapshot,
									  BlockNumber first, BlockNumber end);
extern void idem_row_read(Relation table, HeapTuple tuple,
						  int columns, Datum *values, bool *isnull);
extern Datum idem_row_id(Relation table, int column, Datum message_id);
extern void idem_check_result_columns(TupleDesc desc, int columns);
extern void idem_row_put(ReturnSetInfo *rsinfo,
						 int columns, Datum *values, bool *isnull);

/* scan.c */
extern IdemProbe idem_probe_unique(Relation table, Relation index,
								   ScanKey keys, int nkeys, HeapTuple *found,
								   TransactionId *pending);
extern List *idem_read_rows(Relation table, Oid index_oid, ScanKey keys,
							int nkeys);
extern void idem_check_serializable(TransactionId xmin);
extern void idem_require_visible(TransactionId xmin);

/* write.c */
extern bool idem_insert_row(Relation table,
							int columns, Datum *values, bool *isnull,
							Oid arbiter, ItemPointer tid);
extern TM_Result idem_lock_row(Relation table, const ItemPointerData *tid,
							   LockTupleMode mode, LockWaitPolicy policy);
extern TM_Result idem_lock_row_within(Relation table,
									  const ItemPointerData *tid,
									  LockTupleMode mode,
									  const IdemPatience *patience);
extern TM_Result idem_update_row(Relation table, ItemPointer tid,
								 int columns, Datum *values, bool *isnull,
								 bool wait);
extern TM_Result idem_delete_row(Relation table, ItemPointer tid, bool wait);

/* generation.c */
extern void idem_key_scan_keys(ScanKey keys, const IdemKey *key);
extern void idem_id_scan_key(ScanKey key, Relation index,
							 StrategyNumber strategy, Datum message_id);
extern bool idem_generation_insert(int generation, IdemRecord *record,
								   IdemLookup *lookup);
extern void idem_record_read(Relation table, HeapTuple tuple, int generation,
							 IdemRecord *record);
extern bool idem_lease_runs(const IdemRecord *record, TimestampTz now);
extern TM_Result idem_record_lock_within(const IdemRecord *record,
										 const IdemPatience *patience);
extern bool idem_record_lock(const IdemRecord *record);
extern bool idem_record_update(IdemRecord *record);
extern bool idem_generation_delete(const IdemRecord *record);
extern bool idem_generation_move(IdemRecord *record, int generation);

/* merge.c */
extern IdemMerge *idem_merge_all(int32 consumer_id, Datum after,
								 LOCKMODE lockmode);
extern IdemMerge *idem_merge_unfinished(int32 consumer_id, LOCKMODE lockmode);
extern IdemRecord *idem_merge_next(IdemMerge *merge);
extern void idem_merge_end(IdemMerge *merge);

/* lookup.c */
extern IdemProbe idem_generation_probe(int generation, const IdemKey *key,
									   IdemRecord *record,
									   TransactionId *pending,
									   IdemLookup *kept);
extern void idem_lookup_end(IdemLookup *lookup);
extern bool idem_record_find(const IdemKey *key, LOCKMODE lockmode,
							 IdemRecord *record);
extern bool idem_generation_find(int generation, const IdemKey *key,
								 IdemRecord *record);

#endif							/* IDEM_STORE_H */
