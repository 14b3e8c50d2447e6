/*-------------------------------------------------------------------------
 *
 * old_tables.h
 *	  What remains of the storage of versions 1.0 and 1.1.
 *
 * They kept records in three rotating generations and in idem_kept, and their
 * dumps and publishers still fill those tables.  A table is searched while it
 * has blocks, and maintenance drains it.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_OLD_TABLES_H
#define IDEM_OLD_TABLES_H

#include "core/table/table.h"

extern uint32 idem_old_tables(void);
extern bool idem_find_old(uint32 tables, Snapshot snapshot, const IdemKey *key,
						  IdemRecord *record);
extern bool idem_move_old_row(Relation table, IdemRecord *record);

#endif							/* IDEM_OLD_TABLES_H */
