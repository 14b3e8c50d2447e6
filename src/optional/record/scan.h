/*-------------------------------------------------------------------------
 *
 * scan.h
 *	  Reading many records, whether they are rows or packed.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_SCAN_H
#define IDEM_SCAN_H

#include "core/record/record.h"

typedef struct IdemScan IdemScan;
typedef struct IdemUnfinished IdemUnfinished;

/* scan.c */
extern IdemScan *idem_scan_begin(const IdemDirectory *directory, Snapshot snapshot,
								 const int32 *consumer_id);
extern void idem_scan_restrict(IdemScan *scan, TimestampTz first, TimestampTz last);
extern bool idem_scan_next(IdemScan *scan, IdemRecord *record);
extern void idem_scan_end(IdemScan *scan);

/* unfinished.c */
extern IdemUnfinished *idem_unfinished_begin(int32 consumer_id);
extern IdemUnfinished *idem_unfinished_try_all(void);
extern IdemRecord *idem_unfinished_next(IdemUnfinished *scan);
extern void idem_unfinished_end(IdemUnfinished *scan);

#endif							/* IDEM_SCAN_H */
