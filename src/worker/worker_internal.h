/*-------------------------------------------------------------------------
 *
 * worker_internal.h
 *	  What the launcher, its workers and the registrar share.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WORKER_INTERNAL_H
#define IDEM_WORKER_INTERNAL_H

#include "worker/worker.h"

#include "storage/dsm.h"

/*
 * What launcher and worker tell each other, in dynamic shared memory.  Errors
 * are SQLSTATEs; 0: there was none.
 */
typedef struct IdemVisit
{
	NameData	database;
	int			last_error;		/* how the last visit ended */
	int			error;			/* how this one did */
	int64		due_in;			/* microseconds until there is something to
								 * do, if nobody writes */
	bool		unfinished;		/* time ran out while steps were still due */
	bool		paused;			/* a pause has been logged, but not its end */
} IdemVisit;

/* launcher.c */
extern double idem_monotonic_ms(void);
extern void idem_worker_lift_timeout(void);
extern bool idem_run_worker(const char *type, const char *function,
							Oid database, dsm_segment *segment);

/* worker.c */
extern void *idem_worker_attach(void);
extern void idem_worker_connect(Oid database, uint32 flags);
extern bool idem_worker_perform(const char *activity, int timeout_ms,
								bool (*part) (void));

#endif							/* IDEM_WORKER_INTERNAL_H */
