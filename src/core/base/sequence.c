/*-------------------------------------------------------------------------
 *
 * sequence.c
 *	  Advances the extension's sequences without changing lastval().
 *
 * Applications read lastval() for the key of their own last insert, so a call
 * in between must not use nextval().
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "commands/sequence.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/fmgrprotos.h"
#include "utils/rel.h"

/* One less than the next value.  Assigns no transaction ID. */
int64
idem_sequence_last(IdemRelation name)
{
	Relation	sequence = idem_table_open(name, AccessShareLock);
	Buffer		buffer = ReadBuffer(sequence, 0);
	Page		page = BufferGetPage(buffer);
	HeapTupleData tuple;
	Form_pg_sequence_data data;
	int64		last;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	tuple.t_data = (HeapTupleHeader)
		PageGetItem(page, PageGetItemId(page, FirstOffsetNumber));
	data = (Form_pg_sequence_data) GETSTRUCT(&tuple);
	last = data->is_called ? data->last_value : data->last_value - 1;
	UnlockReleaseBuffer(buffer);
	table_close(sequence, AccessShareLock);

	return last;
}

/* Take the next value.  The caller needs no privilege on the sequence. */
int64
idem_sequence_next(IdemRelation name)
{
	Relation	sequence = idem_table_open(name, RowExclusiveLock);
	Oid			user;
	int			context;
	int64		next;

	/* Makes the read and setval() one step among the extension's callers. */
	LockDatabaseObject(RelationRelationId, RelationGetRelid(sequence), 0,
					   ExclusiveLock);
	next = idem_sequence_last(name) + 1;
	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(sequence->rd_rel->relowner,
						   context | SECURITY_LOCAL_USERID_CHANGE);
	(void) DirectFunctionCall2(setval_oid,
							   ObjectIdGetDatum(RelationGetRelid(sequence)),
							   Int64GetDatum(next));
	SetUserIdAndSecContext(user, context);
	UnlockDatabaseObject(RelationRelationId, RelationGetRelid(sequence), 0,
						 ExclusiveLock);
	table_close(sequence, NoLock);

	return next;
}
