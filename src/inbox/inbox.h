/*-------------------------------------------------------------------------
 *
 * inbox.h
 *	  The verbs: what SQL calls to claim, complete, take over, resolve.
 *
 * Promises that a message is claimed once while its record is kept, and what
 * a transaction's end says of its claims: checks before the commit, counters
 * and failing messages after it.  It does not know when maintenance comes, nor
 * who looks at the counters.
 *
 * Invariants.  A verb decides on the latest version of a record and changes
 * that very version, or starts again.  A claim locks the consumer's row before the
 * record.  No buffer is held between two steps.  What is remembered of a transaction's claims lives
 * in TopTransactionContext; all else in the call's memory context.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_INBOX_H
#define IDEM_INBOX_H

#include "base/base.h"

/* guard.c */
extern void idem_guard_init(void);

/* strict.c */
extern void idem_strict_init(void);

#endif							/* IDEM_INBOX_H */
