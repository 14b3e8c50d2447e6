/*-------------------------------------------------------------------------
 *
 * old_updates.c
 *	  What the library does for SQL objects that have yet to be updated.
 *
 * An update from a version before 1.8 reads and writes the inbox's tables as a
 * superuser, and so runs triggers, defaults and the extension's functions.
 * Later ones run only what they have just created.  The objects can be of any
 * version, so this file must not use idem_catalog().
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/hazard.h"

#include "miscadmin.h"

/*
 * idem_check_update()
 *
 * A procedure that a script creates and drops again, once it has locked the tables.
 *
 * Error: 42501 if a role other than a superuser controls any of that code.
 */
PG_FUNCTION_INFO_V1(idem_check_update);
Datum
idem_check_update(PG_FUNCTION_ARGS)
{
	List	   *hazards = idem_all_hazards(GetUserId());
	const IdemHazard *first = hazards != NIL ? linitial(hazards) : NULL;

	if (first != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("the update of extension \"idem_inbox\" could run code of a role that is not a superuser"),
				 errdetail("The %s %s.", first->object, first->reason),
				 errhint("If you trust that role, make it a superuser for the update. "
						 "Otherwise restore a dump, which has none of the extension's code, or review and run: %s",
						 first->statement)));
	PG_RETURN_VOID();
}
