/*-------------------------------------------------------------------------
 *
 * letter.h
 *	  Dead letters.
 *
 * The record of an open letter is marked (IDEM_IS_DEAD_LETTER) and stays.  The
 * letter itself is a row that the shared SQL functions maintain.  Lock the
 * record first.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_LETTER_H
#define IDEM_LETTER_H

#include "optional/mismatch/mismatch.h"

/* The column of idem_resolution that tells when a decision was made, from 1. */
#define IDEM_RESOLUTION_RESOLVED_AT 1

/* Why and how a message failed.  All pointers but the reason may be NULL. */
typedef struct IdemFailure
{
	IdemClaimKind kind;
	text	   *reason;
	Jsonb	   *payload;
	bytea	   *body;
	Jsonb	   *headers;
	bytea	   *fingerprint;
	bool		retry;
	bool		is_known;		/* the letter was open, and no copy was
								 * claimed */
} IdemFailure;

/* Its body, headers and fingerprint as arguments of a shared function. */
#define IDEM_CONTENT_ARGS(failure) \
	IDEM_POINTER_ARG(BYTEAOID, (failure)->body), \
	IDEM_POINTER_ARG(JSONBOID, (failure)->headers), \
	IDEM_POINTER_ARG(BYTEAOID, (failure)->fingerprint)

/* dead.c */
extern void idem_refuse_unfinished(const IdemClaim *claim, const IdemRecord *record);

/* done.c */
extern void idem_remember_delivery(void);
extern void idem_refuse_unfinished_delivery(bool at_commit, const char *action,
											const char *hint);

/* fail.c */
extern void idem_content_args(FunctionCallInfo fcinfo, int body_argno, IdemFailure *failure);
extern bool idem_keep_other_content(const IdemClaim *claim, const IdemFailure *failure,
									const IdemRecord *record);

/* mark.c */
extern bool idem_find_any_record(const IdemKey *key, IdemRecord *record);
extern bool idem_mark_record(IdemRecord *record, bool claimable);
extern bool idem_forget_record(IdemRecord *record);

/* returned.c */
extern bool idem_letter_reopen(const IdemKey *key);

/* store.c */
extern text *idem_reason_arg(FunctionCallInfo fcinfo, int argno);
extern Jsonb *idem_payload_arg(FunctionCallInfo fcinfo, int argno);
extern Datum idem_describe_failure(const IdemFailure *failure);
extern void idem_dead_letter(const IdemClaim *claim, const IdemFailure *failure);
extern void idem_dead_record(const IdemClaim *claim, IdemFailure *failure, bool claimable);

/* trim.c */
extern void idem_note_misdating(void);

#endif							/* IDEM_LETTER_H */
