/*-------------------------------------------------------------------------
 *
 * maintenance.h
 *	  Maintenance: what a step does, and by which retention.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MAINTENANCE_H
#define IDEM_MAINTENANCE_H

#include "core/history/state.h"

/* A duplicate renews its record at most this often per retention period. */
#define IDEM_RENEWALS 16

/* How a step has ended.  If it did several things, this is the last. */
typedef enum IdemStepResult
{
	IDEM_STEP_PAUSED,			/* until an operator acts */
	IDEM_STEP_BLOCKED,			/* a lock kept it from doing anything */
	IDEM_STEP_WAITING,			/* what is due is not yet possible */
	IDEM_STEP_NOTHING,			/* nothing is due */
	IDEM_STEP_VACUUMED,
	IDEM_STEP_MERGED,
	IDEM_STEP_EXPIRED,
	IDEM_STEP_PACKED
} IdemStepResult;

/* The step did something, so the next may have more to do. */
#define IDEM_STEP_WORKED(result) ((result) > IDEM_STEP_NOTHING)

typedef struct IdemStepReport
{
	IdemStepResult result;
	int64		due_in;			/* microseconds until the next is worth
								 * taking, if nobody writes; or 0 */
	const char *paused;			/* why, for IDEM_STEP_PAUSED */
} IdemStepReport;

/* Told what a step begins to do, such as "packing". */
typedef void (*IdemPhaseHook) (const char *phase);

typedef enum IdemVacuumResult
{
	IDEM_VACUUM_DEFERRED,		/* it would have had to wait */
	IDEM_VACUUM_DONE,
	IDEM_VACUUM_TRUNCATED
} IdemVacuumResult;

/* retention.c */
extern void idem_apply_retention(IdemStep *step);

/* shrink.c */
extern bool idem_shrink_is_due(const IdemState *state);
extern IdemVacuumResult idem_vacuum_and_shrink(IdemState *state, List **vacuumed);

/* step.c */
extern IdemStepReport idem_maintain_step(IdemPhaseHook enter_phase);
extern const char *idem_step_result_name(IdemStepResult result);

/* vacuum.c */
extern bool idem_vacuum_is_possible(const IdemState *state);
extern bool idem_is_used_by_others(Oid relid);
extern bool idem_has_uncommitted_change(Oid relid);
extern IdemVacuumResult idem_vacuum_records(BlockNumber truncate_above, List **vacuumed);
extern void idem_vacuum_history(List **vacuumed);
extern void idem_vacuum_state(List **vacuumed);
extern bool idem_vacuum_drained(List **vacuumed);

#endif							/* IDEM_MAINTENANCE_H */
