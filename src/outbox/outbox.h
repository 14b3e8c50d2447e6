/*-------------------------------------------------------------------------
 *
 * outbox.h
 *	  Access to idem_outbox, the table of unsent messages.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_OUTBOX_H
#define IDEM_OUTBOX_H

#include "claim/claim.h"

/* Columns of idem_outbox, from 0. */
enum
{
	OUTBOX_STORED_AT,
	OUTBOX_ID,
	OUTBOX_CONSUMER_ID,
	OUTBOX_MESSAGE_ID,
	OUTBOX_DESTINATION,
	OUTBOX_HEADERS,
	OUTBOX_BODY,
	OUTBOX_COLUMNS
};

extern Datum idem_outbox_column(Relation table, HeapTuple row, int column);
extern void idem_outbox_insert(const IdemKey *key, Datum *values, bool *isnull);
extern List *idem_outbox_read(Relation table, const IdemKey *key);
extern void idem_outbox_discard(const IdemKey *key);
extern bool idem_outbox_dismiss(const IdemKey *key);
extern bool idem_outbox_has_any(int32 consumer_id);

#endif							/* IDEM_OUTBOX_H */
