/*-------------------------------------------------------------------------
 *
 * inbox_internal.h
 *	  What the verbs have among themselves.
 *
 * The order, lower ones first: record and quarantine, guard, lease, renew,
 * claim, then begin, strict, batch, import, dead, reconcile, resolve,
 * stream, complete, forget_many and unregister.  A function named idem_call_...
 * does what an SQL function of that name does, within another one's call.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_INBOX_INTERNAL_H
#define IDEM_INBOX_INTERNAL_H

#include "inbox/inbox.h"
#include "inbox/xact_claims.h"
#include "record/record.h"
#include "consumer/consumer.h"

#include "utils/jsonb.h"

/* The SQLSTATEs of idem_claim_strict(). */
#define IDEM_ERRCODE_DUPLICATE MAKE_SQLSTATE('I', 'D', '0', '0', '1')
#define IDEM_ERRCODE_BUSY MAKE_SQLSTATE('I', 'D', '0', '0', '2')
#define IDEM_ERRCODE_IN_PROGRESS MAKE_SQLSTATE('I', 'D', '0', '0', '3')
#define IDEM_ERRCODE_NEEDS_RECONCILIATION MAKE_SQLSTATE('I', 'D', '0', '0', '4')
#define IDEM_ERRCODE_MISMATCH MAKE_SQLSTATE('I', 'D', '0', '0', '5')
#define IDEM_ERRCODE_OUT_OF_ORDER MAKE_SQLSTATE('I', 'D', '0', '0', '6')

/* What is to be claimed, and how. */
typedef struct IdemClaim
{
	IdemCall	call;
	IdemKey		key;
	IdemConsumer consumer;
	IdemPatience patience;
	bytea	   *fingerprint;	/* NULL: unknown */
	bool		strict;			/* what is not claimed will raise */
	bool		two_phase;
	int32		attempt;		/* set upon a claim: its number; 0: none */
	const Interval *lease;		/* of a two-phase attempt; NULL: unsaid */
	bool		imported;		/* a record of another inbox, no claim */
	TimestampTz received_at;	/* of an imported record */
} IdemClaim;

/* record.c */
extern bool idem_call_find(IdemCall *call, IdemConsumer *consumer, IdemRecord *record);
extern void idem_call_find_to_change(IdemCall *call, IdemConsumer *consumer,
									 IdemRecord *record);
extern bool idem_completed_here(const IdemKey *key);
extern void idem_check_attempt(const int32 *attempt, const IdemRecord *record);
extern void idem_check_result(Datum result);
extern bool idem_call_complete(IdemCall *call, const Datum *result,
							   const int32 *attempt);
extern bool idem_call_forget(IdemCall *call);

/* quarantine.c */
extern void idem_quarantine(const IdemCall *call, const IdemKey *key,
							Datum known_fingerprint, Datum fingerprint,
							const IdemPatience *patience);
extern void idem_quarantine_dead(const IdemCall *call, const IdemKey *key,
								 IdemClaimKind kind, text *reason, Jsonb *payload);
extern bool idem_quarantine_explain(const IdemKey *key, text *reason,
									Jsonb *payload);
extern bool idem_quarantine_dismiss(const IdemKey *key, bool forgotten);

/* cursor.c */
extern void idem_watch_cursor(FunctionCallInfo fcinfo);
extern void idem_cursors_abort_sub(SubTransactionId subid);

/* guard.c */
extern void idem_commit_synchronously(void);

/* lease.c */
extern TimestampTz idem_lease_end(const Interval *lease,
								  const IdemConsumer *consumer,
								  TimestampTz now);
extern void idem_record_take_over(IdemRecord *record, int32 attempt,
								  const Interval *lease,
								  const IdemConsumer *consumer);
extern bool idem_call_abandon(IdemCall *call, const int32 *attempt);

/* renew.c */
extern bool idem_renew(const IdemClaim *claim, IdemRecord *record);

/* claim.c */
extern bool idem_claim_wait(const IdemClaim *claim, TransactionId pending);
extern IdemOutcome idem_claim_answer(const IdemClaim *claim, IdemOutcome outcome);
extern bytea *idem_check_fingerprint(bytea *fingerprint);
extern IdemOutcome idem_claim_message(IdemClaim *claim);
extern IdemOutcome idem_call_claim(IdemClaim *claim, const char *function,
								   FunctionCallInfo fcinfo);
extern Datum idem_outcome_datum(IdemOutcome outcome);

/* strict.c */
extern void idem_require_claimed(const IdemClaim *claim, IdemOutcome outcome,
								 bool claimed_here);

/* batch.c */
extern Datum *idem_array_arg(FunctionCallInfo fcinfo, int argno, const char *name,
							 Oid *type, bool **isnull, int *n);
extern Datum *idem_message_ids_arg(FunctionCallInfo fcinfo, int argno,
								   IdemCall *call, int *n);

/* dead.c */
extern text *idem_reason_arg(FunctionCallInfo fcinfo, int argno);
extern void idem_dead_letter(const IdemClaim *claim, IdemClaimKind kind,
							 text *reason, Jsonb *payload);

/* resolve.c */
extern void idem_note_resolution(const IdemCall *call, const char *action,
								 bool changed);
extern bool idem_forget_if(IdemCall *call, IdemRecord *record,
						   bool (*is_meant) (const IdemRecord *record,
											 const void *arg),
						   const void *arg);

/* forget_many.c */
extern void idem_prevent_in_transaction_block(const char *function,
											  FunctionCallInfo fcinfo);

#endif							/* IDEM_INBOX_INTERNAL_H */
