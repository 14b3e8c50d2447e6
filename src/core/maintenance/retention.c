/*-------------------------------------------------------------------------
 *
 * retention.c
 *	  Applies and reports the retention of each consumer.
 *
 *-------------------------------------------------------------------------
 */
#include "core/maintenance/maintenance.h"
#include "core/consumer/consumer.h"
#include "core/consumer/database_retention.h"
#include "core/consumer/manifest.h"

#include "utils/fmgrprotos.h"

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
	step->state.retention = idem_retention_in_force(&step->state);
	read_policies(step);
}

/*
 * idem_get_retention(consumer text) → interval
 *
 * Error: 42501 for another role's consumer.
 */
PG_FUNCTION_INFO_V1(idem_get_retention);
Datum
idem_get_retention(PG_FUNCTION_ARGS)
{
	Interval	retention = {0};
	IdemCall	call;
	IdemConsumer consumer;
	ListCell   *lc;

	retention.time = idem_database_retention();

	idem_call_start(&call, "idem_get_retention()", fcinfo, -1, 0, false);
	if (idem_consumer_find(call.consumer_name, &consumer))
	{
		foreach(lc, idem_consumer_entries(consumer.id, NULL))
		{
			const IdemManifestEntry *entry = lfirst(lc);

			retention.time = Max(retention.time, IDEM_STATED_RETENTION(entry));
		}
	}
	idem_call_end(&call);

	return DirectFunctionCall1(interval_justify_hours, IntervalPGetDatum(&retention));
}
