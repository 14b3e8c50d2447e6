/*-------------------------------------------------------------------------
 *
 * xact_claims.h
 *	  The claims of the current transaction.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_XACT_CLAIMS_H
#define IDEM_XACT_CLAIMS_H

#include "core/table/table.h"

typedef enum IdemClaimKind
{
	IDEM_KIND_MESSAGE,			/* idem_claim() and its variants */
	IDEM_KIND_POSITION,			/* a stream position, which has no record */
	IDEM_KIND_TWO_PHASE,		/* idem_begin() */
	IDEM_KIND_COMPLETION		/* of an attempt; only idem_send() uses it */
} IdemClaimKind;

typedef enum IdemClaimState
{
	IDEM_CLAIM_MADE,
	IDEM_CLAIM_COMPLETED,		/* by id; see also idem_complete_all() */
	IDEM_CLAIM_FINISHED,		/* it and all before it have a result */
	IDEM_CLAIM_RELEASED
} IdemClaimState;

/*
 * Identified by key, because the record itself may move or be deleted.
 * Pointers are valid until the next write, whose triggers may add claims.
 */
typedef struct RememberedClaim
{
	IdemKey		key;
	const char *consumer;		/* its name, shared between claims */
	Oid			role;			/* that made the claim */
	int32		attempt;		/* 0 if it has no number */
	SubTransactionId claimed_in;
	int			older;			/* next in its hash bucket, or -1 */
	uint8		kind;			/* IdemClaimKind */
	uint8		state;			/* IdemClaimState */
	bool		is_forgotten;	/* its record is; the claim may still be open */
	bool		failure_counted;	/* already reported to idem_failing */
} RememberedClaim;

extern void idem_remember_claim(const IdemKey *key, const char *consumer,
								IdemClaimKind kind, int32 attempt);
extern RememberedClaim *idem_nth_claim(int n);
extern RememberedClaim *idem_previous_claim(const RememberedClaim *claim,
											Datum message_id);
extern RememberedClaim *idem_remembered_claim(const IdemKey *key,
											  IdemClaimKind kind);
extern void idem_claim_set_state(RememberedClaim *claim, IdemClaimState state);
extern void idem_note_forgetting(const IdemKey *key);
extern bool idem_claim_is_open(const RememberedClaim *claim);
extern int	idem_completed_before(void);
extern bool idem_complete_all(void);
extern int	idem_open_claims(const RememberedClaim **last);
extern void idem_claims_abort_sub(SubTransactionId subid);
extern void idem_claims_end(bool committed);

#endif							/* IDEM_XACT_CLAIMS_H */
