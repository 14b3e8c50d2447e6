/*-------------------------------------------------------------------------
 *
 * load_count.c
 *	  Counts what a transaction loads, and enters it in the ledger.
 *
 * An index is not told when a statement ends, so the counts are kept in memory
 * and written before the transaction commits or checks the manifest.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "commands/extension.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"

struct TableCounts
{
	int			statements[IDEM_ENTRY_KINDS];
	int64		rows[IDEM_ENTRY_KINDS];
	bool		merge_known;
	bool		merges;
};

/* A subtransaction works on a copy, which a rollback discards. */
struct Counts
{
	struct Counts *outer;
	int			nest_level;
	Oid			extension;
	struct TableCounts tables[IDEM_RELATIONS];
};

static struct Counts *counts = NULL;

static void transaction_ends(XactEvent event, void *arg);

static void
subtransaction_ends(SubXactEvent event, SubTransactionId id,
					SubTransactionId parent, void *arg)
{
	struct Counts *inner = counts;
	struct Counts *outer;

	if (inner == NULL || inner->nest_level < GetCurrentTransactionNestLevel())
		return;
	outer = inner->outer;
	if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		counts = outer;
		pfree(inner);
	}
	else if (event == SUBXACT_EVENT_COMMIT_SUB)
	{
		inner->nest_level--;
		if (outer != NULL && outer->nest_level == inner->nest_level)
		{
			inner->outer = outer->outer;
			pfree(outer);
		}
	}
}

static struct TableCounts *
counts_of(IdemRelation table)
{
	static bool registered = false;

	if (!registered)
	{
		RegisterXactCallback(transaction_ends, NULL);
		RegisterSubXactCallback(subtransaction_ends, NULL);
		registered = true;
	}
	if (counts == NULL || counts->nest_level < GetCurrentTransactionNestLevel())
	{
		struct Counts *inner = MemoryContextAllocZero(TopTransactionContext,
													  sizeof(struct Counts));

		if (counts != NULL)
			*inner = *counts;
		inner->outer = counts;
		inner->nest_level = GetCurrentTransactionNestLevel();
		counts = inner;
	}
	return &counts->tables[table];
}

/* Forget the loads into an extension that has been dropped since. */
static void
check_extension(void)
{
	Oid			extension = get_extension_oid("idem_inbox", true);

	(void) counts_of(IDEM_MANIFEST_TABLE);
	if (counts->extension != extension)
		memset(counts->tables, 0, sizeof(counts->tables));
	counts->extension = extension;
}

/* Count a statement.  Opens none of the extension's tables. */
void
idem_load_count_statement(IdemRelation table, IdemEntryKind kind)
{
	check_extension();
	counts_of(table)->statements[kind]++;
	if (kind == IDEM_ENTRY_COPIED)
		counts_of(table)->merge_known = false;
}

void
idem_load_count_row(IdemRelation table, IdemEntryKind kind)
{
	counts_of(table)->rows[kind]++;
}

/*
 * Count the consumers.  *current: whether they come from version 1.1 or later.
 * Older sources have no tracked_since, so it defaults to this transaction.
 */
static int
inspect_consumers(bool *current)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, AccessShareLock);
	AttrNumber	column = get_attnum(RelationGetRelid(table), "tracked_since");
	List	   *rows = idem_read_rows(table, InvalidOid, NULL, 0);
	TimestampTz now = GetCurrentTransactionStartTimestamp();
	ListCell   *lc;

	*current = true;
	foreach(lc, column == InvalidAttrNumber ? NIL : rows)
	{
		bool		isnull;
		Datum		since = heap_getattr(lfirst(lc), column,
										 RelationGetDescr(table), &isnull);

		if (!isnull && DatumGetTimestampTz(since) == now)
			*current = false;
	}
	table_close(table, AccessShareLock);
	return list_length(rows);
}

static void
note(IdemRelation table, IdemEntryKind kind, int64 rows)
{
	IdemManifestEntry entry = {.kind = kind,.relation = table,.rows = rows};

	idem_manifest_insert(&entry);
}

/* Note what a load of consumers shows about its source and its target. */
static void
describe_consumers(IdemEntryKind kind, int64 rows)
{
	bool		current;
	int			total = inspect_consumers(&current);

	if (!current)
		note(IDEM_MANIFEST_TABLE, IDEM_ENTRY_ABSENT, 0);

	/* Without consumers there are no positions to miss. */
	if (!current || total == 0)
		note(IDEM_STREAM_TABLE, IDEM_ENTRY_ABSENT, 0);
	if (kind == IDEM_ENTRY_INSERTED)
	{
		IdemLedgerSums sums;

		idem_ledger_sum(idem_manifest_read(), true, &sums);
		rows += sums.arrived[IDEM_CONSUMER_TABLE];
	}
	if (total > rows)
		note(IDEM_CONSUMER_TABLE, IDEM_ENTRY_MERGED, 0);
}

/* With --inserts each row is a transaction, so they share one entry. */
static bool
extend_inserts(IdemRelation table, int64 rows)
{
	ListCell   *lc;

	foreach(lc, idem_manifest_read())
	{
		IdemManifestEntry *entry = lfirst(lc);

		if (entry->kind != IDEM_ENTRY_INSERTED || entry->relation != table ||
			entry->hops != 0 || entry->adopted)
			continue;
		entry->rows += rows;
		if (idem_manifest_update(entry))
			return true;
	}
	return false;
}

static void
write_entries(IdemRelation table, IdemEntryKind kind, int statements, int64 rows)
{
	CacheInvalidateRelcacheByRelid(idem_relation(table));
	CacheInvalidateRelcacheByRelid(idem_relation(IDEM_MANIFEST_TABLE));
	if (kind == IDEM_ENTRY_INSERTED && extend_inserts(table, rows))
		return;
	if (table == IDEM_CONSUMER_TABLE)
		describe_consumers(kind, rows);
	note(table, kind, rows);
	for (int i = 1; i < statements && kind == IDEM_ENTRY_COPIED; i++)
		note(table, kind, 0);
}

static void
write_counts(void)
{
	if (counts == NULL)
		return;
	check_extension();
	for (int i = 0; i < IDEM_RELATIONS; i++)
	{
		struct TableCounts taken = counts->tables[i];

		memset(&counts->tables[i], 0, sizeof(taken));
		for (int kind = 0; kind < IDEM_ENTRY_KINDS; kind++)
		{
			if (taken.statements[kind] > 0)
				write_entries((IdemRelation) i, (IdemEntryKind) kind,
							  taken.statements[kind], taken.rows[kind]);
		}
	}
}

static void
transaction_ends(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
		write_counts();
	counts = NULL;
}

/* The manifest, including what this transaction has loaded so far. */
List *
idem_load_read_manifest(void)
{
	write_counts();
	return idem_manifest_read();
}

static bool
may_merge(IdemRelation table)
{
	const int64 *own = counts_of(IDEM_CONSUMER_TABLE)->rows;
	int64		others = list_length(idem_manifest_consumers());
	IdemLedgerSums sums;

	/* Consumers that came with this load have no other records. */
	others -= own[IDEM_ENTRY_COPIED] + own[IDEM_ENTRY_INSERTED];
	if (others <= 0)
		return false;
	idem_ledger_sum(idem_manifest_read(), false, &sums);

	/* If the table has all its rows, they came with an earlier load. */
	return others > sums.arrived[IDEM_CONSUMER_TABLE] ||
		(sums.entries[table][IDEM_ENTRY_DUMPED] > 0 &&
		 sums.arrived[table] >= sums.dumped[table]);
}

/* Whether a table's new rows may belong to consumers that were here before. */
bool
idem_load_merges(IdemRelation table)
{
	struct TableCounts *own = counts_of(table);

	if (!own->merge_known)
		own->merges = may_merge(table);
	own->merge_known = true;
	return own->merges;
}
