/*-------------------------------------------------------------------------
 *
 * subscription.c
 *	  Finds out whether the inbox is the target of logical replication.
 *
 * If it is, the publisher rotates the ring.  A subscription counts even while
 * it is disabled, because it may be enabled again.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_subscription.h"
#include "catalog/pg_subscription_rel.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

static bool members_changed = true;

static bool
is_inbox_relation(Oid relid)
{
	for (int i = 0; i < IDEM_RELATIONS; i++)
	{
		if (idem_relation((IdemRelation) i) == relid)
			return true;
	}
	return false;
}

/* Copies of the rows of pg_subscription_rel, as Form_pg_subscription_rel. */
static List *
read_members(void)
{
	Relation	catalog = table_open(SubscriptionRelRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	List	   *members = NIL;
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		tuple = heap_copytuple(tuple);
		members = lappend(members, GETSTRUCT(tuple));
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return members;
}

/* The reason to pause maintenance, or NULL if no table is subscribed. */
const char *
idem_subscription_pause(void)
{
	ListCell   *lc;

	foreach(lc, read_members())
	{
		Form_pg_subscription_rel member = lfirst(lc);
		const char *name = NULL;

		if (is_inbox_relation(member->srrelid))
			name = get_subscription_name(member->srsubid, true);
		if (name != NULL)
			return psprintf("the tables belong to subscription %s", quote_identifier(name));
	}
	return NULL;
}

static void
member_changed(Datum arg, int cacheid, uint32 hashvalue)
{
	members_changed = true;
}

/* Whether any subscription's tables have changed since they were last noted. */
bool
idem_subscription_changed(void)
{
	static bool registered = false;

	if (!registered)
		CacheRegisterSyscacheCallback(SUBSCRIPTIONRELMAP, member_changed, (Datum) 0);
	registered = true;
	return members_changed;
}

/*
 * List the subscribed tables in the manifest, where that outlasts DROP
 * SUBSCRIPTION.  A table counts once it is copied.
 *
 * copying: the table that this transaction is filling, or InvalidOid.
 */
void
idem_subscription_note(Oid copying)
{
	Bitmapset  *subscribed = NULL;
	Bitmapset  *to_add = NULL;
	bool		deleted = false;
	ListCell   *lc;

	members_changed = false;
	foreach(lc, read_members())
	{
		Form_pg_subscription_rel member = lfirst(lc);
		IdemRelation table;

		if (!idem_manifest_identify(member->srrelid, &table))
			continue;
		subscribed = bms_add_member(subscribed, table);
		if (member->srrelid == copying || member->srsubstate == SUBREL_STATE_READY ||
			member->srsubstate == SUBREL_STATE_SYNCDONE)
			to_add = bms_add_member(to_add, table);
	}
	if (subscribed == NULL)
		return;

	foreach(lc, idem_manifest_read())
	{
		const IdemManifestEntry *entry = lfirst(lc);

		if (entry->kind != IDEM_ENTRY_SUBSCRIBED || entry->hops != 0)
			continue;
		if (entry->adopted || !bms_is_member(entry->relation, subscribed))
		{
			idem_manifest_delete(entry);
			deleted = true;
		}
		else
			to_add = bms_del_member(to_add, entry->relation);
	}
	for (int i = 0; i < IDEM_RELATIONS; i++)
	{
		IdemManifestEntry entry = {.kind = IDEM_ENTRY_SUBSCRIBED,.relation = i};

		if (bms_is_member(i, to_add))
			idem_manifest_insert(&entry);
	}
	if (deleted || !bms_is_empty(to_add))
		CacheInvalidateRelcacheByRelid(idem_relation(IDEM_MANIFEST_TABLE));
}
