/*-------------------------------------------------------------------------
 *
 * manifest.c
 *	  Reads and writes the rows of idem_manifest.
 *
 * Reading locks the table only briefly.  To delete an entry, lock the table
 * before reading it, or VACUUM FULL could give its TID to another row.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/manifest.h"
#include "core/consumer/consumer.h"
#include "core/consumer/consumer_internal.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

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
	MANIFEST_COLUMNS
};

/* False if the trigger that keeps the entries up to date has been dropped. */
bool
idem_manifest_is_current(void)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, AccessShareLock);
	bool		found = false;

	for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++)
		found |= strcmp(table->trigdesc->triggers[i].tgname, "idem_note_consumer") == 0;
	table_close(table, AccessShareLock);
	return found;
}

/*
 * The column "renew", in C's numbering; -1 if it was renamed.  By its name:
 * a column that somebody has added before an update comes before it.
 */
int
idem_consumer_renew_column(Relation table)
{
	TupleDesc	desc = RelationGetDescr(table);

	for (int i = CONSUMER_COLUMNS; i < desc->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(desc, i);

		if (!column->attisdropped && column->atttypid == BOOLOID &&
			strcmp(NameStr(column->attname), "renew") == 0)
			return i;
	}
	return -1;
}

bool
idem_consumer_renews(Relation table, HeapTuple tuple)
{
	int			column = idem_consumer_renew_column(table);
	bool		isnull;
	Datum		renew;

	if (column < 0)
		return false;
	renew = heap_getattr(tuple, column + 1, RelationGetDescr(table), &isnull);
	return !isnull && DatumGetBool(renew);
}

IdemManifestEntry *
idem_consumer_entry(Relation table, HeapTuple row)
{
	IdemManifestEntry *entry = palloc0(sizeof(IdemManifestEntry));
	Datum		values[CONSUMER_COLUMNS];
	bool		isnull[CONSUMER_COLUMNS];

	idem_row_read(table, row, CONSUMER_COLUMNS, values, isnull);
	entry->id = DatumGetInt32(values[CONSUMER_ID]);
	entry->name = TextDatumGetCString(values[CONSUMER_NAME]);
	entry->since = DatumGetTimestampTz(values[CONSUMER_CREATED_AT]);
	if (!isnull[CONSUMER_RETENTION])
		entry->retention = *DatumGetIntervalP(values[CONSUMER_RETENTION]);
	entry->renew = idem_consumer_renews(table, row);
	entry->row = row;
	return entry;
}

static List *
find_consumers(Snapshot snapshot, ScanKey key, int nkeys)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, AccessShareLock);
	List	   *entries = idem_find_rows(table, snapshot, key, nkeys);
	ListCell   *lc;

	foreach(lc, entries)
		lfirst(lc) = idem_consumer_entry(table, lfirst(lc));
	table_close(table, AccessShareLock);
	return entries;
}

/* The consumer with this number as a list, or all for IDEM_NO_CONSUMER. */
List *
idem_consumer_entries(int32 id, Snapshot snapshot)
{
	ScanKeyData key;

	ScanKeyInit(&key, CONSUMER_ID + 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(id));
	return find_consumers(snapshot, &key, id != IDEM_NO_CONSUMER);
}

/* The same by name. */
List *
idem_consumer_named(const char *name, Snapshot snapshot)
{
	ScanKeyData key;

	idem_text_key(&key, CONSUMER_NAME + 1, name);
	return find_consumers(snapshot, &key, 1);
}

/*
 * The table also holds values of the whole inbox, because no load replaces or
 * rejects its rows.  They are filed under the names of other tables, which only
 * this file knows, and portable/without-library.sql where there is no library.
 */
#define ABOUT_RETENTION IDEM_RING_TABLE
#define ABOUT_MINIMUM IDEM_RECORDS(IDEM_RECENT)
#define ABOUT_MISDATING IDEM_RESOLUTION_TABLE
#define ABOUT_NAMES IDEM_STREAM_TABLE

static const char *
kind_of(IdemRelation about)
{
	if (about == ABOUT_MINIMUM)
		return "min_retention";
	if (about == ABOUT_NAMES)
		return "registered_only";
	return about == ABOUT_MISDATING ? "misdating" : "state";
}

/* Older versions have left other kinds. */
static bool
is_known_kind(IdemRelation about, const char *kind)
{
	return strcmp(kind, kind_of(about)) == 0 ||
		(about == IDEM_CONSUMER_TABLE && strcmp(kind, "removed") == 0);
}

/* The entries about a table that match. */
static List *
read_entries(IdemRelation about, ScanKey keys, int nkeys, Snapshot snapshot)
{
	List	   *entries = NIL;
	Relation	table;
	ListCell   *lc;

	table = idem_table_open(IDEM_MANIFEST_TABLE, AccessShareLock);
	idem_text_key(&keys[0], MANIFEST_RELATION + 1, idem_relation_name(about));
	foreach(lc, idem_find_rows(table, snapshot, keys, nkeys))
	{
		IdemManifestEntry *entry = palloc0(sizeof(IdemManifestEntry));
		Datum		values[MANIFEST_COLUMNS];
		bool		isnull[MANIFEST_COLUMNS];
		const char *kind;

		idem_row_read(table, lfirst(lc), MANIFEST_COLUMNS, values, isnull);
		kind = TextDatumGetCString(values[MANIFEST_KIND]);
		if (!is_known_kind(about, kind))
			continue;
		if (!isnull[MANIFEST_CONSUMER_ID])
			entry->id = DatumGetInt32(values[MANIFEST_CONSUMER_ID]);
		if (!isnull[MANIFEST_NAME])
			entry->name = TextDatumGetCString(values[MANIFEST_NAME]);
		if (!isnull[MANIFEST_SINCE])
			entry->since = DatumGetTimestampTz(values[MANIFEST_SINCE]);
		if (!isnull[MANIFEST_RETENTION])
			entry->retention = *DatumGetIntervalP(values[MANIFEST_RETENTION]);
		entry->renew = !isnull[MANIFEST_RENEW] && DatumGetBool(values[MANIFEST_RENEW]);
		entry->removed = entry->name == NULL || strcmp(kind, "removed") == 0;
		entry->row = lfirst(lc);
		entries = lappend(entries, entry);
	}
	table_close(table, AccessShareLock);
	return entries;
}

/*
 * The consumers' entries with this name, or else this number, or else all.
 *
 * snapshot: NULL for the latest.
 */
List *
idem_manifest_entries(int32 id, const char *name, Snapshot snapshot)
{
	ScanKeyData keys[2];

	if (name != NULL)
		idem_text_key(&keys[1], MANIFEST_NAME + 1, name);
	else
		ScanKeyInit(&keys[1], MANIFEST_CONSUMER_ID + 1, BTEqualStrategyNumber,
					F_INT4EQ, Int32GetDatum(id));
	return read_entries(IDEM_CONSUMER_TABLE, keys,
						name != NULL || id != IDEM_NO_CONSUMER ? 2 : 1, snapshot);
}

static int
compare_ids(const ListCell *a, const ListCell *b)
{
	const IdemManifestEntry *x = lfirst(a);
	const IdemManifestEntry *y = lfirst(b);

	return (x->id > y->id) - (x->id < y->id);
}

/* Both tables as of one snapshot, as IdemManifestGroup in order of number. */
List *
idem_manifest_groups(void)
{
	List	   *groups = NIL;
	IdemManifestGroup *group = NULL;
	Snapshot	snapshot;
	List	   *entries;
	ListCell   *lc;

	if (!idem_manifest_is_current())
		return NIL;

	/* Locks come first: a repack's swap is not MVCC-safe. */
	(void) idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, true);
	(void) idem_lock(IDEM_MANIFEST_TABLE, AccessShareLock, true);
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	entries = list_concat(idem_consumer_entries(IDEM_NO_CONSUMER, snapshot),
						  idem_manifest_entries(IDEM_NO_CONSUMER, NULL, snapshot));
	UnregisterSnapshot(snapshot);
	idem_unlock(IDEM_MANIFEST_TABLE, AccessShareLock);
	idem_unlock(IDEM_CONSUMER_TABLE, AccessShareLock);

	list_sort(entries, compare_ids);
	foreach(lc, entries)
	{
		IdemManifestEntry *entry = lfirst(lc);

		if (group == NULL || group->id != entry->id)
		{
			group = palloc0(sizeof(IdemManifestGroup));
			group->id = entry->id;
			groups = lappend(groups, group);
		}
		if (entry->row->t_tableOid == idem_relation(IDEM_CONSUMER_TABLE))
			group->consumer = entry;
		else
			group->entries = lappend(group->entries, entry);
	}
	return groups;
}

/* Whether an entry with a consumer's number is about that consumer. */
bool
idem_manifest_describes(const IdemManifestEntry *entry, const IdemManifestEntry *consumer)
{
	return entry->since == consumer->since ||
		(entry->name != NULL && strcmp(entry->name, consumer->name) == 0);
}

static void
insert_entry(IdemRelation about, const IdemManifestEntry *entry)
{
	/* Version 1.1 gives the stamp 0 to the rows that it adds to a dump. */
	Datum		values[MANIFEST_COLUMNS] = {
		[MANIFEST_STAMP] = Int64GetDatum(1),
		[MANIFEST_KIND] = CStringGetTextDatum(entry->removed ? "removed" : kind_of(about)),
		[MANIFEST_RELATION] = CStringGetTextDatum(idem_relation_name(about)),
		[MANIFEST_CONSUMER_ID] = Int32GetDatum(entry->id),
		[MANIFEST_NAME] = CStringGetTextDatum(entry->name ? entry->name : ""),
		[MANIFEST_SINCE] = TimestampTzGetDatum(entry->since),
		[MANIFEST_RETENTION] = IntervalPGetDatum(&entry->retention),
		[MANIFEST_RENEW] = BoolGetDatum(entry->renew)
	};
	bool		isnull[MANIFEST_COLUMNS] = {
		[MANIFEST_CONSUMER_ID] = about != IDEM_CONSUMER_TABLE,
		[MANIFEST_NAME] = entry->name == NULL,
		[MANIFEST_SINCE] = entry->since == 0,
		[MANIFEST_RETENTION] = IDEM_STATED_RETENTION(entry) == 0,
		[MANIFEST_RENEW] = entry->name == NULL
	};
	Relation	table;
	ItemPointerData tid;

	table = idem_table_open(IDEM_MANIFEST_TABLE, RowExclusiveLock);
	(void) idem_insert_row(table, MANIFEST_COLUMNS, values, isnull, InvalidOid, &tid);
	table_close(table, NoLock);
}

void
idem_manifest_insert(const IdemManifestEntry *entry)
{
	insert_entry(IDEM_CONSUMER_TABLE, entry);
}

/* Lock the table for writing; false if that would mean waiting. */
bool
idem_manifest_lock(bool wait)
{
	return idem_lock(IDEM_MANIFEST_TABLE, RowExclusiveLock, wait);
}

/* False if another transaction was first. */
bool
idem_manifest_delete(const IdemManifestEntry *entry, bool wait)
{
	Relation	table = idem_table_open(IDEM_MANIFEST_TABLE, NoLock);
	TM_Result	result = idem_delete_row(table, &entry->row->t_self, wait);

	table_close(table, NoLock);
	return result == TM_Ok;
}

/* Delete an entry, or mark it removed while rows have its number. */
void
idem_manifest_retire(const IdemManifestEntry *entry)
{
	IdemManifestEntry removed = *entry;

	removed.removed = true;
	if (idem_manifest_delete(entry, true) && idem_consumer_has_rows(entry->id))
		idem_manifest_insert(&removed);
}

static List *
inbox_entries(IdemRelation about)
{
	ScanKeyData key;

	return read_entries(about, &key, 1, NULL);
}

/* A load can add an entry.  Zero if there is none. */
static Interval
longest_retention(const List *entries)
{
	Interval	longest = {0};
	ListCell   *lc;

	foreach(lc, entries)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (IDEM_STATED_RETENTION(entry) > idem_interval_microseconds(&longest))
			longest = entry->retention;
	}
	return longest;
}

/* retention: NULL to leave no entry. */
static void
replace_entries(IdemRelation about, const Interval *retention, bool wait)
{
	ListCell   *lc;

	(void) idem_manifest_lock(true);
	foreach(lc, inbox_entries(about))
		(void) idem_manifest_delete(lfirst(lc), wait);
	if (retention != NULL)
	{
		IdemManifestEntry stated = {.retention = *retention};

		insert_entry(about, &stated);
	}
}

/*
 * The longest retention stated for the whole inbox, in microseconds.  These
 * entries cover a dump taken before the first maintenance, and a load whose
 * row of idem_ring was rejected.
 */
int64
idem_manifest_retention(void)
{
	Interval	longest = longest_retention(inbox_entries(ABOUT_RETENTION));

	return idem_interval_microseconds(&longest);
}

/* Replace those entries by one.  The longest retention wins. */
void
idem_manifest_state_retention(int64 retention)
{
	List	   *entries;
	Interval	longest;

	(void) idem_manifest_lock(true);
	entries = inbox_entries(ABOUT_RETENTION);
	longest = longest_retention(entries);
	if (idem_interval_microseconds(&longest) < retention)
	{
		Interval	longer = {.time = retention};

		replace_entries(ABOUT_RETENTION, &longer, false);
	}
	else if (list_length(entries) > 1)
		replace_entries(ABOUT_RETENTION, &longest, false);
}

/* The same for idem_set_retention(), whose value wins. */
void
idem_manifest_replace_retention(const Interval *retention)
{
	replace_entries(ABOUT_RETENTION, retention, true);
}

/* What idem_set_min_retention() has stored, or zero. */
Interval
idem_manifest_min_retention(void)
{
	return longest_retention(inbox_entries(ABOUT_MINIMUM));
}

void
idem_manifest_replace_min_retention(const Interval *minimum)
{
	replace_entries(ABOUT_MINIMUM, minimum, true);
}

/* Whether the inbox refuses a consumer that is not registered. */
bool
idem_manifest_registered_only(void)
{
	return inbox_entries(ABOUT_NAMES) != NIL;
}

void
idem_manifest_replace_registered_only(bool refuse)
{
	const Interval none = {0};

	replace_entries(ABOUT_NAMES, refuse ? &none : NULL, true);
}

/*
 * By how much a row can be dated too early if it was written after this reading
 * of the inbox's clock; see letter/trim.c.
 */
int64
idem_manifest_misdating(TimestampTz after)
{
	int64		most = 0;
	ListCell   *lc;

	foreach(lc, inbox_entries(ABOUT_MISDATING))
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->since >= after)
			most = Max(most, IDEM_STATED_RETENTION(entry));
	}
	return most;
}

/* Store that for one reading, unless it is known.  This waits for no other writer. */
void
idem_manifest_state_misdating(TimestampTz reading, int64 distance)
{
	IdemManifestEntry stated = {.since = reading,.retention.time = distance};

	if (idem_manifest_misdating(reading) < distance)
		insert_entry(ABOUT_MISDATING, &stated);
}
