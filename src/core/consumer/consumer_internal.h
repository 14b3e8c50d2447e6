/*-------------------------------------------------------------------------
 *
 * consumer_internal.h
 *	  The columns of idem_consumer, for the files that read and write them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_CONSUMER_INTERNAL_H
#define IDEM_CONSUMER_INTERNAL_H

#include "core/consumer/consumer.h"

/* Columns of idem_consumer, in C's numbering. */
enum
{
	CONSUMER_ID,
	CONSUMER_NAME,
	CONSUMER_RETENTION,
	CONSUMER_LEASE,
	CONSUMER_OWNER,
	CONSUMER_CREATED_AT,
	CONSUMER_COLUMNS			/* and idem_consumer_renew_column() */
};

/* application.c */
extern bool idem_acts_for_all(void);

/* manifest.c */
extern int	idem_consumer_renew_column(Relation table);
extern bool idem_consumer_renews(Relation table, HeapTuple tuple);

/* consumer.c */
extern void idem_consumer_check_owner(const char *name, Relation table, HeapTuple tuple);
extern void idem_consumer_forget(const char *name);
extern void idem_consumer_forget_on_abort(void);
extern HeapTuple idem_consumer_row(Relation table, const char *name);

#endif							/* IDEM_CONSUMER_INTERNAL_H */
