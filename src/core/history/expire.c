/*-------------------------------------------------------------------------
 *
 * expire.c
 *	  Removes the expired records of history.
 *
 * A segment that is due is deleted, and its records that have not expired
 * become a new one.  Usually there are none.  Retentions are read at that
 * moment, so a change also applies to what is already packed.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"

#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* Survivors join an earlier segment of survivors while it is this small. */
#define SMALL_SEGMENT 2000
#define SMALL_SEGMENT_BYTES (1024 * 1024)

/* Until one of its records must be removed, or a cleanup can remove all. */
static int64
segment_due_in(const IdemStep *step, const IdemNode *segment)
{
	int64		due_in = step->state.retention - idem_clock_age(&step->state, segment->oldest);
	int64		longest = 0;
	const int32 *ids;
	const int64 *oldest;

	/* No consumer's retention is shorter than the inbox's. */
	if (due_in > 0)
		return due_in;

	due_in = PG_INT64_MAX;
	for (int i = idem_segment_consumers(segment, SnapshotSelf, &ids, &oldest) - 1; i >= 0; i--)
	{
		due_in = Min(due_in, idem_expiry_due_in(step, ids[i], segment->packed_at + oldest[i]));
		longest = Max(longest, idem_retention_of(step, ids[i]));
	}
	return Min(due_in, Max(longest - idem_clock_age(&step->state, segment->newest),
						   idem_cleanup_due_in(&step->state)));
}

/* Expire the segments that are due, up to a step's limit; false if none is. */
bool
idem_expire_segments(IdemStep *step)
{
	IdemDirectory *directory = idem_directory_read(SnapshotSelf);
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox expiry",
												  ALLOCSET_DEFAULT_SIZES);
	bool	   *due = palloc0(directory->count + 1);
	MemoryContext caller = MemoryContextSwitchTo(scratch);
	IdemNode   *small = NULL;
	int64		handled = 0;
	int64		bytes = 0;

	IDEM_ASSERT(IDEM_HOLDS_STEP_LOCK());
	for (int i = 0; i < directory->count; i++)
	{
		IdemNode   *segment = &directory->nodes[i];
		int64		due_in = segment->is_group ? PG_INT64_MAX : segment_due_in(step, segment);

		IDEM_ASSERT(i == 0 || segment[-1].id < segment->id);
		due[i] = due_in <= 0;
		step->due_in = Min(step->due_in, due_in);
		if (!due[i] && !segment->is_group && segment->records < SMALL_SEGMENT &&
			segment->bytes < SMALL_SEGMENT_BYTES &&
			idem_clock_age(&step->state, segment->oldest) >= step->state.retention)
			small = segment;
		MemoryContextReset(scratch);
	}
	for (int i = 0; i < directory->count && handled < IDEM_STEP_RECORDS && bytes < IDEM_STEP_BYTES; i++)
	{
		if (!due[i])
			continue;
		IDEM_ASSERT(!directory->nodes[i].is_group && small != &directory->nodes[i]);
		if (idem_rewrite_segments(step, &directory->nodes[i], small ? list_make1(small) : NIL))
			small = NULL;
		bytes += directory->nodes[i].bytes;
		handled += directory->nodes[i].records + 1;
		MemoryContextReset(scratch);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);

	if (handled > 0)
		idem_prune_groups();
	return handled > 0;
}
