/*-------------------------------------------------------------------------
 *
 * letter.h
 *	  Dead letters.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_LETTER_H
#define IDEM_LETTER_H

#include "claim/claim.h"

/* dead.c */
extern text *idem_reason_arg(FunctionCallInfo fcinfo, int argno);
extern void idem_dead_letter(const IdemClaim *claim, IdemClaimKind kind,
							 text *reason, Jsonb *payload);

#endif							/* IDEM_LETTER_H */
