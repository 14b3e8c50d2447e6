/*-------------------------------------------------------------------------
 *
 * manifest_sync.c
 *	  Keeps idem_manifest in step with idem_consumer.
 *
 * Registration and every UPDATE, DELETE and TRUNCATE change both tables
 * together.  An INSERT may be a load that brings its own entries, so
 * maintenance adds those that are missing.
 *
 *-------------------------------------------------------------------------
 */
#include "core/consumer/consumer.h"
#include "core/consumer/manifest.h"
#include "core/consumer/consumer_internal.h"

#include "access/table.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "utils/fmgrprotos.h"
#include "utils/inval.h"
#include "utils/rel.h"

/* Higher ids were chosen manually; following them would use the ids up. */
#define MAX_FOLLOWED_ID (PG_INT32_MAX / 2)

/* Follow a change of a locked row of idem_consumer; after is NULL if deleted. */
void
idem_manifest_replace(const IdemManifestEntry *before, const IdemManifestEntry *after)
{
	ListCell   *lc;

	(void) idem_manifest_lock(true);
	foreach(lc, idem_manifest_entries(before->id, NULL, NULL))
	{
		if (!idem_manifest_describes(lfirst(lc), before))
			continue;
		if (after == NULL)
			idem_manifest_retire(lfirst(lc));
		else
			(void) idem_manifest_delete(lfirst(lc), true);
	}
	if (after != NULL)
		idem_manifest_insert(after);
}

static const TriggerData *
trigger_data(FunctionCallInfo fcinfo, const char *function)
{
	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR,
				(errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
				 errmsg("function \"%s\" was not called by trigger manager", function)));
	return (const TriggerData *) fcinfo->context;
}

/* Whether an entry says nothing new about its consumer, which may be NULL. */
static bool
agrees(const IdemManifestEntry *entry, const IdemManifestEntry *consumer)
{
	if (consumer == NULL)
		return entry->removed;
	return !entry->removed && strcmp(entry->name, consumer->name) == 0 &&
		entry->renew == consumer->renew &&
		IDEM_STATED_RETENTION(entry) == IDEM_STATED_RETENTION(consumer);
}

/* As after idem_age(), which must not discard what loaded entries state. */
static bool
has_only_aged(const IdemManifestEntry *before, const IdemManifestEntry *after)
{
	return after->since < before->since && !TIMESTAMP_IS_NOEND(before->since) &&
		after->id == before->id && agrees(before, after);
}

/*
 * idem_note_consumer() → trigger
 *
 * After a row of idem_consumer is updated or deleted, and after TRUNCATE.
 */
PG_FUNCTION_INFO_V1(idem_note_consumer);
Datum
idem_note_consumer(PG_FUNCTION_ARGS)
{
	const TriggerData *trigger = trigger_data(fcinfo, "idem_note_consumer");
	Relation	table = trigger->tg_relation;
	ListCell   *lc;

	/* A publisher sends its own changes to the manifest. */
	if (IsLogicalWorker() || RelationGetRelid(table) != idem_relation(IDEM_CONSUMER_TABLE))
		return PointerGetDatum(NULL);

	if (TRIGGER_FIRED_FOR_ROW(trigger->tg_event))
	{
		const IdemManifestEntry *before = idem_consumer_entry(table, trigger->tg_trigtuple);
		const IdemManifestEntry *after = TRIGGER_FIRED_BY_UPDATE(trigger->tg_event)
		? idem_consumer_entry(table, trigger->tg_newtuple) : NULL;

		if (after == NULL || !has_only_aged(before, after))
			idem_manifest_replace(before, after);
	}
	else if (TRIGGER_FIRED_BY_TRUNCATE(trigger->tg_event) && idem_manifest_lock(true))
	{
		foreach(lc, idem_manifest_entries(IDEM_NO_CONSUMER, NULL, NULL))
			idem_manifest_retire(lfirst(lc));
	}
	return PointerGetDatum(NULL);
}

/*
 * idem_note_load() → trigger
 *
 * After an INSERT or COPY statement.  Makes open sessions look at the table again.
 */
PG_FUNCTION_INFO_V1(idem_note_load);
Datum
idem_note_load(PG_FUNCTION_ARGS)
{
	CacheInvalidateRelcache(trigger_data(fcinfo, "idem_note_load")->tg_relation);
	return PointerGetDatum(NULL);
}

/* Give a consumer the policy that its loaded entries state. */
static void
write_policy(Relation table, const IdemManifestEntry *consumer)
{
	int			renew_column = idem_consumer_renew_column(table);
	int			columns = Max(CONSUMER_COLUMNS, renew_column + 1);
	Datum	   *values = palloc(columns * sizeof(Datum));
	bool	   *isnull = palloc(columns * sizeof(bool));

	idem_row_read(table, consumer->row, columns, values, isnull);
	values[CONSUMER_RETENTION] = IntervalPGetDatum(&consumer->retention);
	isnull[CONSUMER_RETENTION] = IDEM_STATED_RETENTION(consumer) == 0;
	if (renew_column >= 0)
		values[renew_column] = BoolGetDatum(consumer->renew);
	(void) idem_update_row(table, &consumer->row->t_self, columns, values, isnull, false);
	CacheInvalidateRelcache(table);
	ereport(LOG,
			(errmsg("consumer \"%s\" takes over the longer retention of restored data",
					consumer->name)));
}

/* False after a load, until its entries have been checked and merged. */
static bool
all_entries_agree(void)
{
	ListCell   *lc;

	foreach(lc, idem_manifest_groups())
	{
		const IdemManifestGroup *group = lfirst(lc);

		for (int i = 0; i < list_length(group->entries); i++)
		{
			if (!agrees(list_nth(group->entries, i), group->consumer))
				return false;
		}
	}
	return true;
}

/*
 * Leave a consumer with one entry, and with the longest retention that any
 * states: a load may have failed for idem_consumer only because migrations had
 * registered the same consumers.  False if that must wait.
 */
static bool
refresh_consumer(Relation table, const IdemManifestGroup *group)
{
	IdemManifestEntry merged = *group->consumer;
	bool		current = list_length(group->entries) == 1;
	bool		longer;
	ListCell   *lc;

	foreach(lc, group->entries)
	{
		const IdemManifestEntry *entry = lfirst(lc);

		current &= agrees(entry, group->consumer);
		if (!entry->removed && IDEM_STATED_RETENTION(entry) > IDEM_STATED_RETENTION(&merged))
			merged.retention = entry->retention;
		merged.renew |= !entry->removed && entry->renew;
	}
	if (current)
		return true;

	longer = merged.renew != group->consumer->renew ||
		IDEM_STATED_RETENTION(&merged) != IDEM_STATED_RETENTION(group->consumer);
	if (!idem_lock(IDEM_CONSUMER_TABLE, RowExclusiveLock, false) ||
		idem_lock_row(table, &merged.row->t_self, LockTupleNoKeyExclusive, LockWaitSkip) != TM_Ok)
		return !longer;
	if (longer)
		write_policy(table, &merged);
	foreach(lc, group->entries)
		(void) idem_manifest_delete(lfirst(lc), false);
	idem_manifest_insert(&merged);
	return true;
}

/* Logical replication copies the consumers but not their sequence. */
static void
advance_sequence(int64 highest)
{
	Oid			userid;
	int			context;

	/* The lock keeps nextval() out, so the sequence cannot go backward. */
	if (idem_sequence_last(IDEM_CONSUMER_NUMBERS) >= highest ||
		!idem_lock(IDEM_CONSUMER_NUMBERS, ShareRowExclusiveLock, false) ||
		idem_sequence_last(IDEM_CONSUMER_NUMBERS) >= highest)
		return;

	GetUserIdAndSecContext(&userid, &context);
	SetUserIdAndSecContext(idem_catalog()->owner, context | SECURITY_LOCAL_USERID_CHANGE);
	DirectFunctionCall2(setval_oid, ObjectIdGetDatum(idem_relation(IDEM_CONSUMER_NUMBERS)),
						Int64GetDatum(highest));
	SetUserIdAndSecContext(userid, context);
}

/*
 * For maintenance, before it expires anything; never waits.  False if it must
 * not go on, because a record's retention is not known for certain.
 *
 * problem: why maintenance is paused, or NULL; unchanged if a table is locked.
 */
bool
idem_manifest_refresh(const char **problem)
{
	bool		done = true;
	int32		highest = 0;
	Relation	table;
	List	   *locks;
	List	   *groups;
	ListCell   *lc;

	if (!idem_manifest_lock(false))
		return false;
	if (!idem_consumer_try_lock_rows(&locks))
		return *problem == NULL && all_entries_agree();

	table = idem_table_open(IDEM_CONSUMER_TABLE, NoLock);
	groups = idem_manifest_groups();
	*problem = idem_find_load_problem(groups);
	foreach(lc, *problem == NULL ? groups : NIL)
	{
		const IdemManifestGroup *group = lfirst(lc);

		if (group->id <= MAX_FOLLOWED_ID)
			highest = group->id;
		if (group->consumer != NULL)
			done &= refresh_consumer(table, group);
		else if (((const IdemManifestEntry *) linitial(group->entries))->removed &&
				 !idem_consumer_has_rows(group->id))
			(void) idem_manifest_delete(linitial(group->entries), false);
	}
	advance_sequence(highest);
	table_close(table, NoLock);
	idem_consumer_unlock(locks);
	return done && *problem == NULL;
}
