/*-------------------------------------------------------------------------
 *
 * cursor.c
 *	  Stops a cursor from returning outcomes after their transaction has ended.
 *
 * A PL/pgSQL loop that commits or rolls back first runs its query to the end,
 * and a batch function makes all its claims in the first FETCH.  The remaining
 * rows would say "claimed" for messages that were committed without their work,
 * or whose claims were rolled back.  PostgreSQL refuses the former for an
 * INSERT, but cannot know that a SELECT writes.
 *
 * Only calls in the cursor's own query are watched.  A function that it calls
 * may well do the work too.
 *
 *-------------------------------------------------------------------------
 */
#include "core/claim/claim.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "lib/ilist.h"
#include "tcop/pquery.h"
#include "utils/tuplestore.h"

/* Lives in the memory of the cursor's executor. */
typedef struct ClaimingCursor
{
	dlist_node	node;
	MemoryContextCallback on_free;
	Portal		portal;
	SubTransactionId claimed_in;	/* of the last call; invalid once undone */
	uint64		undone_at;		/* the cursor's position at that rollback */
}			ClaimingCursor;

static dlist_head cursors = DLIST_STATIC_INIT(cursors);

/* Rows fetched since a rollback are stale unless a new call preceded them. */
static void
check_rollback(const ClaimingCursor * cursor)
{
	if (cursor->claimed_in == InvalidSubTransactionId &&
		cursor->portal->portalPos != cursor->undone_at)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cursor returned outcomes of claims that were rolled back"),
				 errhint("Fetch outside the savepoint or exception block.")));
}

/* The executor ends when the cursor is closed, or held past its transaction. */
static void
executor_ends(Datum arg)
{
	const		ClaimingCursor *cursor = (const ClaimingCursor *) DatumGetPointer(arg);
	Tuplestorestate *held = cursor->portal->holdStore;

	check_rollback(cursor);
	if (held != NULL && tuplestore_tuple_count(held) > 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot end a transaction inside a cursor loop that claims messages"),
				 errdetail("The remaining messages would be claimed in this transaction and processed in another."),
				 errhint("Loop over the messages, and claim each one in the body of the loop.")));
}

static void
forget_cursor(void *arg)
{
	dlist_delete(&((ClaimingCursor *) arg)->node);
}

static ClaimingCursor *
find_or_watch(Portal portal)
{
	EState	   *estate = portal->queryDesc->estate;
	ClaimingCursor *cursor;
	dlist_iter	iter;

	dlist_foreach(iter, &cursors)
	{
		cursor = dlist_container(ClaimingCursor, node, iter.cur);
		if (cursor->portal == portal)
		{
			check_rollback(cursor);
			return cursor;
		}
	}

	cursor = MemoryContextAllocZero(estate->es_query_cxt, sizeof(ClaimingCursor));
	cursor->portal = portal;
	cursor->on_free.func = forget_cursor;
	cursor->on_free.arg = cursor;
	dlist_push_head(&cursors, &cursor->node);
	MemoryContextRegisterResetCallback(estate->es_query_cxt, &cursor->on_free);
	RegisterExprContextCallback(CreateExprContext(estate), executor_ends,
								PointerGetDatum(cursor));
	return cursor;
}

/* Called by each function whose claims must commit with their work. */
void
idem_watch_cursor(FunctionCallInfo fcinfo)
{
	Portal		portal = ActivePortal;

	/* Cursors have names.  Only a plain SELECT has a queryDesc. */
	if (portal != NULL && portal->name[0] != '\0' && portal->queryDesc != NULL &&
		portal->queryDesc->estate != NULL &&
		portal->queryDesc->estate->es_query_cxt == fcinfo->flinfo->fn_mcxt)
		find_or_watch(portal)->claimed_in = GetCurrentSubTransactionId();
}

/* A subtransaction rolls back.  Higher ids belong to its children. */
void
idem_cursors_abort_sub(SubTransactionId subid)
{
	dlist_iter	iter;

	dlist_foreach(iter, &cursors)
	{
		ClaimingCursor *cursor = dlist_container(ClaimingCursor, node, iter.cur);

		if (cursor->claimed_in >= subid)
		{
			cursor->claimed_in = InvalidSubTransactionId;
			cursor->undone_at = cursor->portal->portalPos;
		}
	}
}
