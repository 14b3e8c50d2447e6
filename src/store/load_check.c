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
#include "funcapi.h"
#include "utils/builtins.h"

#define LOAD_HINT \
	"Load just the missing tables, correct idem_consumer with UPDATE, or empty all of the extension's tables and restore them together. To continue with the data as it is, run SELECT idem_accept_load()."

/* The check holds until the manifest is next invalidated. */
static uint64 manifest_version = 1;
static uint64 checked_for_messages = 0;
static uint64 checked_for_streams = 0;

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

		if (entry->kind == IDEM_ENTRY_STATE ? entry->loaded : !entry->adopted)
			return true;
	}
	return false;
}

static const char *
policy_mismatch(const IdemManifestEntry *entry, const IdemManifestEntry *actual)
{
	/* A policy set after the load is deliberate. */
	if (TransactionIdFollows(actual->xmin, entry->xmin))
		return NULL;
	if (actual->retention < entry->retention)
		return psprintf("consumer \"%s\" has a shorter retention than in the source",
						actual->name);
	if (entry->renew && !actual->renew)
		return psprintf("consumer \"%s\" does not renew retention as in the source",
						actual->name);
	return NULL;
}

/*
 * An entry may be out of date, so some differences count only if rows of
 * idem_consumer were lost.
 */
static const char *
consumer_mismatch(const IdemManifestEntry *entry, const List *consumers, bool lost)
{
	const IdemManifestEntry *actual = idem_manifest_find(consumers, entry);
	bool		has_rows;

	/* A renamed consumer is recognized by its creation time. */
	if (actual != NULL && actual->since == entry->since)
		return lost ? policy_mismatch(entry, actual) : NULL;
	if (actual != NULL && entry->name != NULL && strcmp(actual->name, entry->name) == 0)
		return policy_mismatch(entry, actual);

	has_rows = idem_consumer_has_rows(entry->consumer_id);
	if (actual != NULL && has_rows)
		return psprintf("consumer \"%s\" shares its id %d with the records of %s",
						actual->name, entry->consumer_id,
						entry->name != NULL
						? psprintf("consumer \"%s\"", entry->name)
						: "a removed consumer");
	if (entry->name != NULL && (has_rows || lost))
		return psprintf("consumer \"%s\" with id %d is missing from table idem_consumer",
						entry->name, entry->consumer_id);
	return NULL;
}

/* Whether a consumer was removed later, as by the publisher after a dump. */
static bool
was_removed(const IdemManifestEntry *consumer, const List *manifest)
{
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (IDEM_IS_STATE_OF(entry, IDEM_CONSUMER_TABLE) && entry->name == NULL &&
			entry->loaded && entry->consumer_id == consumer->consumer_id &&
			entry->since == consumer->since)
			return true;
	}
	return false;
}

/* What is wrong with a pending load; NULL if nothing is. */
const char *
idem_load_mismatch(const List *manifest)
{
	List	   *consumers;
	bool		lost;
	ListCell   *lc;

	if (!idem_load_is_pending(manifest))
		return NULL;

	consumers = idem_manifest_consumers();
	lost = idem_ledger_lost_consumers(manifest);
	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);
		const char *mismatch = NULL;

		/* A loaded consumer may take the id of one removed here. */
		if (IDEM_IS_STATE_OF(entry, IDEM_CONSUMER_TABLE) &&
			(entry->loaded || entry->name == NULL))
			mismatch = consumer_mismatch(entry, consumers, lost);
		if (mismatch != NULL && (entry->name == NULL || !was_removed(entry, manifest)))
			return mismatch;
	}
	return idem_ledger_verdict(manifest).problem;
}

/*
 * Whether there are records although there has never been a consumer, however
 * they got here.  *orphan is the consumer id of one of them.
 */
bool
idem_load_lacks_consumers(const List *manifest, int32 *orphan)
{
	ListCell   *lc;

	if (!OidIsValid(idem_relation(IDEM_MANIFEST_TABLE)))
		return false;
	foreach(lc, manifest)
	{
		if (IDEM_IS_STATE_OF((const IdemManifestEntry *) lfirst(lc), IDEM_CONSUMER_TABLE))
			return false;
	}
	if (idem_has_blocks(IDEM_CONSUMER_TABLE))
		return false;

	for (int i = 0; i < IDEM_DATA_TABLES; i++)
	{
		/* The first consumer may have registered and claimed meanwhile. */
		if (idem_find_any_row(IDEM_DATA_TABLE(i), orphan))
			return !idem_has_blocks(IDEM_CONSUMER_TABLE);
	}
	return false;
}

/* Whether a load brought idem_consumer, even if that was empty. */
bool
idem_load_has_consumers(const List *manifest)
{
	IdemLedgerSums sums;

	idem_ledger_sum(manifest, true, &sums);
	return sums.entries[IDEM_CONSUMER_TABLE][IDEM_ENTRY_COPIED] > 0;
}

/* Why calls for messages, or else for streams, are refused; NULL if not. */
const char *
idem_find_load_problem(const List *manifest, bool streams)
{
	const char *problem = idem_load_mismatch(manifest);
	int32		orphan;

	if (problem != NULL)
		return problem;
	if (!idem_load_has_consumers(manifest) && idem_load_lacks_consumers(manifest, &orphan))
		return "there are records, but table idem_consumer was not loaded";
	if (streams && idem_ledger_verdict(manifest).lacks_streams)
		return "table idem_stream was not loaded";
	return NULL;
}

/* Raise 55000 if the inbox is only partly loaded. */
void
idem_require_whole_load(bool streams)
{
	uint64		version = manifest_version;
	const char *problem;
	List	   *manifest;

	if (version == (streams ? checked_for_streams : checked_for_messages))
		return;

	manifest = idem_load_read_manifest();
	problem = idem_find_load_problem(manifest, streams);
	if (problem != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the inbox is only partly loaded: %s", problem),
				 errdetail("Messages could be processed twice or dropped as duplicates."),
				 errhint(LOAD_HINT)));

	/* Until there is a consumer, any INSERT could change the verdict. */
	if (idem_has_blocks(IDEM_CONSUMER_TABLE))
		checked_for_messages = version;
	if (!idem_ledger_verdict(manifest).lacks_streams)
		checked_for_streams = version;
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
	const char *problem = idem_find_load_problem(idem_load_read_manifest(), true);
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
