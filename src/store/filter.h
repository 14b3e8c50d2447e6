/*-------------------------------------------------------------------------
 *
 * filter.h
 *	  The filter of a sealed generation: whether it certainly lacks a key.
 *
 * Each generation has an index of the access method idem_filter, a blocked
 * Bloom filter of its keys.  It answers "certainly not" or nothing, for all
 * rows that were inserted by transactions that have committed; the unique
 * index stays the only arbiter.  Maintenance builds it (ring/filter_steps.c).
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_FILTER_H
#define IDEM_FILTER_H

#include "store/store.h"

#include "storage/block.h"
#include "utils/relcache.h"

typedef enum IdemFilterState
{
	IDEM_FILTER_OFF,			/* it knows nothing, and nobody tells it */
	IDEM_FILTER_COLLECTING,		/* whoever inserts a row tells it */
	IDEM_FILTER_READY			/* and it knows all rows */
} IdemFilterState;

/* What its first page says, as it is there. */
typedef struct IdemFilterMeta
{
	uint32		magic;
	uint32		version;
	uint32		state;
	uint32		lines;			/* of 512 bits, for keys to be in */
	BlockNumber pages;			/* of lines; 0: not planned yet */
	BlockNumber allocated;		/* of these are there, and empty at first */
	BlockNumber scanned;		/* of the table, these blocks are in it */
} IdemFilterMeta;

/* filter.c */
extern bool idem_filter_denies(int generation, const IdemKey *key);
extern bool idem_filter_lacks(Relation index, const IdemKey *key);
extern void idem_filter_enter(int generation, const IdemKey *key);
extern Relation idem_filter_open(int generation, LOCKMODE lockmode, bool wait);
extern void idem_filter_close(Relation index, LOCKMODE lockmode);
extern void idem_filter_init(void);

/* filter_page.c */
extern bool idem_filter_read(Relation index, IdemFilterMeta *meta);
extern void idem_filter_write(Relation index, const IdemFilterMeta *meta,
							  bool state_changed);
extern void idem_filter_plan(IdemFilterMeta *meta, double rows);
extern void idem_filter_allocate(Relation index, IdemFilterMeta *meta,
								 BlockNumber most);
extern uint64 idem_filter_hash(const IdemKey *key);
extern void idem_filter_add(Relation index, const IdemFilterMeta *meta,
							const uint64 *hashes, int n);

#endif							/* IDEM_FILTER_H */
