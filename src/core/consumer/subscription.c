/*-------------------------------------------------------------------------
 *
 * subscription.c
 *	  Finds out whether the inbox is the target of logical replication.
 *
 * If it is, the publisher expires the records.  A subscription counts even while
 * it is disabled, because it may be enabled again.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/manifest.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_subscription.h"
#include "catalog/pg_subscription_rel.h"
#include "miscadmin.h"
#include "utils/builtins.h"

/* A sequence says nothing: PostgreSQL 19 publishes either all of them or none. */
static bool
is_inbox_table(Oid relid)
{
	if (relid == idem_relation(IDEM_CONSUMER_NUMBERS))
		return false;
	for (int i = 0; i < IDEM_RELATIONS; i++)
	{
		if (idem_catalog()->relations[i] == relid)
			return true;
	}
	return false;
}

/* CREATE DATABASE copies pg_subscription_rel, but not the subscriptions. */
static const char *
name_if_ours(Oid subid)
{
	Subscription *subscription = GetSubscription(subid, true);

	return subscription != NULL && subscription->dbid == MyDatabaseId ? subscription->name : NULL;
}

/* The reason to pause maintenance, or NULL if no table is subscribed. */
const char *
idem_subscription_pause(void)
{
	Relation	catalog = table_open(SubscriptionRelRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	const char *name = NULL;
	HeapTuple	tuple;

	while (name == NULL && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_subscription_rel member = (Form_pg_subscription_rel) GETSTRUCT(tuple);

		if (is_inbox_table(member->srrelid))
			name = name_if_ours(member->srsubid);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);

	return name == NULL ? NULL
		: psprintf("the tables belong to subscription %s", quote_identifier(name));
}
