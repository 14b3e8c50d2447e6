/*-------------------------------------------------------------------------
 *
 * clock.c
 *	  The inbox's clock, by which records expire.
 *
 * It is the system clock less the time that was skipped.  A maintenance run
 * advances it by at most ten naptimes.  So that is all that a record loses to a
 * clock jump, or to an outage, during which the broker keeps its messages.
 *
 * Packed records hold a reading of this clock.  Rows hold system times, which
 * are converted with the help of marks.  In case of doubt a row is younger.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"
#include "core/base/settings.h"

#include "common/int.h"

/* A smaller step back is no reason to distrust the marks. */
#define TOLERANCE USECS_PER_SEC

static int64
minus(int64 a, int64 b)
{
	int64		difference;

	if (pg_sub_s64_overflow(a, b, &difference))
		return b < 0 ? PG_INT64_MAX : PG_INT64_MIN;
	return difference;
}

static TimestampTz
reading_of(IdemMark mark)
{
	return minus(mark.at, mark.skipped);
}

static IdemMark
last_run(const IdemState *state)
{
	return (IdemMark)
	{
		state->counted_at, state->skipped
	};
}

/* The most that one run adds to the clock. */
int64
idem_clock_longest_advance(void)
{
	return (int64) idem_naptime * 10 * USECS_PER_SEC;
}

/* Advance the clock to the present; returns by how much. */
int64
idem_clock_advance(IdemState *state)
{
	TimestampTz now = GetCurrentTimestamp();
	int64		elapsed = state->row != NULL ? minus(now, state->counted_at) : 0;
	int64		counted = Max(0, Min(elapsed, idem_clock_longest_advance()));

	state->skipped = minus(state->skipped, minus(counted, elapsed));
	state->age = minus(state->age, -counted);
	state->since_trim = minus(state->since_trim, -counted);
	state->counted_at = now;

	/* After a jump back, system times are ambiguous. */
	if (elapsed < -TOLERANCE)
		state->nmarks = 0;

	/* If every run skips time, space the marks so that they reach far back. */
	if (state->nmarks > 0 && state->marks[state->nmarks - 1].skipped == state->skipped)
		return counted;
	if (state->nmarks > 2 &&
		minus(reading_of(state->marks[state->nmarks - 1]),
			  reading_of(state->marks[state->nmarks - 2])) < state->retention / 64)
		state->nmarks--;
	if (state->nmarks == IDEM_MAX_MARKS)
		memmove(&state->marks[1], &state->marks[2], (--state->nmarks - 1) * sizeof(IdemMark));
	IDEM_ASSERT(state->nmarks < IDEM_MAX_MARKS);
	state->marks[state->nmarks++] = last_run(state);
	return counted;
}

/* The latest reading that the clock can have had at a system time. */
TimestampTz
idem_clock_at(const IdemState *state, TimestampTz time)
{
	TimestampTz limit = reading_of(last_run(state));

	for (int i = state->nmarks - 1; i >= 0; i--)
	{
		if (state->marks[i].at <= time)
			return Min(limit, minus(time, state->marks[i].skipped));
		limit = reading_of(state->marks[i]);
	}
	return limit;
}

/*
 * How long ago the clock had a reading.  The limit protects records that a
 * restore has brought before the state that they belong to.
 */
int64
idem_clock_age(const IdemState *state, TimestampTz reading)
{
	return Max(0, Min(state->age, minus(reading_of(last_run(state)), reading)));
}
