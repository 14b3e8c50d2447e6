/*-------------------------------------------------------------------------
 *
 * state.h
 *	  The state of maintenance, and the steps that change history.
 *
 * The caller of a step holds ShareUpdateExclusiveLock on idem_ring and has
 * locked the tables.  It writes the state in the same transaction.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STATE_H
#define IDEM_STATE_H

#include "core/history/history.h"

#include "access/transam.h"

/* For assertions: this session is the only one that may change history. */
#define IDEM_HOLDS_STEP_LOCK() \
	idem_holds_lock(idem_relation(IDEM_RING_TABLE), ShareUpdateExclusiveLock)

#define IDEM_MAX_MARKS 100

/* About how many records one step packs, and how many it expires. */
#define IDEM_STEP_RECORDS 250000

/* About how many bytes of history one step expires. */
#define IDEM_STEP_BYTES (64 * 1024 * 1024)

/* How much time had been skipped by a moment; see clock.c. */
typedef struct IdemMark
{
	TimestampTz at;
	int64		skipped;
} IdemMark;

/* What history was like when the state was written; 0 if unknown. */
typedef struct IdemSummary
{
	int64		last_segment_id;
	int64		records;
} IdemSummary;

/* The row of idem_ring.  Durations are in microseconds. */
typedef struct IdemState
{
	HeapTuple	row;			/* NULL if there is none yet */
	int			generation;		/* the current one before version 1.2 */
	TimestampTz counted_at;
	int64		skipped;
	int64		age;			/* no record counts as older than this */
	int64		since_trim;
	int			nmarks;
	IdemMark	marks[IDEM_MAX_MARKS];
	int64		retention;		/* as last applied, or 0 */
	int64		configured_retention;	/* by idem_set_retention(), or 0 */
	const char *paused;			/* what is wrong with a load, or NULL */
	bool		packing;		/* a pass over the tables is under way */
	int			packing_table;
	BlockNumber packing_block;
	FullTransactionId vacuum_after; /* deleted rows; invalid if none did */
	TimestampTz shrunk_at;		/* see maintenance/shrink.c; 0 if never */
	int64		due_in;			/* until the next step; negative if overdue */
	IdemSummary summary;		/* only read */
} IdemState;

typedef struct IdemPolicy
{
	int32		consumer_id;
	int64		retention;
	int64		expired;		/* counted by the current step */
} IdemPolicy;

/* What a step goes by. */
typedef struct IdemStep
{
	IdemState	state;
	int			npolicies;
	IdemPolicy *policies;		/* of all consumers, by number */
	int64		due_in;			/* the least that any part has reported */
	bool		deleted;		/* rows of records, which need vacuuming */
	int64		packed;			/* records */
	int64		expired;		/* records, of removed consumers too */
} IdemStep;

/* state.c */
extern HeapTuple idem_state_row(Snapshot snapshot);
extern void idem_state_read(Relation table, Snapshot snapshot, IdemState *state);
extern void idem_history_written(TM_Result result);
extern void idem_state_write(Relation table, IdemState *state);

/* clock.c */
extern int64 idem_clock_longest_advance(void);
extern int64 idem_clock_advance(IdemState *state);
extern TimestampTz idem_clock_at(const IdemState *state, TimestampTz time);
extern int64 idem_clock_age(const IdemState *state, TimestampTz reading);

/* policy.c */
extern int64 idem_retention_of(const IdemStep *step, int32 consumer_id);
extern int	idem_policy_compare(const void *a, const void *b);
extern int64 idem_cleanup_due_in(const IdemState *state);
extern int64 idem_expiry_due_in(const IdemStep *step, int32 consumer_id,
								TimestampTz retained_from);
extern bool idem_has_expired(const IdemStep *step, int32 consumer_id,
							 TimestampTz retained_from);
extern void idem_count_expired(IdemStep *step, int32 consumer_id);

/* expire.c */
extern bool idem_expire_segments(IdemStep *step);

/* rewrite.c */
extern bool idem_rewrite_segments(IdemStep *step, const IdemNode *segment,
								  const List *others);
extern void idem_salvage_segment(const IdemNode *segment);
extern bool idem_combine_segments(void);

/* merge.c */
extern void idem_prune_groups(void);
extern bool idem_merge_filters(void);

/* supersede.c */
extern void idem_supersede(const List *nodes, IdemPacked **keys, int count);

/* pack.c */
typedef enum IdemTableNeed
{
	IDEM_TABLE_EMPTY,
	IDEM_TABLE_FINE,
	IDEM_TABLE_EXPIRE,
	IDEM_TABLE_PACK
} IdemTableNeed;

extern IdemTableNeed idem_survey_table(IdemStep *step, const IdemDirectory *directory);
extern void idem_pack_start(IdemState *state);
extern bool idem_drain_start(IdemState *state);
extern bool idem_pass_is_long(const IdemState *state);
extern int64 idem_pack_batch(IdemStep *step);
extern bool idem_expire_rows(IdemStep *step);

#endif							/* IDEM_STATE_H */
