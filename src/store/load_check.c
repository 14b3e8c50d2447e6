/*-------------------------------------------------------------------------
 *
 * load_check.c
 *	  Refuses to serve consumers from a partly loaded inbox.
 *
 * Missing records would be claimed again, and records filed under another
 * consumer's id would be reported as that consumer's duplicates.  Every call
 * looks its consumer up, so the check is made when that misses the cache.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"

#include "access/htup_details.h"
#include "catalog/namespace.h"
#include "commands/trigger.h"
#include "funcapi.h"
#include "parser/parsetree.h"
#include "storage/bufmgr.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/rls.h"

#define LOAD_HINT \
	"Load the missing tables, or empty all of the extension's tables and restore them together. To continue with the data as it is, run SELECT idem_accept_load()."

/* The check holds until the manifest is next invalidated. */
static uint64 manifest_version = 1;
static uint64 checked_version = 0;

static void
manifest_changed(void)
{
	manifest_version++;
}

void
idem_load_check_init(void)
{
	idem_call_on_change(IDEM_MANIFEST_TABLE, manifest_changed);
}

/* Whether there is a load that maintenance has not adopted yet. */
bool
idem_load_is_pending(const List *manifest)
{
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->loaded || (entry->relation == IDEM_MANIFEST_TABLE &&
							  !idem_manifest_notes(entry, IDEM_CONSUMER_TABLE)))
			return true;
	}
	return false;
}

static const char *
consumer_mismatch(const IdemManifestEntry *entry, const List *consumers)
{
	const IdemManifestEntry *actual = idem_manifest_find(consumers, entry);

	if (actual == NULL)
		return entry->name != NULL && idem_consumer_has_rows(entry->consumer_id)
			? psprintf("consumer \"%s\" has records but is missing from table idem_consumer",
					   entry->name)
			: NULL;

	/* A renamed consumer is recognized by its creation time. */
	if (actual->since == entry->since)
		return NULL;
	if (entry->name != NULL && strcmp(actual->name, entry->name) == 0)
		return actual->retention < entry->retention
			? psprintf("consumer \"%s\" has a shorter retention than in the source",
					   entry->name)
			: NULL;
	if (!idem_consumer_has_rows(entry->consumer_id))
		return NULL;
	return psprintf("consumer \"%s\" shares its id %d with the records of %s",
					actual->name, entry->consumer_id,
					entry->name != NULL
					? psprintf("consumer \"%s\"", entry->name)
					: "a removed consumer");
}

/* Whether a table may have had rows before the load. */
static bool
was_in_use(const IdemManifestEntry *witness, const List *manifest)
{
	bool		used = false;
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->relation == IDEM_CONSUMER_TABLE)
			used |= !entry->loaded && entry->consumer_id == witness->consumer_id;
		else
			used |= entry != witness && entry->relation == witness->relation;
	}
	return used;
}

/*
 * The witness may have been deleted just before the dump, so any row will do
 * unless the table could have had rows before the load.
 */
static const char *
table_mismatch(const IdemManifestEntry *witness, const List *manifest)
{
	if ((!was_in_use(witness, manifest) && idem_has_rows(witness->relation)) ||
		idem_witness_exists(witness))
		return NULL;
	return psprintf("rows of table %s were not loaded",
					idem_relation_name(witness->relation));
}

/* Without its consumers or its manifest, a row's consumer id means nothing. */
static bool
owners_are_known(const List *manifest)
{
	bool		copied = false;
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->loaded || idem_manifest_notes(entry, IDEM_CONSUMER_TABLE))
			return true;
		copied |= entry->relation == IDEM_MANIFEST_TABLE &&
			!idem_manifest_notes(entry, IDEM_RING_TABLE);
	}
	return !copied;
}

/* How the tables differ from a loaded manifest; NULL if they do not. */
const char *
idem_load_mismatch(const List *manifest)
{
	List	   *consumers;
	ListCell   *lc;

	if (!idem_load_is_pending(manifest))
		return NULL;
	if (!owners_are_known(manifest))
		return "records were loaded without idem_consumer or idem_manifest";

	consumers = idem_manifest_consumers();
	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);
		const char *mismatch = NULL;

		if (entry->relation == IDEM_CONSUMER_TABLE)
		{
			/* A loaded consumer may take the id of one removed here. */
			if (entry->loaded || entry->name == NULL)
				mismatch = consumer_mismatch(entry, consumers);
		}
		else if (entry->loaded && entry->relation != IDEM_RING_TABLE &&
				 entry->relation != IDEM_MANIFEST_TABLE)
			mismatch = table_mismatch(entry, manifest);
		if (mismatch != NULL)
			return mismatch;
	}
	return NULL;
}

/*
 * Whether there are records although there has never been a consumer, which
 * shows a partial load even without its manifest.  *orphan is one of them.
 */
bool
idem_load_lacks_consumers(const List *manifest, IdemManifestEntry *orphan)
{
	ListCell   *lc;

	if (!OidIsValid(idem_relation(IDEM_MANIFEST_TABLE)))
		return false;
	foreach(lc, manifest)
	{
		if (((const IdemManifestEntry *) lfirst(lc))->relation == IDEM_CONSUMER_TABLE)
			return false;
	}
	if (idem_has_blocks(IDEM_CONSUMER_TABLE))
		return false;

	for (int i = 0; i < IDEM_WITNESSED_TABLES; i++)
	{
		/* The first consumer may have registered and claimed meanwhile. */
		if (idem_choose_witness(IDEM_WITNESSED(i), orphan))
			return !idem_has_blocks(IDEM_CONSUMER_TABLE);
	}
	return false;
}

static const char *
find_problem(const List *manifest)
{
	IdemManifestEntry orphan;

	return idem_load_lacks_consumers(manifest, &orphan)
		? "there are records, but table idem_consumer was not loaded"
		: idem_load_mismatch(manifest);
}

/* Raise 55000 if the inbox is only partly loaded. */
void
idem_require_whole_load(void)
{
	uint64		version = manifest_version;
	const char *problem;
	List	   *manifest;

	if (checked_version == version)
		return;

	manifest = idem_manifest_read();
	problem = find_problem(manifest);
	if (problem != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the inbox is only partly loaded: %s", problem),
				 errdetail("Messages could be processed twice or dropped as duplicates."),
				 errhint(LOAD_HINT)));

	/* Otherwise records that arrive later could change the verdict. */
	if (!idem_load_is_pending(manifest) && idem_has_blocks(IDEM_CONSUMER_TABLE))
		checked_version = version;
}

/*
 * idem_load_problem() → (problem text, hint text)
 *
 * Why consumers are refused; both are NULL if they are not.
 */
PG_FUNCTION_INFO_V1(idem_load_problem);
Datum
idem_load_problem(PG_FUNCTION_ARGS)
{
	const char *problem = find_problem(idem_manifest_read());
	Datum		values[2] = {0};
	bool		isnull[2] = {problem == NULL, problem == NULL};
	TupleDesc	desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	idem_check_result_columns(desc, lengthof(values));

	if (problem != NULL)
	{
		values[0] = CStringGetTextDatum(problem);
		values[1] = CStringGetTextDatum(LOAD_HINT);
	}
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, values, isnull)));
}

/* Whether the running statement is a COPY like those in a dump. */
static bool
is_being_restored(Relation table)
{
	Oid			relid = RelationGetRelid(table);
	const		Node *statement;
	int			columns;

	if (ActivePortal == NULL || ActivePortal->stmts == NIL)
		return false;
	statement = linitial_node(PlannedStmt, ActivePortal->stmts)->utilityStmt;
	if (statement == NULL || !IsA(statement, CopyStmt))
		return false;
	if (relid == idem_relation(IDEM_CONSUMER_TABLE))
		return true;
	if (RelationGetNumberOfBlocks(table) == 0)
		return false;

	/* A dump fills every column; other rows were prepared for this inbox. */
	columns = list_length(((const CopyStmt *) statement)->attlist);
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (relid == idem_relation(IDEM_GENERATION(i)))
			return columns == 0 || columns >= IDEM_COLUMNS;
	}
	return relid == idem_relation(IDEM_STREAM_TABLE) ||
		relid == idem_relation(IDEM_RING_TABLE);
}

/* Whether the running statement is a dump's COPY or INSERT into this table. */
static bool
is_restore_target(Relation table)
{
	PlannedStmt *plan;

	if (ActivePortal == NULL || ActivePortal->stmts == NIL)
		return false;
	plan = linitial_node(PlannedStmt, ActivePortal->stmts);

	/* Only the settings tell a dump's INSERT from one meant for this inbox. */
	if (plan->commandType == CMD_INSERT)
		return !row_security && namespace_search_path[0] == '\0' &&
			rt_fetch(1, plan->rtable)->relid == RelationGetRelid(table);

	return ActivePortal->commandTag == CMDTAG_COPY && is_being_restored(table) &&
		castNode(CopyStmt, plan->utilityStmt)->is_from &&
		strcmp(castNode(CopyStmt, plan->utilityStmt)->relation->relname,
			   RelationGetRelationName(table)) == 0;
}

/* The consumer ids whose records this statement cannot load without a note. */
static List *
ids_to_watch(Relation table)
{
	List	   *ids = NIL;
	ListCell   *lc;
	int			n = 0;

	if (!is_restore_target(table))
		return NIL;
	while (idem_relation(IDEM_GENERATION(n)) != RelationGetRelid(table))
	{
		if (++n == IDEM_RECORD_TABLES)
			return NIL;
	}
	foreach(lc, idem_manifest_read())
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (idem_manifest_notes(entry, IDEM_GENERATION(n)))
			return NIL;
		if (entry->relation == IDEM_CONSUMER_TABLE && !entry->loaded &&
			entry->position == IDEM_REGISTERED)
			ids = lappend_int(ids, entry->consumer_id);
	}
	return ids;
}

/*
 * Called by the idem_text index, which sees rows even with triggers disabled.
 * Notes a load under the id of a consumer that was registered here.  Any other
 * consumer may have arrived, unnoticed, in the same restore.
 */
void
idem_note_record(Relation table, int32 consumer_id, IndexInfo *info)
{
	List	  **ids = (List **) info->ii_AmCache;

	if (ids == NULL)
	{
		MemoryContext old = MemoryContextSwitchTo(info->ii_Context);

		ids = (List **) palloc(sizeof(List *));
		*ids = ids_to_watch(table);
		info->ii_AmCache = (void *) ids;
		MemoryContextSwitchTo(old);
	}
	if (list_member_int(*ids, consumer_id))
	{
		*ids = NIL;
		idem_manifest_note_copy(RelationGetRelationName(table));
		CacheInvalidateRelcacheByRelid(idem_relation(IDEM_MANIFEST_TABLE));
	}
}

/*
 * idem_note_load() → trigger
 *
 * After an INSERT or COPY statement.  Makes open sessions look at the table
 * again.  A COPY is also noted in the manifest, because afterward its rows
 * cannot be told from those that were claimed here.
 */
PG_FUNCTION_INFO_V1(idem_note_load);
Datum
idem_note_load(PG_FUNCTION_ARGS)
{
	Relation	table;

	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR,
				(errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
				 errmsg("function \"%s\" was not called by trigger manager",
						"idem_note_load")));

	table = ((TriggerData *) fcinfo->context)->tg_relation;
	CacheInvalidateRelcache(table);

	if (is_being_restored(table))
	{
		idem_manifest_note_copy(RelationGetRelationName(table));
		CacheInvalidateRelcacheByRelid(idem_relation(IDEM_MANIFEST_TABLE));
	}
	return PointerGetDatum(NULL);
}
