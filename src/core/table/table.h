/*-------------------------------------------------------------------------
 *
 * table.h
 *	  Reads and writes the rows of the extension's tables.
 *
 * It works on one row version at a time, without SPI.  A lost race is reported
 * by returning false instead of raising 23505, and the caller starts over.
 *
 * Invariants.  Locks: a table before its indexes, RowExclusiveLock at most
 * (maintenance/shrink.c takes more), kept to the end of the transaction where
 * something was written.  Buffers: none is held between two calls.  Memory: rows
 * that were found are copies in the memory context of the caller.  An insert that
 * lost its key has left nothing behind, so its caller may wait.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_TABLE_H
#define IDEM_TABLE_H

#include "core/base/base.h"

#include "access/htup.h"
#include "access/skey.h"
#include "executor/tuptable.h"
#include "nodes/execnodes.h"
#include "nodes/lockoptions.h"
#include "nodes/pg_list.h"
#include "storage/itemptr.h"

/* Columns of a record table's key index. */
#define IDEM_KEY_COLUMNS 2

/* What a record's place in an index is found by. */
typedef struct IdemKey
{
	int32		consumer_id;
	Datum		message_id;		/* an idem_message_id */
} IdemKey;

/* Columns of a record table, in C's numbering. */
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

/* In place of a table's number: the record is in history. */
#define IDEM_PACKED (-1)

/* One version of a record: where it is, and what it holds. */
typedef struct IdemRecord
{
	int			table;			/* see IDEM_RECORDS() */
	TransactionId xmin;			/* frozen if the record is packed */
	Datum		values[IDEM_COLUMNS];
	bool		isnull[IDEM_COLUMNS];

	/* for a row */
	Oid			file;			/* in which the TID is valid */
	ItemPointerData tid;
	HeapTuple	row;

	/* for a packed record */
	TransactionId committed_by; /* at the latest */
	TransactionId packed_by;
	uint64		version;		/* of the directory that led to it */
} IdemRecord;

#define IDEM_COMPLETED_AT_IS(record, time) \
	(!(record)->isnull[IDEM_COMPLETED_AT] && \
	 DatumGetTimestampTz((record)->values[IDEM_COMPLETED_AT]) == (time))

/* Older versions reserved keys with such rows.  They mean nothing. */
#define IDEM_IS_PLACEHOLDER(record) IDEM_COMPLETED_AT_IS(record, DT_NOBEGIN)

/*
 * The message can be claimed again.  An abandoned attempt leaves its number, so
 * that the next one counts on.  Without a number, the row only hides a packed
 * record that was forgotten.
 */
#define IDEM_IS_ABANDONED(record) IDEM_COMPLETED_AT_IS(record, DT_NOEND)
#define IDEM_IS_FORGOTTEN(record) \
	(IDEM_IS_ABANDONED(record) && (record)->isnull[IDEM_ATTEMPT])

/*
 * The record of an open dead letter: a copy is a duplicate, but the message has
 * not been processed.  It stays a row, and does not expire.
 */
#define IDEM_IS_DEAD_LETTER(record) \
	(!(record)->isnull[IDEM_LEASE_UNTIL] && !(record)->isnull[IDEM_COMPLETED_AT] && \
	 DatumGetTimestampTz((record)->values[IDEM_LEASE_UNTIL]) == DT_NOEND)

/* The record's retention runs.  That of an open dead letter does not. */
#define IDEM_IS_FINISHED(record) \
	(!(record)->isnull[IDEM_COMPLETED_AT] && !IDEM_IS_DEAD_LETTER(record))

static inline IdemKey
idem_record_key(const IdemRecord *record)
{
	IdemKey		key = {
		DatumGetInt32(record->values[IDEM_CONSUMER_ID]), record->values[IDEM_MESSAGE_ID]
	};

	return key;
}

typedef enum IdemProbe
{
	IDEM_NOTHING,				/* no row, and nobody is about to add one */
	IDEM_FOUND,					/* a committed row, or this transaction's */
	IDEM_PENDING				/* another open transaction's row */
} IdemProbe;

/* A lookup in one table, whose locks an insert can take over. */
typedef struct IdemLookup
{
	int			table;
	LOCKMODE	lock;			/* to release, on both table and index */
	Relation	index;			/* NULL once the lookup has ended */
	uint64		version;		/* of the directory, if history was searched */
} IdemLookup;

/* What must still hold when an insert has won its key, or it is taken back. */
typedef struct IdemCondition
{
	bool		(*holds) (uint64 arg);
	uint64		arg;
} IdemCondition;

/* An index scan that takes no predicate locks. */
typedef struct IdemIndexScan
{
	Relation	table;
	Relation	index;
	Snapshot	snapshot;
	IndexScanDesc scan;
	TupleTableSlot *slot;
	Buffer		buffer;			/* of the current row */
	MemoryContext context;
} IdemIndexScan;

typedef struct IdemRecordScan
{
	int			number;
	Relation	table;
	TableScanDesc scan;
	bool		whole_table;
	Bitmapset  *blocks;			/* in a sparse table, those that have rows */
	BlockNumber block;			/* which of them is being read */
	TupleTableSlot *slot;
} IdemRecordScan;

/* Where a row version was last seen. */
typedef struct IdemRowRef
{
	IdemLocator file;
	TransactionId xmin;
	Buffer		buffer;
	ItemPointerData tid;
	uint16		data_offset;	/* in the page; only for prefetching */
} IdemRowRef;

/* row_ref.c */
extern void idem_row_remember(IdemRowRef *ref, Relation table, HeapTuple row);
extern void idem_row_prefetch(const IdemRowRef *ref, Size offset);
extern Buffer idem_row_peek(IdemRowRef *ref, HeapTuple row);
extern Buffer idem_row_fetch(IdemRowRef *ref, Relation table, HeapTuple row);

/* index_scan.c */
extern void idem_index_scan_begin(IdemIndexScan *scan, IdemRelation table,
								  IdemRelation index, Snapshot snapshot,
								  ScanKey keys, int nkeys);
extern HeapTuple idem_index_scan_next(IdemIndexScan *scan);
extern void idem_index_scan_end(IdemIndexScan *scan);
extern Buffer idem_guess_row(Relation table, IdemRelation key_index, int64 first,
							 int64 second, Snapshot snapshot, HeapTuple row);

/* row.c */
extern void idem_row_read(Relation table, HeapTuple tuple,
						  int columns, Datum *values, bool *isnull);
extern int	idem_row_extend(Relation table, int columns, Datum **values, bool **isnull);
extern void idem_check_result_columns(TupleDesc desc, int columns);
extern void idem_row_put(ReturnSetInfo *rsinfo,
						 int columns, Datum *values, bool *isnull);

/* scan.c */
extern IdemProbe idem_probe_unique(Relation table, Relation index,
								   ScanKey keys, int nkeys, HeapTuple *found,
								   TransactionId *pending);
extern List *idem_read_rows(Relation table, Oid index_oid, ScanKey keys,
							int nkeys);
extern List *idem_find_rows(Relation table, Snapshot snapshot, ScanKey keys,
							int nkeys);
extern void idem_text_key(ScanKey key, AttrNumber attno, const char *value);
extern void idem_check_serializable(TransactionId xmin);
extern void idem_require_visible(TransactionId xmin);

/* write.c */
extern bool idem_insert_row(Relation table,
							int columns, Datum *values, bool *isnull,
							Oid arbiter, ItemPointer tid);
extern void idem_insert_into(IdemRelation name, int columns, Datum *values,
							 bool *isnull);
extern bool idem_insert_record(Relation table, Relation key_index,
							   IdemRecord *record, Relation origin,
							   const IdemCondition *condition);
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

/* record_row.c */
extern void idem_key_scan_keys(ScanKey keys, const IdemKey *key);
extern void idem_record_read(Relation table, HeapTuple tuple, int number,
							 IdemRecord *record);
extern bool idem_lease_runs(const IdemRecord *record, TimestampTz now);
extern void idem_record_scan_begin(IdemRecordScan *scan, int number,
								   Snapshot snapshot, BlockNumber first);
extern bool idem_record_scan_next(IdemRecordScan *scan, IdemRecord *record);
extern void idem_record_scan_end(IdemRecordScan *scan);

/* lookup.c */
extern IdemProbe idem_table_probe(IdemLookup *lookup, int number,
								  const IdemKey *key, IdemRecord *record,
								  TransactionId *pending);
extern void idem_lookup_end(IdemLookup *lookup);
extern bool idem_table_find(int number, Snapshot snapshot, const IdemKey *key,
							IdemRecord *record);
extern void idem_table_note_read(int number, Snapshot snapshot, const IdemKey *key,
								 const IdemRecord *found);
extern void idem_table_note_unseen(int number, Snapshot snapshot, const IdemKey *key);

#endif							/* IDEM_TABLE_H */
