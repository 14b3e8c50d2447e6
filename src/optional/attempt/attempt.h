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

/* finish.c */
extern void idem_check_attempt(const int32 *attempt, const IdemRecord *record);
extern bool idem_call_complete(IdemCall *call, const Datum *result,
							   const int32 *attempt);

/* lease.c */
extern void idem_record_take_over(IdemRecord *record, int32 attempt,
								  const Interval *lease,
								  const IdemConsumer *consumer);
extern bool idem_call_abandon(IdemCall *call, const int32 *attempt);

#endif							/* IDEM_ATTEMPT_H */
