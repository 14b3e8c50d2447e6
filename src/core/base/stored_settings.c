/*-------------------------------------------------------------------------
 *
 * stored_settings.c
 *	  Reads and validates the settings of a database or a role.
 *
 * Until the library is loaded, PostgreSQL accepts any value for its settings.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"
#include "core/base/settings.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/rel.h"

static List *
add_values(List *settings, const char *name, Relation catalog, HeapTuple row)
{
	bool		isnull;
	Datum		config = heap_getattr(row, Anum_pg_db_role_setting_setconfig, RelationGetDescr(catalog), &isnull);
	Datum	   *items;
	bool	   *item_isnull;
	int			count;

	if (isnull)
		return settings;

	deconstruct_array(DatumGetArrayTypeP(config), TEXTOID, -1, false, TYPALIGN_INT, &items, &item_isnull, &count);
	for (int i = 0; i < count; i++)
	{
		const char *item = item_isnull[i] ? "" : TextDatumGetCString(items[i]);
		IdemStoredSetting *setting;

		if (pg_strncasecmp(item, name, strlen(name)) != 0 || item[strlen(name)] != '=')
			continue;
		setting = palloc(sizeof(IdemStoredSetting));
		setting->role = ((Form_pg_db_role_setting) GETSTRUCT(row))->setrole;
		setting->database = ((Form_pg_db_role_setting) GETSTRUCT(row))->setdatabase;
		setting->value = item + strlen(name) + 1;
		settings = lappend(settings, setting);
	}
	return settings;
}

/* Each IdemStoredSetting that a new session of any role could get in this database. */
List *
idem_stored_settings(const char *name)
{
	const Oid	databases[] = {InvalidOid, MyDatabaseId};
	Relation	catalog = table_open(DbRoleSettingRelationId, AccessShareLock);
	List	   *settings = NIL;

	for (size_t i = 0; i < lengthof(databases); i++)
	{
		ScanKeyData key;
		SysScanDesc scan;
		HeapTuple	row;

		ScanKeyInit(&key, Anum_pg_db_role_setting_setdatabase, BTEqualStrategyNumber, F_OIDEQ,
					ObjectIdGetDatum(databases[i]));
		scan = systable_beginscan(catalog, DbRoleSettingDatidRolidIndexId, true, NULL, 1, &key);
		while (HeapTupleIsValid(row = systable_getnext(scan)))
			settings = add_values(settings, name, catalog, row);
		systable_endscan(scan);
	}
	table_close(catalog, AccessShareLock);
	return settings;
}

/*
 * _idem_is_valid_setting(name text, value text) → bool
 *
 * Whether ALTER DATABASE and ALTER ROLE accept this from a superuser, once the
 * library is loaded.  It sets nothing.
 */
PG_FUNCTION_INFO_V1(idem_is_valid_setting);
Datum
idem_is_valid_setting(PG_FUNCTION_ARGS)
{
	const char *name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	const char *value = text_to_cstring(PG_GETARG_TEXT_PP(1));

	/* With PGC_S_TEST, idem_inbox.retention would raise its warning. */
	PG_RETURN_BOOL(GetConfigOption(name, true, false) != NULL &&
				   set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SET,
									 false, DEBUG2, false) != 0);
}
