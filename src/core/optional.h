/*-------------------------------------------------------------------------
 *
 * optional.h
 *	  All that the core uses of src/optional and src/legacy, and when.
 *
 * tools/layers/run refuses any other use.  Each comment names the file that
 * defines the symbols, and the condition under which the core calls them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_OPTIONAL_H
#define IDEM_OPTIONAL_H

#include "core/base/base.h"

struct IdemClaim;
struct IdemRecord;
struct IdemState;

/*
 * Used for a program that makes only the two calls.
 */

/*
 * watch/stats.c: when the library is loaded.  If it is preloaded, this
 * allocates all of its shared memory, including that of durable.c and
 * last_error.c.
 */
extern void idem_stats_init(void);

/*
 * watch/stats.c and watch/failing.c: when a transaction that has claimed,
 * registered or expired records ends.  They count, and list the ids of failing
 * messages.  Without preloading, they return at once.
 */
extern void idem_stats_add(Oid consumers, int32 consumer_id, const int64 *counts);
extern void idem_stats_forget(Oid consumers, int32 consumer_id, const char *consumer);
extern void idem_failing_claim_ended(Oid consumers, const char *consumer,
									 Datum message_id, bool committed);

/*
 * watch/stats.c: in each round of the launcher and each visit of a worker, to
 * free stale counters, and to tell whether a skipped database has an inbox.
 */
extern void idem_stats_prune(void);
extern bool idem_stats_has_database(Oid database);

/*
 * watch/attention.c: after a worker's steps.  It logs unfinished attempts.  As
 * the owner, it marks their records, and may query idem_attention.
 */
extern bool idem_log_attention(void);

/*
 * batch/strict.c: when the library is loaded.  It sets a hook that keeps the
 * strict claims' expected errors out of the log.
 */
extern void idem_strict_init(void);

/*
 * mismatch/quarantine.c: for each copy of a known message.  It is false unless
 * both the copy and the record have a fingerprint.
 */
extern bool idem_content_differs(const bytea *fingerprint, const struct IdemRecord *record);

/*
 * legacy/older_letters.c: at the start of each maintenance step.  It runs a
 * PL/pgSQL function as the extension's owner, which looks for letters of
 * versions before 1.3.
 */
extern bool idem_protect_older_letters(void);

/* letter/trim.c: at each cleanup.  It deletes no record, only settled entries. */
extern bool idem_trim_settled(const struct IdemState *state);

/*
 * citus/citus.c: at a session's first call that may write.  Without Citus, that
 * clears the flag, and neither function is called again.  With Citus, both can
 * run SECURITY DEFINER functions.
 */
extern bool idem_may_have_citus;
extern void idem_join_citus(void);
extern void idem_require_citus_setup(void);

/*
 * Used only with an optional argument, or after a call of an optional part.
 */

/* mismatch/quarantine.c: if a copy's fingerprint differs from its record's. */
extern bool idem_quarantine(const struct IdemClaim *claim, const struct IdemRecord *record);

/* letter/returned.c: if a claim finds the record of an open letter. */
extern bool idem_letter_refuses(const struct IdemClaim *claim, struct IdemRecord *record);
extern bool idem_letter_is_available(const struct IdemClaim *claim);
extern void idem_letter_close(struct IdemClaim *claim);

/* letter/order.c: if a claim has a message key. */
extern bool idem_is_out_of_order(const struct IdemClaim *claim);

/* attempt/finish.c: if idem_complete() gets an attempt's number or id. */
extern void idem_check_attempt(const int32 *attempt, const struct IdemRecord *record);
extern bool idem_call_complete(IdemCall *call, const Datum *result, const int32 *attempt);

/* history/salvage.c: in idem_load_problem() and idem_accept_load(). */
extern const char *idem_history_problem(void);
extern bool idem_history_salvage(void);

/* The first column of idem_stream, for a write that has to go through the executor. */
#define IDEM_STREAM_POSITION 0

#endif							/* IDEM_OPTIONAL_H */
