/*-------------------------------------------------------------------------
 *
 * module.c
 *	  Module magic and version, and the start of all parts.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"
#include "core/base/settings.h"
#include "core/history/history.h"
#include "core/claim/claim.h"
#include "core/consumer/consumer.h"
#include "core/optional.h"

#include "utils/builtins.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

void
_PG_init(void)
{
	idem_mute_warnings(idem_is_own_worker());
	idem_settings_init();
	idem_mute_warnings(false);
	idem_stats_init();
	idem_catalog_init();
	idem_durable_init();
	idem_directory_init();
	idem_consumer_init();
	idem_guard_init();
	idem_strict_init();
	idem_launcher_init();
	idem_autostart_init();
	idem_registrar_init();
}

/*
 * idem_version() → text
 *
 * The library's version, which the Makefile reads from META.json.
 * pg_extension.extversion is that of the SQL objects.
 */
PG_FUNCTION_INFO_V1(idem_version);
Datum
idem_version(PG_FUNCTION_ARGS)
{
	PG_RETURN_TEXT_P(cstring_to_text(idem_library_version));
}
