/*-------------------------------------------------------------------------
 *
 * outbox.h
 *	  Outgoing messages, stored with a claim until they are published.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_OUTBOX_H
#define IDEM_OUTBOX_H

#include "core/claim/claim.h"

/* The limits of a stored or outgoing message, as in schema/core/base/common.shared.sql. */
#define IDEM_MAX_BODY_BYTES (16 * 1024 * 1024)
#define IDEM_MAX_HEADERS_BYTES (1024 * 1024)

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

/* outbox_table.c */
extern Datum idem_outbox_ordering_key(Relation table, HeapTuple row);
extern bool idem_outbox_is_scheduled(Relation table, HeapTuple row);
extern bool idem_outbox_stored_here(Relation table, HeapTuple row);
extern void idem_outbox_wake(Relation table, List *rows);
extern Datum idem_outbox_column(Relation table, HeapTuple row, int column);
extern void idem_outbox_insert(const IdemKey *key, bool is_position, Datum *values, bool *isnull);
extern void idem_outbox_enqueue(const IdemKey *key, const text *ordering_key, Datum *values, const bool *isnull);
extern void idem_outbox_store_named(const IdemKey *key, bool is_position, Datum *values, const bool *isnull);
extern List *idem_outbox_read(Relation table, const IdemKey *key);
extern void idem_outbox_discard(const IdemKey *key);
extern bool idem_outbox_has_any(int32 consumer_id);

/* send.c */
extern void idem_check_content(const bytea *body, const Jsonb *headers, bool outgoing);
extern bool idem_marks_effect(Jsonb *headers);

#endif							/* IDEM_OUTBOX_H */
