/*-------------------------------------------------------------------------
 *
 * ignored_settings.c
 *	  Finds settings that are configured, but not in effect.
 *
 * Until the library is loaded, PostgreSQL accepts any value for its settings,
 * and each value replaces the one before it.  The library then refuses an
 * invalid one, and the session goes on as if nothing were set.  For
 * idem_inbox.retention, that must not pass for the end of an override.
 *
 * Only maintenance and idem_health() ask, so the lookups need not be fast.
 *
 *-------------------------------------------------------------------------
 */
#include "base/base.h"
#include "base/settings.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_type.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#define RETENTION "idem_inbox.retention"

/* The invalid retention, if any, that this process had when it loaded the library. */
static struct
{
	const char *value;
	GucSource	source;
	TimestampTz reload_time;
}			at_load = {NULL, PGC_S_DEFAULT, 0};

/* This must precede the setting's definition, which discards an invalid value. */
void
idem_note_invalid_retention(void)
{
	const char *value = GetConfigOption(RETENTION, true, false);
	int			seconds;

	if (value == NULL || (parse_int(value, &seconds, GUC_UNIT_S, NULL) && seconds > 0))
		return;
	at_load.value = MemoryContextStrdup(TopMemoryContext, value);
	at_load.source = idem_setting_source(RETENTION);
	at_load.reload_time = PgReloadTime;
}

/* The retention among the elements of pg_db_role_setting.setconfig, or NULL. */
static const char *
retention_in_array(ArrayType *settings)
{
	Datum	   *items;
	int			count;

	deconstruct_array(settings, TEXTOID, -1, false, TYPALIGN_INT, &items, NULL, &count);
	for (int i = 0; i < count; i++)
	{
		const char *item = TextDatumGetCString(items[i]);

		if (pg_strncasecmp(item, RETENTION "=", strlen(RETENTION "=")) == 0)
			return item + strlen(RETENTION "=");
	}
	return NULL;
}

static GucSource
source_of_row(Form_pg_db_role_setting row)
{
	if (OidIsValid(row->setrole))
		return OidIsValid(row->setdatabase) ? PGC_S_DATABASE_USER : PGC_S_USER;
	return OidIsValid(row->setdatabase) ? PGC_S_DATABASE : PGC_S_GLOBAL;
}

/* A retention for this session's database or role that outranks the source, or NULL. */
static const char *
retention_in_catalog(GucSource outranked)
{
	Relation	table = table_open(DbRoleSettingRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(table, InvalidOid, false, NULL, 0, NULL);
	const char *found = NULL;
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_db_role_setting row = (Form_pg_db_role_setting) GETSTRUCT(tuple);
		bool		isnull;
		Datum		settings = heap_getattr(tuple, Anum_pg_db_role_setting_setconfig,
											RelationGetDescr(table), &isnull);
		const char *value;

		if (isnull || source_of_row(row) <= outranked ||
			(OidIsValid(row->setdatabase) && row->setdatabase != MyDatabaseId) ||
			(OidIsValid(row->setrole) && row->setrole != GetAuthenticatedUserId()))
			continue;
		if ((value = retention_in_array(DatumGetArrayTypeP(settings))) != NULL)
		{
			found = value;
			outranked = source_of_row(row);
		}
	}
	systable_endscan(scan);
	table_close(table, AccessShareLock);
	return found;
}

/*
 * False if the files certainly did not name the retention when the server last
 * read them.  It flags a defined setting that they name, whatever the value.
 * The definition itself starts without that flag, so until the next reload any
 * invalid value at load counts, which may also have hidden one from the files.
 */
static bool
files_may_have_named_retention(void)
{
#ifdef EXEC_BACKEND
	/* Without fork(), a process inherits neither the flag nor at_load. */
	return true;
#else
	return (idem_setting_entry(RETENTION)->status & GUC_IS_IN_FILE) != 0 ||
		(at_load.source != PGC_S_DEFAULT && at_load.reload_time == PgReloadTime);
#endif
}

/* The retention in the configuration files, or NULL.  The parser logs each missing include_if_exists. */
static const char *
retention_in_files(void)
{
	ConfigVariable *first = NULL;
	ConfigVariable *last = NULL;
	const char *found = NULL;
	bool		is_complete;

	/* Only a reload, which needs sound files, removes a setting. */
	if (at_load.source == PGC_S_FILE && at_load.reload_time == PgReloadTime)
		return at_load.value;

	is_complete = ParseConfigFile(ConfigFileName, true, NULL, 0, 0, DEBUG2, &first, &last);
	is_complete &= ParseConfigFile(PG_AUTOCONF_FILENAME, false, NULL, 0, 0, DEBUG2, &first, &last);
	if (at_load.source == PGC_S_FILE && !is_complete)
		return at_load.value;

	for (const ConfigVariable *item = first; item != NULL; item = item->next)
	{
		if (item->name != NULL && pg_strcasecmp(item->name, RETENTION) == 0)
			found = item->value;
	}
	return found;
}

static const char *
find_ignored_retention(bool reads_files)
{
	GucSource	in_effect = idem_setting_source(RETENTION);
	const char *value = retention_in_catalog(in_effect);

	if (value != NULL)
		return value;
	if (at_load.source > in_effect && (at_load.source == PGC_S_ARGV || at_load.source >= PGC_S_CLIENT))
		return at_load.value;
	return reads_files && in_effect < PGC_S_FILE ? retention_in_files() : NULL;
}

/*
 * A value of idem_inbox.retention that should apply to this session but does
 * not, or NULL.  Usually it is invalid.  It can also be newer than the session,
 * as when an invalid value has just been corrected.
 *
 * The catalog and the files are read again, because a setting may have been
 * removed from them since the library was loaded.
 */
const char *
idem_ignored_retention(void)
{
	return find_ignored_retention(true);
}

/*
 * _idem_ignored_retention() → text
 *
 * The same for idem_health(), which monitors poll.  It does not look for a line
 * that has been added since the last reload.
 */
PG_FUNCTION_INFO_V1(idem_show_ignored_retention);
Datum
idem_show_ignored_retention(PG_FUNCTION_ARGS)
{
	const char *value = find_ignored_retention(files_may_have_named_retention());

	if (value == NULL)
		PG_RETURN_NULL();

	/* A configuration file need not have the database's encoding. */
	PG_RETURN_TEXT_P(cstring_to_text(pg_verifymbstr(value, strlen(value), true) ? value : "?"));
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

	/* With PGC_S_TEST, a short retention would raise its warning. */
	PG_RETURN_BOOL(GetConfigOption(name, true, false) != NULL &&
				   set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SET,
									 false, DEBUG2, false) != 0);
}
