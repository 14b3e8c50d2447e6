/*-------------------------------------------------------------------------
 *
 * rewrite.c
 *	  Replaces segments with a new one: to expire, salvage or combine them.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"

#include "utils/memutils.h"
#include "utils/snapmgr.h"

/*
 * Every session reads the row of every segment.  Those that are far smaller
 * than a step would make them come from idem_pack() or from forgetting.
 */
#define TINY_RECORDS 250
#define TINY_BYTES (64 * 1024)

/* How many of them are combined at once. */
#define MIN_COMBINED 8
#define MAX_COMBINED 64
#define MAX_COMBINED_BYTES (MIN_COMBINED * TINY_BYTES)

typedef struct Source
{
	IdemBlockScan scan;
	IdemPacked *next;
} Source;

/* step: NULL if nothing is to expire. */
static void
find_survivor(IdemStep *step, Source *source)
{
	IdemPacked *record;

	while ((record = idem_blocks_next_record(&source->scan)) != NULL && step != NULL &&
		   idem_has_expired(step, record->consumer_id, record->retained_from))
	{
		if (!TIMESTAMP_IS_NOEND(record->completed_at))
			idem_count_expired(step, record->consumer_id);
	}
	source->next = record;
}

static void
open_source(IdemStep *step, Source *source, const IdemNode *segment, bool salvage)
{
	idem_blocks_begin(&source->scan, segment, SnapshotSelf, 0);
	source->scan.salvage = salvage;
	find_survivor(step, source);
}

/* The source whose record comes first, or NULL. */
static Source *
first_source(Source *sources, int count)
{
	Source	   *first = NULL;

	for (Source *source = sources; source < sources + count; source++)
	{
		if (source->next != NULL &&
			(first == NULL || idem_packed_compare(source->next, first->next) < 0))
			first = source;
	}
	return first;
}

static bool
rewrite(IdemStep *step, const IdemNode *segment, const List *others, bool salvage)
{
	MemoryContext context = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox rewrite",
												  ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);
	Source	   *sources = palloc((1 + list_length(others)) * sizeof(Source));
	IdemSegmentWriter writer;
	Source	   *source;
	int			count = 1;

	open_source(step, &sources[0], segment, salvage);
	for (; sources[0].next != NULL && count <= list_length(others); count++)
		open_source(step, &sources[count], list_nth(others, count - 1), salvage);

	idem_segment_begin(&writer);
	while ((source = first_source(sources, count)) != NULL)
	{
		idem_segment_add(&writer, source->next);
		find_survivor(step, source);
	}
	idem_segment_end(&writer);
	for (int i = 0; i < count; i++)
		idem_node_delete(sources[i].scan.segment);

	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
	return count > 1;
}

/*
 * Replace a segment with its records that have not expired.  If there are any,
 * the other segments are replaced along with it; returns whether any was.
 */
bool
idem_rewrite_segments(IdemStep *step, const IdemNode *segment, const List *others)
{
	return rewrite(step, segment, others, false);
}

/* Replace a segment with what can still be read of it. */
void
idem_salvage_segment(const IdemNode *segment)
{
	(void) rewrite(NULL, segment, NIL, true);
}

/* Replace the oldest tiny segments with one; false if there are too few. */
bool
idem_combine_segments(void)
{
	IdemDirectory *directory = idem_directory_read(SnapshotSelf);
	List	   *tiny = NIL;
	int64		bytes = 0;

	for (int i = 0; i < directory->count && list_length(tiny) < MAX_COMBINED &&
		 bytes < MAX_COMBINED_BYTES; i++)
	{
		IdemNode   *node = &directory->nodes[i];

		if (!node->is_group && node->records < TINY_RECORDS && node->bytes < TINY_BYTES)
		{
			tiny = lappend(tiny, node);
			bytes += node->bytes;
		}
	}
	if (list_length(tiny) < MIN_COMBINED)
		return false;

	(void) rewrite(NULL, linitial(tiny), list_copy_tail(tiny, 1), false);
	idem_prune_groups();
	return true;
}
