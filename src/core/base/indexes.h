/*-------------------------------------------------------------------------
 *
 * indexes.h
 *	  The extension's indexes, and how to repair them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_INDEXES_H
#define IDEM_INDEXES_H

#include "core/base/base.h"

extern bool idem_index_is_usable(const char *name, Oid relid);
extern void idem_require_index(Oid schema, const char *name, Oid relid);

#endif							/* IDEM_INDEXES_H */
