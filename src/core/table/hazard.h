/*-------------------------------------------------------------------------
 *
 * hazard.h
 *	  Finds code that a lesser role controls.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_HAZARD_H
#define IDEM_HAZARD_H

#include "core/base/base.h"

#include "nodes/pg_list.h"

/* An object through which a lesser role could have its code run. */
typedef struct IdemHazard
{
	const char *table;			/* the inbox's table that leads to it, or NULL */
	const char *object;			/* such as "trigger t on table idem_ring" */
	const char *reason;			/* continues a sentence about the object */
	const char *statement;		/* SQL that removes the hazard */
} IdemHazard;

/* What a call is about to use. */
typedef enum IdemHazardScope
{
	/* One table: */
	IDEM_SCOPE_READ,
	IDEM_SCOPE_WRITE,
	IDEM_SCOPE_WRITE_IN_SQL,	/* also through its private view */
	/* The extension's members: */
	IDEM_SCOPE_ROUTINES,		/* those that are not relations */
	IDEM_SCOPE_MEMBERS,			/* all, for reading */
	IDEM_SCOPE_ALL				/* all, for writing too, and with every hazard */
} IdemHazardScope;

extern const IdemHazard *idem_table_hazard(Oid table, Oid role, IdemHazardScope scope);
extern const IdemHazard *idem_member_hazard(Oid role, bool with_relations);
extern List *idem_all_hazards(Oid role);
extern void idem_refuse_hazard(const IdemHazard *hazard);

#endif							/* IDEM_HAZARD_H */
