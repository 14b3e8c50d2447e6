/*-------------------------------------------------------------------------
 *
 * citus.c
 *	  Has a call that may write join the transaction's two-phase commit, if
 *	  idem_use_citus() asked for that, and refuses claims on a cluster that
 *	  is not set up.
 *
 * schema/optional/citus/citus.shared.sql does the work and explains it.  Triggers cannot
 * call it as they do in the portable edition: a node that is added later gets
 * a fresh installation, which would not have them.
 *
 *-------------------------------------------------------------------------
 */
#include "core/optional.h"

#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* Citus has to be preloaded, so the first call finds out for the whole session. */
bool		idem_may_have_citus = true;

/* By OID, because the caller has no privileges on the private schema. */
static Oid
private_function(const char *name)
{
	Oid			function;

	function = GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(name),
							   PointerGetDatum(buildoidvector(NULL, 0)),
							   ObjectIdGetDatum(get_namespace_oid(IDEM_PRIVATE_SCHEMA, false)));
	if (!OidIsValid(function))
		elog(ERROR, "function %s() does not exist", name);
	return function;
}

/* Error: 55000 on another node than the coordinator. */
void
idem_join_citus(void)
{
	if (GetConfigOption("citus.version", true, false) == NULL)
	{
		idem_may_have_citus = false;
		return;
	}
	if (!OidIsValid(get_namespace_oid("idem_inbox_citus", true)))
		return;

	(void) OidFunctionCall0(private_function("_idem_join_citus"));
}

/* Error: 55000 if the cluster has nodes, but is set up for no kind of inbox. */
void
idem_require_citus_setup(void)
{
	/* The check can read all of pg_trigger, so a session does not repeat it. */
	static bool is_set_up = false;

	if (is_set_up ||
		!OidIsValid(get_relname_relid("pg_dist_node", PG_CATALOG_NAMESPACE)))
		return;

	is_set_up = DatumGetBool(OidFunctionCall0(private_function("_idem_require_citus_setup")));
}
