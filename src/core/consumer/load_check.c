/*-------------------------------------------------------------------------
 *
 * load_check.c
 *	  Refuses a consumer that idem_manifest contradicts.
 *
 * It would not find its own records, or take another consumer's for its own.
 * Every call looks its consumer up, so the check is made when that misses the
 * cache.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer.h"
#include "core/history/state.h"
#include "core/consumer/manifest.h"
#include "core/optional.h"

#include "access/htup_details.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

/* The statement names the schema, which may not be on the search path. */
static const char *
load_hint(void)
{
	Oid			schema = get_rel_namespace(idem_relation(IDEM_CONSUMER_TABLE));

	return psprintf("Empty all of the extension's tables and restore them together. To continue with the data as it is, run SELECT %s().",
					quote_qualified_identifier(get_namespace_name(schema), "idem_accept_load"));
}

/* What an entry contradicts, given the consumer that has its number, or NULL. */
static const char *
contradiction(const IdemManifestEntry *entry, const IdemManifestEntry *consumer)
{
	if (consumer != NULL && !idem_manifest_describes(entry, consumer))
		return psprintf("consumer \"%s\" shares its id %d with the records of %s",
						consumer->name, entry->id,
						entry->removed ? "a removed consumer"
						: psprintf("consumer \"%s\"", entry->name));
	if (consumer == NULL && !entry->removed && idem_consumer_has_rows(entry->id))
		return psprintf("consumer \"%s\" with id %d is missing from table idem_consumer",
						entry->name, entry->id);
	return NULL;
}

/* Raise 55000 if an entry with this name or number is contradicted. */
void
idem_check_load(const char *name, int32 id)
{
	Snapshot	snapshot;
	List	   *entries;
	ListCell   *lc;

	if (!idem_manifest_is_current())
		return;

	/* Locks come first: a repack's swap is not MVCC-safe. */
	(void) idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, true);
	(void) idem_lock(IDEM_MANIFEST_TABLE, AccessShareLock, true);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	entries = idem_manifest_entries(id, name, snapshot);
	if (id != IDEM_NO_CONSUMER)
		entries = list_concat(entries, idem_manifest_entries(id, NULL, snapshot));
	foreach(lc, entries)
	{
		const IdemManifestEntry *entry = lfirst(lc);
		List	   *holder;
		const char *problem;

		/* The name of a removed consumer is free, but its number is not. */
		if (entry->removed && entry->id != id)
			continue;
		holder = idem_consumer_entries(entry->id, snapshot);
		problem = contradiction(entry, holder != NIL ? linitial(holder) : NULL);
		if (problem != NULL)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("the inbox is only partly restored: %s", problem),
					 errdetail("Messages could be processed twice or dropped as duplicates."),
					 errhint("%s", load_hint())));
	}
	UnregisterSnapshot(snapshot);
	idem_unlock(IDEM_MANIFEST_TABLE, AccessShareLock);
	idem_unlock(IDEM_CONSUMER_TABLE, AccessShareLock);
}

/* The first contradiction in a list of IdemManifestGroup, or NULL. */
const char *
idem_find_load_problem(const List *groups)
{
	const char *problem = NULL;

	for (int i = 0; i < list_length(groups) && problem == NULL; i++)
	{
		const IdemManifestGroup *group = list_nth(groups, i);

		for (int j = 0; j < list_length(group->entries) && problem == NULL; j++)
			problem = contradiction(list_nth(group->entries, j), group->consumer);
	}
	return problem;
}

/*
 * idem_load_problem() → (problem text, hint text)
 *
 * Why a consumer is refused; both are NULL if none is.
 */
PG_FUNCTION_INFO_V1(idem_load_problem);
Datum
idem_load_problem(PG_FUNCTION_ARGS)
{
	const char *contradicted = idem_find_load_problem(idem_manifest_groups());
	const char *problem = contradicted != NULL ? contradicted : idem_history_problem();
	Datum		values[] = {
		CStringGetTextDatum(problem != NULL ? problem : ""), CStringGetTextDatum(load_hint())
	};
	bool		isnull[] = {problem == NULL, problem == NULL};
	TupleDesc	desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	idem_check_result_columns(desc, lengthof(values));
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, values, isnull)));
}

/*
 * idem_load_warning() → text
 *
 * For idem_health(): a sign that idem_consumer was not loaded, or NULL.
 */
PG_FUNCTION_INFO_V1(idem_load_warning);
Datum
idem_load_warning(PG_FUNCTION_ARGS)
{
	List	   *groups = idem_manifest_groups();
	ListCell   *lc;

	/* The first consumer may have registered and claimed meanwhile. */
	if (groups == NIL && idem_consumer_has_rows(IDEM_NO_CONSUMER) && idem_manifest_groups() == NIL)
		PG_RETURN_TEXT_P(cstring_to_text("there are records, but table idem_consumer is empty"));
	foreach(lc, groups)
	{
		const IdemManifestGroup *group = lfirst(lc);

		for (int i = 0; group->consumer == NULL && i < list_length(group->entries); i++)
		{
			const IdemManifestEntry *entry = list_nth(group->entries, i);

			if (!entry->removed)
				PG_RETURN_TEXT_P(cstring_to_text(psprintf("consumer \"%s\" is missing from table idem_consumer",
														  entry->name)));
		}
	}
	PG_RETURN_NULL();
}

/*
 * idem_accept_load() → bool
 *
 * Makes the manifest agree with idem_consumer, and gives up the parts of history
 * that cannot be read; false if no consumer was refused.
 *
 * Errors: 42501 for roles other than the extension's owner, 25006 when
 * read-only.
 */
PG_FUNCTION_INFO_V1(idem_accept_load);
Datum
idem_accept_load(PG_FUNCTION_ARGS)
{
	const IdemManifestEntry unknown = {.id = IDEM_NO_CONSUMER,.removed = true};
	List	   *groups;
	bool		refused;
	ListCell   *lc;

	idem_prevent_if_read_only("idem_accept_load()");
	if (!has_privs_of_role(GetUserId(), idem_catalog()->owner))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_EXTENSION, "idem_inbox");

	refused = idem_history_salvage();
	(void) idem_manifest_lock(true);
	groups = idem_manifest_groups();
	refused |= idem_find_load_problem(groups) != NULL;
	foreach(lc, groups)
	{
		const IdemManifestGroup *group = lfirst(lc);

		for (int i = 0; i < list_length(group->entries); i++)
		{
			const IdemManifestEntry *entry = list_nth(group->entries, i);

			if (group->consumer == NULL && !entry->removed)
				idem_manifest_retire(entry);
			else if (group->consumer != NULL && !idem_manifest_describes(entry, group->consumer))
				(void) idem_manifest_delete(entry, true);
		}
	}
	if (groups == NIL && idem_consumer_has_rows(IDEM_NO_CONSUMER))
		idem_manifest_insert(&unknown);

	/* If this rolls back, the session must check again. */
	CacheInvalidateRelcacheByRelid(idem_relation(IDEM_MANIFEST_TABLE));
	PG_RETURN_BOOL(refused);
}
