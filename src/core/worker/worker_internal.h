/*-------------------------------------------------------------------------
 *
 * worker_internal.h
 *	  What the launcher, its workers and the registrar share.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WORKER_INTERNAL_H
#define IDEM_WORKER_INTERNAL_H

#include "core/worker/worker.h"

#include "postmaster/bgworker.h"
#include "storage/dsm.h"

/* Why a database that has an inbox is left alone. */
typedef enum IdemSkip
{
	IDEM_NOT_SKIPPED,
	IDEM_SKIP_READ_ONLY,
	IDEM_SKIP_TEMPLATE,
	IDEM_SKIP_NO_CONNECTIONS,
	IDEM_SKIP_LOCKED
} IdemSkip;

/* What has been logged about a database, so that only changes are; see stall.c. */
typedef struct IdemStall
{
	NameData	database;
	bool		paused;
	IdemSkip	skipped;
	int			blocked;		/* visits in a row */
} IdemStall;

/*
 * What launcher and worker tell each other, in dynamic shared memory.  Errors
 * are SQLSTATEs; 0: there was none.
 */
typedef struct IdemVisit
{
	IdemStall	stall;
	int			last_error;		/* how the last visit ended */
	int			error;			/* how this one did */
	bool		has_begun;		/* the worker runs the launcher's version */
	bool		has_ended;		/* in good order, so the rest is filled in */
	bool		has_inbox;
	bool		steps_failed;	/* the error did not just follow the steps */
	int64		due_in;			/* microseconds until there is something to
								 * do, if nobody writes */
	bool		unfinished;		/* time ran out while steps were still due */
} IdemVisit;

/* What distinguishes a preloaded launcher from an autostarted one.  The callbacks may be NULL. */
typedef struct IdemLauncherKind
{
	const char *worker_function;
	void		(*after_visit) (const IdemVisit *visit);
	void		(*after_round) (void);
	void		(*while_off) (void);	/* see idem_inbox.worker */
} IdemLauncherKind;

/* Giving way is normal, so only so many times in a row are logged. */
#define IDEM_BLOCKED_TIMES 3

/* autostart.c */
extern bool idem_become_launcher(void);
extern void idem_end_launcher(bool replace);

/* launcher.c */
extern void idem_launcher_run(const IdemLauncherKind *launcher_kind);
extern bool idem_launcher_may_be_needed(void);
extern bool idem_launcher_is_starved(void);

/* stall.c */
extern void idem_report_paused(IdemStall *stall, const char *reason);
extern void idem_report_skipped(IdemStall *stall, Oid database, IdemSkip reason);
extern void idem_report_blocked(IdemStall *stall, const char *lock_error);
extern void idem_report_unblocked(IdemStall *stall);

/* process.c */
extern double idem_monotonic_ms(void);
extern void idem_worker_lift_timeout(void);
extern bool idem_is_own_worker(void);
extern void idem_mute_warnings(bool mute);
extern bool idem_start_launcher(void);
extern bool idem_has_launchers_version(void);
extern BackgroundWorkerHandle *idem_start_worker(const char *type, const char *function,
												 Oid database, dsm_segment *segment);
extern bool idem_run_worker(const char *type, const char *function,
							Oid database, dsm_segment *segment);

/* worker.c */
extern void *idem_worker_attach(void);
extern void idem_worker_connect(Oid database, uint32 flags);
extern bool idem_worker_perform(const char *activity, int timeout_ms,
								bool (*part) (void));

#endif							/* IDEM_WORKER_INTERNAL_H */
