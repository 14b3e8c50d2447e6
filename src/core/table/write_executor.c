/*-------------------------------------------------------------------------
 *
 * write_executor.c
 *	  Triggers, generated columns, constraints and indexes for one write.
 *
 * These are the executor's own routines, in the order of nodeModifyTable.c.
 * A statement run through SPI would not do: it cannot give up a wait without
 * an error, and above READ COMMITTED it cannot change a row that is newer than
 * the transaction's snapshot.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/write_executor.h"
#include "core/table/owner.h"
#include "core/optional.h"
#include "core/table/triggers.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "executor/nodeModifyTable.h"
#include "parser/parse_relation.h"
#include "rewrite/prs2lock.h"
#include "rewrite/rewriteDefine.h"
#include "utils/datum.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* The member that stands for a zero-based column in the executor's sets. */
#define COLUMN_BIT(i) ((i) + 1 - FirstLowInvalidHeapAttributeNumber)

static void
reject_trigger(Relation table, const char *detail)
{
	ereport(ERROR,
			(errcode(ERRCODE_TRIGGERED_ACTION_EXCEPTION),
			 errmsg("a trigger on table \"%s\" interfered with a write of the inbox",
					RelationGetRelationName(table)),
			 errdetail_internal("%s", detail),
			 errhint("Change or drop the trigger. To reject a row, raise an error in it."),
			 errtable(table)));
}

/* A trigger must not write the same row with a statement of its own. */
static void
check_unmodified(const IdemStatement *statement, ItemPointer tid)
{
	if (!table_tuple_fetch_row_version(statement->table, tid, SnapshotSelf,
									   ExecGetReturningSlot(statement->estate,
															statement->target)))
		reject_trigger(statement->table, "It updated or deleted the row being written.");
}

/* Rules rewrite queries, and there is no query here. */
static void
reject_rules(Relation table, CmdType command)
{
	for (int i = 0; table->rd_rules && i < table->rd_rules->numLocks; i++)
	{
		const RewriteRule *rule = table->rd_rules->rules[i];

		if (rule->event == command && rule->enabled != RULE_DISABLED)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot write to table \"%s\" because it has a rule",
							RelationGetRelationName(table)),
					 errdetail("Extension \"idem_inbox\" cannot apply rewrite rules."),
					 errhint("Drop the rule and use a trigger instead."),
					 errtable(table)));
	}
}

/* Disable the extension's triggers in this statement's copy of the list. */
static void
skip_own_triggers(ResultRelInfo *target)
{
	TriggerDesc *triggers = target->ri_TrigDesc;

	target->ri_TrigDesc = NULL;
	for (int i = 0; triggers != NULL && i < triggers->numtriggers; i++)
	{
		if (idem_is_own_trigger(&triggers->triggers[i]))
			triggers->triggers[i].tgenabled = TRIGGER_DISABLED;
		else
			target->ri_TrigDesc = triggers;
	}
}

static TupleTableSlot *
make_slot(const IdemStatement *statement, HeapTuple tuple)
{
	TupleTableSlot *slot;

	slot = ExecInitExtraTupleSlot(statement->estate,
								  RelationGetDescr(statement->table),
								  &TTSOpsHeapTuple);
	slot->tts_tableOid = tuple->t_tableOid = RelationGetRelid(statement->table);
	return ExecStoreHeapTuple(tuple, slot, false);
}

/* Which of the leading columns differ between a tuple and the new row. */
static Bitmapset *
changed_columns(const IdemStatement *statement, HeapTuple tuple, int columns)
{
	TupleDesc	desc = RelationGetDescr(statement->table);
	TupleTableSlot *a = make_slot(statement, tuple);
	TupleTableSlot *b = statement->row;
	Bitmapset  *changed = NULL;

	slot_getallattrs(a);
	slot_getallattrs(b);
	for (int i = 0; i < Min(columns, desc->natts); i++)
	{
		Form_pg_attribute column = TupleDescAttr(desc, i);

		if (a->tts_isnull[i] != b->tts_isnull[i] ||
			(!a->tts_isnull[i] &&
			 !datum_image_eq(a->tts_values[i], b->tts_values[i],
							 column->attbyval, column->attlen)))
			changed = bms_add_member(changed, COLUMN_BIT(i));
	}
	return changed;
}

/* The columns that decide what a later call answers. */
static Bitmapset *
protected_columns(Relation table)
{
	Bitmapset  *columns = RelationGetIndexAttrBitmap(table,
													 INDEX_ATTR_BITMAP_KEY);

	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (RelationGetRelid(table) != idem_relation(IDEM_RECORDS(i)))
			continue;
		columns = bms_add_member(columns, COLUMN_BIT(IDEM_COMPLETED_AT));
		columns = bms_add_member(columns, COLUMN_BIT(IDEM_ATTEMPT));
	}
	if (RelationGetRelid(table) == idem_relation(IDEM_STREAM_TABLE))
		columns = bms_add_member(columns, COLUMN_BIT(IDEM_STREAM_POSITION));
	return columns;
}

/*
 * Begin an insert (no old_row), a delete (no new_row) or an update.  Memory
 * allocated from here on is freed by idem_statement_end().
 */
void
idem_statement_begin(IdemStatement *statement, Relation table,
					 HeapTuple old_row, HeapTuple new_row)
{
	EState	   *estate = CreateExecutorState();
	Bitmapset  *updated = NULL;
	RangeTblEntry *rte;

	memset(statement, 0, sizeof(*statement));
	statement->caller_context = MemoryContextSwitchTo(estate->es_query_cxt);
	statement->estate = estate;
	statement->table = table;
	statement->command = !old_row ? CMD_INSERT : new_row ? CMD_UPDATE : CMD_DELETE;
	reject_rules(table, statement->command);
	idem_check_owners_write(table);
	CheckCmdReplicaIdentity(table, statement->command);
	idem_durable_note_write();

	/* A procedure has no snapshot after a commit. */
	statement->pushed_snapshot = !ActiveSnapshotSet();
	if (statement->pushed_snapshot)
		PushActiveSnapshot(GetTransactionSnapshot());
	estate->es_snapshot = GetActiveSnapshot();
	estate->es_output_cid = GetCurrentCommandId(true);

	if (old_row != NULL)
		statement->old_tid = old_row->t_self;
	if (new_row != NULL)
		statement->row = make_slot(statement, new_row);
	if (statement->command == CMD_UPDATE)
		updated = changed_columns(statement, old_row, MaxHeapAttributeNumber);

	rte = makeNode(RangeTblEntry);
	rte->rtekind = RTE_RELATION;
	rte->relid = RelationGetRelid(table);
	rte->relkind = table->rd_rel->relkind;
	rte->rellockmode = RowExclusiveLock;
	idem_init_range_table(estate, rte, updated);
	statement->target = makeNode(ResultRelInfo);
	InitResultRelInfo(statement->target, table, 1, NULL, 0);
	estate->es_opened_result_relations = list_make1(statement->target);

	skip_own_triggers(statement->target);
	if (statement->target->ri_TrigDesc == NULL)
		return;
	AfterTriggerBeginQuery();
	statement->transition =
		MakeTransitionCaptureState(statement->target->ri_TrigDesc, rte->relid,
								   statement->command);
	if (statement->command == CMD_INSERT)
		ExecBSInsertTriggers(estate, statement->target);
	else if (statement->command == CMD_UPDATE)
		ExecBSUpdateTriggers(estate, statement->target);
	else
		ExecBSDeleteTriggers(estate, statement->target);
}

/* Fire BEFORE ROW triggers; false if one of them skipped the row. */
static bool
fire_before_row(IdemStatement *statement)
{
	ResultRelInfo *target = statement->target;

	/* Never used: the old version is locked, so there is nothing to recheck. */
	EPQState	epq = {0};

	if (statement->command == CMD_INSERT)
		return !target->ri_TrigDesc->trig_insert_before_row ||
			ExecBRInsertTriggers(statement->estate, target, statement->row);
	if (statement->command == CMD_UPDATE)
		return !target->ri_TrigDesc->trig_update_before_row ||
			idem_before_update(statement->estate, &epq, target,
							   &statement->old_tid, statement->row);
	return !target->ri_TrigDesc->trig_delete_before_row ||
		idem_before_delete(statement->estate, &epq, target,
						   &statement->old_tid);
}

/*
 * Everything that precedes the heap write.  If the table has triggers, the
 * old version must be locked.
 *
 * columns: how many leading columns the extension has set.
 */
void
idem_statement_before_row(IdemStatement *statement, int columns)
{
	Relation	table = statement->table;
	TupleConstr *constraints = RelationGetDescr(table)->constr;
	TupleTableSlot *row = statement->row;

	if (statement->target->ri_TrigDesc != NULL)
	{
		HeapTuple	intended = row ? ExecCopySlotHeapTuple(row) : NULL;

		if (!fire_before_row(statement))
			reject_trigger(table, "It returned NULL, which skips the row.");
		if (statement->command != CMD_INSERT)
			check_unmodified(statement, &statement->old_tid);
		if (row != NULL &&
			bms_overlap(changed_columns(statement, intended, columns),
						protected_columns(table)))
			reject_trigger(table, "It changed the key, state or attempt number of the row.");
	}
	if (row == NULL)
		return;

	if (constraints != NULL && constraints->has_generated_stored)
		ExecComputeStoredGenerated(statement->target, statement->estate, row,
								   statement->command);
	if (constraints != NULL)
		ExecConstraints(statement->target, row, statement->estate);
	if (table->rd_rel->relispartition)
		(void) ExecPartitionCheck(statement->target, row, statement->estate,
								  true);
}

/* After a successful heap write: update indexes and queue AFTER triggers. */
void
idem_statement_after_row(IdemStatement *statement, IdemUpdatedIndexes indexes)
{
	EState	   *estate = statement->estate;
	ResultRelInfo *target = statement->target;
	List	   *recheck = NIL;

	statement->written = true;
	if (indexes != IDEM_NO_INDEXES)
	{
		if (target->ri_IndexRelationDescs == NULL)
			ExecOpenIndices(target, false);
		recheck = idem_insert_index_tuples(target, statement->row, estate,
										   statement->command == CMD_UPDATE,
										   indexes);
	}

	if (statement->command == CMD_INSERT)
		ExecARInsertTriggers(estate, target, statement->row, recheck,
							 statement->transition);
	else if (statement->command == CMD_UPDATE)
		ExecARUpdateTriggers(estate, target, NULL, NULL, &statement->old_tid,
							 NULL, statement->row, recheck,
							 statement->transition, false);
	else
		ExecARDeleteTriggers(estate, target, &statement->old_tid, NULL,
							 statement->transition, false);
}

static void
fire_after_triggers(IdemStatement *statement)
{
	EState	   *estate = statement->estate;
	ResultRelInfo *target = statement->target;

	if (statement->command == CMD_INSERT)
		ExecASInsertTriggers(estate, target, statement->transition);
	else if (statement->command == CMD_UPDATE)
		ExecASUpdateTriggers(estate, target, statement->transition);
	else
		ExecASDeleteTriggers(estate, target, statement->transition);
	AfterTriggerEndQuery(estate);

	if (statement->written && statement->row != NULL)
		check_unmodified(statement, &statement->row->tts_tid);
}

void
idem_statement_end(IdemStatement *statement)
{
	if (statement->target->ri_TrigDesc != NULL)
		fire_after_triggers(statement);
	ExecResetTupleTable(statement->estate->es_tupleTable, false);
	ExecCloseResultRelations(statement->estate);
	MemoryContextSwitchTo(statement->caller_context);
	FreeExecutorState(statement->estate);
	if (statement->pushed_snapshot)
		PopActiveSnapshot();
}
