/*-------------------------------------------------------------------------
 *
 * database_retention.c
 *	  The retention that every consumer has at least.
 *
 * It is the longest one that anything states.  Each maintenance step stores
 * it, and only idem_set_retention() removes such statements.  So nothing else
 * can shorten it: no setting, reset, dump, merge or failover.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/database_retention.h"
#include "core/base/settings.h"
#include "core/consumer/manifest.h"

#include "access/table.h"
#include "funcapi.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#define SETTING "idem_inbox.retention"

/* A value of the obsolete setting. */
typedef struct RetentionSetting
{
	Interval	retention;
	const IdemStoredSetting *stored;	/* NULL: of the server or the session */
} RetentionSetting;

static List *
add_setting(List *settings, int seconds, const IdemStoredSetting *stored)
{
	RetentionSetting *setting = palloc0(sizeof(RetentionSetting));

	setting->retention.time = seconds * USECS_PER_SEC;
	setting->stored = stored;
	return lappend(settings, setting);
}

/*
 * Every role's value counts, because a scheduler's role may have a longer one
 * than the worker.  The session's copy of a stored value does not, because it
 * outlives a RESET.
 */
static List *
retention_settings(void)
{
	GucSource	source = idem_setting_source(SETTING);
	List	   *settings = NIL;
	ListCell   *lc;

	foreach(lc, idem_stored_settings(SETTING))
	{
		const IdemStoredSetting *stored = lfirst(lc);
		int			seconds;

		if (parse_int(stored->value, &seconds, GUC_UNIT_S, NULL) && seconds > 0)
			settings = add_setting(settings, seconds, stored);
	}
	if (source != PGC_S_DEFAULT && (source < PGC_S_GLOBAL || source > PGC_S_DATABASE_USER))
		settings = add_setting(settings, idem_obsolete_retention, NULL);
	return settings;
}

/* The longest value of idem_inbox.retention in microseconds, or 0. */
int64
idem_retention_setting(void)
{
	int64		longest = 0;
	ListCell   *lc;

	foreach(lc, retention_settings())
		longest = Max(longest, ((const RetentionSetting *) lfirst(lc))->retention.time);
	return longest;
}

/* In microseconds.  The cap keeps sums from overflowing. */
int64
idem_retention_in_force(const IdemState *state)
{
	Interval	minimum = idem_manifest_min_retention();
	const int64 statements[] = {
		state->configured_retention > 0 ? state->configured_retention : IDEM_DEFAULT_RETENTION,
		state->retention,
		idem_manifest_retention(),
		idem_interval_microseconds(&minimum),
		idem_retention_setting()
	};
	int64		longest = 0;

	for (size_t i = 0; i < lengthof(statements); i++)
		longest = Max(longest, statements[i]);
	return Min(longest, PG_INT32_MAX * USECS_PER_SEC);
}

/* The same for a caller that has not read the state. */
int64
idem_database_retention(void)
{
	Relation	ring = idem_table_open(IDEM_RING_TABLE, AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	IdemState	state;

	idem_state_read(ring, snapshot, &state);
	UnregisterSnapshot(snapshot);
	table_close(ring, AccessShareLock);
	return idem_retention_in_force(&state);
}

/*
 * _idem_retention() → interval
 */
PG_FUNCTION_INFO_V1(idem_show_retention);
Datum
idem_show_retention(PG_FUNCTION_ARGS)
{
	Interval	retention = {.time = idem_database_retention()};

	return DirectFunctionCall1(interval_justify_hours, IntervalPGetDatum(&retention));
}

/*
 * _idem_retention_setting_rows() → setof (retention interval, role oid, database oid)
 *
 * The OIDs are those of pg_db_role_setting, or NULL for a value from elsewhere.
 */
PG_FUNCTION_INFO_V1(idem_retention_setting_rows);
Datum
idem_retention_setting_rows(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	ListCell   *lc;

	InitMaterializedSRF(fcinfo, 0);
	foreach(lc, retention_settings())
	{
		RetentionSetting *setting = lfirst(lc);
		const IdemStoredSetting *stored = setting->stored;
		Datum		values[] = {
			DirectFunctionCall1(interval_justify_hours, IntervalPGetDatum(&setting->retention)),
			ObjectIdGetDatum(stored != NULL ? stored->role : InvalidOid),
			ObjectIdGetDatum(stored != NULL ? stored->database : InvalidOid)
		};
		bool		isnull[] = {false, stored == NULL, stored == NULL};

		idem_check_result_columns(result->setDesc, lengthof(values));
		tuplestore_putvalues(result->setResult, result->setDesc, values, isnull);
	}
	return (Datum) 0;
}

/*
 * _idem_replace_stated_retention(retention interval) → void
 */
PG_FUNCTION_INFO_V1(idem_replace_stated_retention);
Datum
idem_replace_stated_retention(PG_FUNCTION_ARGS)
{
	idem_manifest_replace_retention(PG_GETARG_INTERVAL_P(0));
	PG_RETURN_VOID();
}

/*
 * _idem_min_retention() → interval
 */
PG_FUNCTION_INFO_V1(idem_show_min_retention);
Datum
idem_show_min_retention(PG_FUNCTION_ARGS)
{
	Interval   *minimum = palloc(sizeof(Interval));

	*minimum = idem_manifest_min_retention();
	if (idem_interval_microseconds(minimum) == 0)
		PG_RETURN_NULL();
	PG_RETURN_INTERVAL_P(minimum);
}

/*
 * _idem_replace_min_retention(minimum interval) → void
 *
 * NULL removes the minimum.
 */
PG_FUNCTION_INFO_V1(idem_replace_min_retention);
Datum
idem_replace_min_retention(PG_FUNCTION_ARGS)
{
	idem_manifest_replace_min_retention(PG_ARGISNULL(0) ? NULL : PG_GETARG_INTERVAL_P(0));
	PG_RETURN_VOID();
}
