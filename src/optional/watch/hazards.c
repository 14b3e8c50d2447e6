/*-------------------------------------------------------------------------
 *
 * hazards.c
 *	  Lists what other roles control, for idem_health().
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/hazard.h"
#include "core/table/table.h"

#include "funcapi.h"
#include "utils/builtins.h"

/*
 * _idem_hazards(role oid) → setof (object text, reason text, statement text)
 */
PG_FUNCTION_INFO_V1(idem_hazards);
Datum
idem_hazards(PG_FUNCTION_ARGS)
{
	ListCell   *lc;

	InitMaterializedSRF(fcinfo, 0);
	foreach(lc, idem_all_hazards(PG_GETARG_OID(0)))
	{
		const IdemHazard *hazard = lfirst(lc);
		Datum		values[] = {
			CStringGetTextDatum(hazard->object), CStringGetTextDatum(hazard->reason),
			CStringGetTextDatum(hazard->statement)
		};
		bool		isnull[lengthof(values)] = {0};

		idem_row_put((ReturnSetInfo *) fcinfo->resultinfo, lengthof(values), values, isnull);
	}
	return (Datum) 0;
}
