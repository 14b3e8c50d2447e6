/*-------------------------------------------------------------------------
 *
 * register.c
 *	  How a consumer comes to be, by its first claim or idem_register(), and
 *	  how it goes.
 *
 * The row is inserted under the same arbitration as a claim: who comes second
 * waits for the first one's transaction.  A claim's may take as long as its
 * handler works, and all other messages of the consumer would wait for that;
 * so a first claim has somebody else insert and commit the row.  Only where
 * nobody can does it insert the row itself.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer.h"
#include "core/base/settings.h"
#include "core/base/tally.h"
#include "core/consumer/database_retention.h"
#include "core/consumer/manifest.h"
#include "core/consumer/consumer_internal.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/rel.h"

/*
 * Registration normally takes milliseconds and does not count as waiting, or a
 * first claim with max_wait = 0 would be busy.  A claim that has queued behind
 * other registrations for this much longer than max_wait gives up.
 */
#define QUEUE_GRACE_MS 1000

static IdemRegistrar registrar = NULL;

/* Offer to register consumers for their first claims. */
void
idem_call_to_register(IdemRegistrar function)
{
	registrar = function;
}

/*
 * The next number that no consumer has, nor one that is gone has left records
 * under: where logical replication copied them, the sequence stayed behind.
 */
static int32
next_number(void)
{
	int32		id;

	do
	{
		CHECK_FOR_INTERRUPTS();
		id = (int32) idem_sequence_next(IDEM_CONSUMER_NUMBERS);
	} while (idem_consumer_entries(id, NULL) != NIL ||
			 idem_manifest_entries(id, NULL, NULL) != NIL ||
			 idem_consumer_has_rows(id));

	return id;
}

/*
 * Insert a consumer that belongs to a role; IDEM_FOUND: it is there now,
 * whoever inserted it, IDEM_PENDING: another open transaction is about to.
 */
IdemProbe
idem_consumer_insert(const char *name, const char *owner,
					 TransactionId *pending)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, RowExclusiveLock);
	Relation	index = idem_index_open(IDEM_CONSUMER_NAME_KEY,
										AccessShareLock);
	ScanKeyData key;
	IdemProbe	probe;

	idem_text_key(&key, 1, name);
	probe = idem_probe_unique(table, index, &key, 1, NULL, pending);
	index_close(index, AccessShareLock);
	if (probe == IDEM_NOTHING)
	{
		Datum		values[CONSUMER_COLUMNS] = {0};
		bool		isnull[CONSUMER_COLUMNS] = {0};
		NameData	owner_name;
		ItemPointerData tid;

		namestrcpy(&owner_name, owner);
		values[CONSUMER_ID] = Int32GetDatum(next_number());
		values[CONSUMER_NAME] = CStringGetTextDatum(name);
		isnull[CONSUMER_RETENTION] = true;
		isnull[CONSUMER_LEASE] = true;
		values[CONSUMER_OWNER] = NameGetDatum(&owner_name);
		values[CONSUMER_CREATED_AT] =
			TimestampTzGetDatum(GetCurrentTransactionStartTimestamp());
		if (!idem_insert_row(table, CONSUMER_COLUMNS, values, isnull,
							 idem_relation(IDEM_CONSUMER_NAME_KEY), &tid))
		{
			table_close(table, NoLock);
			return IDEM_FOUND;
		}
		idem_consumer_forget_on_abort();
		idem_manifest_insert(idem_consumer_entry(table, idem_consumer_row(table, name)));

		/* In case a dump precedes the first maintenance. */
		if (idem_retention_setting() > 0 && idem_manifest_retention() == 0)
			idem_manifest_state_retention(idem_retention_setting());
		CommandCounterIncrement();
		idem_tally_add(DatumGetInt32(values[CONSUMER_ID]),
					   IDEM_COUNT_REGISTERED, 1);
		probe = IDEM_FOUND;
	}
	table_close(table, NoLock);
	return probe;
}

/* Error 55006 for a consumer that idem_unregister() is about to delete. */
static void
check_stays(const char *name, const IdemConsumer *consumer)
{
	if (consumer->leaving)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("consumer \"%s\" is being unregistered", name),
				 errhint("Try again later; then it is a new consumer. If idem_unregister() was interrupted, call it again.")));
}

/* Raise 42501 unless the current role may give a consumer to this owner. */
static void
check_new_owner(const char *name, const char *owner)
{
	if (!has_privs_of_role(GetUserId(), get_role_oid(owner, false)))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("must be member of role \"%s\"", owner),
				 errdetail("Consumer \"%s\" would belong to it.", name),
				 errhint("Grant that role to the current one, or let a superuser do it.")));
}

/* The owner of a new consumer when the call names none. */
static const char *
default_owner(const char *name)
{
	if (idem_consumer_owner[0] == '\0')
		return GetUserNameFromId(GetUserId(), false);

	if (!OidIsValid(get_role_oid(idem_consumer_owner, true)))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("role \"%s\" does not exist", idem_consumer_owner),
				 errdetail("Consumer \"%s\" would belong to it.", name),
				 errhint("Create the role, or change idem_inbox.consumer_owner.")));
	check_new_owner(name, idem_consumer_owner);
	return pstrdup(idem_consumer_owner);
}

/*
 * Find or register a consumer, even with auto_register off.  owner is NULL for
 * the default.
 */
static bool
find_or_register(const char *name, const char *owner,
				 const IdemPatience *patience, IdemConsumer *consumer)
{
	while (!idem_consumer_find(name, consumer))
	{
		TransactionId pending;

		CHECK_FOR_INTERRUPTS();
		if (idem_consumer_insert(name, owner ? owner : default_owner(name),
								 &pending) == IDEM_PENDING &&
			!idem_wait_for_xact(pending, patience))
			return false;
	}
	check_stays(name, consumer);
	return true;
}

/*
 * Have an unknown consumer registered outside of this transaction, if that
 * can be done.  Returns false on timeout.
 *
 * One after the other: if many first claims at once took all the workers that
 * there are, one that got none would insert the row itself, and all would wait
 * for its handler.
 */
static bool
register_apart(const char *name, const char *owner,
			   const IdemPatience *patience)
{
	Oid			consumers = idem_relation(IDEM_CONSUMER_TABLE);
	TimestampTz queued_at = GetCurrentTimestamp();
	bool		late;
	bool		known;

	LockDatabaseObject(RelationRelationId, consumers, 0, ExclusiveLock);
	late = patience->bounded &&
		TimestampTzPlusMilliseconds(GetCurrentTimestamp(), -(int64) QUEUE_GRACE_MS) >
		Max(queued_at, patience->until);
	known = idem_consumer_id(name) != IDEM_NO_CONSUMER;
	if (!known && !late && registrar(name, owner))
		ereport(LOG,
				(errmsg("consumer \"%s\" is new", name),
				 errdetail("Its first claim has registered it for role \"%s\".",
						   owner),
				 errhint("Check the spelling: to a misspelt consumer every message is new. After idem_setup() with guards => true, an unknown one is an error."),
				 errhidestmt(true)));
	UnlockDatabaseObject(RelationRelationId, consumers, 0, ExclusiveLock);

	return known || !late;
}

/* Register a consumer for its first claim; false on timeout. */
static bool
register_for_claim(const char *name, const IdemPatience *patience,
				   IdemConsumer *consumer)
{
	const char *owner;
	List	   *locks;
	bool		registered;

	if (!idem_consumer_lock(true, patience, &locks))
		return false;
	idem_consumer_check_unknown(name);
	owner = default_owner(name);
	registered = register_apart(name, owner, patience) &&
		find_or_register(name, owner, patience, consumer);
	idem_consumer_unlock(locks);

	return registered;
}

/*
 * Find a consumer that the current role may act for, or register it.  Returns
 * false if max_wait ran out while another transaction was registering it or
 * held a conflicting lock.
 *
 * Errors: 42501 if it belongs to another role; 55006 if it is leaving; 42704 if
 * there is none, and only registered consumers are accepted.
 */
bool
idem_consumer_find_or_register(const char *name,
							   const IdemPatience *patience,
							   IdemConsumer *consumer)
{
	List	   *locks = NIL;
	bool		found;

	if (patience->bounded && !idem_consumer_is_cached(name) &&
		!idem_consumer_lock(false, patience, &locks))
		return false;

	found = idem_consumer_find(name, consumer);
	if (locks != NIL)
		idem_consumer_unlock(locks);
	if (!found)
		return register_for_claim(name, patience, consumer);

	check_stays(name, consumer);
	return true;
}

/*
 * Set when a consumer was created, and return what that was.  DT_NOEND: it is
 * leaving; who claims for it after this has committed is refused.
 *
 * Error: 42501 if it is to leave, but belongs to another role.
 */
TimestampTz
idem_consumer_set_created(const char *name, TimestampTz created_at)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, RowExclusiveLock);
	TimestampTz was = created_at;
	HeapTuple	tuple;
	Datum		values[CONSUMER_COLUMNS];
	bool		isnull[CONSUMER_COLUMNS];

	do
	{
		tuple = idem_consumer_row(table, name);
		if (tuple == NULL)
			break;

		/* The owner may have changed while the last round waited. */
		if (TIMESTAMP_IS_NOEND(created_at))
			idem_consumer_check_owner(name, table, tuple);
		idem_row_read(table, tuple, CONSUMER_COLUMNS, values, isnull);
		was = DatumGetTimestampTz(values[CONSUMER_CREATED_AT]);
		values[CONSUMER_CREATED_AT] = TimestampTzGetDatum(created_at);
	} while (idem_update_row(table, &tuple->t_self, CONSUMER_COLUMNS, values,
							 isnull, true) != TM_Ok);
	CacheInvalidateRelcache(table);
	CommandCounterIncrement();
	table_close(table, NoLock);

	return was;
}

/* Delete a consumer, if it is there. */
void
idem_consumer_delete(const char *name)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, RowExclusiveLock);
	HeapTuple	tuple;

	do
		tuple = idem_consumer_row(table, name);
	while (tuple != NULL &&
		   idem_delete_row(table, &tuple->t_self, true) != TM_Ok);
	if (tuple != NULL)
		idem_manifest_replace(idem_consumer_entry(table, tuple), NULL);
	CacheInvalidateRelcache(table);
	CommandCounterIncrement();
	table_close(table, NoLock);
}

static char *
format_duration(int64 microseconds)
{
	Interval	duration = {.time = microseconds};
	Datum		in_days = DirectFunctionCall1(interval_justify_hours, IntervalPGetDatum(&duration));

	return DatumGetCString(DirectFunctionCall1(interval_out, in_days));
}

/* A retention without effect can be deliberate, so a repeated migration does not report it again. */
static void
report_short_retention(const char *name, int64 retention, int64 previous)
{
	int64		least;

	if (retention != previous && retention < (least = idem_database_retention()))
		ereport(NOTICE,
				(errmsg("the database's retention of %s applies to consumer \"%s\"",
						format_duration(least), name),
				 errdetail("The consumer's own retention of %s is shorter.",
						   format_duration(retention))));
}

/*
 * idem_register(consumer text, retention interval, lease interval, owner name,
 *				 renew bool) → void
 *
 * Creates a consumer or changes its policy.  What is not named stays: losing
 * a retention by naming only a lease would lose records.
 */
PG_FUNCTION_INFO_V1(idem_register);
Datum
idem_register(PG_FUNCTION_ARGS)
{
	const IdemPatience patient = {.bounded = false};
	IdemCall	call;
	const Interval *retention;
	const Interval *lease;
	const char *owner = NULL;
	char	   *name;
	Relation	table;
	int			renew_column;
	int			columns;
	HeapTuple	tuple;
	IdemConsumer consumer;
	Datum	   *values;
	bool	   *isnull;
	bool		known;
	bool		renew_given;

	idem_call_start(&call, "idem_register()", fcinfo, -1, 0, true);
	name = call.consumer_name;
	retention = idem_interval_arg(fcinfo, 1, "retention");
	if (retention != NULL && idem_interval_microseconds(retention) < USECS_PER_HOUR)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("retention must be at least 1 hour"),
				 errhint("A number without a unit means seconds, and \"M\" means minutes. Write the unit in full, as in '30 days'.")));
	lease = idem_interval_arg(fcinfo, 2, "lease");
	if (!PG_ARGISNULL(3))
	{
		owner = NameStr(*PG_GETARG_NAME(3));
		check_new_owner(name, owner);
	}

	table = idem_table_open(IDEM_CONSUMER_TABLE, RowExclusiveLock);
	renew_given = !PG_ARGISNULL(4);
	renew_column = idem_consumer_renew_column(table);
	columns = Max(CONSUMER_COLUMNS, renew_column + 1);
	values = palloc(columns * sizeof(Datum));
	isnull = palloc(columns * sizeof(bool));
	known = idem_consumer_id(name) != IDEM_NO_CONSUMER;
	do
	{
		(void) find_or_register(name, owner, &patient, &consumer);
		tuple = idem_consumer_row(table, name);
		if (tuple == NULL)
			continue;			/* deleted meanwhile */

		/* The owner may have changed while the last round waited. */
		idem_consumer_check_owner(name, table, tuple);
		idem_row_read(table, tuple, columns, values, isnull);
		if (retention != NULL)
		{
			values[CONSUMER_RETENTION] = IntervalPGetDatum(retention);
			isnull[CONSUMER_RETENTION] = false;
		}
		if (lease != NULL)
		{
			values[CONSUMER_LEASE] = IntervalPGetDatum(lease);
			isnull[CONSUMER_LEASE] = false;
		}
		if (!PG_ARGISNULL(3))
			values[CONSUMER_OWNER] = PG_GETARG_DATUM(3);
		if (renew_given && renew_column >= 0)
			values[renew_column] = PG_GETARG_DATUM(4);
	} while (tuple == NULL ||
			 idem_update_row(table, &tuple->t_self, columns, values, isnull,
							 true) != TM_Ok);
	if (retention != NULL || renew_given)
	{
		const IdemManifestEntry *entry = idem_consumer_entry(table, idem_consumer_row(table, name));

		idem_manifest_replace(entry, entry);
	}
	if (retention != NULL)
		report_short_retention(name, idem_interval_microseconds(retention),
							   IDEM_STATED_RETENTION(idem_consumer_entry(table, tuple)));

	/* No other session has cached a consumer that this call inserted. */
	if (!known && TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple->t_data)))
		idem_consumer_forget(name);
	else if (lease != NULL || owner != NULL || renew_given)
		CacheInvalidateRelcache(table);
	CommandCounterIncrement();
	table_close(table, NoLock);
	idem_call_end(&call);

	PG_RETURN_VOID();
}
