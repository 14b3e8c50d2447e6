/*-------------------------------------------------------------------------
 *
 * view.c
 *	  The foreign table behind the view idem_inbox.
 *
 * It looks up the message ids that the plan names, or else scans the records.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/record/view.h"
#include "core/consumer/manifest.h"

#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "lib/qunique.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

typedef struct ViewScan
{
	ExprState  *ids_sought;		/* one id or an array, or NULL */
	ExprState  *consumer_sought;
	ExprState  *first_sought;	/* bounds of received_at, or NULL */
	ExprState  *last_sought;
	IdemDirectory *directory;
	List	   *all_consumers;	/* of IdemManifestEntry, by number */
	MemoryContext context;		/* of the following, reset at a rescan */
	bool		started;
	List	   *consumers;
	Datum	   *ids;
	int64		keys;			/* ids times consumers */
	int64		next_key;
	IdemScan   *records;		/* without ids */
} ViewScan;

static int
compare_consumers(const ListCell *a, const ListCell *b)
{
	int32		x = ((const IdemManifestEntry *) lfirst(a))->id;
	int32		y = ((const IdemManifestEntry *) lfirst(b))->id;

	return x < y ? -1 : x > y;
}

static void
begin_scan(ForeignScanState *node, int flags)
{
	static const Oid types[IDEM_COLUMNS] = {
		TIMESTAMPTZOID, TIMESTAMPTZOID, TIMESTAMPTZOID, TEXTOID, INT4OID, TEXTOID, BYTEAOID, JSONBOID
	};
	List	   *sought = ((ForeignScan *) node->ss.ps.plan)->fdw_exprs;
	TupleDesc	desc = RelationGetDescr(node->ss.ss_currentRelation);
	ViewScan   *scan = node->fdw_state = palloc0(sizeof(ViewScan));

	for (int i = 0; i < IDEM_COLUMNS; i++)
	{
		if (desc->natts != IDEM_COLUMNS || TupleDescAttr(desc, i)->attisdropped ||
			getBaseType(TupleDescAttr(desc, i)->atttypid) != types[i])
			ereport(ERROR,
					(errcode(ERRCODE_FDW_INVALID_DATA_TYPE),
					 errmsg("foreign table \"%s\" does not have the columns of a record",
							RelationGetRelationName(node->ss.ss_currentRelation))));
	}
	scan->ids_sought = ExecInitExpr(linitial(sought), &node->ss.ps);
	scan->consumer_sought = ExecInitExpr(lsecond(sought), &node->ss.ps);
	scan->first_sought = ExecInitExpr(lthird(sought), &node->ss.ps);
	scan->last_sought = ExecInitExpr(lfourth(sought), &node->ss.ps);
	scan->context = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox view",
										  ALLOCSET_SMALL_SIZES);
}

static void
open_inbox(ViewScan *scan, Snapshot snapshot)
{
	(void) idem_records_lock(AccessShareLock, true);
	scan->directory = idem_records_at(snapshot);
	if (scan->consumer_sought == NULL)
	{
		scan->all_consumers = idem_consumer_entries(IDEM_NO_CONSUMER, snapshot);
		list_sort(scan->all_consumers, compare_consumers);
	}
}

static int
compare_ids(const void *a, const void *b)
{
	return idem_message_id_compare(*(const Datum *) a, *(const Datum *) b);
}

/* Set scan->ids to the distinct ids in a value, and return how many they are. */
static int
take_ids(ViewScan *scan, Datum value, Oid type)
{
	Datum	   *values = &value;
	bool	   *isnull = NULL;
	int			count = 1;
	int			valid = 0;

	if (OidIsValid(get_base_element_type(type)))
		values = idem_array_elements(DatumGetArrayTypeP(value), &type, &isnull, &count);
	type = idem_id_type(type);
	scan->ids = palloc(count * sizeof(Datum));
	for (int i = 0; i < count; i++)
	{
		text	   *id;

		if (isnull != NULL && isnull[i])
			continue;
		if ((id = idem_id_text(values[i], type)) == NULL)
			scan->ids[valid++] = idem_message_id_convert(values[i], type);
		else if (VARSIZE_ANY_EXHDR(id) > 0 && VARSIZE_ANY_EXHDR(id) <= IDEM_MAX_ID_BYTES)
			scan->ids[valid++] = idem_message_id_make(id);
	}
	qsort(scan->ids, valid, sizeof(Datum), compare_ids);
	return (int) qunique(scan->ids, valid, sizeof(Datum), compare_ids);
}

static TimestampTz
evaluate_bound(ExprState *bound, ExprContext *context, TimestampTz none)
{
	bool		isnull = true;
	Datum		value = bound != NULL ? ExecEvalExprSwitchContext(bound, context, &isnull) : 0;

	return isnull ? none : DatumGetTimestampTz(value);
}

static void
start(ForeignScanState *node, ViewScan *scan, Snapshot snapshot)
{
	ExprContext *context = node->ss.ps.ps_ExprContext;
	Datum		value;
	bool		isnull;

	scan->started = true;
	scan->keys = scan->next_key = 0;
	scan->consumers = scan->all_consumers;
	if (scan->consumer_sought != NULL)
	{
		value = ExecEvalExprSwitchContext(scan->consumer_sought, context, &isnull);
		scan->consumers = isnull ? NIL : idem_consumer_named(TextDatumGetCString(value), snapshot);
	}
	if (scan->consumers != NIL && scan->ids_sought != NULL)
	{
		value = ExecEvalExprSwitchContext(scan->ids_sought, context, &isnull);
		if (!isnull)
			scan->keys = (int64) list_length(scan->consumers) *
				take_ids(scan, value, exprType((Node *) scan->ids_sought->expr));
	}
	else if (scan->consumers != NIL)
	{
		scan->records = idem_scan_begin(scan->directory, snapshot, scan->consumer_sought == NULL ? NULL
										: &((IdemManifestEntry *) linitial(scan->consumers))->id);
		idem_scan_restrict(scan->records, evaluate_bound(scan->first_sought, context, DT_NOBEGIN),
						   evaluate_bound(scan->last_sought, context, DT_NOEND));
	}
}

/* The next record; returns its consumer, or NULL after the last. */
static const IdemManifestEntry *
next_record(ViewScan *scan, Snapshot snapshot, ExprContext *context, IdemRecord *record)
{
	int			count = list_length(scan->consumers);

	if (count == 0)
		return NULL;
	for (; scan->next_key < scan->keys; ResetExprContext(context))
	{
		const IdemManifestEntry *consumer = list_nth(scan->consumers, (int) (scan->next_key % count));
		IdemKey		key = {consumer->id, scan->ids[scan->next_key++ / count]};

		idem_table_note_read(IDEM_RECENT, snapshot, &key, NULL);
		if (idem_record_find_at(scan->directory, snapshot, &key, record) && !IDEM_IS_FORGOTTEN(record))
			return consumer;
	}
	for (; scan->records != NULL && idem_scan_next(scan->records, record); ResetExprContext(context))
	{
		IdemManifestEntry sought = {.id = idem_record_key(record).consumer_id};
		ListCell	cell = {.ptr_value = &sought};
		const ListCell *found = bsearch(&cell, list_head(scan->consumers), count, sizeof(ListCell),
										(int (*) (const void *, const void *)) compare_consumers);

		if (found != NULL)
			return lfirst(found);
	}
	return NULL;
}

static TupleTableSlot *
next_row(ForeignScanState *node)
{
	ViewScan   *scan = node->fdw_state;
	EState	   *estate = node->ss.ps.state;
	TupleTableSlot *slot = ExecClearTuple(node->ss.ss_ScanTupleSlot);
	const IdemManifestEntry *consumer;
	IdemRecord	record;

	if (!scan->started)
	{
		MemoryContext caller = MemoryContextSwitchTo(estate->es_query_cxt);

		if (scan->directory == NULL)
			open_inbox(scan, estate->es_snapshot);
		MemoryContextSwitchTo(scan->context);
		start(node, scan, estate->es_snapshot);
		MemoryContextSwitchTo(caller);
	}

	consumer = next_record(scan, estate->es_snapshot, node->ss.ps.ps_ExprContext, &record);
	if (consumer == NULL)
		return slot;
	memcpy(slot->tts_values, record.values, sizeof(record.values));
	memcpy(slot->tts_isnull, record.isnull, sizeof(record.isnull));
	slot->tts_values[IDEM_CONSUMER_ID] = CStringGetTextDatum(consumer->name);
	slot->tts_values[IDEM_MESSAGE_ID] = idem_message_id_text_datum(record.values[IDEM_MESSAGE_ID]);
	return ExecStoreVirtualTuple(slot);
}

static void
reset_scan(ForeignScanState *node)
{
	ViewScan   *scan = node->fdw_state;

	if (scan->records != NULL)
		idem_scan_end(scan->records);
	scan->records = NULL;
	scan->started = false;
	MemoryContextReset(scan->context);
}

/*
 * idem_records_handler() → fdw_handler
 */
PG_FUNCTION_INFO_V1(idem_records_handler);
Datum
idem_records_handler(PG_FUNCTION_ARGS)
{
	FdwRoutine *routine = makeNode(FdwRoutine);

	idem_view_planning(routine);
	routine->BeginForeignScan = begin_scan;
	routine->IterateForeignScan = next_row;
	routine->ReScanForeignScan = reset_scan;
	routine->EndForeignScan = reset_scan;
	PG_RETURN_POINTER(routine);
}
