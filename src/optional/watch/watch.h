/*-------------------------------------------------------------------------
 *
 * watch.h
 *	  What people look at: counters, failing messages, what needs attention.
 *
 * Promises to keep what it is told, for all sessions, at a price that a claim
 * does not notice; without shared_preload_libraries it keeps nothing and says
 * so to nobody.  It does not know the verbs: they tell it what has ended, and
 * it asks nothing back.
 *
 * Invariants.  What is told at the end of a transaction comes when nothing can
 * be undone: no error, no look at a catalog; shared memory was allotted at the
 * server's start.  Locks: one LWLock at a time, and under it nobody is waited
 * for.  The log of what needs attention locks the records only if they are
 * free, and reads idem_attention under the worker's short lock_timeout.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WATCH_H
#define IDEM_WATCH_H

#include "core/base/base.h"

/* stats.c */
extern void idem_stats_init(void);
extern void idem_stats_add(Oid consumers, int32 consumer_id,
						   const int64 *counts);
extern void idem_stats_forget(Oid consumers, int32 consumer_id,
							  const char *consumer);
extern void idem_stats_prune(void);
extern bool idem_stats_has_database(Oid database);

/* failing.c */
extern void idem_failing_claim_ended(Oid consumers, const char *consumer,
									 Datum message_id, bool committed);
extern void idem_failing_forget(Oid consumers, const char *consumer);

/* The reasons for which idem_health() has a remedy of their own. */
typedef enum IdemStallCause
{
	IDEM_STALL_OTHER,
	IDEM_STALL_NO_SLOT,
	IDEM_STALL_READ_ONLY,
	IDEM_STALL_FOREIGN_KEY
} IdemStallCause;

/* last_error.c */
extern void idem_last_error_create(void);
extern bool idem_last_error_attach(void);
extern void idem_set_last_error(Oid database, IdemStallCause cause, const char *message);
extern void idem_clear_last_error(Oid database);

/* attention.c */
extern bool idem_is_effect(const char *message_id);
extern bool idem_log_attention(void);

#endif							/* IDEM_WATCH_H */
