/*-------------------------------------------------------------------------
 *
 * stats.c
 *	  Counters per database and consumer, in shared memory: idem_stats.
 *
 * A backend adds to them under a shared lock, and not before its transaction
 * has ended, so a claim itself touches no shared memory (tally.c).
 *
 * Memory is allotted at the server's start, so the library must be preloaded;
 * else nothing is counted.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/watch/watch_internal.h"
#include "core/base/settings.h"
#include "core/base/tally.h"
#include "core/consumer/consumer.h"
#include "core/table/table.h"
#include "core/worker/last_error.h"

#include "access/table.h"
#include "access/xact.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/*
 * Consumers are numbered by a table, which DROP EXTENSION drops: a new one
 * begins anew.
 */
typedef struct StatsKey
{
	Oid			database;
	Oid			consumers;
	int32		consumer_id;
} StatsKey;

/* A consumer's counters. */
typedef struct Stats
{
	StatsKey	key;			/* hash key */
	pg_atomic_uint64 counts[IDEM_SHARED_COUNTS];
	pg_atomic_uint64 last_claim;	/* a TimestampTz; 0: none */
	pg_atomic_uint64 since;		/* a TimestampTz */
} Stats;

/* Columns of idem_stats_rows(), in C's numbering. */
enum
{
	ROW_CONSUMER_ID,
	ROW_CLAIMED,
	ROW_ROLLED_BACK,
	ROW_DUPLICATE,
	ROW_BUSY,
	ROW_IN_PROGRESS,
	ROW_NEEDS_RECONCILIATION,
	ROW_MISMATCH,
	ROW_WAITS,
	ROW_WAITED_MS,
	ROW_COMPLETED,
	ROW_TAKEN_OVER,
	ROW_ABANDONED,
	ROW_EXPIRED,
	ROW_LAST_CLAIM,
	ROW_SINCE,
	ROW_COLUMNS
};

/* In shared memory; NULL: the library was not preloaded. */
static Stats *others = NULL;	/* of all consumers that found no place */
static HTAB *all_stats = NULL;
static LWLock *lock = NULL;		/* guards all_stats */

static shmem_request_hook_type next_request_hook = NULL;
static shmem_startup_hook_type next_startup_hook = NULL;

/* Count from zero. */
static void
clear(Stats *stats)
{
	for (int i = 0; i < IDEM_SHARED_COUNTS; i++)
		pg_atomic_write_u64(&stats->counts[i], 0);
	pg_atomic_write_u64(&stats->last_claim, 0);
	pg_atomic_write_u64(&stats->since, GetCurrentTimestamp());
}

/* Make counters of raw memory. */
static void
init(Stats *stats)
{
	for (int i = 0; i < IDEM_SHARED_COUNTS; i++)
		pg_atomic_init_u64(&stats->counts[i], 0);
	pg_atomic_init_u64(&stats->last_claim, 0);
	pg_atomic_init_u64(&stats->since, GetCurrentTimestamp());
}

static void
request_memory(void)
{
	if (next_request_hook)
		next_request_hook();

	RequestAddinShmemSpace(add_size(MAXALIGN(sizeof(Stats)),
									hash_estimate_size(idem_max_consumers,
													   sizeof(Stats))));
	RequestAddinShmemSpace(idem_failing_size());
	RequestAddinShmemSpace(idem_last_error_size());
	RequestAddinShmemSpace(idem_durable_size());
	RequestAddinShmemSpace(MAXALIGN(sizeof(LWLockPadded *)));
	RequestNamedLWLockTranche("idem_inbox", 3);
}

static void
start_memory(void)
{
	LWLockPadded **locks;
	HASHCTL		ctl = {
		.keysize = sizeof(StatsKey),
		.entrysize = sizeof(Stats)
	};
	bool		found;

	if (next_startup_hook)
		next_startup_hook();

	LWLockAcquire(AddinShmemInitLock, LW_EXCLUSIVE);
	others = ShmemInitStruct("idem_inbox other consumers", sizeof(Stats),
							 &found);
	if (!found)
	{
		memset(others, 0, sizeof(Stats));
		init(others);
	}
	all_stats = idem_shmem_hash("idem_inbox consumers", idem_max_consumers, &ctl,
								HASH_ELEM | HASH_BLOBS);

	/*
	 * Without fork(), as on Windows, every process runs this hook, but only
	 * the postmaster can look up a tranche by its name.
	 */
	locks = ShmemInitStruct("idem_inbox locks", sizeof(LWLockPadded *), &found);
	if (!found)
		*locks = GetNamedLWLockTranche("idem_inbox");
	lock = &(*locks)[0].lock;
	idem_failing_start(&(*locks)[1].lock);
	idem_last_error_start(&(*locks)[2].lock);
	idem_durable_start();
	LWLockRelease(AddinShmemInitLock);
}

/* Allot the memory, if the library is being preloaded. */
void
idem_stats_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		return;

	next_request_hook = shmem_request_hook;
	shmem_request_hook = request_memory;
	next_startup_hook = shmem_startup_hook;
	shmem_startup_hook = start_memory;
}

/* Find or make a consumer's counters.  The caller must release the lock. */
static Stats *
find_and_lock(const StatsKey *key)
{
	Stats	   *stats;
	bool		found;

	LWLockAcquire(lock, LW_SHARED);
	stats = hash_search(all_stats, key, HASH_FIND, NULL);
	if (stats == NULL && hash_get_num_entries(all_stats) < idem_max_consumers)
	{
		LWLockRelease(lock);
		LWLockAcquire(lock, LW_EXCLUSIVE);
		stats = hash_search(all_stats, key,
							hash_get_num_entries(all_stats) < idem_max_consumers
							? HASH_ENTER_NULL : HASH_FIND, &found);
		if (stats != NULL && !found)
			init(stats);
	}
	return stats != NULL ? stats : others;
}

/*
 * Add what a transaction that has just ended did for a consumer.
 *
 * consumers: the table that numbers them.
 */
void
idem_stats_add(Oid consumers, int32 consumer_id, const int64 *counts)
{
	StatsKey	key = {MyDatabaseId, consumers, consumer_id};
	Stats	   *stats;

	if (all_stats == NULL)
		return;

	stats = find_and_lock(&key);
	for (int i = 0; i < IDEM_SHARED_COUNTS; i++)
	{
		if (counts[i] != 0)
			pg_atomic_fetch_add_u64(&stats->counts[i], counts[i]);
	}
	if (counts[IDEM_COUNT_CLAIMED] > 0)
		pg_atomic_write_u64(&stats->last_claim,
							GetCurrentTransactionStopTimestamp());
	LWLockRelease(lock);
}

static void
put_row(ReturnSetInfo *rsinfo, Stats *stats)
{
	static const int counts[ROW_COLUMNS] = {
		[ROW_CLAIMED] = IDEM_COUNT_CLAIMED,
		[ROW_ROLLED_BACK] = IDEM_COUNT_ROLLED_BACK,
		[ROW_DUPLICATE] = IDEM_COUNT_DUPLICATE,
		[ROW_BUSY] = IDEM_COUNT_BUSY,
		[ROW_IN_PROGRESS] = IDEM_COUNT_IN_PROGRESS,
		[ROW_NEEDS_RECONCILIATION] = IDEM_COUNT_NEEDS_RECONCILIATION,
		[ROW_MISMATCH] = IDEM_COUNT_MISMATCH,
		[ROW_WAITS] = IDEM_COUNT_WAITS,
		[ROW_WAITED_MS] = IDEM_COUNT_WAITED,
		[ROW_COMPLETED] = IDEM_COUNT_COMPLETED,
		[ROW_TAKEN_OVER] = IDEM_COUNT_TAKEN_OVER,
		[ROW_ABANDONED] = IDEM_COUNT_ABANDONED,
		[ROW_EXPIRED] = IDEM_COUNT_EXPIRED
	};
	Datum		values[ROW_COLUMNS];
	bool		isnull[ROW_COLUMNS] = {0};
	TimestampTz last_claim = pg_atomic_read_u64(&stats->last_claim);

	for (int i = ROW_CLAIMED; i <= ROW_EXPIRED; i++)
		values[i] = Int64GetDatum(pg_atomic_read_u64(&stats->counts[counts[i]]));
	values[ROW_CONSUMER_ID] = Int32GetDatum(stats->key.consumer_id);
	values[ROW_WAITED_MS] =
		Float8GetDatum(pg_atomic_read_u64(&stats->counts[IDEM_COUNT_WAITED]) / 1000.0);
	values[ROW_LAST_CLAIM] = TimestampTzGetDatum(last_claim);
	isnull[ROW_LAST_CLAIM] = last_claim == 0;
	values[ROW_SINCE] = TimestampTzGetDatum(pg_atomic_read_u64(&stats->since));
	isnull[ROW_CONSUMER_ID] = isnull[ROW_EXPIRED] = stats == others;

	idem_row_put(rsinfo, ROW_COLUMNS, values, isnull);
}

/* Whether the counters hold anything. */
static bool
is_used(Stats *stats)
{
	for (int i = 0; i < IDEM_SHARED_COUNTS; i++)
	{
		if (pg_atomic_read_u64(&stats->counts[i]) != 0)
			return true;
	}
	return false;
}

/* Return a row for each consumer of this database, and one for the others. */
static Datum
put_rows(FunctionCallInfo fcinfo, void (*put) (ReturnSetInfo *, Stats *))
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Oid			consumers = idem_relation(IDEM_CONSUMER_TABLE);
	HASH_SEQ_STATUS status;
	Stats	   *stats;

	InitMaterializedSRF(fcinfo, 0);
	if (all_stats == NULL)
		return (Datum) 0;

	LWLockAcquire(lock, LW_SHARED);
	hash_seq_init(&status, all_stats);
	while ((stats = hash_seq_search(&status)) != NULL)
	{
		if (stats->key.database == MyDatabaseId &&
			stats->key.consumers == consumers)
			put(rsinfo, stats);
	}
	LWLockRelease(lock);
	if (is_used(others))
		put(rsinfo, others);

	return (Datum) 0;
}

/*
 * idem_stats_rows() → setof (consumer_id int, ...)
 *
 * For the view idem_stats: the counters of this database's consumers; those of
 * the others under NULL.
 */
PG_FUNCTION_INFO_V1(idem_stats_rows);
Datum
idem_stats_rows(PG_FUNCTION_ARGS)
{
	return put_rows(fcinfo, put_row);
}

static void
put_stream_row(ReturnSetInfo *rsinfo, Stats *stats)
{
	Datum		values[] = {
		Int32GetDatum(stats->key.consumer_id),
		Int64GetDatum(pg_atomic_read_u64(&stats->counts[IDEM_COUNT_OUT_OF_ORDER]))
	};
	bool		isnull[lengthof(values)] = {stats == others, false};

	idem_row_put(rsinfo, lengthof(values), values, isnull);
}

/*
 * idem_stream_stats_rows() → setof (consumer_id int, out_of_order bigint)
 */
PG_FUNCTION_INFO_V1(idem_stream_stats_rows);
Datum
idem_stream_stats_rows(PG_FUNCTION_ARGS)
{
	return put_rows(fcinfo, put_stream_row);
}

/* Count from zero for one consumer of this database, or with NULL for all. */
static void
reset(Oid consumers, const int32 *consumer_id)
{
	HASH_SEQ_STATUS status;
	Stats	   *stats;

	if (all_stats == NULL)
		return;

	LWLockAcquire(lock, LW_SHARED);
	hash_seq_init(&status, all_stats);
	while ((stats = hash_seq_search(&status)) != NULL)
	{
		if (stats->key.database == MyDatabaseId &&
			stats->key.consumers == consumers &&
			(consumer_id == NULL || stats->key.consumer_id == *consumer_id))
			clear(stats);
	}
	LWLockRelease(lock);
	if (consumer_id == NULL)
		clear(others);
}

/*
 * Free a consumer's slot.  Without a name, the number is about to be given to a
 * new consumer, whose messages may have failed already.
 */
void
idem_stats_forget(Oid consumers, int32 consumer_id, const char *consumer)
{
	StatsKey	key = {MyDatabaseId, consumers, consumer_id};

	if (all_stats == NULL)
		return;

	LWLockAcquire(lock, LW_EXCLUSIVE);
	(void) hash_search(all_stats, &key, HASH_REMOVE, NULL);
	LWLockRelease(lock);
	if (consumer != NULL)
		idem_failing_forget(consumers, consumer);
}

/* Copy the keys of all slots.  Callers check them without holding the lock. */
static StatsKey *
list_slots(int *n)
{
	StatsKey   *keys = palloc(idem_max_consumers * sizeof(StatsKey));
	HASH_SEQ_STATUS status;
	Stats	   *stats;

	*n = 0;
	if (all_stats == NULL)
		return keys;

	LWLockAcquire(lock, LW_SHARED);
	hash_seq_init(&status, all_stats);
	while ((stats = hash_seq_search(&status)) != NULL)
		keys[(*n)++] = stats->key;
	LWLockRelease(lock);
	return keys;
}

/* Whether anything has been counted in a database, which thus has an inbox. */
bool
idem_stats_has_database(Oid database)
{
	int			n;
	StatsKey   *keys = list_slots(&n);
	bool		found = false;

	for (int i = 0; i < n; i++)
		found |= keys[i].database == database;
	pfree(keys);
	return found;
}

/* Whether the extension or consumer of a slot of this database is known to be gone. */
static bool
is_stale(const StatsKey *key)
{
	Relation	table;
	ScanKeyData id;
	bool		gone;

	if (!ConditionalLockRelationOid(key->consumers, AccessShareLock))
		return false;
	table = try_table_open(key->consumers, NoLock);
	if (table == NULL)
		return true;

	ScanKeyInit(&id, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(key->consumer_id));
	(void) RelationGetIndexList(table);
	gone = idem_read_rows(table, table->rd_pkindex, &id, 1) == NIL;
	table_close(table, NoLock);
	return gone;
}

/*
 * Free stale slots, in a transaction of its own.  They are listed first, so
 * that none is newer than what is read about it.
 */
void
idem_stats_prune(void)
{
	StatsKey   *keys;
	int			n;
	bool		dropped = false;

	StartTransactionCommand();
	keys = list_slots(&n);

	/* A key begins with its database, so that each is looked up once. */
	qsort(keys, n, sizeof(StatsKey), oid_cmp);
	AcceptInvalidationMessages();
	PushActiveSnapshot(GetTransactionSnapshot());
	for (int i = 0; i < n; i++)
	{
		if (i == 0 || keys[i].database != keys[i - 1].database)
			dropped = !idem_find_database(keys[i].database, NULL);
		if (!(keys[i].database == MyDatabaseId ? is_stale(&keys[i]) : dropped))
			continue;
		LWLockAcquire(lock, LW_EXCLUSIVE);
		(void) hash_search(all_stats, &keys[i], HASH_REMOVE, NULL);
		LWLockRelease(lock);
	}
	PopActiveSnapshot();
	CommitTransactionCommand();
}

/*
 * idem_stats_reset(consumer text) → void
 *
 * Errors: 42501 for another owner's consumer, and for all consumers (NULL) if
 * the tables are not the current role's; 42704 for an unknown consumer.
 */
PG_FUNCTION_INFO_V1(idem_stats_reset);
Datum
idem_stats_reset(PG_FUNCTION_ARGS)
{
	Oid			consumers = idem_relation(IDEM_CONSUMER_TABLE);
	int32	   *consumer_id = NULL;
	const char *name = NULL;
	IdemConsumer consumer;

	if (!PG_ARGISNULL(0))
	{
		IdemCall	call;

		idem_call_start(&call, "idem_stats_reset()", fcinfo, -1, 0, false);
		if (!idem_consumer_find(call.consumer_name, &consumer))
			ereport(ERROR,
					(errcode(ERRCODE_UNDEFINED_OBJECT),
					 errmsg("consumer \"%s\" is not registered",
							call.consumer_name)));
		idem_call_end(&call);
		consumer_id = &consumer.id;
		name = call.consumer_name;
	}
	else if (!has_privs_of_role(GetUserId(), idem_catalog()->owner))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied to reset the counters of all consumers"),
				 errhint("Name a consumer of yours, or act as the extension's owner.")));

	reset(consumers, consumer_id);
	idem_failing_forget(consumers, name);

	PG_RETURN_VOID();
}
