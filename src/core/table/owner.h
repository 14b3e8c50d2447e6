/*-------------------------------------------------------------------------
 *
 * owner.h
 *	  Working with the privileges of the inbox's owner.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_OWNER_H
#define IDEM_OWNER_H

#include "core/table/hazard.h"
#include "core/table/table.h"

/* What idem_become_owner() changes in the session.  An abort restores it too. */
typedef struct IdemCaller
{
	Oid			user;
	int			context;
	int			guc_level;
	Oid			borrowed_role;
} IdemCaller;

extern void idem_become_owner(IdemCaller *caller, Oid owner, int restriction);
extern void idem_leave_owner(const IdemCaller *caller, bool keep_settings);
extern void idem_check_owners_write(Relation table);

#endif							/* IDEM_OWNER_H */
