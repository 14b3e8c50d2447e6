/*-------------------------------------------------------------------------
 *
 * row.c
 *	  Rows of the extension's tables, and of its functions' results, whose
 *	  columns need not be those that this library knows.
 *
 * A session keeps its library through ALTER EXTENSION UPDATE, the library can
 * be newer than the extension's SQL, and somebody may have added a column to a
 * table.  The known columns come first: later versions only add to them.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/table_internal.h"
#include "core/table/owner.h"

#include "access/htup_details.h"
#include "access/tableam.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

/*
 * Take a row apart.
 *
 * columns: how many the caller knows, the length of values and isnull.  Those
 * that the table does not have are null.
 */
void
idem_row_read(Relation table, HeapTuple tuple,
			  int columns, Datum *values, bool *isnull)
{
	TupleDesc	desc = RelationGetDescr(table);
	int			common = Min(columns, desc->natts);
	Datum	   *all;
	bool	   *all_null;

	if (likely(desc->natts == columns))
	{
		heap_deform_tuple(tuple, desc, values, isnull);
		return;
	}

	all = palloc(desc->natts * sizeof(Datum));
	all_null = palloc(desc->natts * sizeof(bool));
	heap_deform_tuple(tuple, desc, all, all_null);
	memset(values, 0, columns * sizeof(Datum));
	memset(isnull, true, columns * sizeof(bool));
	memcpy(values, all, common * sizeof(Datum));
	memcpy(isnull, all_null, common * sizeof(bool));
	pfree(all);
	pfree(all_null);
}

/* What INSERT would put into a column that it does not name. */
static Datum
default_value(Relation table, int column, bool *isnull)
{
	Expr	   *expr;
	ExprContext *context;
	Datum		value;

	idem_check_owners_write(table);
	expr = (Expr *) build_column_default(table, column + 1);
	*isnull = true;
	if (expr == NULL)
	{
		Oid			type = TupleDescAttr(RelationGetDescr(table), column)->atttypid;

		if (get_typtype(type) == TYPTYPE_DOMAIN)
			domain_check((Datum) 0, true, type, NULL, NULL);
		return (Datum) 0;
	}

	context = CreateStandaloneExprContext();
	value = ExecEvalExpr(ExecInitExpr(expression_planner(expr), NULL),
						 context, isnull);
	FreeExprContext(context, true);
	return value;
}

/*
 * The column of another table that has the same name and type; -1: none.
 *
 * guess: where to look first.
 */
static int
same_column(TupleDesc desc, Form_pg_attribute column, int guess)
{
	for (int i = -1; i < desc->natts; i++)
	{
		int			at = i < 0 ? guess : i;
		Form_pg_attribute other;

		if (at >= desc->natts)
			continue;
		other = TupleDescAttr(desc, at);
		if (!other->attisdropped && other->atttypid == column->atttypid &&
			strcmp(NameStr(other->attname), NameStr(column->attname)) == 0)
			return at;
	}
	return -1;
}

/*
 * Fill in a column that the caller does not know: what it is in the row that
 * is replaced, else its default.
 */
static void
fill_column(Relation table, int i, TupleDesc replaced_desc,
			const Datum *replaced, const bool *replaced_null,
			Datum *value, bool *isnull)
{
	Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i);
	int			same = -1;

	if (replaced != NULL)
		same = same_column(replaced_desc, column, i);
	if (same >= 0)
	{
		*value = replaced[same];
		*isnull = replaced_null[same];
	}
	else if (column->attgenerated == '\0')
		*value = default_value(table, i, isnull);
}

/*
 * Put a row together from the values of the columns that the caller knows.
 * The others keep what they have in the row that is replaced, or get their
 * default.
 *
 * replaced: NULL: this is a new row.
 * replaced_desc: of the table that it is in, which may be another one.
 */
HeapTuple
idem_row_make(Relation table, int columns, Datum *values, bool *isnull,
			  HeapTuple replaced, TupleDesc replaced_desc)
{
	TupleDesc	desc = RelationGetDescr(table);
	Datum	   *all;
	bool	   *all_null;
	Datum	   *old = NULL;
	bool	   *old_null = NULL;
	MemoryContext scratch;
	MemoryContext context;
	HeapTuple	tuple;

	if (likely(desc->natts <= columns))
		return heap_form_tuple(desc, values, isnull);

	scratch = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox row",
									ALLOCSET_SMALL_SIZES);
	context = MemoryContextSwitchTo(scratch);
	all = palloc0(desc->natts * sizeof(Datum));
	all_null = palloc(desc->natts * sizeof(bool));
	memset(all_null, true, desc->natts * sizeof(bool));
	memcpy(all, values, columns * sizeof(Datum));
	memcpy(all_null, isnull, columns * sizeof(bool));
	if (replaced != NULL)
	{
		old = palloc(replaced_desc->natts * sizeof(Datum));
		old_null = palloc(replaced_desc->natts * sizeof(bool));
		heap_deform_tuple(replaced, replaced_desc, old, old_null);
	}
	for (int i = columns; i < desc->natts; i++)
	{
		if (!TupleDescAttr(desc, i)->attisdropped)
			fill_column(table, i, replaced_desc, old, old_null, &all[i],
						&all_null[i]);
	}
	MemoryContextSwitchTo(context);
	tuple = heap_form_tuple(desc, all, all_null);
	MemoryContextDelete(scratch);
	return tuple;
}

/*
 * Complete the known columns of a new row with the defaults of all others, for
 * a caller that will set some of those by name.  Returns how many there are.
 */
int
idem_row_extend(Relation table, int columns, Datum **values, bool **isnull)
{
	TupleDesc	desc = RelationGetDescr(table);
	HeapTuple	tuple = idem_row_make(table, columns, *values, *isnull, NULL, NULL);

	*values = palloc(desc->natts * sizeof(Datum));
	*isnull = palloc(desc->natts * sizeof(bool));
	heap_deform_tuple(tuple, desc, *values, *isnull);
	return desc->natts;
}

/*
 * Check that a function was created with the columns that it returns.
 *
 * Error: 42804 otherwise.
 */
void
idem_check_result_columns(TupleDesc desc, int columns)
{
	if (desc->natts != columns)
		ereport(ERROR,
				(errcode(ERRCODE_DATATYPE_MISMATCH),
				 errmsg("the library and the SQL objects of extension \"idem_inbox\" are of different versions"),
				 errdetail("The function was created with %d result columns, the library returns %d.",
						   desc->natts, columns),
				 errhint("Run ALTER EXTENSION idem_inbox UPDATE if that has not been done, and reconnect.")));
}

/* Add a row to the result of a function. */
void
idem_row_put(ReturnSetInfo *rsinfo, int columns, Datum *values, bool *isnull)
{
	idem_check_result_columns(rsinfo->setDesc, columns);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, isnull);
}
