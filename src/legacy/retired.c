/*-------------------------------------------------------------------------
 *
 * retired.c
 *	  The symbols of functions that no longer exist.
 *
 * The scripts of older versions declare them, and so does pg_upgrade.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"

/* Not 42501 or 42883, which the packages of 1.x take as a reason to stop retrying. */
static Datum
refuse_retired(const char *function, const char *successor)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("%s() has been removed", function),
			 errhint("Use %s instead.", successor)));
	PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(idem_retry_next);
Datum
idem_retry_next(PG_FUNCTION_ARGS)
{
	return refuse_retired("idem_retry_next", "idem_retry_take()");
}

PG_FUNCTION_INFO_V1(idem_unsent);
Datum
idem_unsent(PG_FUNCTION_ARGS)
{
	return refuse_retired("idem_unsent", "idem_unsent_ready()");
}

PG_FUNCTION_INFO_V1(idem_unsent_next);
Datum
idem_unsent_next(PG_FUNCTION_ARGS)
{
	return refuse_retired("idem_unsent_next", "idem_unsent_take()");
}

PG_FUNCTION_INFO_V1(idem_resolve);
Datum
idem_resolve(PG_FUNCTION_ARGS)
{
	return refuse_retired("idem_resolve", "idem_settle()");
}

PG_FUNCTION_INFO_V1(idem_filter_rows);
Datum
idem_filter_rows(PG_FUNCTION_ARGS)
{
	return refuse_retired("idem_filter_rows", "the view idem_segments");
}

PG_FUNCTION_INFO_V1(idem_filter_denies_sql);
Datum
idem_filter_denies_sql(PG_FUNCTION_ARGS)
{
	return refuse_retired("idem_filter_denies", "idem_seen()");
}

PG_FUNCTION_INFO_V1(idem_show_ignored_retention);
Datum
idem_show_ignored_retention(PG_FUNCTION_ARGS)
{
	PG_RETURN_NULL();
}

PG_FUNCTION_INFO_V1(idem_show_held_retention);
Datum
idem_show_held_retention(PG_FUNCTION_ARGS)
{
	PG_RETURN_NULL();
}
