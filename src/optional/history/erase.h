/*-------------------------------------------------------------------------
 *
 * erase.h
 *	  Removes packed records before they expire.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_ERASE_H
#define IDEM_ERASE_H

#include "core/history/history.h"

extern int64 idem_history_erase(int32 consumer_id, const Datum *ids, int count);

#endif							/* IDEM_ERASE_H */
