/*-------------------------------------------------------------------------
 *
 * text_am.c
 *	  The access method idem_text, which finds records by an id's text.
 *
 * People and drivers see text, the tables keep idem_message_id, and the unique
 * index is in that type's order.  An index of this method is on the text and
 * the consumer, so that the planner finds it for both; but it holds nothing.
 * A search makes the text an idem_message_id and asks the unique index.
 *
 *-------------------------------------------------------------------------
 */
#include "store/store_internal.h"

#include "access/amapi.h"
#include "access/relscan.h"
#include "access/table.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/tidbitmap.h"
#include "parser/parsetree.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/selfuncs.h"

/* Columns of such an index. */
#define TEXT_COLUMN 1
#define CONSUMER_COLUMN 2

/* A copy of a table may have such an index, too; no plan shall use that. */
#define PROHIBITIVE_COST 1.0e12

/* Which table of records this is; -1: none. */
static int
find_generation(Oid table)
{
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (idem_relation(IDEM_GENERATION(i)) == table)
			return i;
	}
	return -1;
}

static IndexBuildResult *
build(Relation table, Relation index, IndexInfo *info)
{
	IndexBuildResult *result = palloc0(sizeof(IndexBuildResult));

	if (IndexRelationGetNumberOfAttributes(index) != CONSUMER_COLUMN ||
		index->rd_opcintype[TEXT_COLUMN - 1] != TEXTOID ||
		index->rd_opcintype[CONSUMER_COLUMN - 1] != INT4OID)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("access method \"idem_text\" indexes a message id's text and a consumer's number only"),
				 errhint("It is for the extension's own tables; create a btree index.")));

	/* Nobody has counted the table's rows. */
	result->heap_tuples = -1;
	return result;
}

/* There is nothing to keep, and nothing to clean up. */
static void
build_empty(Relation index)
{
}

static bool
insert(Relation index, Datum *values, bool *isnull, ItemPointer tid,
	   Relation table, IndexUniqueCheck check, bool unchanged, IndexInfo *info)
{
	return false;
}

static IndexBulkDeleteResult *
bulk_delete(IndexVacuumInfo *info, IndexBulkDeleteResult *stats,
			IndexBulkDeleteCallback callback, void *state)
{
	return stats;
}

static IndexBulkDeleteResult *
vacuum_cleanup(IndexVacuumInfo *info, IndexBulkDeleteResult *stats)
{
	return stats;
}

/*
 * It costs what searches in the unique index cost: one if the consumer is
 * given, else one for each consumer, and one to find out who they are.
 */
static void
estimate_cost(struct PlannerInfo *root, struct IndexPath *path,
			  double loop_count, Cost *startup_cost, Cost *total_cost,
			  Selectivity *selectivity, double *correlation, double *pages)
{
	IndexOptInfo index = *path->indexinfo;
	IndexPath	search = *path;
	GenericCosts costs = {0};
	double		searches = 1;

	/* That one is not larger than the table. */
	index.pages = index.rel->pages;
	search.indexinfo = &index;
	genericcostestimate(root, &search, loop_count, &costs);

	/* The clauses are in the columns' order. */
	if (llast_node(IndexClause, path->indexclauses)->indexcol ==
		TEXT_COLUMN - 1)
	{
		Var		   *consumer = makeVar(index.rel->relid,
									   index.indexkeys[CONSUMER_COLUMN - 1],
									   INT4OID, -1, InvalidOid, 0);
		VariableStatData statistics;
		double		consumers;
		bool		unknown;

		/* Before the first ANALYZE: few, or nobody would search by index. */
		examine_variable(root, (Node *) consumer, 0, &statistics);
		consumers = get_variable_numdistinct(&statistics, &unknown);
		searches += unknown ? 1 : consumers;
		ReleaseVariableStats(statistics);
	}
	*startup_cost = costs.indexStartupCost;
	*total_cost = costs.indexTotalCost * searches;
	if (find_generation(planner_rt_fetch(index.rel->relid, root)->relid) < 0)
		*total_cost = PROHIBITIVE_COST;
	*selectivity = costs.indexSelectivity;
	*correlation = 0;
	*pages = costs.numIndexPages * searches;
}

/* What a scan has open from its first search on. */
typedef struct TextScan
{
	Relation	table;
	Relation	index;			/* the unique one */
	IndexScanDesc records;
	List	   *consumers;		/* who has entries there; NIL: not known yet */
} TextScan;

static IndexScanDesc
begin_scan(Relation index, int nkeys, int norderbys)
{
	IndexScanDesc scan = RelationGetIndexScan(index, nkeys, norderbys);

	scan->opaque = palloc0(sizeof(TextScan));
	return scan;
}

static void
rescan(IndexScanDesc scan, ScanKey keys, int nkeys, ScanKey orderbys,
	   int norderbys)
{
	if (keys != NULL)
		memcpy(scan->keyData, keys, nkeys * sizeof(ScanKeyData));
}

static void
end_scan(IndexScanDesc scan)
{
	TextScan   *search = (TextScan *) scan->opaque;

	if (search->records != NULL)
	{
		index_endscan(search->records);
		index_close(search->index, AccessShareLock);
		table_close(search->table, NoLock);
	}
	list_free(search->consumers);
	pfree(search);
}

/* The unique index of the table that an index is on; the table is locked. */
static Relation
open_unique_index(Relation index)
{
	int			generation = find_generation(index->rd_index->indrelid);

	if (generation >= 0)
		return idem_index_open(IDEM_GENERATION_KEY(generation),
							   AccessShareLock);
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("index \"%s\" cannot be used", RelationGetRelationName(index)),
			 errdetail("An index of access method \"idem_text\" needs a table of idem_inbox."),
			 errhint("Drop the index.")));
}

/*
 * The consumers that have entries in the unique index, found by leaps: from
 * each one's first entry to the next one's.
 */
static List *
find_consumers(TextScan *search, Snapshot snapshot)
{
	IndexScanDesc scan = idem_index_beginscan(search->table, search->index,
											  snapshot, 1);
	StrategyNumber strategy = BTGreaterEqualStrategyNumber;
	RegProcedure compare = F_INT4GE;
	int32		consumer_id = PG_INT32_MIN;
	List	   *consumers = NIL;

	scan->xs_want_itup = true;
	for (;;)
	{
		ScanKeyData key;
		bool		isnull;

		ScanKeyInit(&key, 1, strategy, compare, Int32GetDatum(consumer_id));
		index_rescan(scan, &key, 1, NULL, 0);
		if (index_getnext_tid(scan, ForwardScanDirection) == NULL)
			break;
		consumer_id = DatumGetInt32(index_getattr(scan->xs_itup, 1,
												  scan->xs_itupdesc, &isnull));
		consumers = lappend_int(consumers, consumer_id);
		strategy = BTGreaterStrategyNumber;
		compare = F_INT4GT;
	}
	index_endscan(scan);

	return consumers;
}

/* Add the places of a key's rows; returns how many. */
static int64
add_places(IndexScanDesc scan, const IdemKey *key, bool recheck,
		   TIDBitmap *places)
{
	ScanKeyData keys[IDEM_KEY_COLUMNS];
	ItemPointer tid;
	int64		n = 0;

	idem_key_scan_keys(keys, key);
	index_rescan(scan, keys, IDEM_KEY_COLUMNS, NULL, 0);
	while ((tid = index_getnext_tid(scan, ForwardScanDirection)) != NULL)
	{
		tbm_add_tuples(places, tid, 1, recheck);
		n++;
	}
	return n;
}

/* The message id that a text, a uuid or a number is; 0: none is. */
static Datum
make_id(ScanKey key)
{
	int			length;

	if (key->sk_subtype != TEXTOID)
		return idem_message_id_convert(key->sk_argument, key->sk_subtype);

	length = VARSIZE_ANY_EXHDR(DatumGetTextPP(key->sk_argument));
	return length > 0 && length <= IDEM_MAX_ID_BYTES
		? idem_message_id_make(DatumGetTextPP(key->sk_argument)) : (Datum) 0;
}

/*
 * Find the places of an id's rows, of one consumer or of all.
 *
 * All that one scan searches for it finds under one snapshot, so the consumers
 * stay the same.
 */
static int64
get_bitmap(IndexScanDesc scan, TIDBitmap *places)
{
	TextScan   *search = (TextScan *) scan->opaque;
	IdemKey		key = {0};
	bool		one_consumer = false;
	bool		recheck;
	int64		n = 0;

	for (int i = 0; i < scan->numberOfKeys; i++)
	{
		ScanKey		condition = &scan->keyData[i];

		if (condition->sk_flags & SK_ISNULL)
			return 0;
		if (condition->sk_attno == CONSUMER_COLUMN)
		{
			key.consumer_id = DatumGetInt32(condition->sk_argument);
			one_consumer = true;
		}
		else
			key.message_id = make_id(condition);
	}
	if (key.message_id == 0)
		return 0;

	/* If there are more conditions than that, the rows have to show. */
	recheck = scan->numberOfKeys > 1 + one_consumer;

	if (search->records == NULL)
	{
		search->index = open_unique_index(scan->indexRelation);
		search->table = table_open(search->index->rd_index->indrelid, NoLock);
		search->records = idem_index_beginscan(search->table, search->index,
											   scan->xs_snapshot,
											   IDEM_KEY_COLUMNS);
	}
	if (one_consumer)
		n = add_places(search->records, &key, recheck, places);
	else
	{
		ListCell   *lc;

		if (search->consumers == NIL)
			search->consumers = find_consumers(search, scan->xs_snapshot);
		foreach(lc, search->consumers)
		{
			key.consumer_id = lfirst_int(lc);
			n += add_places(search->records, &key, recheck, places);
		}
	}
	pfree(DatumGetPointer(key.message_id));

	return n;
}

/*
 * idem_text_handler(internal) → index_am_handler
 */
PG_FUNCTION_INFO_V1(idem_text_handler);
Datum
idem_text_handler(PG_FUNCTION_ARGS)
{
	IndexAmRoutine *routine = makeNode(IndexAmRoutine);

	routine->amstrategies = 1;
	routine->amcanmulticol = true;
	routine->ampredlocks = true;	/* the unique index's */
	routine->ambuild = build;
	routine->ambuildempty = build_empty;
	routine->aminsert = insert;
	routine->ambulkdelete = bulk_delete;
	routine->amvacuumcleanup = vacuum_cleanup;
	routine->amcostestimate = estimate_cost;
	routine->amoptions = idem_am_options;
	routine->amvalidate = idem_am_validate;
	routine->ambeginscan = begin_scan;
	routine->amrescan = rescan;
	routine->amgetbitmap = get_bitmap;
	routine->amendscan = end_scan;

	PG_RETURN_POINTER(routine);
}
