/*-------------------------------------------------------------------------
 *
 * mismatch.h
 *	  Deliveries whose content differs from that of their record.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MISMATCH_H
#define IDEM_MISMATCH_H

#include "core/claim/claim.h"
#include "core/optional.h"

/* The column of idem_quarantine that tells when an entry was settled, from 1. */
#define IDEM_QUARANTINE_DISMISSED_AT 9

/* fingerprint.c */
extern Datum idem_fingerprint_jsonb(PG_FUNCTION_ARGS);

/* quarantine.c */
extern void idem_announce(const IdemCall *call);
extern void idem_report_mismatch(const IdemCall *call);
extern bool idem_quarantine_explain(const IdemKey *key, Datum failure);
extern bool idem_quarantine_dismiss_all(int32 consumer_id);

#endif							/* IDEM_MISMATCH_H */
