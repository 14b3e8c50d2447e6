/*-------------------------------------------------------------------------
 *
 * database_retention.h
 *	  The retention that every consumer has at least.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_DATABASE_RETENTION_H
#define IDEM_DATABASE_RETENTION_H

#include "core/history/state.h"

extern int64 idem_retention_setting(void);
extern int64 idem_retention_in_force(const IdemState *state);
extern int64 idem_database_retention(void);

#endif							/* IDEM_DATABASE_RETENTION_H */
