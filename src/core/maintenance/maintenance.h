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

/* The columns that tell when an entry was settled and a decision made. */
#define IDEM_QUARANTINE_DISMISSED_AT 9
#define IDEM_RESOLUTION_RESOLVED_AT 1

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

/* older_letters.c */
extern bool idem_protect_older_letters(void);

/* retention.c */
extern void idem_apply_retention(IdemStep *step);

/* shrink.c */
extern bool idem_shrink_is_due(const IdemState *state);
extern IdemVacuumResult idem_vacuum_and_shrink(IdemState *state, List **vacuumed);

/* step.c */
extern IdemStepReport idem_maintain_step(IdemPhaseHook enter_phase);
extern const char *idem_step_result_name(IdemStepResult result);

/* trim.c */
extern void idem_note_misdating(void);
extern bool idem_trim_settled(const IdemState *state);

/* vacuum.c */
extern bool idem_vacuum_is_possible(const IdemState *state);
extern bool idem_is_used_by_others(Oid relid);
extern bool idem_has_uncommitted_change(Oid relid);
extern IdemVacuumResult idem_vacuum_records(BlockNumber truncate_above, List **vacuumed);
extern void idem_vacuum_history(List **vacuumed);
extern void idem_vacuum_state(List **vacuumed);
extern bool idem_vacuum_drained(List **vacuumed);

#endif							/* IDEM_MAINTENANCE_H */
