/*-------------------------------------------------------------------------
 *
 * maintenance.h
 *	  Maintenance: what a step does, and by which retention.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MAINTENANCE_H
#define IDEM_MAINTENANCE_H

#include "history/state.h"

/* A duplicate renews its record at most this often per retention period. */
#define IDEM_RENEWALS 16

/* The columns that tell when an entry was settled and a decision made. */
#define IDEM_QUARANTINE_DISMISSED_AT 9
#define IDEM_RESOLUTION_RESOLVED_AT 1

/* older_letters.c */
extern bool idem_protect_older_letters(void);

/* retention.c */
extern void idem_apply_retention(IdemStep *step);

/* step.c */
extern const char *idem_maintain_step(int64 *due_in, const char **paused);

/* trim.c */
extern bool idem_trim_settled(const IdemState *state);

/* vacuum.c */
extern bool idem_vacuum_is_possible(const IdemState *state);
extern bool idem_vacuum_records(void);
extern void idem_vacuum_history(void);
extern bool idem_vacuum_drained(void);

#endif							/* IDEM_MAINTENANCE_H */
