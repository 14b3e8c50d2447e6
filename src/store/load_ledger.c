/*-------------------------------------------------------------------------
 *
 * load_ledger.c
 *	  Decides from the manifest's ledger whether a load is complete.
 *
 * The verdict depends only on what was dumped and what arrived, so claims,
 * expiry and deliberate deletions cannot change it.  A dump carries the ledger
 * along, one hop further: a copy of a partly loaded inbox is refused as well.
 *
 * Nothing marks the end of a restore.  Maintenance may adopt one that still has
 * tables to come, so adopted entries are kept for a while.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"

#include "utils/timestamp.h"

/* How long after its adoption a restore may continue. */
#define RESTORE_USECS USECS_PER_DAY

enum Selection
{
	NEW_ENTRIES,
	ADOPTED_ENTRIES,
	ALL_ENTRIES
};

static void
sum_entries(const List *manifest, int32 hops, enum Selection which,
			IdemLedgerSums *sums)
{
	ListCell   *lc;

	memset(sums, 0, sizeof(*sums));
	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->hops != hops ||
			which == (entry->adopted ? NEW_ENTRIES : ADOPTED_ENTRIES))
			continue;
		sums->entries[entry->relation][entry->kind]++;
		if (entry->kind == IDEM_ENTRY_DUMPED)
			sums->dumped[entry->relation] += entry->rows;
		else
			sums->arrived[entry->relation] += entry->rows;
	}
}

/* Add up the loads into this inbox. */
void
idem_ledger_sum(const List *manifest, bool with_adopted, IdemLedgerSums *sums)
{
	sum_entries(manifest, 0, with_adopted ? ALL_ENTRIES : NEW_ENTRIES, sums);
}

/* Whether a pending dump lists more consumers than arrived. */
bool
idem_ledger_lost_consumers(const List *manifest)
{
	IdemLedgerSums fresh;
	IdemLedgerSums all;

	sum_entries(manifest, 0, NEW_ENTRIES, &fresh);
	sum_entries(manifest, 0, ALL_ENTRIES, &all);
	return fresh.arrived[IDEM_CONSUMER_TABLE] < fresh.dumped[IDEM_CONSUMER_TABLE] &&
		all.arrived[IDEM_CONSUMER_TABLE] < all.dumped[IDEM_CONSUMER_TABLE];
}

/* The most entries of a kind that any table has.  The ring is optional. */
static int
most_entries(const IdemLedgerSums *sums, IdemEntryKind kind)
{
	int			most = 0;

	for (int i = 0; i < IDEM_RELATIONS; i++)
	{
		if (i != IDEM_RING_TABLE)
			most = Max(most, sums->entries[i][kind]);
	}
	return most;
}

static const char *
not_loaded(IdemRelation table)
{
	return psprintf("table %s was not loaded", idem_relation_name(table));
}

static const char *
count_mismatch(const IdemLedgerSums *sums, IdemRelation table)
{
	long long	dumped = sums->dumped[table];
	long long	arrived = sums->arrived[table];

	if (sums->entries[table][IDEM_ENTRY_DUMPED] < most_entries(sums, IDEM_ENTRY_DUMPED))
		return psprintf("idem_manifest has no row count for table %s",
						idem_relation_name(table));
	if (arrived > dumped ||
		sums->entries[table][IDEM_ENTRY_COPIED] > sums->entries[table][IDEM_ENTRY_DUMPED])
		return psprintf("table %s received data that idem_manifest does not list",
						idem_relation_name(table));

	/* Migrations may have registered the same consumers; see load_check.c. */
	if (arrived < dumped && table != IDEM_CONSUMER_TABLE)
		return psprintf("%lld of %lld rows of table %s were not loaded",
						dumped - arrived, dumped, idem_relation_name(table));
	return NULL;
}

static const char *
compare_counts(const IdemLedgerSums *sums)
{
	const char *problem = count_mismatch(sums, IDEM_CONSUMER_TABLE);

	for (int i = 0; i < IDEM_DATA_TABLES && problem == NULL; i++)
		problem = count_mismatch(sums, IDEM_DATA_TABLE(i));
	return problem;
}

/*
 * Without counts, each table must have been loaded, even if it was empty.
 * Scripts written for version 1.0 omit idem_stream, and must keep working.
 */
static void
require_tables(const IdemLedgerSums *sums, IdemEntryKind kind, int times,
			   IdemVerdict *verdict)
{
	if (sums->entries[IDEM_CONSUMER_TABLE][kind] < times)
		verdict->problem = not_loaded(IDEM_CONSUMER_TABLE);
	for (int i = 0; i < IDEM_DATA_TABLES && verdict->problem == NULL; i++)
	{
		IdemRelation table = IDEM_DATA_TABLE(i);
		int			found = sums->entries[table][kind];

		/* Unlike a dump, a publisher may be updated and gain tables. */
		if (kind == IDEM_ENTRY_COPIED)
			found += sums->entries[table][IDEM_ENTRY_ABSENT];
		if (found >= times)
			continue;
		if (table == IDEM_STREAM_TABLE)
			verdict->lacks_streams = true;
		else
			verdict->problem = not_loaded(table);
	}
}

/*
 * INSERT statements do not show an empty table, so they need the counts.  A
 * dump older than 1.1 has none and is trusted, or it could not be restored.
 */
static const char *
check_inserts(const IdemLedgerSums *sums)
{
	if (most_entries(sums, IDEM_ENTRY_INSERTED) == 0)
		return NULL;
	if (sums->entries[IDEM_CONSUMER_TABLE][IDEM_ENTRY_INSERTED] == 0)
		return not_loaded(IDEM_CONSUMER_TABLE);
	if (sums->entries[IDEM_MANIFEST_TABLE][IDEM_ENTRY_ABSENT] == 0)
		return not_loaded(IDEM_MANIFEST_TABLE);
	return NULL;
}

static IdemVerdict
judge(const List *manifest, int32 hops, enum Selection which)
{
	IdemVerdict verdict = {0};
	IdemLedgerSums sums;

	sum_entries(manifest, hops, which, &sums);
	verdict.lacks_streams = most_entries(&sums, IDEM_ENTRY_MISSING) > 0;
	if (most_entries(&sums, IDEM_ENTRY_DUMPED) > 0)
		verdict.problem = compare_counts(&sums);
	else if (most_entries(&sums, IDEM_ENTRY_MERGED) > 0)
		verdict.problem = "it had consumers already, and table idem_manifest was not loaded";
	else
	{
		verdict.problem = check_inserts(&sums);
		require_tables(&sums, IDEM_ENTRY_COPIED,
					   most_entries(&sums, IDEM_ENTRY_COPIED), &verdict);
	}
	if (most_entries(&sums, IDEM_ENTRY_SUBSCRIBED) > 0)
		require_tables(&sums, IDEM_ENTRY_SUBSCRIBED, 1, &verdict);
	return verdict;
}

/* New entries either continue the adopted load, or are a load of their own. */
static IdemVerdict
judge_hop(const List *manifest, int32 hops)
{
	IdemVerdict verdict = judge(manifest, hops, ALL_ENTRIES);

	if (verdict.problem != NULL)
	{
		verdict = judge(manifest, hops, NEW_ENTRIES);
		verdict.lacks_streams |= judge(manifest, hops, ADOPTED_ENTRIES).lacks_streams;
	}
	return verdict;
}

/* The verdict on all loads that are at least this many dumps away. */
static IdemVerdict
judge_from(const List *manifest, int32 first)
{
	IdemVerdict verdict = {0};
	List	   *hops = NIL;
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->kind != IDEM_ENTRY_STATE && entry->hops >= first)
			hops = list_append_unique_int(hops, entry->hops);
	}
	foreach(lc, hops)
	{
		IdemVerdict part = judge_hop(manifest, lfirst_int(lc));

		verdict.lacks_streams |= part.lacks_streams;
		if (part.problem != NULL)
			verdict.problem = lfirst_int(lc) == 0 ? part.problem
				: psprintf("in its source, %s", part.problem);
	}
	return verdict;
}

IdemVerdict
idem_ledger_verdict(const List *manifest)
{
	return judge_from(manifest, 0);
}

/* Whether the adopted load can still be continued. */
static bool
may_continue(const List *manifest, TimestampTz now)
{
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->kind != IDEM_ENTRY_STATE && entry->hops == 0 &&
			(!entry->adopted || entry->since > now - RESTORE_USECS))
			return judge(manifest, 0, ALL_ENTRIES).problem == NULL;
	}
	return false;
}

/* Mark a complete load as adopted, and drop the entries of finished ones. */
void
idem_ledger_adopt(const List *manifest)
{
	IdemManifestEntry missing = {
		.kind = IDEM_ENTRY_MISSING,.relation = IDEM_STREAM_TABLE,.adopted = true
	};
	TimestampTz now = GetCurrentTimestamp();
	bool		finished = !may_continue(manifest, now);
	bool		note_missing;
	ListCell   *lc;

	note_missing = judge_from(manifest, 1).lacks_streams ||
		(finished && judge(manifest, 0, ADOPTED_ENTRIES).lacks_streams);
	foreach(lc, manifest)
	{
		IdemManifestEntry entry = *(const IdemManifestEntry *) lfirst(lc);

		if (entry.kind == IDEM_ENTRY_STATE)
			continue;
		if (entry.kind == IDEM_ENTRY_MISSING && entry.hops == 0)
			note_missing = false;
		else if (entry.hops != 0 || (entry.adopted && finished))
			idem_manifest_delete(&entry);
		else if (!entry.adopted)
		{
			entry.adopted = true;
			entry.since = now;
			(void) idem_manifest_update(&entry);
		}
	}
	if (note_missing)
		idem_manifest_insert(&missing);
}

void
idem_ledger_clear(const List *manifest)
{
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->kind != IDEM_ENTRY_STATE)
			idem_manifest_delete(entry);
	}
}
