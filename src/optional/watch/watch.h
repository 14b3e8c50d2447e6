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

#include "core/optional.h"

/* failing.c */
extern void idem_failing_forget(Oid consumers, const char *consumer);

/* attention.c */
extern bool idem_is_effect(const char *message_id);

#endif							/* IDEM_WATCH_H */
