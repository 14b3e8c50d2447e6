/*-------------------------------------------------------------------------
 *
 * install.c
 *	  What is installed in this database, and support for the SQL scripts.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "commands/extension.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

/* A name that no release has counts as the newest, which must lack nothing. */
static int
version_number(const char *name)
{
	int			major;
	int			minor;

	if (sscanf(name, "%3d.%3d", &major, &minor) != 2 || major < 1 || minor < 0)
		return PG_INT32_MAX;
	return IDEM_SQL_VERSION(major, minor);
}

/*
 * Within a script, the version is already the one that the script creates.
 *
 * Error: 42704 without the extension.
 */
IdemExtension
idem_read_extension(void)
{
	Relation	rel = table_open(ExtensionRelationId, AccessShareLock);
	IdemExtension extension;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;
	Datum		version;
	bool		isnull;

	ScanKeyInit(&key, Anum_pg_extension_extname, BTEqualStrategyNumber,
				F_NAMEEQ, CStringGetDatum("idem_inbox"));
	scan = systable_beginscan(rel, ExtensionNameIndexId, true, NULL, 1, &key);
	tuple = systable_getnext(scan);
	if (!HeapTupleIsValid(tuple))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("extension \"idem_inbox\" does not exist in this database"),
				 errhint("Run CREATE EXTENSION idem_inbox.")));

	extension.schema = ((Form_pg_extension) GETSTRUCT(tuple))->extnamespace;
	extension.owner = ((Form_pg_extension) GETSTRUCT(tuple))->extowner;
	version = heap_getattr(tuple, Anum_pg_extension_extversion, RelationGetDescr(rel), &isnull);
	extension.version = version_number(TextDatumGetCString(version));
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return extension;
}

/* Error: 55000. */
void
idem_refuse_old_objects(void)
{
	int			version = idem_read_extension().version;

	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("extension \"idem_inbox\" must be updated in this database"),
			 errdetail("Its SQL objects are version %d.%d, and the library needs at least %d.%d.",
					   version / 1000, version % 1000,
					   IDEM_OLDEST_SERVED / 1000, IDEM_OLDEST_SERVED % 1000),
			 errhint("Run ALTER EXTENSION idem_inbox UPDATE as a superuser.")));
}

/* The schema of the private functions; InvalidOid if it has been renamed. */
Oid
idem_find_private_schema(void)
{
	Oid			schema = get_namespace_oid(IDEM_PRIVATE_SCHEMA, true);

	if (OidIsValid(schema) &&
		getExtensionOfObject(NamespaceRelationId, schema) == get_extension_oid("idem_inbox", false))
		return schema;
	return InvalidOid;
}

/*
 * idem_execute_outside_extension(statement text)
 *
 * Runs a statement as if the user had run it after the script.  In a script,
 * GRANT and REVOKE record the object's entire ACL in pg_init_privs, including
 * what users have granted, and pg_dump omits whatever is recorded there.
 *
 * A script that needs this procedure creates it and drops it again.
 */
PG_FUNCTION_INFO_V1(idem_execute_outside_extension);
Datum
idem_execute_outside_extension(PG_FUNCTION_ARGS)
{
	if (!creating_extension || PG_ARGISNULL(0))
		elog(ERROR, "expected a statement from an extension script");

	SPI_connect();
	creating_extension = false;
	PG_TRY();
	{
		int			result = SPI_execute(text_to_cstring(PG_GETARG_TEXT_PP(0)),
										 false, 0);

		if (result < 0)
			elog(ERROR, "SPI_execute failed: %s", SPI_result_code_string(result));
	}
	PG_FINALLY();
	{
		creating_extension = true;
	}
	PG_END_TRY();
	SPI_finish();

	PG_RETURN_VOID();
}
