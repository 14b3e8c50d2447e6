/*-------------------------------------------------------------------------
 *
 * xact_claims.h
 *	  The claims of the current transaction.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_XACT_CLAIMS_H
#define IDEM_XACT_CLAIMS_H

#include "table/table.h"

/* Only the first claims are remembered by key; see overflow.c for the rest. */
#define IDEM_MAX_REMEMBERED 1000

typedef enum IdemClaimKind
{
	IDEM_KIND_MESSAGE,			/* idem_claim() and its variants */
	IDEM_KIND_TWO_PHASE,		/* idem_begin() */
	IDEM_KIND_POSITION			/* a stream position, which has no record */
} IdemClaimKind;

/* Identified by key, because the record itself may move or be deleted. */
typedef struct RememberedClaim
{
	IdemKey		key;
	const char *consumer;		/* its name, shared between claims */
	IdemClaimKind kind;
	Oid			role;			/* that made the claim */
	int32		attempt;		/* 0 if it has no number */
	bool		failure_counted;	/* already reported to idem_failing */

	/* InvalidSubTransactionId for what has not happened */
	SubTransactionId claimed_in;
	SubTransactionId completed_in;
	SubTransactionId released_in;
} RememberedClaim;

static inline bool
idem_claim_is_released(const RememberedClaim *claim)
{
	return claim->released_in != InvalidSubTransactionId;
}

/* Is this a one-transaction claim that still has to be completed? */
static inline bool
idem_claim_is_open(const RememberedClaim *claim)
{
	return claim->kind != IDEM_KIND_TWO_PHASE &&
		claim->completed_in == InvalidSubTransactionId &&
		!idem_claim_is_released(claim);
}

/* overflow.c */
extern CommandId idem_overflow_exclude_begin(void);
extern void idem_overflow_exclude_end(CommandId first);
extern void idem_overflow_claim_written(void);
extern bool idem_claims_overflowed(const int32 *consumer_id);
extern bool idem_overflow_is_claim(const IdemRecord *record);
extern bool idem_overflow_is_open(const IdemRecord *record);
extern void idem_overflow_complete(const IdemRecord *record);
extern void idem_overflow_complete_all(void);
extern void idem_overflow_reset(void);

/* xact_claims.c */
extern void idem_remember_claim(const IdemKey *key, const char *consumer,
								bool two_phase, int32 attempt);
extern void idem_remember_position(const IdemKey *key, const char *consumer);
extern RememberedClaim *idem_remembered_claims(int *n);
extern RememberedClaim *idem_remembered_claim(const IdemKey *key,
											  IdemClaimKind kind);
extern bool idem_has_open_claims(void);
extern void idem_claims_abort_sub(SubTransactionId subid);
extern void idem_claims_end(bool committed);

#endif							/* IDEM_XACT_CLAIMS_H */
