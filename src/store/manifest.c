/*-------------------------------------------------------------------------
 *
 * manifest.c
 *	  Reads idem_manifest and keeps it up to date.
 *
 * Registration adds its consumer at once.  Everything else is as of the last
 * maintenance step, so that claims never write here.  A dump adds current
 * entries; see the table's dump condition.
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
#include "catalog/dependency.h"
#include "commands/extension.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

enum
{
	MANIFEST_STAMP,
	MANIFEST_KIND,
	MANIFEST_RELATION,
	MANIFEST_CONSUMER_ID,
	MANIFEST_NAME,
	MANIFEST_SINCE,
	MANIFEST_RETENTION,
	MANIFEST_RENEW,
	MANIFEST_ROW_COUNT,
	MANIFEST_HOPS,
	MANIFEST_ADOPTED,
	MANIFEST_COLUMNS
};

static const char *const kind_names[IDEM_ENTRY_KINDS] = {
	[IDEM_ENTRY_STATE] = "state",
	[IDEM_ENTRY_DUMPED] = "dumped",
	[IDEM_ENTRY_COPIED] = "copied",
	[IDEM_ENTRY_INSERTED] = "inserted",
	[IDEM_ENTRY_SUBSCRIBED] = "subscribed",
	[IDEM_ENTRY_ABSENT] = "absent",
	[IDEM_ENTRY_MERGED] = "merged",
	[IDEM_ENTRY_MISSING] = "missing"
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

	for (int i = 0; i < IDEM_DATA_TABLES + (int) lengthof(others); i++)
	{
		*relation = i < IDEM_DATA_TABLES
			? IDEM_DATA_TABLE(i) : others[i - IDEM_DATA_TABLES];
		if (strcmp(name, idem_relation_name(*relation)) == 0)
			return true;
	}
	return false;
}

/*
 * Which table of an inbox with a manifest this is.  idem_relation() would fail
 * without the extension, and the portable edition has tables of these names.
 */
bool
idem_manifest_identify(Oid relid, IdemRelation *table)
{
	const char *name = get_rel_name(relid);
	Oid			extension;
	Oid			manifest;

	if (name == NULL || !parse_relation(name, table))
		return false;
	manifest = get_relname_relid(idem_relation_name(IDEM_MANIFEST_TABLE),
								 get_rel_namespace(relid));
	extension = getExtensionOfObject(RelationRelationId, manifest);
	return OidIsValid(extension) &&
		extension == get_extension_oid("idem_inbox", true);
}

static bool
parse_kind(const char *name, IdemEntryKind *kind)
{
	for (int i = 0; i < IDEM_ENTRY_KINDS; i++)
	{
		*kind = (IdemEntryKind) i;
		if (strcmp(name, kind_names[i]) == 0)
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
		if (!parse_kind(TextDatumGetCString(values[MANIFEST_KIND]), &entry->kind) ||
			!parse_relation(TextDatumGetCString(values[MANIFEST_RELATION]),
							&entry->relation))
			continue;
		if (!isnull[MANIFEST_CONSUMER_ID])
			entry->consumer_id = DatumGetInt32(values[MANIFEST_CONSUMER_ID]);
		if (!isnull[MANIFEST_NAME])
			entry->name = TextDatumGetCString(values[MANIFEST_NAME]);
		if (!isnull[MANIFEST_SINCE])
			entry->since = DatumGetTimestampTz(values[MANIFEST_SINCE]);
		if (!isnull[MANIFEST_RETENTION])
			entry->retention =
				idem_interval_microseconds(DatumGetIntervalP(values[MANIFEST_RETENTION]));
		entry->renew = !isnull[MANIFEST_RENEW] && DatumGetBool(values[MANIFEST_RENEW]);
		if (!isnull[MANIFEST_ROW_COUNT])
			entry->rows = DatumGetInt64(values[MANIFEST_ROW_COUNT]);
		if (!isnull[MANIFEST_HOPS])
			entry->hops = DatumGetInt32(values[MANIFEST_HOPS]);
		entry->adopted = !isnull[MANIFEST_ADOPTED] &&
			DatumGetBool(values[MANIFEST_ADOPTED]);
		entry->loaded = DatumGetInt64(values[MANIFEST_STAMP]) !=
			stamp_of(HeapTupleHeaderGetRawXmin(row->t_data));
		entry->xmin = HeapTupleHeaderGetXmin(row->t_data);
		entry->tid = row->t_self;

		/* A publisher's own subscription says nothing about ours. */
		if (entry->kind == IDEM_ENTRY_SUBSCRIBED && entry->loaded)
			entry->hops = Max(entry->hops, 1);
		entries = lappend(entries, entry);
	}
	table_close(table, AccessShareLock);

	return entries;
}

static bool
write_entry(const IdemManifestEntry *entry, bool update)
{
	Relation	table = idem_table_open(IDEM_MANIFEST_TABLE, RowExclusiveLock);
	Interval	retention = {.time = entry->retention};
	ItemPointerData tid = entry->tid;
	Datum		values[MANIFEST_COLUMNS] = {
		[MANIFEST_STAMP] = Int64GetDatum(stamp_of(GetCurrentTransactionId())),
		[MANIFEST_KIND] = CStringGetTextDatum(kind_names[entry->kind]),
		[MANIFEST_RELATION] = CStringGetTextDatum(idem_relation_name(entry->relation)),
		[MANIFEST_CONSUMER_ID] = Int32GetDatum(entry->consumer_id),
		[MANIFEST_NAME] = CStringGetTextDatum(entry->name ? entry->name : ""),
		[MANIFEST_SINCE] = TimestampTzGetDatum(entry->since),
		[MANIFEST_RETENTION] = IntervalPGetDatum(&retention),
		[MANIFEST_RENEW] = BoolGetDatum(entry->renew),
		[MANIFEST_ROW_COUNT] = Int64GetDatum(entry->rows),
		[MANIFEST_HOPS] = Int32GetDatum(entry->hops),
		[MANIFEST_ADOPTED] = BoolGetDatum(entry->adopted)
	};
	bool		isnull[MANIFEST_COLUMNS] = {
		[MANIFEST_CONSUMER_ID] = !IDEM_IS_STATE_OF(entry, IDEM_CONSUMER_TABLE),
		[MANIFEST_NAME] = entry->name == NULL,
		[MANIFEST_SINCE] = entry->since == 0,
		[MANIFEST_RETENTION] = entry->retention == 0,
		[MANIFEST_RENEW] = entry->name == NULL,
		[MANIFEST_ROW_COUNT] = entry->kind == IDEM_ENTRY_STATE,
		[MANIFEST_HOPS] = entry->kind == IDEM_ENTRY_STATE,
		[MANIFEST_ADOPTED] = entry->kind == IDEM_ENTRY_STATE
	};
	bool		written;

	if (update)
		written = idem_update_row(table, &tid, MANIFEST_COLUMNS, values, isnull,
								  false) == TM_Ok;
	else
		written = idem_insert_row(table, MANIFEST_COLUMNS, values, isnull,
								  InvalidOid, &tid);
	table_close(table, NoLock);
	return written;
}

void
idem_manifest_insert(const IdemManifestEntry *entry)
{
	if (manifest_exists())
		(void) write_entry(entry, false);
}

/* False if another transaction has changed the entry since it was read. */
bool
idem_manifest_update(const IdemManifestEntry *entry)
{
	return write_entry(entry, true);
}

/* An entry that another transaction holds is left to the next refresh. */
void
idem_manifest_delete(const IdemManifestEntry *entry)
{
	Relation	table = idem_table_open(IDEM_MANIFEST_TABLE, RowExclusiveLock);
	ItemPointerData tid = entry->tid;

	(void) idem_delete_row(table, &tid, false);
	table_close(table, NoLock);
}

/* Note that a consumer was registered or, without a name, removed on purpose. */
void
idem_manifest_set_consumer(int32 id, const char *name, TimestampTz created_at)
{
	IdemManifestEntry consumer = {
		.relation = IDEM_CONSUMER_TABLE,
		.consumer_id = id,
		.name = name,
		.since = created_at
	};
	IdemManifestEntry ring = {
		.relation = IDEM_RING_TABLE,
		.retention = (int64) idem_retention * USECS_PER_SEC
	};
	ListCell   *lc;

	foreach(lc, idem_manifest_read())
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (IDEM_IS_STATE_OF(entry, IDEM_CONSUMER_TABLE) && entry->consumer_id == id)
			idem_manifest_delete(entry);
	}
	if (name != NULL || (manifest_exists() && idem_consumer_has_rows(id)))
		idem_manifest_insert(&consumer);

	/* In case a dump precedes the first maintenance. */
	if (name != NULL)
		idem_manifest_insert(&ring);
}

static int
compare_cells(const ListCell *a, const ListCell *b)
{
	const IdemManifestEntry *x = lfirst(a);
	const IdemManifestEntry *y = lfirst(b);

	return (x->consumer_id > y->consumer_id) - (x->consumer_id < y->consumer_id);
}

static int
compare_for_search(const void *a, const void *b)
{
	return compare_cells(a, b);
}

/* The entry of a sorted list with the same consumer id, or NULL. */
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
		entry->renew = idem_consumer_renews(table, lfirst(lc));
		entry->xmin = HeapTupleHeaderGetXmin(((HeapTuple) lfirst(lc))->t_data);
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
		a->renew == b->renew &&
		(a->name == NULL || b->name == NULL
		 ? a->name == b->name : strcmp(a->name, b->name) == 0);
}

/* Whether an id has no rows; false if finding out would mean waiting. */
static bool
known_to_be_unused(int32 consumer_id)
{
	return idem_contents_try_lock() && !idem_consumer_has_rows(consumer_id);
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

		if (!IDEM_IS_STATE_OF(entry, relation))
			continue;

		retired.name = NULL;
		retired.retention = 0;
		retired.renew = false;
		successor = idem_manifest_find(wanted, entry);
		if (successor == NULL && relation == IDEM_CONSUMER_TABLE)
			successor = &retired;

		if (successor != NULL && !entry->loaded && states_the_same(entry, successor))
		{
			unchanged = lappend(unchanged, entry);
			continue;
		}
		idem_manifest_delete(entry);
		if (successor == &retired && !known_to_be_unused(entry->consumer_id))
			idem_manifest_insert(&retired);
	}

	list_sort(unchanged, compare_cells);
	foreach(lc, wanted)
	{
		if (idem_manifest_find(unchanged, lfirst(lc)) == NULL)
			idem_manifest_insert(lfirst(lc));
	}
}

/*
 * Replace the given states with what holds now.  Entries loaded since they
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

	replace_entries(manifest, IDEM_RING_TABLE, list_make1(&ring));
	if (idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false))
	{
		replace_entries(manifest, IDEM_CONSUMER_TABLE, idem_manifest_consumers());
		idem_unlock(IDEM_CONSUMER_TABLE, AccessShareLock);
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

		if (IDEM_IS_STATE_OF(entry, IDEM_CONSUMER_TABLE) && entry->name == NULL &&
			!entry->loaded && known_to_be_unused(entry->consumer_id))
			idem_manifest_delete(entry);
	}
}
