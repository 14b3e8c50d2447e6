/*-------------------------------------------------------------------------
 *
 * record.h
 *	  A message's record, whether it is a row or packed.
 *
 * A change applies to the version that was found.  If that is no longer the
 * latest, the function returns false and the caller repeats its lookup.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_RECORD_H
#define IDEM_RECORD_H

#include "core/history/history.h"

/* find.c */
extern IdemProbe idem_record_probe(const IdemKey *key, IdemLookup *lookup,
								   IdemRecord *record, TransactionId *pending);
extern bool idem_record_find(const IdemKey *key, IdemRecord *record);
extern IdemDirectory *idem_records_at(Snapshot snapshot);
extern bool idem_record_find_at(const IdemDirectory *directory, Snapshot snapshot,
								const IdemKey *key, IdemRecord *record);
extern void idem_record_check_serializable(const IdemRecord *record);
extern bool idem_record_await_durable(const IdemRecord *record,
									  const IdemPatience *patience);

/* change.c */
extern bool idem_record_insert(IdemRecord *record, IdemLookup *lookup);
extern TM_Result idem_record_lock_within(const IdemRecord *record,
										 const IdemPatience *patience);
extern bool idem_record_lock(const IdemRecord *record);
extern TM_Result idem_record_update_within(IdemRecord *record,
										   const IdemPatience *patience);
extern bool idem_record_update(IdemRecord *record);
extern bool idem_record_replace(IdemRecord *old, IdemRecord *record,
								IdemLookup *lookup);
extern void idem_record_retain_from(IdemRecord *record, TimestampTz since);
extern bool idem_record_give_up(IdemRecord *record);

/* serializable.c */
extern void idem_record_note_read(Snapshot snapshot, const IdemKey *key,
								  const IdemRecord *found);
extern void idem_record_note_override(const IdemKey *key);

/* tables.c */
extern bool idem_records_lock(LOCKMODE lockmode, bool wait);
extern List *idem_drained_tables(void);

#endif							/* IDEM_RECORD_H */
