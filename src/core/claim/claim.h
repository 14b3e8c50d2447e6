/*-------------------------------------------------------------------------
 *
 * claim.h
 *	  Claims, and what the end of their transaction does with them.
 *
 * A message is claimed once while its record is kept.  A function decides on
 * the latest version of a record and changes that very version, or starts
 * again.  No buffer is held between two steps.  What is remembered of a
 * transaction's claims lives in TopTransactionContext; all else in the call's
 * memory context.
 *
 * A function named idem_call_... does what the SQL function of that name does,
 * within another one's call.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_CLAIM_H
#define IDEM_CLAIM_H

#include "core/claim/xact_claims.h"
#include "core/record/record.h"
#include "core/consumer/consumer.h"

#include "utils/jsonb.h"

/* What is to be claimed, and how. */
typedef struct IdemClaim
{
	IdemCall	call;
	IdemKey		key;
	IdemConsumer consumer;
	IdemPatience patience;
	bytea	   *fingerprint;	/* NULL: unknown */
	text	   *order_key;		/* NULL: unordered */
	bool		strict;			/* what is not claimed will raise */
	bool		retry;			/* only if the message has an open dead letter */
	bool		two_phase;
	int32		attempt;		/* set upon a claim: its number; 0: none */
	const Interval *lease;		/* of a two-phase attempt; NULL: unsaid */
	bool		imported;		/* a record of another inbox, no claim */
	bool		receiving;		/* an import that leaves a letter's record */
	TimestampTz received_at;	/* of an imported record */
} IdemClaim;

/* A one-transaction claim that this transaction holds. */
typedef struct IdemHeldClaim
{
	IdemKey		key;
	IdemRecord	record;
	RememberedClaim *remembered;	/* valid until the next write */
} IdemHeldClaim;

/* target.c */
extern int32 idem_call_consumer_id(const IdemCall *call);
extern int32 idem_call_known_consumer_id(const IdemCall *call);
extern IdemKey idem_call_key(const IdemCall *call);
extern bool idem_call_find_row(IdemCall *call, IdemConsumer *consumer, IdemRecord *record);
extern bool idem_call_find(IdemCall *call, IdemConsumer *consumer, IdemRecord *record);
extern void idem_call_find_to_change(IdemCall *call, IdemConsumer *consumer,
									 IdemRecord *record);
extern bool idem_completed_here(const IdemKey *key);

/* complete.c */
extern bool idem_find_held_claim(const IdemCall *call, IdemHeldClaim *claim, bool with_record);

/* cursor.c */
extern void idem_watch_cursor(FunctionCallInfo fcinfo);
extern void idem_cursors_abort_sub(SubTransactionId subid);

/* guard.c */
extern void idem_guard_init(void);
extern void idem_commit_synchronously(void);
extern void idem_note_batch(void);
extern bool idem_has_claimed(void);

/* renew.c */
extern bool idem_renew(const IdemClaim *claim, IdemRecord *record);

/* claim.c */
extern bytea *idem_fingerprint_arg(FunctionCallInfo fcinfo, int argno);
extern TimestampTz idem_lease_end(const Interval *lease,
								  const IdemConsumer *consumer,
								  TimestampTz now);
extern bool idem_claim_wait(const IdemClaim *claim, TransactionId pending);
extern IdemOutcome idem_claim_answer(const IdemClaim *claim, IdemOutcome outcome);
extern bytea *idem_check_fingerprint(bytea *fingerprint);
extern IdemOutcome idem_claim_message(IdemClaim *claim);
extern IdemOutcome idem_call_claim(IdemClaim *claim, const char *function,
								   FunctionCallInfo fcinfo);
extern Datum idem_outcome_datum(IdemOutcome outcome);

#endif							/* IDEM_CLAIM_H */
