/*-------------------------------------------------------------------------
 *
 * hazard_internal.h
 *	  What the search for hazards gives to the cache of its answers.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_HAZARD_INTERNAL_H
#define IDEM_HAZARD_INTERNAL_H

#include "core/table/hazard.h"

#include "catalog/objectaddress.h"

#define IDEM_ADDRESS(catalog, oid) (&(ObjectAddress) {catalog, oid, 0})

typedef struct IdemHazardResult
{
	List	   *hazards;
	List	   *locked;			/* the relations whose triggers were read */

	/*
	 * The answer depends on these, and on any function, schema, role or
	 * operator family.
	 */
	List	   *relations;
	List	   *types;
} IdemHazardResult;

/* hazard_search.c */
extern IdemHazardResult idem_search_hazards(IdemHazardScope scope, Oid role, Oid table);

/* hazard_hint.c */
extern const char *idem_quoted_role(Oid role);
extern char *idem_type_and_name(const ObjectAddress *object);
extern char *idem_table_name(Oid table);
extern char *idem_drop_statement(const ObjectAddress *object);

#endif							/* IDEM_HAZARD_INTERNAL_H */
