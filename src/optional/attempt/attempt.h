/*-------------------------------------------------------------------------
 *
 * attempt.h
 *	  Two-phase attempts, for side effects outside the database.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_ATTEMPT_H
#define IDEM_ATTEMPT_H

#include "core/claim/claim.h"
#include "core/optional.h"

/* lease.c */
extern void idem_record_take_over(IdemRecord *record, int32 attempt,
								  const Interval *lease,
								  const IdemConsumer *consumer);
extern bool idem_call_abandon(IdemCall *call, const int32 *attempt);

#endif							/* IDEM_ATTEMPT_H */
