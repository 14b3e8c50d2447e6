/*-------------------------------------------------------------------------
 *
 * manifest.c
 *	  Reads idem_manifest and keeps it up to date.
 *
 * Registration adds its consumer at once.  Everything else is as of the last
 * maintenance step, so that claims never write here.  A dump replaces the
 * witnesses with current ones; see the table's dump condition.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"
#include "base/settings.h"
#include "store/store_internal.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "utils/builtins.h"

/* Records copied this soon after their consumers are the same restore. */
#define RESTORE_USECS USECS_PER_DAY

enum
{
	MANIFEST_STAMP,
	MANIFEST_RELATION,
	MANIFEST_CONSUMER_ID,
	MANIFEST_NAME,
	MANIFEST_SINCE,
	MANIFEST_RETENTION,
	MANIFEST_POSITION,
	MANIFEST_COLUMNS
};

static bool
manifest_exists(void)
{
	return OidIsValid(idem_relation(IDEM_MANIFEST_TABLE));
}

/* A copied row keeps its stamp, but not its xmin, database and cluster. */
static int64
stamp_of(TransactionId xmin)
{
	return (int64) hash_combine64(GetSystemIdentifier(),
								  hash_bytes_uint32_extended(xmin, MyDatabaseId));
}

/* Take the lock for idem_manifest_refresh(); false if it is unavailable. */
bool
idem_manifest_try_lock(void)
{
	return !manifest_exists() ||
		idem_lock(IDEM_MANIFEST_TABLE, RowExclusiveLock, false);
}

/* False for a name that this version writes no entries for. */
static bool
parse_relation(const char *name, IdemRelation *relation)
{
	static const IdemRelation others[] = {
		IDEM_CONSUMER_TABLE, IDEM_RING_TABLE, IDEM_MANIFEST_TABLE
	};

	for (int i = 0; i < IDEM_WITNESSED_TABLES + (int) lengthof(others); i++)
	{
		*relation = i < IDEM_WITNESSED_TABLES
			? IDEM_WITNESSED(i) : others[i - IDEM_WITNESSED_TABLES];
		if (strcmp(name, idem_relation_name(*relation)) == 0)
			return true;
	}
	return false;
}

/* All committed entries and this transaction's, as IdemManifestEntry. */
List *
idem_manifest_read(void)
{
	List	   *entries = NIL;
	Relation	table;
	ListCell   *lc;

	if (!manifest_exists())
		return NIL;

	table = idem_table_open(IDEM_MANIFEST_TABLE, AccessShareLock);
	foreach(lc, idem_read_rows(table, InvalidOid, NULL, 0))
	{
		HeapTuple	row = lfirst(lc);
		IdemManifestEntry *entry = palloc0(sizeof(IdemManifestEntry));
		Datum		values[MANIFEST_COLUMNS];
		bool		isnull[MANIFEST_COLUMNS];

		idem_row_read(table, row, MANIFEST_COLUMNS, values, isnull);
		if (!parse_relation(TextDatumGetCString(values[MANIFEST_RELATION]),
							&entry->relation))
			continue;
		entry->consumer_id = DatumGetInt32(values[MANIFEST_CONSUMER_ID]);
		if (!isnull[MANIFEST_NAME])
			entry->name = TextDatumGetCString(values[MANIFEST_NAME]);
		if (!isnull[MANIFEST_SINCE])
			entry->since = DatumGetTimestampTz(values[MANIFEST_SINCE]);
		if (!isnull[MANIFEST_RETENTION])
			entry->retention =
				idem_interval_microseconds(DatumGetIntervalP(values[MANIFEST_RETENTION]));
		if (!isnull[MANIFEST_POSITION])
			entry->position = DatumGetInt64(values[MANIFEST_POSITION]);
		entry->loaded = DatumGetInt64(values[MANIFEST_STAMP]) !=
			stamp_of(HeapTupleHeaderGetRawXmin(row->t_data));
		entry->tid = row->t_self;
		entries = lappend(entries, entry);
	}
	table_close(table, AccessShareLock);

	return entries;
}

static void
insert_entry(const IdemManifestEntry *entry)
{
	Interval	retention = {.time = entry->retention};
	Datum		values[MANIFEST_COLUMNS] = {0};
	bool		isnull[MANIFEST_COLUMNS] = {0};
	ItemPointerData tid;
	Relation	table;

	if (!manifest_exists())
		return;

	values[MANIFEST_STAMP] = Int64GetDatum(stamp_of(GetCurrentTransactionId()));
	values[MANIFEST_RELATION] = CStringGetTextDatum(idem_relation_name(entry->relation));
	values[MANIFEST_CONSUMER_ID] = Int32GetDatum(entry->consumer_id);
	isnull[MANIFEST_NAME] = entry->name == NULL;
	if (entry->name != NULL)
		values[MANIFEST_NAME] = CStringGetTextDatum(entry->name);
	values[MANIFEST_SINCE] = TimestampTzGetDatum(entry->since);
	isnull[MANIFEST_SINCE] = entry->since == 0;
	values[MANIFEST_RETENTION] = IntervalPGetDatum(&retention);
	isnull[MANIFEST_RETENTION] = entry->retention == 0;
	values[MANIFEST_POSITION] = Int64GetDatum(entry->position);
	isnull[MANIFEST_POSITION] = entry->position == 0;

	table = idem_table_open(IDEM_MANIFEST_TABLE, RowExclusiveLock);
	(void) idem_insert_row(table, MANIFEST_COLUMNS, values, isnull, InvalidOid, &tid);
	table_close(table, NoLock);
}

/* An entry that another transaction holds is left to the next refresh. */
static void
delete_entry(const IdemManifestEntry *entry)
{
	Relation	table = idem_table_open(IDEM_MANIFEST_TABLE, RowExclusiveLock);
	ItemPointerData tid = entry->tid;

	(void) idem_delete_row(table, &tid, false);
	table_close(table, NoLock);
}

/* The retention is stated in case a dump precedes the first maintenance. */
void
idem_manifest_add_consumer(int32 id, const char *name, TimestampTz created_at)
{
	IdemManifestEntry entry = {
		.relation = IDEM_CONSUMER_TABLE,
		.consumer_id = id,
		.name = name,
		.since = created_at,
		.position = name != NULL ? IDEM_REGISTERED : 0
	};
	IdemManifestEntry ring = {
		.relation = IDEM_RING_TABLE,
		.retention = (int64) idem_retention * USECS_PER_SEC
	};

	insert_entry(&entry);
	if (name != NULL)
		insert_entry(&ring);
}

/* Note that a consumer was removed on purpose. */
void
idem_manifest_retire_consumer(int32 id, TimestampTz created_at)
{
	ListCell   *lc;

	foreach(lc, idem_manifest_read())
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->relation != IDEM_RING_TABLE && entry->consumer_id == id)
			delete_entry(entry);
	}
	idem_manifest_add_consumer(id, NULL, created_at);
}

/*
 * After forgetting a consumer's records or rewinding its streams, drop the
 * witnesses that no longer hold.  They would look like a failed load.
 */
void
idem_manifest_drop_witnesses(int32 consumer_id, bool streams)
{
	IdemRelation first = streams ? IDEM_STREAM_TABLE : IDEM_GENERATION(0);
	IdemRelation last = streams ? IDEM_STREAM_TABLE : IDEM_GENERATION(IDEM_KEPT);
	ListCell   *lc;

	foreach(lc, idem_manifest_read())
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->relation >= first && entry->relation <= last &&
			entry->consumer_id == consumer_id && !idem_witness_exists(entry))
			delete_entry(entry);
	}
}

void
idem_manifest_note_copy(const char *table_name)
{
	IdemManifestEntry note = {
		.relation = IDEM_MANIFEST_TABLE,
		.name = table_name,
		.since = GetCurrentTimestamp()
	};

	insert_entry(&note);
}

/* Whether an entry says that a table was copied into this database. */
bool
idem_manifest_notes(const IdemManifestEntry *entry, IdemRelation table)
{
	return entry->relation == IDEM_MANIFEST_TABLE && !entry->loaded &&
		entry->name != NULL &&
		strcmp(entry->name, idem_relation_name(table)) == 0;
}

static void
delete_notes(const List *manifest)
{
	ListCell   *lc;

	foreach(lc, manifest)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->relation == IDEM_MANIFEST_TABLE &&
			(!idem_manifest_notes(entry, IDEM_CONSUMER_TABLE) ||
			 entry->since < GetCurrentTimestamp() - RESTORE_USECS))
			delete_entry(entry);
	}
}

static int
compare_cells(const ListCell *a, const ListCell *b)
{
	const IdemManifestEntry *x = lfirst(a);
	const IdemManifestEntry *y = lfirst(b);

	if (x->relation != y->relation)
		return x->relation < y->relation ? -1 : 1;
	return (x->consumer_id > y->consumer_id) - (x->consumer_id < y->consumer_id);
}

static int
compare_for_search(const void *a, const void *b)
{
	return compare_cells(a, b);
}

/* The entry of a sorted list with the same relation and consumer, or NULL. */
const IdemManifestEntry *
idem_manifest_find(const List *entries, const IdemManifestEntry *like)
{
	ListCell	key = {.ptr_value = unconstify(IdemManifestEntry *, like)};
	const ListCell *found;

	if (entries == NIL)
		return NULL;
	found = bsearch(&key, list_head(entries), list_length(entries),
					sizeof(ListCell), compare_for_search);
	return found != NULL ? lfirst(found) : NULL;
}

/*
 * The rows of idem_consumer as a sorted list of entries.  Read the manifest
 * first, or a consumer registered in between would seem to be gone.
 */
List *
idem_manifest_consumers(void)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, AccessShareLock);
	List	   *entries = NIL;
	ListCell   *lc;

	foreach(lc, idem_read_rows(table, InvalidOid, NULL, 0))
	{
		IdemManifestEntry *entry = palloc0(sizeof(IdemManifestEntry));
		Datum		values[CONSUMER_COLUMNS];
		bool		isnull[CONSUMER_COLUMNS];

		idem_row_read(table, lfirst(lc), CONSUMER_COLUMNS, values, isnull);
		entry->relation = IDEM_CONSUMER_TABLE;
		entry->consumer_id = DatumGetInt32(values[CONSUMER_ID]);
		entry->name = TextDatumGetCString(values[CONSUMER_NAME]);
		entry->since = DatumGetTimestampTz(values[CONSUMER_CREATED_AT]);
		if (!isnull[CONSUMER_RETENTION])
			entry->retention =
				idem_interval_microseconds(DatumGetIntervalP(values[CONSUMER_RETENTION]));
		entries = lappend(entries, entry);
	}
	table_close(table, AccessShareLock);
	list_sort(entries, compare_cells);

	return entries;
}

static bool
states_the_same(const IdemManifestEntry *a, const IdemManifestEntry *b)
{
	return a->since == b->since && a->retention == b->retention &&
		a->position == b->position &&
		(a->name == NULL || b->name == NULL
		 ? a->name == b->name : strcmp(a->name, b->name) == 0);
}

/* Make a sorted list the entries of one table, writing only what differs. */
static void
replace_entries(const List *manifest, IdemRelation relation, const List *wanted)
{
	List	   *unchanged = NIL;
	ListCell   *lc;

	foreach(lc, manifest)
	{
		IdemManifestEntry *entry = lfirst(lc);
		IdemManifestEntry retired = *entry;
		const IdemManifestEntry *successor;

		if (entry->relation != relation)
			continue;

		retired.name = NULL;
		retired.retention = 0;
		successor = idem_manifest_find(wanted, entry);
		if (successor == NULL && relation == IDEM_CONSUMER_TABLE)
			successor = &retired;
		else if (relation == IDEM_CONSUMER_TABLE && !entry->loaded &&
				 entry->since == successor->since)
			unconstify(IdemManifestEntry *, successor)->position = entry->position;

		if (successor != NULL && !entry->loaded && states_the_same(entry, successor))
		{
			unchanged = lappend(unchanged, entry);
			continue;
		}
		delete_entry(entry);
		if (successor == &retired)
			insert_entry(&retired);
	}

	list_sort(unchanged, compare_cells);
	foreach(lc, wanted)
	{
		if (idem_manifest_find(unchanged, lfirst(lc)) == NULL)
			insert_entry(lfirst(lc));
	}
}

/*
 * Replace the given entries with what holds now.  Entries loaded since they
 * were read stay, to be checked, and so do those of a table that is locked.
 */
void
idem_manifest_refresh(const List *manifest, int64 retention,
					  TimestampTz sealed_at)
{
	IdemManifestEntry ring = {
		.relation = IDEM_RING_TABLE,
		.since = sealed_at,
		.retention = retention
	};

	if (!manifest_exists())
		return;

	delete_notes(manifest);
	replace_entries(manifest, IDEM_RING_TABLE, list_make1(&ring));
	if (idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false))
	{
		replace_entries(manifest, IDEM_CONSUMER_TABLE, idem_manifest_consumers());
		idem_unlock(IDEM_CONSUMER_TABLE, AccessShareLock);
	}
	for (int i = 0; i < IDEM_WITNESSED_TABLES; i++)
	{
		IdemRelation relation = IDEM_WITNESSED(i);
		IdemManifestEntry witness;

		if (!idem_lock(relation, AccessShareLock, false))
			continue;
		replace_entries(manifest, relation,
						idem_choose_witness(relation, &witness)
						? list_make1(&witness) : NIL);
		idem_unlock(relation, AccessShareLock);
	}
}

/* Drop the entries of removed consumers whose records have all expired. */
void
idem_manifest_prune(void)
{
	ListCell   *lc;

	foreach(lc, idem_manifest_read())
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->relation == IDEM_CONSUMER_TABLE && entry->name == NULL &&
			!entry->loaded && idem_contents_try_lock() &&
			!idem_consumer_has_rows(entry->consumer_id))
			delete_entry(entry);
	}
}
