/*-------------------------------------------------------------------------
 *
 * write.c
 *	  Every insert, update, delete and row lock on the extension's tables.
 *
 * No observer can tell one of these writes from the same SQL statement, except
 * as listed below.  Inserts are speculative, as with ON CONFLICT DO NOTHING,
 * so the loser of a race leaves nothing for logical decoding or AFTER triggers
 * to see.
 *
 * All writes use the executor (write_executor.c), except the insert of a
 * completed record into a table that has only what the extension created, and
 * a delete from a table without triggers or rules.
 *
 * The caller has locked the table until the end of the transaction.
 *
 * The deliberate differences from a SQL statement:
 *
 * - Privileges: EXECUTE and consumer ownership replace table privileges and
 *   row-level security.  Triggers run as the calling role.
 * - Statements: Each row is its own statement, also in a batch.  UPDATE OF
 *   matches columns whose value changed.
 * - Duplicates: No insert is attempted, so no trigger fires.  The loser of a
 *   race fires BEFORE and statement triggers.
 * - Interfering triggers: A trigger that skips the row, writes it again, or
 *   changes its key, state, attempt or position causes error 09000.
 * - The extension's triggers: They detect writes by others and do not fire.
 * - Snapshots: Calls act on the latest committed version.  Only SERIALIZABLE
 *   raises 40001 for a row newer than the snapshot.
 * - Predicate locks: Reading an existing record locks that row, not its index
 *   page.
 * - Other unique indexes: They are checked after the key, so a duplicate
 *   never raises 23505.
 * - Rules, other table access methods: Error 0A000.
 * - Inheritance: Child tables are ignored, as with ONLY.
 * - Hooks: There is no query for pg_stat_statements or an audit hook to see.
 * - Sequences: They advance by setval(), which leaves lastval() alone.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/write_executor.h"
#include "core/table/triggers.h"

#include "access/heapam.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#define MAX_DISAGREEMENTS 100
#define DISAGREEMENT_PAUSE_MS 10

/* Consecutive calls of note_disagreement(). */
static int	disagreements = 0;

/* Add an entry to a unique B-tree without waiting; false on a conflict. */
static bool
insert_key(Relation table, Relation index, const Datum *values, ItemPointer tid)
{
	static IndexInfo info = {.type = T_IndexInfo,.ii_Unique = true};
	Datum		key[INDEX_MAX_KEYS];
	bool		isnull[INDEX_MAX_KEYS] = {0};

	for (int i = 0; i < IndexRelationGetNumberOfAttributes(index); i++)
		key[i] = values[index->rd_index->indkey.values[i] - 1];
	return index_insert(index, key, isnull, tid, table, UNIQUE_CHECK_PARTIAL,
						false, &info);
}

/*
 * The arbiter accepted a key that an equivalent index rejected.  During REINDEX
 * CONCURRENTLY that passes in a moment.  If it lasts, the other index is stale,
 * and the caller would retry forever.
 */
static void
note_disagreement(Relation index)
{
	const IdemPatience unbounded = {.bounded = false};
	long		pause = DISAGREEMENT_PAUSE_MS;

	if (++disagreements % MAX_DISAGREEMENTS == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INDEX_CORRUPTED),
				 errmsg("index \"%s\" contains a key that its table does not",
						RelationGetRelationName(index)),
				 errhint("Drop or reindex it.")));
	(void) idem_pause(&unbounded, &pause, idem_claim_wait_event());
}

/*
 * Insert a tuple into the heap and the arbiter indexes, or into neither.
 *
 * Other indexes come afterwards, so no user code runs while the token is held
 * and waiting for it needs no timeout.
 */
static bool
insert_speculatively(Relation table, HeapTuple tuple, const Datum *values,
					 CommandId command, Relation *arbiters, int narbiters,
					 const IdemCondition *condition)
{
	TransactionId xid = GetCurrentTransactionId();
	uint32		token = SpeculativeInsertionLockAcquire(xid);
	int			accepted = 0;
	bool		won;

	IDEM_ASSERT(narbiters > 0 && idem_holds_lock(RelationGetRelid(table), RowExclusiveLock));
	HeapTupleHeaderSetSpeculativeToken(tuple->t_data, token);
	heap_insert(table, tuple, command, HEAP_INSERT_SPECULATIVE, NULL);
	while (accepted < narbiters &&
		   insert_key(table, arbiters[accepted], values, &tuple->t_self))
		accepted++;
	won = accepted == narbiters &&
		(condition == NULL || condition->holds(condition->arg));
	if (won)
		heap_finish_speculative(table, &tuple->t_self);
	else
		heap_abort_speculative(table, &tuple->t_self);
	SpeculativeInsertionLockRelease(xid);

	if (accepted > 0 && accepted < narbiters)
		note_disagreement(arbiters[accepted]);
	else
		disagreements = 0;
	return won;
}

/* Whether an index enforces the same constraint as the arbiter. */
static bool
is_equivalent(Relation index, const IndexInfo *info, Relation arbiter)
{
	int			n = IndexRelationGetNumberOfKeyAttributes(arbiter);

	if (!info->ii_ReadyForInserts || !info->ii_Unique ||
		info->ii_Predicate != NIL || info->ii_NumIndexKeyAttrs != n ||
		info->ii_NumIndexAttrs != n)
		return false;

	for (int i = 0; i < n; i++)
	{
		if (info->ii_IndexAttrNumbers[i] != arbiter->rd_index->indkey.values[i] ||
			index->rd_opfamily[i] != arbiter->rd_opfamily[i] ||
			index->rd_indcollation[i] != arbiter->rd_indcollation[i])
			return false;
	}
	return true;
}

/*
 * Take the arbiter and its equivalents out of the executor's hands.  During
 * REINDEX CONCURRENTLY, transactions disagree about which index is the
 * arbiter, but any two of them have one of these in common.
 */
static Relation *
take_arbiters(ResultRelInfo *target, Oid arbiter_oid, int *n)
{
	Relation	arbiter = index_open(arbiter_oid, RowExclusiveLock);
	Relation   *arbiters;

	ExecOpenIndices(target, false);
	arbiters = palloc0((target->ri_NumIndices + 1) * sizeof(Relation));
	*n = 1;
	for (int i = 0; i < target->ri_NumIndices; i++)
	{
		Relation	index = target->ri_IndexRelationDescs[i];
		IndexInfo  *info = target->ri_IndexRelationInfo[i];

		if (is_equivalent(index, info, arbiter))
		{
			arbiters[index == arbiter ? 0 : (*n)++] = index;
			info->ii_ReadyForInserts = false;
		}
	}
	if (arbiters[0] == NULL)
		elog(ERROR, "index \"%s\" is not ready for inserts",
			 RelationGetRelationName(arbiter));
	index_close(arbiter, NoLock);
	return arbiters;
}

/* Insert a tuple that was formed from these values, and free it. */
static bool
insert_with_executor(Relation table, HeapTuple formed, int columns,
					 const Datum *values, Oid arbiter, ItemPointer tid,
					 const IdemCondition *condition)
{
	IdemStatement statement;
	HeapTuple	tuple;
	bool		inserted = true;

	idem_statement_begin(&statement, table, NULL, formed);
	idem_statement_before_row(&statement, columns);
	tuple = ExecFetchSlotHeapTuple(statement.row, true, NULL);
	if (OidIsValid(arbiter))
	{
		int			n;
		Relation   *arbiters = take_arbiters(statement.target, arbiter, &n);

		inserted = insert_speculatively(table, tuple, values,
										statement.estate->es_output_cid,
										arbiters, n, condition);
	}
	else
		heap_insert(table, tuple, statement.estate->es_output_cid, 0, NULL);
	*tid = statement.row->tts_tid = tuple->t_self;
	if (inserted)
		idem_statement_after_row(&statement, IDEM_ALL_INDEXES);
	idem_statement_end(&statement);
	heap_freetuple(formed);

	return inserted;
}

/*
 * Insert a row; false if another row has its key, committed or not.
 *
 * columns, values, isnull: see idem_row_make().
 * arbiter: the unique index on the key, or InvalidOid for a plain insert.
 */
bool
idem_insert_row(Relation table, int columns, Datum *values, bool *isnull,
				Oid arbiter, ItemPointer tid)
{
	HeapTuple	tuple = idem_row_make(table, columns, values, isnull, NULL,
									  NULL);

	return insert_with_executor(table, tuple, columns, values, arbiter, tid, NULL);
}

/* A plain insert into one of the extension's tables. */
void
idem_insert_into(IdemRelation name, int columns, Datum *values, bool *isnull)
{
	Relation	table = idem_table_open(name, RowExclusiveLock);
	ItemPointerData tid;

	(void) idem_insert_row(table, columns, values, isnull, InvalidOid, &tid);
	table_close(table, NoLock);
}

/* Whether the executor would touch only the heap and the key. */
static bool
can_insert_directly(Relation table, Relation key, const IdemRecord *record)
{
	bool		has_triggers = idem_has_user_triggers(table);
	Oid			unfinished = idem_catalog()->relations[IDEM_RECORDS_UNFINISHED(record->table)];
	TupleDesc	desc = RelationGetDescr(table);
	ListCell   *lc;

	if (record->isnull[IDEM_COMPLETED_AT] || has_triggers ||
		table->rd_rules != NULL || table->rd_rel->relispartition ||
		desc->natts != IDEM_COLUMNS ||
		(desc->constr != NULL && desc->constr->num_check > 0))
		return false;

	for (int i = 0; i < IDEM_COLUMNS; i++)
	{
		if (record->isnull[i] && TupleDescAttr(desc, i)->attnotnull)
			return false;
	}

	if (!table->rd_indexvalid)
		list_free(RelationGetIndexList(table));
	foreach(lc, table->rd_indexlist)
	{
		Oid			index = lfirst_oid(lc);

		if (index != RelationGetRelid(key) && index != unfinished)
			return false;
	}
	return true;
}

/*
 * As idem_insert_row(), into the table of record->table.
 *
 * key_index: the table's primary key, locked like the table.
 * origin: the table that record->row is moving from, or NULL.
 * condition: checked while others that want the key wait; may be NULL.
 */
bool
idem_insert_record(Relation table, Relation key_index, IdemRecord *record,
				   Relation origin, const IdemCondition *condition)
{
	HeapTuple	tuple = idem_row_make(table, IDEM_COLUMNS, record->values,
									  record->isnull,
									  origin ? record->row : NULL,
									  origin ? RelationGetDescr(origin) : NULL);
	bool		inserted;

	if (!can_insert_directly(table, key_index, record))
		return insert_with_executor(table, tuple, IDEM_COLUMNS, record->values,
									RelationGetRelid(key_index), &record->tid,
									condition);

	idem_durable_note_write();
	inserted = insert_speculatively(table, tuple, record->values,
									GetCurrentCommandId(true), &key_index, 1,
									condition);
	record->tid = tuple->t_self;
	heap_freetuple(tuple);
	return inserted;
}

/*
 * Lock the row version at *tid, without following updates.
 *
 * policy: LockWaitBlock or LockWaitSkip.
 * Returns TM_Ok, TM_WouldBlock, TM_Updated or TM_Deleted.
 */
TM_Result
idem_lock_row(Relation table, const ItemPointerData *tid, LockTupleMode mode,
			  LockWaitPolicy policy)
{
	HeapTupleData tuple = {.t_self = *tid};
	Buffer		buffer;
	TM_FailureData failure;
	TM_Result	result;

	/* The current command may have written the row. */
	CommandCounterIncrement();
	result = heap_lock_tuple(table, &tuple, GetCurrentCommandId(true), mode,
							 policy, false, &buffer, &failure);
	ReleaseBuffer(buffer);
	return result;
}

/* As idem_lock_row(); TM_WouldBlock on timeout. */
TM_Result
idem_lock_row_within(Relation table, const ItemPointerData *tid,
					 LockTupleMode mode, const IdemPatience *patience)
{
	LockWaitPolicy policy = patience->bounded ? LockWaitSkip : LockWaitBlock;
	long		pause = 1;
	TM_Result	result;

	do
	{
		result = idem_lock_row(table, tid, mode, policy);
	} while (result == TM_WouldBlock &&
			 idem_pause(patience, &pause, idem_claim_wait_event()));

	return result;
}

/*
 * Update the row version at *tid, and set *tid to the new version.
 *
 * columns, values, isnull: see idem_row_make().
 * wait: whether to wait for a transaction that has locked the row.
 *
 * Returns as idem_lock_row().  Updates are not followed: the caller based its
 * decision on this version, and repeats its lookup.
 */
TM_Result
idem_update_row(Relation table, ItemPointer tid,
				int columns, Datum *values, bool *isnull, bool wait)
{
	HeapTupleData old_row = {.t_self = *tid};
	HeapTuple	new_row;
	Buffer		buffer;
	IdemStatement statement;
	TM_FailureData failure;
	LockTupleMode lockmode;
	IdemUpdatedIndexes indexes;
	TM_Result	result = TM_Ok;

	IDEM_ASSERT(idem_holds_lock(RelationGetRelid(table), RowExclusiveLock));

	/* The heap cannot update without waiting, and triggers need the lock. */
	if (!wait || idem_has_user_triggers(table))
		result = idem_lock_row(table, tid, LockTupleNoKeyExclusive,
							   wait ? LockWaitBlock : LockWaitSkip);
	if (result != TM_Ok)
		return result;
	if (!heap_fetch(table, SnapshotAny, &old_row, &buffer, false))
		return TM_Deleted;

	CommandCounterIncrement();
	new_row = idem_row_make(table, columns, values, isnull, &old_row,
							RelationGetDescr(table));
	idem_statement_begin(&statement, table, &old_row, new_row);
	ReleaseBuffer(buffer);
	idem_statement_before_row(&statement, columns);
	result = idem_tuple_update(table, tid, statement.row,
							   statement.estate->es_output_cid, true,
							   &failure, &lockmode, &indexes);
	if (result == TM_Ok)
	{
		*tid = statement.row->tts_tid;
		idem_statement_after_row(&statement, indexes);
	}
	idem_statement_end(&statement);
	heap_freetuple(new_row);
	CommandCounterIncrement();

	return result;
}

/* Delete the row version at *tid; otherwise as idem_update_row(). */
TM_Result
idem_delete_row(Relation table, ItemPointer tid, bool wait)
{
	HeapTupleData old_row = {.t_self = *tid};
	IdemStatement statement;
	TM_FailureData failure;
	TM_Result	result = TM_Ok;
	bool		lock_first = idem_has_user_triggers(table);

	IDEM_ASSERT(idem_holds_lock(RelationGetRelid(table), RowExclusiveLock));
	if (lock_first)
		result = idem_lock_row(table, tid, LockTupleExclusive,
							   wait ? LockWaitBlock : LockWaitSkip);
	if (result != TM_Ok)
		return result;

	CommandCounterIncrement();
	if (!lock_first && table->rd_rules == NULL)
	{
		CheckCmdReplicaIdentity(table, CMD_DELETE);
		idem_durable_note_write();
		result = idem_tuple_delete(table, tid, GetCurrentCommandId(true), wait,
								   &failure);

		/* Without waiting, the heap gives up at this transaction's lock too. */
		if (result == TM_BeingModified &&
			(result = idem_lock_row(table, tid, LockTupleExclusive, LockWaitSkip)) == TM_Ok)
			result = idem_tuple_delete(table, tid, GetCurrentCommandId(true), true,
									   &failure);
	}
	else
	{
		idem_statement_begin(&statement, table, &old_row, NULL);
		idem_statement_before_row(&statement, 0);
		result = idem_tuple_delete(table, tid, statement.estate->es_output_cid,
								   wait || lock_first, &failure);
		if (result == TM_Ok)
			idem_statement_after_row(&statement, IDEM_NO_INDEXES);
		idem_statement_end(&statement);
	}
	CommandCounterIncrement();

	return result == TM_BeingModified ? TM_WouldBlock : result;
}
