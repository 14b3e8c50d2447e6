/*-------------------------------------------------------------------------
 *
 * view.h
 *	  What the planning and the execution of the view idem_inbox share.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_VIEW_H
#define IDEM_VIEW_H

#include "optional/record/scan.h"

#include "foreign/fdwapi.h"

/*
 * view_plan.c.  The plan's fdw_exprs are an id or an array of ids, a consumer's
 * name, and the first and the last received_at.  Each may be NULL.
 */
extern void idem_view_planning(FdwRoutine *routine);

#endif							/* IDEM_VIEW_H */
