/*-------------------------------------------------------------------------
 *
 * application.c
 *	  Whether a role has the kind "application", and so acts for every consumer.
 *
 * idem_grant() explains how that right is stored.  Looking it up would add 6%
 * to a duplicate's claim, so each backend remembers the last role that had it.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer_internal.h"

#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/syscache.h"

static Oid	known_application = InvalidOid;
static bool privileges_changed = false;

static void
forget_application(void)
{
	known_application = InvalidOid;
	privileges_changed = true;
}

static void
catalog_changed(Datum arg, int cacheid, uint32 hashvalue)
{
	forget_application();
}

/* A backend has only 64 slots for such callbacks, so take them when needed. */
static void
watch_privileges(void)
{
	static bool is_watching = false;

	if (is_watching)
		return;
	idem_call_on_change(IDEM_CONSUMER_TABLE, forget_application);
	CacheRegisterSyscacheCallback(PROCOID, catalog_changed, (Datum) 0);
	/* Memberships depend on these, the last for pg_database_owner. */
	CacheRegisterSyscacheCallback(AUTHOID, catalog_changed, (Datum) 0);
	CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, catalog_changed, (Datum) 0);
	CacheRegisterSyscacheCallback(DATABASEOID, catalog_changed, (Datum) 0);
	is_watching = true;
}

/* False if the SQL objects are too old to have idem_setup(). */
static bool
may_set_up(Oid role)
{
	static const Oid types[] = {TEXTARRAYOID, NAMEOID, BOOLOID};
	Oid			function = GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid,
										   CStringGetDatum("idem_setup"),
										   PointerGetDatum(buildoidvector(types, lengthof(types))),
										   ObjectIdGetDatum(idem_catalog()->extension.schema));

	return OidIsValid(function) &&
		idem_function_aclcheck(function, role, ACL_EXECUTE) == ACLCHECK_OK;
}

/* Whether the current role may act for every consumer. */
bool
idem_acts_for_all(void)
{
	Oid			role = GetUserId();

	if (role == known_application)
		return true;

	watch_privileges();
	privileges_changed = false;
	/* This ignores privileges on the whole table, which must not count. */
	if (pg_attribute_aclcheck(idem_relation(IDEM_CONSUMER_TABLE), CONSUMER_OWNER + 1,
							  role, ACL_REFERENCES) != ACLCHECK_OK || !may_set_up(role))
		return false;

	/* The lookups may have accepted an invalidation that outdates them. */
	if (!privileges_changed)
		known_application = role;
	return true;
}
