/*-------------------------------------------------------------------------
 *
 * watch_internal.h
 *	  The list of failing messages, for stats.c, which allots the memory of
 *	  both and resets both.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WATCH_INTERNAL_H
#define IDEM_WATCH_INTERNAL_H

#include "watch/watch.h"

#include "storage/lwlock.h"

/* failing.c */
extern Size idem_failing_size(void);
extern void idem_failing_start(LWLock *lock);

#endif							/* IDEM_WATCH_INTERNAL_H */
