/*-------------------------------------------------------------------------
 *
 * auto_register.c
 *	  Whether an unknown consumer is accepted or refused.
 *
 * The inbox's choice is a row of idem_manifest, because a clone, a plain dump
 * and a pooler's open connections all lack what ALTER DATABASE has set.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer.h"
#include "core/base/settings.h"
#include "core/consumer/manifest.h"
#include "core/table/owner.h"

#include "catalog/pg_authid.h"
#include "miscadmin.h"
#include "utils/acl.h"

/* The row ranks as the database's setting, so a role's or a session's comes first. */
static bool
inbox_refuses(void)
{
	return idem_setting_source("idem_inbox.auto_register") <= PGC_S_DATABASE &&
		idem_manifest_registered_only();
}

/*
 * For a name that no consumer has.
 *
 * Error: 42704 unless a claim would register it.
 */
void
idem_consumer_check_unknown(const char *name)
{
	if (!idem_auto_register || inbox_refuses())
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("consumer \"%s\" is not registered", name),
				 idem_auto_register ? errdetail("This inbox accepts only registered consumers.")
				 : errdetail("The setting idem_inbox.auto_register is off."),
				 errhint("Check the spelling, or add it to the call of idem_setup() in your migration.")));
}

/*
 * idem_auto_register(allowed bool) → bool
 *
 * Returns the inbox's choice, after storing it unless it is NULL.
 *
 * Error: 42501 if a role other than the database's owner passes a choice.
 */
PG_FUNCTION_INFO_V1(idem_choose_auto_register);
Datum
idem_choose_auto_register(PG_FUNCTION_ARGS)
{
	IdemCaller	caller;

	if (PG_ARGISNULL(0))
		PG_RETURN_BOOL(!idem_manifest_registered_only());

	idem_prevent_if_read_only("idem_auto_register()");
	if (!has_privs_of_role(GetUserId(), ROLE_PG_DATABASE_OWNER))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied to choose whether unknown consumers are accepted"),
				 errhint("Call it as the database's owner.")));

	/*
	 * An update calls this as a superuser, who must run no code of a lesser
	 * owner.
	 */
	idem_become_owner(&caller, idem_catalog()->owner, SECURITY_RESTRICTED_OPERATION);
	idem_manifest_replace_registered_only(!PG_GETARG_BOOL(0));
	idem_leave_owner(&caller, false);

	PG_RETURN_DATUM(PG_GETARG_DATUM(0));
}
