/*-------------------------------------------------------------------------
 *
 * unregister.c
 *	  idem_unregister(): a consumer goes, while messages may still come.
 *
 * A claim that is open when the consumer is deleted would be recorded under a
 * number that nobody asks for, and a copy of its message be claimed at the same
 * time for the next consumer of that name.  So the consumer is marked first,
 * which refuses new claims, and deleted when every transaction has ended that
 * may not know the mark.  A claim gets its transaction id, then accepts
 * invalidations, and then sees whether the consumers have changed: if it missed
 * the mark, its id is older than the horizon that is read after the mark's
 * commit.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/admin/admin.h"
#include "optional/table/shared.h"
#include "optional/watch/watch.h"
#include "optional/record/scan.h"

#include "access/table.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static bool
is_unfinished(const IdemRecord *record, const void *arg)
{
	return record->isnull[IDEM_COMPLETED_AT];
}

/*
 * Whether the consumer has records that are not completed.
 *
 * forget: whether to give them up; then there are none.  They would never
 * expire.
 */
static bool
has_unfinished(IdemCall *call, int32 consumer_id, bool forget)
{
	IdemUnfinished *scan = idem_unfinished_begin(consumer_id);
	IdemRecord *record = idem_unfinished_next(scan);
	bool		found = !forget && record != NULL;

	for (; forget && record != NULL; record = idem_unfinished_next(scan))
		(void) idem_forget_if(call, record, is_unfinished, NULL);
	idem_unfinished_end(scan);
	return found;
}

/* Whether the consumer has a row in a table whose column closed_at is null. */
static bool
has_open_row(int32 consumer_id, IdemRelation name, IdemRelation index, const char *closed_at)
{
	Relation	table = idem_table_open(name, AccessShareLock);
	TupleDesc	desc = RelationGetDescr(table);
	int			attnum = SPI_fnumber(desc, closed_at);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	bool		found = false;
	ScanKeyData key;
	IdemIndexScan scan;
	HeapTuple	row;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(consumer_id));
	idem_index_scan_begin(&scan, name, index, snapshot, &key, 1);
	while (!found && (row = idem_index_scan_next(&scan)) != NULL)
		found = attnum <= 0 || heap_attisnull(row, attnum, desc);
	idem_index_scan_end(&scan);
	UnregisterSnapshot(snapshot);
	table_close(table, NoLock);
	return found;
}

/* Each of these may be the only copy of a message. */
static bool
has_stored(int32 consumer_id)
{
	return has_open_row(consumer_id, IDEM_LETTER_TABLE, IDEM_LETTER_KEY, "settled_at") ||
		has_open_row(consumer_id, IDEM_QUARANTINE_TABLE, IDEM_QUARANTINE_KEY, "dismissed_at");
}

static void
refuse(const char *name, int32 consumer_id, bool for_stored)
{
	idem_refuse_hazard(idem_shared_hazard_with_records());
	if (idem_outbox_has_any(consumer_id))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("consumer \"%s\" has unsent messages", name),
				 errhint("Wait until they are published, or delete them with idem_settle(), entry 'unsent' and action 'discard'. Settle an effect whose outcome is unknown with 'done' or 'redo'.")));
	if (for_stored)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("consumer \"%s\" has open stored messages or mismatches", name),
				 errhint("Let them be processed or settle them (see idem_backlog), or pass unfinished => true to dismiss them.")));
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("consumer \"%s\" has messages that are not completed", name),
			 errhint("Settle them, see idem_attention; or pass unfinished => true to forget them.")));
}

/*
 * idem_unregister(consumer text, unfinished bool)
 *
 * A procedure.  The consumer's finished records expire as usual.
 *
 * Errors: 42704 for an unknown consumer; 55000 if it has unsent messages, or
 * unfinished records or stored messages that are not to go too; 25001 in a
 * transaction block; 42501 if another role controls what it would run.
 */
PG_FUNCTION_INFO_V1(idem_unregister);
Datum
idem_unregister(PG_FUNCTION_ARGS)
{
	bool		forget = !PG_ARGISNULL(1) && PG_GETARG_BOOL(1);
	IdemCall	call;
	const char *name;
	IdemConsumer consumer;
	TimestampTz created_at;
	bool		for_stored;
	bool		stays;

	idem_call_start(&call, "idem_unregister()", fcinfo, -1, 0, true);
	name = call.consumer_name;
	if (!idem_consumer_find(name, &consumer))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("consumer \"%s\" is not registered", name)));
	idem_prevent_in_transaction_block(call.function, fcinfo);
	idem_refuse_hazard(idem_shared_hazard_with_records());
	for_stored = !forget && has_stored(consumer.id);
	if (for_stored || idem_outbox_has_any(consumer.id) ||
		(!forget && has_unfinished(&call, consumer.id, false)))
		refuse(name, consumer.id, for_stored);

	SPI_connect_ext(SPI_OPT_NONATOMIC);
	created_at = idem_consumer_set_created(name, DT_NOEND);
	SPI_commit();
	idem_wait_for_older();
	EnsurePortalSnapshotExists();

	/*
	 * Some may have been begun or stored by now, or have sent something.  An
	 * error from a new hazard would leave the mark behind.
	 */
	for_stored = !forget && has_stored(consumer.id);
	stays = for_stored || has_unfinished(&call, consumer.id, forget) ||
		idem_outbox_has_any(consumer.id) || idem_shared_hazard_with_records() != NULL;
	if (stays)
	{
		/* A refused call must not forget any attempt. */
		SPI_rollback();
		EnsurePortalSnapshotExists();
		(void) idem_consumer_set_created(name, TIMESTAMP_IS_NOEND(created_at)
										 ? GetCurrentTimestamp() : created_at);
	}
	else
	{
		bool		unsettled = idem_quarantine_dismiss_all(consumer.id);

		/* Nobody could settle them afterwards, so they would stay forever. */
		unsettled |= idem_shared_bool("_idem_dismiss_all_letters", IDEM_ARGS(IDEM_INT_ARG(consumer.id)));
		if (unsettled)
			ereport(WARNING,
					(errcode(ERRCODE_WARNING),
					 errmsg("consumer \"%s\" had unsettled dead letters or mismatches", name),
					 errhint("Their payloads stay in idem_dead_letters for twice the database's retention.")));
		idem_streams_delete(consumer.id);
		idem_note_summary(&call, "consumer", "unregister", true, "messages: all");
		idem_consumer_delete(name);
	}
	SPI_commit();
	EnsurePortalSnapshotExists();
	SPI_finish();
	if (stays)
		refuse(name, consumer.id, for_stored);
	idem_stats_forget(idem_relation(IDEM_CONSUMER_TABLE), consumer.id, name);
	idem_call_end(&call);

	PG_RETURN_VOID();
}
