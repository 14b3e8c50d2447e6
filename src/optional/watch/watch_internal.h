/*-------------------------------------------------------------------------
 *
 * watch_internal.h
 *	  For stats.c, which allots all of the library's shared memory.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WATCH_INTERNAL_H
#define IDEM_WATCH_INTERNAL_H

#include "optional/watch/watch.h"

#include "storage/lwlock.h"

/* failing.c */
extern Size idem_failing_size(void);
extern void idem_failing_start(LWLock *lock);

#endif							/* IDEM_WATCH_INTERNAL_H */
