/*-------------------------------------------------------------------------
 *
 * load_detect.c
 *	  Recognizes the statements and rows of a restore or a subscription.
 *
 * A restore may disable triggers.  So the permission hook reports each COPY,
 * even an empty one, and the idem_text indexes report each row.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"
#include "store/store_internal.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "catalog/namespace.h"
#include "commands/extension.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "parser/parsetree.h"
#include "replication/logicalworker.h"
#include "storage/bufmgr.h"
#include "tcop/pquery.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/rls.h"

/* idem_consumer in the early layout, which has no idem_kept. */
#define EARLY_CONSUMER_COLUMNS 6

/* What an index remembers during one statement. */
struct Load
{
	bool		counted;
	IdemRelation table;
	IdemEntryKind kind;
	MemoryContext per_row;		/* NULL unless records are being merged */
};

static ExecutorCheckPerms_hook_type next_permission_hook = NULL;

/* The client's statement, if it has this tag. */
static const PlannedStmt *
running_statement(CommandTag tag)
{
	if (ActivePortal == NULL || ActivePortal->commandTag != tag ||
		ActivePortal->stmts == NIL)
		return NULL;
	return linitial_node(PlannedStmt, ActivePortal->stmts);
}

/* The running COPY FROM and its table, or NULL. */
static const CopyStmt *
running_copy(Oid *relid)
{
	const PlannedStmt *plan = running_statement(CMDTAG_COPY);
	const CopyStmt *copy;

	if (plan == NULL || plan->utilityStmt == NULL || !IsA(plan->utilityStmt, CopyStmt))
		return NULL;
	copy = (const CopyStmt *) plan->utilityStmt;
	if (!copy->is_from || strncmp(copy->relation->relname, "idem_", strlen("idem_")) != 0)
		return NULL;

	/* No permission check: a trigger may be running as another role. */
	*relid = copy->relation->schemaname == NULL
		? RelnameGetRelid(copy->relation->relname)
		: get_relname_relid(copy->relation->relname,
							get_namespace_oid(copy->relation->schemaname, true));
	return copy;
}

/* A dump fills every column; other rows were prepared for this inbox. */
static bool
fills_all_columns(IdemRelation table, int columns)
{
	if (table == IDEM_CONSUMER_TABLE)
		return columns >= EARLY_CONSUMER_COLUMNS;
	return table < IDEM_FIRST_GENERATION || columns >= IDEM_COLUMNS;
}

static bool
is_dump_copy(const CopyStmt *copy, Oid relid, IdemRelation *table)
{
	return idem_manifest_identify(relid, table) &&
		(copy->attlist == NIL || fills_all_columns(*table, list_length(copy->attlist)));
}

/* A dump may leave row security on, and users often edit its search_path. */
static bool
has_dump_settings(void)
{
	return !check_function_bodies && (!row_security || namespace_search_path[0] == '\0');
}

static bool
is_dump_insert(Oid relid, IdemRelation *table)
{
	const PlannedStmt *plan = running_statement(CMDTAG_INSERT);

	return plan != NULL && has_dump_settings() && plan->commandType == CMD_INSERT &&
		rt_fetch(1, plan->rtable)->relid == relid && idem_manifest_identify(relid, table) &&
		fills_all_columns(*table, bms_num_members(idem_inserted_columns(plan)));
}

static void
note_statement(Oid relid, IdemRelation table, IdemEntryKind kind)
{
	idem_load_count_statement(table, kind);

	/* This session too must check the manifest again. */
	CacheInvalidateRelcacheByRelid(get_relname_relid(idem_relation_name(IDEM_MANIFEST_TABLE),
													 get_rel_namespace(relid)));
}

static void
note_copy(const CopyStmt *copy, Oid relid)
{
	IdemRelation table;

	if (!is_dump_copy(copy, relid, &table))
		return;
	note_statement(relid, table, IDEM_ENTRY_COPIED);
	if (table == IDEM_CONSUMER_TABLE && copy->attlist != NIL &&
		!list_member(copy->attlist, makeString("renew")))
		idem_load_count_statement(IDEM_GENERATION(IDEM_KEPT), IDEM_ENTRY_ABSENT);
}

/* Denies nothing.  Queries in the table's triggers come through here as well. */
static bool
permission_hook(IDEM_PERMS_PARAMETERS)
{
	Oid			relid;
	const CopyStmt *copy = running_copy(&relid);

	if (copy != NULL && range_table != NIL &&
		rt_fetch(1, range_table)->relid == relid &&
		rt_fetch(1, range_table)->rellockmode == RowExclusiveLock)
		note_copy(copy, relid);
	return next_permission_hook == NULL || next_permission_hook(IDEM_PERMS_ARGUMENTS);
}

void
idem_load_detect_init(void)
{
	Oid			relid;
	const CopyStmt *copy = running_copy(&relid);

	/* A COPY that loads the library has passed the hook already. */
	if (copy != NULL)
		note_copy(copy, relid);
	next_permission_hook = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = permission_hook;
}

/*
 * No index spans the tables of records.  If two of them had the same message,
 * a stale record could hide a completed one, or outlive idem_forget().
 */
static void
require_unique(Relation table, int generation, ItemPointer tid)
{
	HeapTupleData tuple = {.t_self = *tid};
	Buffer		buffer;
	IdemRecord	record;
	IdemRecord	other;
	IdemKey		key;

	if (!heap_fetch(table, SnapshotAny, &tuple, &buffer, false))
		elog(ERROR, "could not fetch the row being loaded");
	idem_record_read(table, heap_copytuple(&tuple), generation, &record);
	ReleaseBuffer(buffer);
	if (IDEM_IS_PLACEHOLDER(&record))
		return;

	key.consumer_id = DatumGetInt32(record.values[IDEM_CONSUMER_ID]);
	key.message_id = PointerGetDatum(PG_DETOAST_DATUM_PACKED(record.values[IDEM_MESSAGE_ID]));
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (i != generation && idem_generation_find(i, &key, &other))
			ereport(ERROR,
					(errcode(ERRCODE_UNIQUE_VIOLATION),
					 errmsg("cannot load a record that the inbox already has"),
					 errdetail("Table %s has the same message for consumer id %d.",
							   idem_relation_name(IDEM_GENERATION(i)), key.consumer_id),
					 errhint("Empty all of the extension's tables before restoring, or merge with idem_import()."),
					 errtable(table)));
	}
}

/* Only one index may count, even while it is being rebuilt concurrently. */
static bool
is_counting_index(Relation index, Relation table)
{
	const char *name = RelationGetRelationName(index);
	size_t		length = strlen(RelationGetRelationName(table));

	return strncmp(name, RelationGetRelationName(table), length) == 0 &&
		(strcmp(name + length, "_text") == 0 || strcmp(name + length, "_load") == 0);
}

static struct Load *
begin_statement(Relation index, Relation table, MemoryContext context)
{
	struct Load *load = MemoryContextAllocZero(context, sizeof(struct Load));
	Oid			relid = RelationGetRelid(table);
	Oid			copied;
	const CopyStmt *copy = running_copy(&copied);

	if (IsLogicalWorker() && idem_subscription_changed())
		idem_subscription_note(relid);

	load->kind = copy != NULL ? IDEM_ENTRY_COPIED : IDEM_ENTRY_INSERTED;
	load->counted = copy != NULL
		? copied == relid && is_dump_copy(copy, relid, &load->table)
		: is_dump_insert(relid, &load->table);
	load->counted = load->counted && is_counting_index(index, table);
	if (!load->counted)
		return load;

	if (copy == NULL)
		note_statement(relid, load->table, load->kind);
	if (load->table >= IDEM_FIRST_GENERATION && idem_load_merges(load->table))
		load->per_row = AllocSetContextCreate(context, "idem_inbox load",
											  ALLOCSET_DEFAULT_SIZES);
	return load;
}

/*
 * Called by an idem_text index for each new row.
 *
 * Error: 23505 if a load brings a record that another table has.
 */
void
idem_note_row(Relation index, Relation table, ItemPointer tid, IndexInfo *info)
{
	const struct Load *load;

	if (info->ii_AmCache == NULL)
		info->ii_AmCache = begin_statement(index, table, info->ii_Context);
	load = info->ii_AmCache;
	if (load->counted)
		idem_load_count_row(load->table, load->kind);
	if (load->per_row != NULL)
	{
		MemoryContext old = MemoryContextSwitchTo(load->per_row);

		require_unique(table, (int) (load->table - IDEM_FIRST_GENERATION), tid);
		MemoryContextSwitchTo(old);
		MemoryContextReset(load->per_row);
	}
}

/*
 * idem_note_load() → trigger
 *
 * After an INSERT or COPY statement.  Makes open sessions look at the table
 * again.  In a subscription, only the initial copy fires statement triggers.
 */
PG_FUNCTION_INFO_V1(idem_note_load);
Datum
idem_note_load(PG_FUNCTION_ARGS)
{
	Oid			relid;
	IdemRelation table;

	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR,
				(errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
				 errmsg("function \"%s\" was not called by trigger manager",
						"idem_note_load")));

	relid = RelationGetRelid(((TriggerData *) fcinfo->context)->tg_relation);
	CacheInvalidateRelcacheByRelid(relid);

	/* The statement counts even if ON CONFLICT has skipped its rows. */
	if (is_dump_insert(relid, &table))
		note_statement(relid, table, IDEM_ENTRY_INSERTED);
	else if (IsLogicalWorker())
		idem_subscription_note(relid);
	else if (creating_extension)
		idem_subscription_note(InvalidOid);
	return PointerGetDatum(NULL);
}
