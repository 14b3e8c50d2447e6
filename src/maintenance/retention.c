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
#include "maintenance/maintenance.h"
#include "base/settings.h"
#include "consumer/manifest.h"

/* The longest retention that any row states, capped like the setting. */
static int64
stored_retention(const IdemState *state)
{
	int64		stated = idem_manifest_retention();
	int64		stored = Max(state->retention, stated);

	return Min(stored, PG_INT32_MAX * USECS_PER_SEC);
}

/* The retention that maintenance applies, in microseconds. */
static int64
retention_in_force(const IdemState *state)
{
	int64		setting = (int64) idem_retention * USECS_PER_SEC;
	int64		stored;

	if (idem_setting_source("idem_inbox.retention") != PGC_S_DEFAULT)
		return setting;
	if (state->configured_retention > 0)
		return Min(state->configured_retention, PG_INT32_MAX * USECS_PER_SEC);
	stored = stored_retention(state);
	return Max(setting, stored);
}

static void
read_policies(IdemStep *step)
{
	List	   *consumers = idem_consumer_entries(IDEM_NO_CONSUMER, NULL);
	int64		least = step->state.retention;
	ListCell   *lc;

	step->policies = palloc0(list_length(consumers) * sizeof(IdemPolicy));
	foreach(lc, consumers)
	{
		const IdemManifestEntry *consumer = lfirst(lc);
		IdemPolicy *policy = &step->policies[step->npolicies++];

		/* The cap is some 100,000 years, and keeps sums from overflowing. */
		policy->consumer_id = consumer->id;
		policy->retention = Max(least, Min(IDEM_STATED_RETENTION(consumer), PG_INT64_MAX / 3));
		if (consumer->renew)
			policy->retention += least / IDEM_RENEWALS;
	}
	qsort(step->policies, step->npolicies, sizeof(IdemPolicy), idem_policy_compare);
}

/* Store the retention in force, and read those of the consumers. */
void
idem_apply_retention(IdemStep *step)
{
	IdemState  *state = &step->state;
	int64		retention = retention_in_force(state);

	if (retention < state->retention && retention != state->configured_retention)
		ereport(LOG,
				(errmsg("idem_inbox.retention shortens the stored retention from %lld s to %lld s",
						(long long) (state->retention / USECS_PER_SEC),
						(long long) (retention / USECS_PER_SEC))));
	state->retention = retention;
	read_policies(step);
}
