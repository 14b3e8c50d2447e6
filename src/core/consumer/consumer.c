/*-------------------------------------------------------------------------
 *
 * consumer.c
 *	  The consumers: number, policy, and who may act for them.
 *
 * Consumers seldom change, so each backend keeps those it met.
 * How one comes to be is in register.c.  Any change may come as plain SQL on
 * the table, too, whose trigger invalidates every backend's cache.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer.h"
#include "core/base/tally.h"
#include "core/consumer/manifest.h"
#include "core/consumer/consumer_internal.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"

typedef struct CachedConsumer
{
	char		name[IDEM_MAX_ID_BYTES + 1];	/* hash key */
	IdemConsumer consumer;
} CachedConsumer;

static HTAB *cache = NULL;
static bool cache_stale = false;
static bool registered_here = false;	/* in the current transaction */

/*
 * Forget all cached consumers.  Called from invalidation callbacks, also in
 * the middle of a look-up, so the memory is given back at the next one.
 */
static void
forget_all(void)
{
	cache_stale = true;
}

/* A role may have got another name, so an owner another OID. */
static void
role_changed(Datum arg, int cacheid, uint32 hashvalue)
{
	forget_all();
}

/*
 * Whether an invalidation was accepted since a consumer was last looked up: it
 * may have another number by now, or leave.
 */
bool
idem_consumers_changed(void)
{
	return cache_stale;
}

/*
 * Call this after inserting a consumer.  Unknown names are not cached, so only
 * this backend has anything to forget, and only if the insert does not commit.
 */
void
idem_consumer_forget_on_abort(void)
{
	registered_here = true;
}

static void
transaction_ends(XactEvent event, void *arg)
{
	if (registered_here && (event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE))
		forget_all();
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		registered_here = false;
}

static void
subtransaction_ends(SubXactEvent event, SubTransactionId id,
					SubTransactionId parent, void *arg)
{
	if (registered_here && event == SUBXACT_EVENT_ABORT_SUB)
		forget_all();
}

void
idem_consumer_init(void)
{
	idem_call_on_change(IDEM_CONSUMER_TABLE, forget_all);
	idem_call_on_change(IDEM_MANIFEST_TABLE, forget_all);
	CacheRegisterSyscacheCallback(AUTHOID, role_changed, (Datum) 0);
	RegisterXactCallback(transaction_ends, NULL);
	RegisterSubXactCallback(subtransaction_ends, NULL);
}

static CachedConsumer *
cache_lookup(const char *name, HASHACTION action)
{
	/* Most sessions act for one consumer. */
	static CachedConsumer *last = NULL;

	if (cache_stale && cache != NULL)
	{
		hash_destroy(cache);
		cache = NULL;
		last = NULL;
	}
	if (last != NULL && action != HASH_REMOVE && strcmp(last->name, name) == 0)
		return last;
	if (cache == NULL)
	{
		HASHCTL		ctl = {0};

		ctl.keysize = IDEM_MAX_ID_BYTES + 1;
		ctl.entrysize = sizeof(CachedConsumer);
		ctl.hcxt = CacheMemoryContext;
		cache = hash_create("idem_inbox consumers", 32, &ctl,
							HASH_ELEM | HASH_STRINGS | HASH_CONTEXT);
		cache_stale = false;
	}
	last = hash_search(cache, name, action, NULL);
	if (action == HASH_REMOVE)
		last = NULL;
	return last;
}

/* Fill in what calls need of a row of idem_consumer. */
static void
read_consumer(Relation table, HeapTuple tuple, IdemConsumer *consumer)
{
	Datum		values[CONSUMER_COLUMNS];
	bool		isnull[CONSUMER_COLUMNS];

	idem_row_read(table, tuple, CONSUMER_COLUMNS, values, isnull);
	consumer->id = DatumGetInt32(values[CONSUMER_ID]);
	consumer->owner =
		get_role_oid(NameStr(*DatumGetName(values[CONSUMER_OWNER])), true);
	consumer->renews = idem_consumer_renews(table, tuple);
	consumer->has_lease = !isnull[CONSUMER_LEASE];
	if (consumer->has_lease)
		consumer->lease = *DatumGetIntervalP(values[CONSUMER_LEASE]);
	consumer->leaving =
		TIMESTAMP_IS_NOEND(DatumGetTimestampTz(values[CONSUMER_CREATED_AT]));
}

/*
 * A copy of the row of a committed consumer, or this transaction's; NULL if
 * there is none.
 */
HeapTuple
idem_consumer_row(Relation table, const char *name)
{
	ScanKeyData key;
	List	   *rows;

	idem_text_key(&key, CONSUMER_NAME + 1, name);
	rows = idem_read_rows(table, idem_relation(IDEM_CONSUMER_NAME_KEY), &key, 1);
	return rows == NIL ? NULL : (HeapTuple) linitial(rows);
}

static bool
find_in_table(const char *name, IdemConsumer *consumer)
{
	Relation	table = idem_table_open(IDEM_CONSUMER_TABLE, AccessShareLock);
	HeapTuple	tuple = idem_consumer_row(table, name);

	if (tuple != NULL)
	{
		read_consumer(table, tuple, consumer);
		heap_freetuple(tuple);
	}
	table_close(table, AccessShareLock);

	return tuple != NULL;
}

/* Only the owner's members, and an application, may act for a consumer. */
static void
check_owner(const char *name, const IdemConsumer *consumer)
{
	const char *role;
	const char *schema;

	if (OidIsValid(consumer->owner)
		? has_privs_of_role(GetUserId(), consumer->owner)
		: superuser())
		return;
	if (idem_acts_for_all())
		return;

	role = GetUserNameFromId(GetUserId(), false);
	schema = get_namespace_name(idem_catalog()->extension.schema);
	ereport(ERROR,
			(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			 errmsg("permission denied for consumer \"%s\"", name),
			 OidIsValid(consumer->owner)
			 ? errdetail("It belongs to role \"%s\", of which \"%s\" is no member.",
						 GetUserNameFromId(consumer->owner, false), role)
			 : errdetail("The role that it belongs to does not exist."),
			 errhint("If the inbox serves one application, have a superuser run SELECT %s.idem_grant(%s, 'application'); if login roles rotate, name their group instead. In a shared inbox, %s, and let idem_inbox.consumer_owner give new consumers to such a group.",
					 quote_identifier(schema), quote_literal_cstr(role),
					 OidIsValid(consumer->owner)
					 ? "grant the owner's role, or change the owner with idem_register()"
					 : "a superuser can change the owner with idem_register()")));
}

/* The same for a row of idem_consumer, which may be newer than the cache. */
void
idem_consumer_check_owner(const char *name, Relation table, HeapTuple tuple)
{
	IdemConsumer consumer;

	read_consumer(table, tuple, &consumer);
	check_owner(name, &consumer);
}

/* Find a consumer, whoever owns it; false if there is none of this name. */
static bool
find_cached(const char *name, IdemConsumer *consumer)
{
	CachedConsumer *cached = cache_lookup(name, HASH_FIND);

	if (cached == NULL)
	{
		bool		found = find_in_table(name, consumer);

		idem_check_load(name, found ? consumer->id : IDEM_NO_CONSUMER);
		if (!found)
			return false;

		/* Not what an invalidation has overtaken while it was read. */
		if (!cache_stale)
			cache_lookup(name, HASH_ENTER)->consumer = *consumer;
	}
	else
		*consumer = cached->consumer;
	return true;
}

/*
 * Find a consumer that the current role may act for; false if there is none
 * of this name.
 *
 * Error: 42501 if it belongs to another role.
 */
bool
idem_consumer_find(const char *name, IdemConsumer *consumer)
{
	if (!find_cached(name, consumer))
		return false;
	check_owner(name, consumer);
	return true;
}

/* Drop one consumer from this backend's cache. */
void
idem_consumer_forget(const char *name)
{
	(void) cache_lookup(name, HASH_REMOVE);
}

/* Whether idem_consumer_find() can answer without reading the table. */
bool
idem_consumer_is_cached(const char *name)
{
	return cache_lookup(name, HASH_FIND) != NULL;
}

/* A consumer's number, whoever owns it; IDEM_NO_CONSUMER: there is none. */
int32
idem_consumer_id(const char *name)
{
	IdemConsumer consumer;

	return find_cached(name, &consumer) ? consumer.id : IDEM_NO_CONSUMER;
}

/* The name of a consumer by its number, for the log. */
const char *
idem_consumer_name(int32 id)
{
	List	   *found = idem_consumer_entries(id, NULL);

	return found != NIL ? ((const IdemManifestEntry *) linitial(found))->name : "(deleted)";
}

/*
 * idem_invalidate() → trigger
 *
 * On idem_consumer and idem_ring: makes every backend forget what it cached
 * of the table, once this transaction commits.
 */
PG_FUNCTION_INFO_V1(idem_invalidate);
Datum
idem_invalidate(PG_FUNCTION_ARGS)
{
	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR,
				(errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
				 errmsg("function \"%s\" was not called by trigger manager",
						"idem_invalidate")));

	CacheInvalidateRelcache(((TriggerData *) fcinfo->context)->tg_relation);
	return PointerGetDatum(NULL);
}
