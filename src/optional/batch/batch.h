/*-------------------------------------------------------------------------
 *
 * batch.h
 *	  Claims that save round trips: many in one call, and those that stop a pipeline.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_BATCH_H
#define IDEM_BATCH_H

#include "core/claim/claim.h"
#include "core/optional.h"

/* The SQLSTATEs of idem_claim_strict(). */
#define IDEM_ERRCODE_DUPLICATE MAKE_SQLSTATE('I', 'D', '0', '0', '1')
#define IDEM_ERRCODE_BUSY MAKE_SQLSTATE('I', 'D', '0', '0', '2')
#define IDEM_ERRCODE_IN_PROGRESS MAKE_SQLSTATE('I', 'D', '0', '0', '3')
#define IDEM_ERRCODE_NEEDS_RECONCILIATION MAKE_SQLSTATE('I', 'D', '0', '0', '4')
#define IDEM_ERRCODE_MISMATCH MAKE_SQLSTATE('I', 'D', '0', '0', '5')
#define IDEM_ERRCODE_OUT_OF_ORDER MAKE_SQLSTATE('I', 'D', '0', '0', '6')

/* batch.c */
extern Datum *idem_array_arg(FunctionCallInfo fcinfo, int argno, const char *name,
							 Oid *type, bool **isnull, int *n);
extern bool idem_message_ids_omitted(FunctionCallInfo fcinfo, int argno);
extern Datum *idem_message_ids_arg(FunctionCallInfo fcinfo, int argno,
								   IdemCall *call, int *n);

/* strict.c */
extern void idem_require_claimed(const IdemClaim *claim, IdemOutcome outcome,
								 bool claimed_here);

#endif							/* IDEM_BATCH_H */
