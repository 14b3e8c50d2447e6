/*-------------------------------------------------------------------------
 *
 * table_internal.h
 *	  What the files of this layer have among themselves.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_TABLE_INTERNAL_H
#define IDEM_TABLE_INTERNAL_H

#include "core/table/table.h"
#include "core/base/compat.h"

#include "storage/bufmgr.h"
#include "storage/bufpage.h"

/* row.c */
extern HeapTuple idem_row_make(Relation table,
							   int columns, Datum *values, bool *isnull,
							   HeapTuple replaced, TupleDesc replaced_desc);

/* descent.c */
typedef enum IdemEntries
{
	IDEM_NO_ENTRY,
	IDEM_ONE_ENTRY,
	IDEM_NEEDS_SCAN
} IdemEntries;

extern IdemEntries idem_descend(Relation index, const IdemKey *key,
								ItemPointer tid, Buffer *leaf);
extern bool idem_descend_numbers(Relation index, int64 first, int64 second,
								 ItemPointer tid);

/* scan.c */
extern List *idem_scan_index(Relation table, Relation index, Snapshot snapshot,
							 ScanKey keys, int nkeys);

#endif							/* IDEM_TABLE_INTERNAL_H */
