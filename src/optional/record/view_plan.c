/*-------------------------------------------------------------------------
 *
 * view_plan.c
 *	  Plans a scan of the foreign table behind the view idem_inbox.
 *
 * A foreign scan receives the query's conditions, so it can look up a message id
 * or skip segments instead of unpacking all of history.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/record/view.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"
#include "optimizer/paths.h"
#include "optimizer/planmain.h"
#include "optimizer/restrictinfo.h"
#include "parser/parse_coerce.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

/* The table has the columns of idem_record, with the first two of these as text. */
#define ID_ATTNUM (IDEM_MESSAGE_ID + 1)
#define CONSUMER_ATTNUM (IDEM_CONSUMER_ID + 1)
#define RECEIVED_ATTNUM (IDEM_RECEIVED_AT + 1)

#define RECORDS_PER_PAGE 300
#define LOOKUP_COST 10.0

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

/* Whether an expression can be evaluated once, before the scan. */
static bool
is_fixed(PlannerInfo *root, const RelOptInfo *rel, Node *value)
{
	return !bms_is_member((int) rel->relid, pull_varnos(root, value)) &&
		!contain_volatile_functions(value) && !contain_subplans(value);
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
		if (value != NULL && is_fixed(root, rel, value))
			return value;
	}
	return NULL;
}

/* The lower or upper bound that a clause sets for received_at, or NULL. */
static Node *
bound_of(PlannerInfo *root, const RelOptInfo *rel, const OpExpr *op, bool lower)
{
	bool		on_left;
	int			strategy;
	Node	   *value;

	if (!IsA(op, OpExpr) || list_length(op->args) != 2)
		return NULL;
	on_left = is_column(linitial(op->args), rel, RECEIVED_ATTNUM);
	value = on_left ? lsecond(op->args) : linitial(op->args);
	if (!(on_left || is_column(lsecond(op->args), rel, RECEIVED_ATTNUM)) || !is_fixed(root, rel, value))
		return NULL;

	/* The family also compares with a date and a timestamp, by casting them. */
	strategy = get_op_opfamily_strategy(op->opno,
										lookup_type_cache(TIMESTAMPTZOID, TYPECACHE_BTREE_OPFAMILY)->btree_opf);
	if (strategy == InvalidStrategy ||
		(strategy != BTEqualStrategyNumber && (strategy > BTEqualStrategyNumber) != (lower == on_left)))
		return NULL;
	return coerce_to_target_type(NULL, value, exprType(value), TIMESTAMPTZOID, -1,
								 COERCION_IMPLICIT, COERCE_IMPLICIT_CAST, -1);
}

/* The tightest of the bounds that some clauses set, or NULL. */
static Node *
sought_bound(PlannerInfo *root, const RelOptInfo *rel, List *clauses, bool lower)
{
	MinMaxExpr *tightest = makeNode(MinMaxExpr);
	ListCell   *lc;

	foreach(lc, clauses)
	{
		Node	   *bound = bound_of(root, rel, lfirst(lc), lower);

		if (bound != NULL)
			tightest->args = lappend(tightest->args, bound);
	}
	tightest->minmaxtype = TIMESTAMPTZOID;
	tightest->op = lower ? IS_GREATEST : IS_LEAST;
	tightest->location = -1;
	return tightest->args != NIL ? (Node *) tightest : NULL;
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

static void
estimate_size(PlannerInfo *root, RelOptInfo *rel, Oid table)
{
	double		pages = 10 + pages_of(IDEM_BLOCK_TABLE);

	/* Before the statement's snapshot: pg_repack's swap is not MVCC-safe. */
	(void) idem_records_lock(AccessShareLock, true);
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

/*
 * The executor checks all conditions again, except an array of ids that the scan
 * looks up: comparing each row with each element would take quadratic time.
 */
static ForeignScan *
make_plan(PlannerInfo *root, RelOptInfo *rel, Oid table, ForeignPath *path,
		  List *targets, List *clauses, Plan *outer)
{
	Node	   *ids = sought_value(root, rel, clauses, ID_ATTNUM);
	List	   *conditions = extract_actual_clauses(clauses, false);
	List	   *sought = list_make4(ids, sought_value(root, rel, clauses, CONSUMER_ATTNUM),
									sought_bound(root, rel, conditions, true),
									sought_bound(root, rel, conditions, false));
	List	   *implied = NIL;
	ListCell   *lc;

	foreach(lc, conditions)
	{
		if (ids != NULL && IsA(lfirst(lc), ScalarArrayOpExpr) &&
			sought_value(root, rel, list_make1(lfirst(lc)), ID_ATTNUM) == ids)
			implied = lappend(implied, lfirst(lc));
	}
	return make_foreignscan(targets, list_difference_ptr(conditions, implied), rel->relid,
							copyObject(sought), NIL, NIL, implied, outer);
}

void
idem_view_planning(FdwRoutine *routine)
{
	routine->GetForeignRelSize = estimate_size;
	routine->GetForeignPaths = add_paths;
	routine->GetForeignPlan = make_plan;
}
