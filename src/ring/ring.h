/*-------------------------------------------------------------------------
 *
 * ring.h
 *	  Which generation is which, and how that changes.
 *
 * Promises a view of the ring that is never more than one step old for who
 * gets a transaction id, then accepts invalidations, then asks for it; steps
 * that wait for nobody; and that no record is lost to a snapshot that is
 * held: a record leaves its generation through here.  It does not know
 * claims, nor what a record's fields mean beyond whether it is unfinished and
 * how long it is to be kept.
 *
 * Invariants.  Locks: one maintainer at a time, by ShareUpdateExclusiveLock
 * on idem_ring, which comes first; every table's lock after it is tried, not
 * waited for, that of the sealed generation before those of its indexes and
 * TOAST table.  No buffer is held between two calls.  Views are returned by
 * value; the cached one is the backend's.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_RING_H
#define IDEM_RING_H

#include "store/store.h"

/*
 * The generations that a claim deals with; -1: there is none. Backends read
 * it once and keep it until an invalidation arrives.
 */
typedef struct IdemView
{
	uint64		version;		/* of this backend's cache */
	int			previous;		/* sealed, may hold records */
	int			kept;			/* IDEM_KEPT, if it may hold records */
	int			current;		/* its index arbitrates */
	int			next;			/* being opened: takes the records */
	uint32		spares;			/* a bit for each spare that is not empty */
} IdemView;

/* The columns that tell when an entry was settled and a decision made. */
#define IDEM_QUARANTINE_DISMISSED_AT 9
#define IDEM_RESOLUTION_RESOLVED_AT 1

/* ring.c */
extern IdemView idem_ring_view(void);
extern void idem_ring_init(void);
extern void idem_ring_forget_view(void);
extern bool idem_view_equal(const IdemView *a, const IdemView *b);
extern bool idem_ring_hold(const IdemView *found_under, int generation);
extern bool idem_find_in_spares(const IdemView *under, const IdemKey *key,
								IdemRecord *record);

/* departure.c: the way to delete and move records */
extern bool idem_record_delete(const IdemRecord *record);
extern bool idem_record_move(IdemRecord *record, int generation);
extern bool idem_record_renew(IdemRecord *record, int generation);

/* maintain.c */
extern const char *idem_maintain_step(int64 *due_in, const char **paused);

/* horizon.c */
extern TransactionId idem_oldest_active_xid(void);

/* standby.c */
extern bool idem_standby_find(const IdemKey *key, IdemRecord *record);

#endif							/* IDEM_RING_H */
