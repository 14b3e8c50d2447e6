/*-------------------------------------------------------------------------
 *
 * retention.c
 *	  Chooses between idem_inbox.retention and the stored retention.
 *
 * Settings are neither dumped nor replicated, so the retention is stored with
 * the data, and only an explicit setting or idem_set_retention() shortens it.
 * The view idem_generation applies the same rule.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"
#include "base/settings.h"
#include "store/manifest.h"

/* The longest retention that any row states, capped like the setting. */
static int64
stored_retention(const IdemRing *ring)
{
	int64		stated = idem_manifest_retention(NULL);
	int64		stored = Max(ring->retention, stated);

	return Min(stored, PG_INT32_MAX * USECS_PER_SEC);
}

/* The retention that maintenance applies, in microseconds. */
int64
idem_retention_in_force(const IdemRing *ring)
{
	int64		setting = (int64) idem_retention * USECS_PER_SEC;
	int64		stored;

	if (idem_setting_source("idem_inbox.retention") != PGC_S_DEFAULT)
		return setting;
	if (ring->configured_retention > 0)
		return Min(ring->configured_retention, PG_INT32_MAX * USECS_PER_SEC);
	stored = stored_retention(ring);
	return Max(setting, stored);
}

/* Make the retention in force the stored one. */
void
idem_apply_retention(IdemRing *ring)
{
	int64		retention = idem_retention_in_force(ring);

	if (retention < ring->retention && retention != ring->configured_retention)
		ereport(LOG,
				(errmsg("idem_inbox.retention shortens the stored retention from %lld s to %lld s",
						(long long) (ring->retention / USECS_PER_SEC),
						(long long) (retention / USECS_PER_SEC))));
	ring->retention = retention;
}
