/*-------------------------------------------------------------------------
 *
 * old_indexes.c
 *	  The index access methods that the scripts of older versions create.
 *
 * The update drops them.  Until then their indexes hold nothing, and cannot be
 * scanned.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/amapi.h"
#include "fmgr.h"

static IndexBuildResult *
build(Relation table, Relation index, struct IndexInfo *info)
{
	IndexBuildResult *result = palloc0(sizeof(IndexBuildResult));

	result->heap_tuples = -1;	/* not counted */
	return result;
}

static void
build_empty(Relation index)
{
}

static bool
insert(Relation index, Datum *values, bool *isnull, ItemPointer tid, Relation table,
	   IndexUniqueCheck check, bool unchanged, struct IndexInfo *info)
{
	return false;
}

static IndexBulkDeleteResult *
bulk_delete(IndexVacuumInfo *info, IndexBulkDeleteResult *stats,
			IndexBulkDeleteCallback callback, void *state)
{
	return stats;
}

static IndexBulkDeleteResult *
vacuum_cleanup(IndexVacuumInfo *info, IndexBulkDeleteResult *stats)
{
	return stats;
}

static void
estimate_cost(struct PlannerInfo *root, struct IndexPath *path, double loop_count,
			  Cost *startup_cost, Cost *total_cost, Selectivity *selectivity,
			  double *correlation, double *pages)
{
	*startup_cost = *total_cost = 1.0e12;
	*selectivity = 1;
	*correlation = *pages = 0;
}

static bytea *
parse_options(Datum options, bool validate)
{
	return NULL;
}

static bool
validate_class(Oid opclass)
{
	return true;
}

PG_FUNCTION_INFO_V1(idem_text_handler);
Datum
idem_text_handler(PG_FUNCTION_ARGS)
{
	IndexAmRoutine *routine = makeNode(IndexAmRoutine);

	routine->amstrategies = 1;
	routine->amcanmulticol = true;
	routine->ambuild = build;
	routine->ambuildempty = build_empty;
	routine->aminsert = insert;
	routine->ambulkdelete = bulk_delete;
	routine->amvacuumcleanup = vacuum_cleanup;
	routine->amcostestimate = estimate_cost;
	routine->amoptions = parse_options;
	routine->amvalidate = validate_class;
	PG_RETURN_POINTER(routine);
}

PG_FUNCTION_INFO_V1(idem_filter_handler);
Datum
idem_filter_handler(PG_FUNCTION_ARGS)
{
	return idem_text_handler(fcinfo);
}
