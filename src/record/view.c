/*-------------------------------------------------------------------------
 *
 * view.c
 *	  The foreign table behind the view idem_inbox.
 *
 * A foreign scan receives the query's conditions, so it can look up a message id
 * instead of unpacking all of history.  The executor checks them all again.
 *
 *-------------------------------------------------------------------------
 */
#include "record/record.h"
#include "consumer/manifest.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "foreign/fdwapi.h"
#include "lib/qunique.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"
#include "optimizer/paths.h"
#include "optimizer/planmain.h"
#include "optimizer/restrictinfo.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

/* The table has the columns of idem_record, with these two as text. */
#define ID_ATTNUM (IDEM_MESSAGE_ID + 1)
#define CONSUMER_ATTNUM (IDEM_CONSUMER_ID + 1)

#define RECORDS_PER_PAGE 300
#define LOOKUP_COST 10.0

typedef struct ViewScan
{
	ExprState  *ids_sought;		/* one id or an array, or NULL */
	ExprState  *consumer_sought;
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

static bool
is_column(Node *node, const RelOptInfo *rel, AttrNumber attnum)
{
	while (IsA(node, RelabelType))
		node = (Node *) ((RelabelType *) node)->arg;
	return IsA(node, Var) && ((Var *) node)->varno == (int) rel->relid &&
		((Var *) node)->varattno == attnum && ((Var *) node)->varlevelsup == 0;
}

/* Whether a function compares an id's text, directly or as a uuid or number. */
static bool
is_equality(Oid function, Oid collation, AttrNumber attnum)
{
	if (OidIsValid(collation) && !get_collation_isdeterministic(collation))
		return false;
	return function == F_TEXTEQ ||
		(attnum == ID_ATTNUM &&
		 (strcmp(get_func_name(function), "idem_message_id_eq_uuid") == 0 ||
		  strcmp(get_func_name(function), "idem_message_id_eq_int8") == 0));
}

static Node *sought_value(PlannerInfo *root, const RelOptInfo *rel, List *clauses,
						  AttrNumber attnum);

/* An array of the one id that each alternative names, or NULL. */
static Node *
sought_alternatives(PlannerInfo *root, const RelOptInfo *rel, List *alternatives)
{
	ArrayExpr  *array = makeNode(ArrayExpr);
	ListCell   *lc;

	check_stack_depth();
	foreach(lc, alternatives)
	{
		Node	   *id = sought_value(root, rel, make_ands_implicit(lfirst(lc)), ID_ATTNUM);

		if (id == NULL || exprType(id) != TEXTOID)
			return NULL;
		array->elements = lappend(array->elements, id);
	}
	array->array_typeid = TEXTARRAYOID;
	array->element_typeid = TEXTOID;
	array->location = -1;
	return (Node *) array;
}

/* What some clauses say that a column equals, or NULL. */
static Node *
sought_value(PlannerInfo *root, const RelOptInfo *rel, List *clauses, AttrNumber attnum)
{
	ListCell   *lc;

	foreach(lc, clauses)
	{
		Expr	   *clause = IsA(lfirst(lc), RestrictInfo)
		? ((RestrictInfo *) lfirst(lc))->clause : lfirst(lc);
		OpExpr	   *op = (OpExpr *) clause;
		ScalarArrayOpExpr *any = (ScalarArrayOpExpr *) clause;
		Node	   *value = NULL;

		if (IsA(op, OpExpr) && list_length(op->args) == 2 &&
			is_equality(get_opcode(op->opno), op->inputcollid, 0))
			value = is_column(linitial(op->args), rel, attnum) ? lsecond(op->args)
				: is_column(lsecond(op->args), rel, attnum) ? linitial(op->args) : NULL;
		else if (IsA(any, ScalarArrayOpExpr) && any->useOr && attnum == ID_ATTNUM &&
				 is_column(linitial(any->args), rel, attnum) &&
				 is_equality(get_opcode(any->opno), any->inputcollid, attnum))
			value = lsecond(any->args);
		else if (is_orclause(clause) && attnum == ID_ATTNUM)
			value = sought_alternatives(root, rel, ((BoolExpr *) clause)->args);
		if (value != NULL && !bms_is_member((int) rel->relid, pull_varnos(root, value)) &&
			!contain_volatile_functions(value) && !contain_subplans(value))
			return value;
	}
	return NULL;
}

static double
pages_of(IdemRelation table)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(idem_relation(table)));
	double		pages = 0;

	if (HeapTupleIsValid(tuple))
	{
		pages = ((Form_pg_class) GETSTRUCT(tuple))->relpages;
		ReleaseSysCache(tuple);
	}
	return pages;
}

/* As a query on the tables would, hold their locks until the transaction ends. */
static void
lock_tables(void)
{
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
		(void) idem_lock(IDEM_RECORDS(i), AccessShareLock, true);
	(void) idem_history_lock(AccessShareLock, true);
}

static void
estimate_size(PlannerInfo *root, RelOptInfo *rel, Oid table)
{
	double		pages = 10 + pages_of(IDEM_BLOCK_TABLE);

	/* Before the statement's snapshot: pg_repack's swap is not MVCC-safe. */
	lock_tables();
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
		pages += pages_of(IDEM_RECORDS(i)) / 3;
	rel->tuples = pages * RECORDS_PER_PAGE;
	rel->rows = sought_value(root, rel, rel->baserestrictinfo, ID_ATTNUM) != NULL ? 1
		: clamp_row_est(rel->tuples * (rel->baserestrictinfo != NIL ? 0.5 : 1));
}

static bool
is_id_member(PlannerInfo *root, RelOptInfo *rel, EquivalenceClass *class,
			 EquivalenceMember *member, void *arg)
{
	return is_column((Node *) member->em_expr, rel, ID_ATTNUM);
}

/* A path of its own, and one for each join that supplies the id. */
static void
add_paths(PlannerInfo *root, RelOptInfo *rel, Oid table)
{
	bool		has_id = sought_value(root, rel, rel->baserestrictinfo, ID_ATTNUM) != NULL;
	List	   *joins = list_concat_copy(rel->joininfo,
										 generate_implied_equalities_for_column(root, rel, is_id_member, NULL,
																				rel->lateral_referencers));
	ListCell   *lc;

	add_path(rel, (Path *) idem_foreign_path(root, rel, rel->rows,
											 has_id ? LOOKUP_COST : rel->tuples * 0.1,
											 rel->lateral_relids));
	foreach(lc, joins)
	{
		RestrictInfo *info = lfirst(lc);
		Relids		outer = bms_del_member(bms_union(info->clause_relids, rel->lateral_relids),
										   (int) rel->relid);

		if (!bms_is_empty(outer) && join_clause_is_movable_to(info, rel) &&
			sought_value(root, rel, list_make1(info), ID_ATTNUM) != NULL)
			add_path(rel, (Path *) idem_foreign_path(root, rel, 1, LOOKUP_COST, outer));
	}
}

static ForeignScan *
make_plan(PlannerInfo *root, RelOptInfo *rel, Oid table, ForeignPath *path,
		  List *targets, List *clauses, Plan *outer)
{
	List	   *sought = list_make2(sought_value(root, rel, clauses, ID_ATTNUM),
									sought_value(root, rel, clauses, CONSUMER_ATTNUM));

	return make_foreignscan(targets, extract_actual_clauses(clauses, false), rel->relid,
							copyObject(sought), NIL, NIL, NIL, outer);
}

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
			getBaseType(TupleDescAttr(desc, i)->atttypid) != types[i] || !idem_has_history())
			ereport(ERROR,
					(errcode(ERRCODE_FDW_INVALID_DATA_TYPE),
					 errmsg("foreign table \"%s\" does not have the columns of a record",
							RelationGetRelationName(node->ss.ss_currentRelation))));
	}
	scan->ids_sought = ExecInitExpr(linitial(sought), &node->ss.ps);
	scan->consumer_sought = ExecInitExpr(lsecond(sought), &node->ss.ps);
	scan->context = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox view",
										  ALLOCSET_SMALL_SIZES);
}

static void
open_inbox(ViewScan *scan, Snapshot snapshot)
{
	lock_tables();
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
		scan->records = idem_scan_begin(scan->directory, snapshot, scan->consumer_sought == NULL ? NULL
										: &((IdemManifestEntry *) linitial(scan->consumers))->id);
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

	routine->GetForeignRelSize = estimate_size;
	routine->GetForeignPaths = add_paths;
	routine->GetForeignPlan = make_plan;
	routine->BeginForeignScan = begin_scan;
	routine->IterateForeignScan = next_row;
	routine->ReScanForeignScan = reset_scan;
	routine->EndForeignScan = reset_scan;
	PG_RETURN_POINTER(routine);
}
