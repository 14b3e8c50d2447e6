/*-------------------------------------------------------------------------
 *
 * tally.h
 *	  What a transaction has done so far, counted per consumer.
 *
 * Any layer above counts into it; only the end of a transaction takes it out.
 * A tally lives until then, in TopTransactionContext.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_TALLY_H
#define IDEM_TALLY_H

#include "core/base/base.h"

/*
 * What is counted of a consumer; first what was answered, then what was done,
 * which a rollback undoes.
 */
typedef enum IdemCount
{
	IDEM_COUNT_DUPLICATE,
	IDEM_COUNT_BUSY,
	IDEM_COUNT_IN_PROGRESS,
	IDEM_COUNT_NEEDS_RECONCILIATION,
	IDEM_COUNT_MISMATCH,
	IDEM_COUNT_OUT_OF_ORDER,
	IDEM_COUNT_WAITS,			/* for another open transaction */
	IDEM_COUNT_WAITED,			/* so long in all, in microseconds */
	IDEM_COUNT_ROLLED_BACK,		/* claims */
	IDEM_COUNT_CLAIMED,
	IDEM_COUNT_BEGUN,			/* of these, by idem_begin() */
	IDEM_COUNT_COMPLETED,		/* two-phase records */
	IDEM_COUNT_TAKEN_OVER,
	IDEM_COUNT_ABANDONED,
	IDEM_COUNT_EXPIRED,			/* records */
	IDEM_SHARED_COUNTS,

	/* for the transaction itself */
	IDEM_COUNT_REGISTERED = IDEM_SHARED_COUNTS, /* the consumer itself */
	IDEM_COUNT_FORGOTTEN,		/* its own claims */
	IDEM_COUNTS
} IdemCount;

#define IDEM_FIRST_EFFECT IDEM_COUNT_CLAIMED

/* Consumers are numbered from 1. */
#define IDEM_NO_CONSUMER 0

/* The counts of one consumer in one open subtransaction. */
typedef struct IdemTally
{
	SubTransactionId subid;
	Oid			consumers;		/* the table that numbers them */
	int32		consumer_id;
	int64		counts[IDEM_COUNTS];
} IdemTally;

extern void idem_tally_add(int32 consumer_id, IdemCount what, int64 n);
extern int64 idem_tally_get(const int32 *consumer_id, IdemCount what);
extern const IdemTally *idem_tallies(int *n);
extern void idem_tally_end_sub(bool committed, SubTransactionId subid,
							   SubTransactionId parent);
extern const IdemTally *idem_tally_end(bool committed, int *n);

#endif							/* IDEM_TALLY_H */
