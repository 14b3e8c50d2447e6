/*-------------------------------------------------------------------------
 *
 * policy.c
 *	  Decides when a record expires.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"

/* Expiry lags by up to this fraction of the retention, to work in bulk. */
#define SLACK 20

/*
 * How often per retention period history is expired and vacuumed, and settled
 * entries are trimmed.  Each time logs several pages, however little it finds.
 */
#define CLEANUPS 64

int
idem_policy_compare(const void *a, const void *b)
{
	int32		x = ((const IdemPolicy *) a)->consumer_id;
	int32		y = ((const IdemPolicy *) b)->consumer_id;

	return x < y ? -1 : x > y;
}

/* NULL for a consumer that has been removed. */
static IdemPolicy *
policy_of(const IdemStep *step, int32 consumer_id)
{
	IdemPolicy	key = {.consumer_id = consumer_id};

	if (step->npolicies == 0)
		return NULL;
	return bsearch(&key, step->policies, step->npolicies,
				   sizeof(IdemPolicy), idem_policy_compare);
}

int64
idem_retention_of(const IdemStep *step, int32 consumer_id)
{
	const IdemPolicy *policy = policy_of(step, consumer_id);

	return policy != NULL ? policy->retention : step->state.retention;
}

bool
idem_has_expired(const IdemStep *step, int32 consumer_id, TimestampTz retained_from)
{
	int64		age = idem_clock_age(&step->state, retained_from);

	/* A step has applied the retention, and no consumer's is shorter. */
	IDEM_ASSERT(step->state.retention > 0 && idem_retention_of(step, consumer_id) >= step->state.retention);
	return age >= step->state.retention && age >= idem_retention_of(step, consumer_id);
}

int64
idem_cleanup_due_in(const IdemState *state)
{
	return state->retention / CLEANUPS - state->since_trim;
}

/* How long until a record must be removed. */
int64
idem_expiry_due_in(const IdemStep *step, int32 consumer_id, TimestampTz retained_from)
{
	int64		retention = idem_retention_of(step, consumer_id);

	return retention + retention / SLACK - idem_clock_age(&step->state, retained_from);
}

void
idem_count_expired(IdemStep *step, int32 consumer_id)
{
	IdemPolicy *policy = policy_of(step, consumer_id);

	step->expired++;
	if (policy != NULL)
		policy->expired++;
}
