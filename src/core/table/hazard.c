/*-------------------------------------------------------------------------
 *
 * hazard.c
 *	  Answers whether a lesser role controls what a call would run.
 *
 * Many calls ask, so a session remembers that hazard_search.c has found
 * nothing, until an object changes on which that answer depends.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/hazard_internal.h"

#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

/* A question that had no hazard as its answer. */
typedef struct Question
{
	IdemHazardScope scope;
	Oid			role;
	Oid			table;
	int			nlocks;
	Oid			locks[4];		/* the answer holds only while these are
								 * locked */
} Question;

static Question cleared[64];
static int	ncleared = 0;

/* How many invalidations have arrived, and how many of them were for something that is watched. */
static uint64 invalidations = 0;
static uint64 catalog_changes = 0;

/* Temporary tables change these two catalogs all the time, so only some rows count. */
static List *watched_relations = NIL;
static List *watched_type_hashes = NIL;

static void
forget_answers(void)
{
	ncleared = 0;
	catalog_changes++;
}

static void
note_relation_change(Datum arg, Oid relid)
{
	invalidations++;
	if (!OidIsValid(relid) || list_member_oid(watched_relations, relid))
		forget_answers();
}

static void
note_catalog_change(Datum arg, int cacheid, uint32 hashvalue)
{
	invalidations++;
	if (cacheid != TYPEOID || hashvalue == 0 || list_member_oid(watched_type_hashes, hashvalue))
		forget_answers();
}

static void
watch_catalogs(void)
{
	static bool is_watching = false;

	if (is_watching)
		return;
	CacheRegisterRelcacheCallback(note_relation_change, (Datum) 0);
	CacheRegisterSyscacheCallback(TYPEOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(PROCOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(CLAOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(AMOPOPID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(AMPROCNUM, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(NAMESPACEOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(AUTHOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, note_catalog_change, (Datum) 0);
	is_watching = true;
}

/* Returns whether all of them were watched already. */
static bool
watch_objects(const IdemHazardResult *result)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	int			before = list_length(watched_relations) + list_length(watched_type_hashes);
	ListCell   *lc;

	watched_relations = list_concat_unique_oid(watched_relations, result->relations);
	foreach(lc, result->types)
		watched_type_hashes = list_append_unique_oid(watched_type_hashes,
													 GetSysCacheHashValue1(TYPEOID, ObjectIdGetDatum(lfirst_oid(lc))));
	MemoryContextSwitchTo(caller);
	return list_length(watched_relations) + list_length(watched_type_hashes) == before;
}

/* Whether an earlier answer still holds.  If so, this has taken the locks that the search would. */
static bool
is_cleared(IdemHazardScope scope, Oid role, Oid table)
{
	uint64		changes = catalog_changes;

	for (int i = 0; i < ncleared; i++)
	{
		const Question *question = &cleared[i];

		if (question->scope != scope || question->role != role || question->table != table)
			continue;
		/* Taking a lock accepts the invalidations of whoever has held it. */
		for (int j = 0; j < question->nlocks; j++)
			LockRelationOid(question->locks[j], RowExclusiveLock);
		return changes == catalog_changes;
	}
	return false;
}

static void
remember_cleared(Question question, const List *locked)
{
	ListCell   *lc;

	if (ncleared == (int) lengthof(cleared) || list_length(locked) > (int) lengthof(question.locks))
		return;
	foreach(lc, locked)
		question.locks[question.nlocks++] = lfirst_oid(lc);
	cleared[ncleared++] = question;
}

/* The first hazard, or NULL. */
static const IdemHazard *
first_hazard(IdemHazardScope scope, Oid role, Oid table)
{
	Question	question = {.scope = scope,.role = role,.table = table};
	IdemHazardResult result;
	uint64		invalidations_before;
	uint64		changes_before;
	MemoryContext scratch;
	MemoryContext caller;

	if (is_cleared(scope, role, table))
		return NULL;

	watch_catalogs();
	invalidations_before = invalidations;
	changes_before = catalog_changes;
	scratch = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox hazards", ALLOCSET_DEFAULT_SIZES);
	caller = MemoryContextSwitchTo(scratch);
	result = idem_search_hazards(scope, role, table);
	MemoryContextSwitchTo(caller);
	if (result.hazards != NIL)
		return linitial(result.hazards);

	/*
	 * If an object was not watched during the search, any invalidation may
	 * have been for it.
	 */
	if (watch_objects(&result) ? changes_before == catalog_changes : invalidations_before == invalidations)
		remember_cleared(question, result.locked);
	MemoryContextDelete(scratch);
	return NULL;
}

/*
 * The first hazard for code that uses a table with a role's privileges, or NULL.
 *
 * scope: one of those for a table.  A write's includes the triggers, and locks
 * the relations as that write does.
 */
const IdemHazard *
idem_table_hazard(Oid table, Oid role, IdemHazardScope scope)
{
	if (scope != IDEM_SCOPE_READ)
		LockRelationOid(table, RowExclusiveLock);
	return first_hazard(scope, role, table);
}

/*
 * The same for the extension's SQL.  It locks no table.
 *
 * with_relations: whether that SQL reads the inbox's tables or views.
 */
const IdemHazard *
idem_member_hazard(Oid role, bool with_relations)
{
	return first_hazard(with_relations ? IDEM_SCOPE_MEMBERS : IDEM_SCOPE_ROUTINES, role, InvalidOid);
}

/* Every hazard for a role, for idem_health(); some occur twice. */
List *
idem_all_hazards(Oid role)
{
	return idem_search_hazards(IDEM_SCOPE_ALL, role, InvalidOid).hazards;
}

/* Error: 42501, unless the hazard is NULL. */
void
idem_refuse_hazard(const IdemHazard *hazard)
{
	if (hazard != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 hazard->table != NULL
				 ? errmsg("table \"%s\" is controlled by another role than the extension's owner", hazard->table)
				 : errmsg("%s is controlled by another role than the extension's owner", hazard->object),
				 errdetail("The %s %s.", hazard->object, hazard->reason),
				 errhint("As a superuser, review and run: %s", hazard->statement)));
}
