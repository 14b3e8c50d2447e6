/*-------------------------------------------------------------------------
 *
 * ring_internal.h
 *	  The ring's whole state, for the files that change it.
 *
 * It is read, changed and written in one transaction, by who holds the
 * maintainer's lock (see ring.h).
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_RING_INTERNAL_H
#define IDEM_RING_INTERNAL_H

#include "ring/ring.h"

#include "access/transam.h"

/* So many turns are remembered, for retentions of so many turns. */
#define IDEM_MAX_TURNS 100

/* What the search for survivors goes through, one after the other. */
typedef enum IdemSurvivorPhase
{
	IDEM_SURVIVORS_UNSEARCHED,
	IDEM_SURVIVORS_UNFINISHED,	/* the index of unfinished records */
	IDEM_SURVIVORS_KEPT,		/* the records of consumers kept longer */
	IDEM_SURVIVORS_NONE			/* it has come to its end */
} IdemSurvivorPhase;

/*
 * How far the search for survivors in the sealed generation has come: to the
 * first entry of an index that is not before this one.  What lies before has
 * been moved or need not be; a search that began there would go through all
 * that was moved, which stays in the index while an old snapshot is held.
 */
typedef struct IdemSurvivorPlace
{
	IdemSurvivorPhase phase;
	uint64		policies;		/* a hash of those that it goes by */
	int32		consumer_id;
	bool		at_entry;		/* else at the phase's or consumer's first */
	TimestampTz received_at;	/* while unfinished records are searched */
	Datum		message_id;		/* while those kept longer are */
} IdemSurvivorPlace;

/* Transactions whose snapshots may miss a survivor; see horizon.c. */
typedef struct IdemReaders
{
	int			round;			/* 0: none have been noted yet */
	int			count;
	int64	   *ids;
} IdemReaders;

/* The ring's state, see idem_ring; ages in microseconds. */
typedef struct IdemRing
{
	bool		exists;			/* whether there is a row yet */
	ItemPointerData tid;
	TransactionId xmin;
	int			current;
	bool		next_open;
	bool		previous_sealed;
	bool		look_in_kept;	/* it may hold records */
	bool		filter_collects;	/* previous' one, as far as all know */
	bool		has_horizon;
	FullTransactionId horizon;	/* older transactions may hold older views */
	bool		has_snapshot_horizon;
	FullTransactionId snapshot_horizon; /* older snapshots miss survivors */
	int64		departures;		/* counted when that was stored */
	IdemSurvivorPlace survivors;
	bool		kept_is_due;	/* to be looked through for what expired */
	BlockNumber kept_block;		/* from here on */
	int64		current_age;	/* counted since current was opened */
	int64		previous_age;	/* counted since previous was sealed */
	int64		skipped;		/* passed without being counted */
	int			nturns;			/* the latest turns, oldest first */
	TimestampTz turned_at[IDEM_MAX_TURNS];
	int64		turned_skipped[IDEM_MAX_TURNS]; /* skipped by then */
	TimestampTz counted_at;
	TimestampTz opened_at;
	TimestampTz sealed_at;		/* DT_NOBEGIN: nothing is sealed */
	int64		retention;		/* 0: none is stored */
	int64		configured_retention;	/* by idem_set_retention(), or 0 */
	const char *paused;			/* what is wrong with a load, or NULL */
	IdemReaders readers;
} IdemRing;

/* What came of one step of the search for survivors. */
typedef enum IdemSurvivors
{
	IDEM_SURVIVORS_MOVED,		/* some were moved, or passed by */
	IDEM_SURVIVORS_HELD,		/* somebody is in the way */
	IDEM_SURVIVORS_UNSEEN,		/* claims do not look where they would go */
	IDEM_SURVIVORS_GONE			/* there are none left */
} IdemSurvivors;

/* What came of an attempt to go on with the sealed generation's filter. */
typedef enum IdemFilterStep
{
	IDEM_FILTER_NO_STEP,		/* it is ready, or somebody is in the way */
	IDEM_FILTER_WAITS,			/* for those with an older view */
	IDEM_FILTER_STEP
} IdemFilterStep;

/* ring.c */
extern bool idem_has_blocks(IdemRelation relation);
extern void idem_ring_read(Relation table, IdemRing *ring);
extern bool idem_ring_write(Relation table, IdemRing *ring, bool view_changed);
extern void idem_ring_note_turn(IdemRing *ring);
extern int64 idem_ring_skipped_since(const IdemRing *ring, TimestampTz start);
extern IdemView idem_view_of_ring(const IdemRing *ring);

/* departure.c */
extern int64 idem_departures(void);

/* added_columns.c */
extern void idem_ring_read_added(Relation table, HeapTuple row, IdemRing *ring);
extern bool idem_ring_write_added(Relation table, const IdemRing *ring);

/* adopt.c */
extern bool idem_adopt_load(IdemRing *ring);
extern bool idem_clear_placeholders(int generation);

/* horizon.c */
extern bool idem_views_passed(const IdemRing *ring);
extern bool idem_snapshots_passed(IdemRing *ring, Relation table);

/* retention.c */
extern int64 idem_retention_in_force(const IdemRing *ring);
extern void idem_apply_retention(IdemRing *ring);

/* history.c */
extern bool idem_delete_until(IdemRelation relation, AttrNumber time_column,
							  TimestampTz limit);
extern void idem_trim_history(const IdemRing *ring);

/* survivor.c */
extern IdemSurvivors idem_move_survivors(int generation, int current,
										 IdemRing *ring);
extern bool idem_survivors_gone(int generation, IdemRing *ring);
extern void idem_truncate(Relation table);

/* filter_steps.c */
extern IdemFilterStep idem_filter_step(int generation, bool may_step,
									   IdemRing *ring);

/* kept.c */
extern bool idem_kept_by_policy(const IdemRing *ring, TupleTableSlot *slot,
								const Interval *retention);
extern List *idem_policies_read(const IdemRing *ring);
extern uint64 idem_policies_hash(const List *policies);
extern bool idem_kept_expire(IdemRing *ring);
extern void idem_kept_turn(IdemRing *ring);

#endif							/* IDEM_RING_INTERNAL_H */
