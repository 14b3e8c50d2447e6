/*-------------------------------------------------------------------------
 *
 * owner.c
 *	  Working with the privileges of the inbox's owner.
 *
 * The worker, the shared functions and the SECURITY DEFINER functions lend those
 * privileges to whatever they run, so they first refuse what hazard.c finds.
 * VACUUM's switch to the table's owner would not be enough, because that is
 * normally a superuser, and GRANT ALL lets other roles add triggers.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/owner.h"

#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/rel.h"

/* A flag of the security context, so that an abort clears it.  PostgreSQL uses the lowest three. */
#define ACTS_AS_OWNER 0x4000

/*
 * While that flag is set, whose privileges are borrowed.  The current user can
 * differ: a shared function stores a message as its caller, whose trigger could
 * then change the search_path under that function.
 */
static Oid	borrowed_role = InvalidOid;

/* restriction: SECURITY_RESTRICTED_OPERATION or SECURITY_LOCAL_USERID_CHANGE. */
void
idem_become_owner(IdemCaller *caller, Oid owner, int restriction)
{
	GetUserIdAndSecContext(&caller->user, &caller->context);
	caller->guc_level = NewGUCNestLevel();
	(void) set_config_option("search_path", "pg_catalog, pg_temp", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
	caller->borrowed_role = borrowed_role;
	borrowed_role = owner;
	SetUserIdAndSecContext(owner, caller->context | restriction | ACTS_AS_OWNER);
}

/* keep_settings: whether what the owner's code has SET stays. */
void
idem_leave_owner(const IdemCaller *caller, bool keep_settings)
{
	SetUserIdAndSecContext(caller->user, caller->context);
	borrowed_role = caller->borrowed_role;
	AtEOXact_GUC(keep_settings, caller->guc_level);
}

/* Before a write evaluates a default, or enters the executor.  Error: 42501. */
void
idem_check_owners_write(Relation table)
{
	Oid			user;
	int			context;

	GetUserIdAndSecContext(&user, &context);
	if ((context & ACTS_AS_OWNER) != 0)
		idem_refuse_hazard(idem_table_hazard(RelationGetRelid(table), borrowed_role, IDEM_SCOPE_WRITE));
}

/*
 * _idem_require_own_code()
 *
 * The first call of a SECURITY DEFINER function that uses private functions.
 */
PG_FUNCTION_INFO_V1(idem_require_own_code);
Datum
idem_require_own_code(PG_FUNCTION_ARGS)
{
	idem_refuse_hazard(idem_member_hazard(GetUserId(), false));
	PG_RETURN_VOID();
}

/*
 * _idem_require_own_tables(written regclass[])
 *
 * For one that reads any of the inbox's tables or views, and writes these.
 */
PG_FUNCTION_INFO_V1(idem_require_own_tables);
Datum
idem_require_own_tables(PG_FUNCTION_ARGS)
{
	Oid			type;
	bool	   *isnull;
	int			count;
	Datum	   *tables = idem_array_elements(PG_GETARG_ARRAYTYPE_P(0), &type, &isnull, &count);

	idem_refuse_hazard(idem_member_hazard(GetUserId(), true));
	for (int i = 0; i < count; i++)
		idem_refuse_hazard(idem_table_hazard(DatumGetObjectId(tables[i]), GetUserId(), IDEM_SCOPE_WRITE_IN_SQL));
	PG_RETURN_VOID();
}
