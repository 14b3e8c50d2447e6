/*-------------------------------------------------------------------------
 *
 * last_error.h
 *	  Why the worker could not maintain a database.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_LAST_ERROR_H
#define IDEM_LAST_ERROR_H

#include "core/base/base.h"

#include "storage/lwlock.h"

/* The reasons for which idem_health() has a remedy of their own. */
typedef enum IdemStallCause
{
	IDEM_STALL_OTHER,
	IDEM_STALL_NO_SLOT,
	IDEM_STALL_READ_ONLY,
	IDEM_STALL_FOREIGN_KEY
} IdemStallCause;

extern Size idem_last_error_size(void);
extern void idem_last_error_start(LWLock *slots_lock);
extern void idem_last_error_create(void);
extern bool idem_last_error_attach(void);
extern void idem_set_last_error(Oid database, IdemStallCause cause, const char *message);
extern void idem_clear_last_error(Oid database);

#endif							/* IDEM_LAST_ERROR_H */
