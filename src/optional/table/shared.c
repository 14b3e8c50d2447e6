/*-------------------------------------------------------------------------
 *
 * shared.c
 *	  Calls the shared SQL functions.
 *
 * Consumers have no privileges on the tables, so these functions run as the
 * extension's owner.  The caller must have checked the consumer's owner.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/table/shared.h"
#include "core/table/owner.h"

#include "access/htup_details.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_proc.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"
#include "utils/tuplestore.h"

#define MAX_ARGS 12

static const IdemRelation written_tables[] = {
	IDEM_QUARANTINE_TABLE, IDEM_OUTBOX_TABLE, IDEM_LETTER_TABLE
};

static const IdemHazard *
write_hazard(IdemRelation table, Oid role)
{
	(void) idem_lock(table, RowExclusiveLock, true);
	return idem_table_hazard(idem_relation(table), role, IDEM_SCOPE_WRITE_IN_SQL);
}

/* What keeps the shared functions from running as a role, or NULL. */
static const IdemHazard *
shared_hazard(Oid role)
{
	const IdemHazard *hazard = NULL;

	for (size_t i = 0; hazard == NULL && i < lengthof(written_tables); i++)
		hazard = write_hazard(written_tables[i], role);
	if (hazard == NULL && idem_relation_exists(IDEM_WAKEUP_TABLE))
		hazard = write_hazard(IDEM_WAKEUP_TABLE, role);
	return hazard != NULL ? hazard : idem_member_hazard(role, true);
}

/* Lock the tables that a call writes; false if that would mean waiting. */
bool
idem_shared_try_lock(void)
{
	for (size_t i = 0; i < lengthof(written_tables); i++)
	{
		if (!idem_lock(written_tables[i], RowExclusiveLock, false))
			return false;
	}
	return !idem_relation_exists(IDEM_WAKEUP_TABLE) || idem_lock(IDEM_WAKEUP_TABLE, RowExclusiveLock, false);
}

/* False if another role controls what a call would run. */
bool
idem_shared_is_usable(void)
{
	return shared_hazard(idem_catalog()->extension.owner) == NULL;
}

/* What keeps a call from changing letters together with their records, or NULL. */
const IdemHazard *
idem_shared_hazard_with_records(void)
{
	Oid			owner = idem_catalog()->extension.owner;
	const IdemHazard *hazard = NULL;

	for (int i = 0; hazard == NULL && i < IDEM_RECORD_TABLES; i++)
		hazard = write_hazard(IDEM_RECORDS(i), owner);
	return hazard != NULL ? hazard : shared_hazard(owner);
}

/* Error: 42501 unless the shared functions are usable. */
void
idem_shared_require(void)
{
	idem_refuse_hazard(shared_hazard(idem_catalog()->extension.owner));
}

/* The same for a further table that a call is about to write. */
void
idem_shared_require_table(IdemRelation table)
{
	idem_refuse_hazard(write_hazard(table, idem_catalog()->extension.owner));
}

/*
 * _idem_require_usable()
 *
 * For the SECURITY DEFINER functions that the server calls directly.  Their
 * owner need not be the extension's.
 */
PG_FUNCTION_INFO_V1(idem_require_usable);
Datum
idem_require_usable(PG_FUNCTION_ARGS)
{
	idem_shared_require();
	if (GetUserId() != idem_catalog()->extension.owner)
		idem_refuse_hazard(shared_hazard(GetUserId()));
	PG_RETURN_VOID();
}

/* Error: 3F000 if it is missing. */
static Oid
private_schema(void)
{
	Oid			schema = idem_catalog()->private_schema;

	/* Renaming a schema, or renaming it back, invalidates no relation. */
	if (OidIsValid(schema))
		return schema;
	schema = idem_find_private_schema();
	if (!OidIsValid(schema))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_SCHEMA),
				 errmsg("schema \"%s\" of extension \"idem_inbox\" does not exist", IDEM_PRIVATE_SCHEMA),
				 errhint("If it was renamed, change that back.")));
	return schema;
}

/* Set a parameter until AtEOXact_GUC(), as a function's SET clause does. */
static void
pin(const char *name, const char *value)
{
	(void) set_config_option(name, value, PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
}

/* Become the extension's owner.  Returns the schema of the shared functions. */
static Oid
begin_shared(IdemCaller *caller)
{
	idem_shared_require();
	idem_become_owner(caller, idem_catalog()->extension.owner, SECURITY_LOCAL_USERID_CHANGE);

	/*
	 * Plans are cached, and one made while a table was small would go on
	 * scanning it.  The penalty on the remaining scans would trigger JIT.
	 */
	pin("enable_seqscan", "off");
	pin("jit", "off");
	return private_schema();
}

/*
 * The result of a function that returns one value; 0 for NULL.  It is called
 * directly, because planning a query would be a good part of a retry's cost.
 */
Datum
idem_shared_value(const char *function, const IdemArg *args)
{
	LOCAL_FCINFO(fcinfo, MAX_ARGS);
	IdemCaller	caller;
	Oid			schema = begin_shared(&caller);
	Oid			types[MAX_ARGS];
	Oid			procedure;
	FmgrInfo	info;
	Datum		value;
	int			n;

	for (n = 0; n < MAX_ARGS && OidIsValid(args[n].type); n++)
	{
		types[n] = args[n].type;
		fcinfo->args[n].value = args[n].value;
		fcinfo->args[n].isnull = args[n].isnull;
	}
	procedure = GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(function),
								PointerGetDatum(buildoidvector(types, n)), ObjectIdGetDatum(schema));
	if (!OidIsValid(procedure))
		elog(ERROR, "function %s() of extension \"idem_inbox\" is missing", function);

	fmgr_info(procedure, &info);
	InitFunctionCallInfoData(*fcinfo, &info, n, DEFAULT_COLLATION_OID, NULL, NULL);
	value = FunctionCallInvoke(fcinfo);
	idem_leave_owner(&caller, true);
	return fcinfo->isnull ? (Datum) 0 : value;
}

bool
idem_shared_bool(const char *function, const IdemArg *args)
{
	return DatumGetBool(idem_shared_value(function, args));
}

struct KeptPlan
{
	struct KeptPlan *next;
	char	   *query;
	SPIPlanPtr	plan;
};

/* The plan of a call, which is kept for the session.  There are only a few. */
static SPIPlanPtr
plan_of_call(const char *query, int nargs, Oid *types)
{
	static struct KeptPlan *plans = NULL;
	struct KeptPlan *kept;
	SPIPlanPtr	plan;

	for (kept = plans; kept != NULL; kept = kept->next)
	{
		if (strcmp(kept->query, query) == 0)
			return kept->plan;
	}
	plan = SPI_prepare(query, nargs, types);
	if (plan == NULL || SPI_keepplan(plan) != 0)
		elog(ERROR, "could not prepare %s", query);

	kept = MemoryContextAlloc(TopMemoryContext, sizeof(*kept));
	kept->query = MemoryContextStrdup(TopMemoryContext, query);
	kept->plan = plan;
	kept->next = plans;
	plans = kept;
	return plan;
}

/* Add a function's rows to the result of the SQL function that is running. */
void
idem_shared_rows(const char *function, const IdemArg *args, ReturnSetInfo *rsinfo)
{
	IdemCaller	caller;
	char	   *schema = get_namespace_name(begin_shared(&caller));
	Oid			types[MAX_ARGS];
	Datum		values[MAX_ARGS];
	char		nulls[MAX_ARGS];
	int			n;
	StringInfoData query;

	SPI_connect();
	initStringInfo(&query);
	appendStringInfo(&query, "SELECT * FROM %s(", quote_qualified_identifier(schema, function));
	for (n = 0; n < MAX_ARGS && OidIsValid(args[n].type); n++)
	{
		appendStringInfo(&query, "%s$%d", n > 0 ? ", " : "", n + 1);
		types[n] = args[n].type;
		values[n] = args[n].value;
		nulls[n] = args[n].isnull ? 'n' : ' ';
	}
	appendStringInfoChar(&query, ')');
	if (SPI_execute_plan(plan_of_call(query.data, n, types), values, nulls, false, 0) != SPI_OK_SELECT)
		elog(ERROR, "could not call %s()", function);
	idem_leave_owner(&caller, true);

	idem_check_result_columns(rsinfo->setDesc, SPI_tuptable->tupdesc->natts);
	for (uint64 i = 0; i < SPI_processed; i++)
		tuplestore_puttuple(rsinfo->setResult, SPI_tuptable->vals[i]);
	SPI_finish();
}

/*
 * For the functions that the shared ones call back, which check no consumer.
 *
 * Error: 42501.
 */
void
idem_require_shared_caller(void)
{
	if (!has_privs_of_role(GetUserId(), idem_catalog()->extension.owner))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied for an internal function of extension \"idem_inbox\""),
				 errhint("Use idem_settle().")));
}
