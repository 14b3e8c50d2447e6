/*-------------------------------------------------------------------------
 *
 * admin.h
 *	  Operators' tools, which span several subjects.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_ADMIN_H
#define IDEM_ADMIN_H

#include "optional/attempt/attempt.h"
#include "optional/letter/letter.h"
#include "optional/outbox/outbox.h"
#include "optional/stream/stream.h"

/* resolution.c */
extern void idem_note_resolution(const IdemCall *call, const char *entry,
								 const char *action, bool changed);
extern void idem_note_summary(const IdemCall *call, const char *entry,
							  const char *action, bool changed, const char *summary);

/* forget.c */
extern bool idem_call_forget(IdemCall *call);
extern bool idem_forget_if(IdemCall *call, IdemRecord *record,
						   bool (*is_meant) (const IdemRecord *record,
											 const void *arg),
						   const void *arg);

/* forget_many.c */
extern void idem_prevent_in_transaction_block(const char *function,
											  FunctionCallInfo fcinfo);

#endif							/* IDEM_ADMIN_H */
