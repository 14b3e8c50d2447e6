/*-------------------------------------------------------------------------
 *
 * write_executor.h
 *	  The executor state of a single-row write.  Private to write.c.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WRITE_EXECUTOR_H
#define IDEM_WRITE_EXECUTOR_H

#include "core/table/table_internal.h"

#include "commands/trigger.h"

typedef struct IdemStatement
{
	CmdType		command;
	Relation	table;
	EState	   *estate;
	ResultRelInfo *target;
	TransitionCaptureState *transition;
	TupleTableSlot *row;		/* the new version; NULL for a delete */
	ItemPointerData old_tid;	/* of the version to update or delete */
	bool		written;
	bool		pushed_snapshot;
	MemoryContext caller_context;
} IdemStatement;

extern void idem_statement_begin(IdemStatement *statement, Relation table,
								 HeapTuple old_row, HeapTuple new_row);
extern void idem_statement_before_row(IdemStatement *statement, int columns);
extern void idem_statement_after_row(IdemStatement *statement,
									 IdemUpdatedIndexes indexes);
extern void idem_statement_end(IdemStatement *statement);

#endif							/* IDEM_WRITE_EXECUTOR_H */
