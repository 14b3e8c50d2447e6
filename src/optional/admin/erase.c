/*-------------------------------------------------------------------------
 *
 * erase.c
 *	  idem_erase(): deletes everything that is stored about some messages.
 *
 * It is one transaction, which keeps maintenance out so that no record moves.
 * Consumers go on, and what they commit meanwhile may stay.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/admin/admin.h"
#include "core/consumer/manifest.h"
#include "optional/history/erase.h"
#include "optional/table/shared.h"
#include "optional/watch/watch.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define ERASE_ACTION "erase"

typedef struct Erasure
{
	IdemCall	call;
	int32		consumer_id;
	Datum	   *ids;			/* NULL: all of the consumer's */
	char	  **id_texts;		/* sorted */
	int			count;
	IdemDirectory *directory;
	Snapshot	snapshot;
	bool		raced;			/* a row changed after the snapshot */
	int64		records;
	List	   *failed;			/* the ids of open letters */
	MemoryContext memory;		/* of that list */
} Erasure;

static Datum
column(Relation table, HeapTuple row, const char *name, bool *isnull)
{
	int			attnum = SPI_fnumber(RelationGetDescr(table), name);

	*isnull = true;
	return attnum > 0 ? heap_getattr(row, attnum, RelationGetDescr(table), isnull) : (Datum) 0;
}

static bool
column_is(Relation table, HeapTuple row, const char *name, const char *value)
{
	bool		isnull;
	Datum		stored = column(table, row, name, &isnull);

	return !isnull && strcmp(TextDatumGetCString(stored), value) == 0;
}

static bool
is_selected(const Erasure *erasure, Relation table, HeapTuple row)
{
	TupleDesc	desc = RelationGetDescr(table);
	bool		isnull;
	Datum		value = column(table, row, "consumer_id", &isnull);
	char	   *id;

	if (isnull ? !column_is(table, row, "consumer", erasure->call.consumer_name)
		: DatumGetInt32(value) != erasure->consumer_id)
		return false;
	if (erasure->ids == NULL)
		return true;

	value = column(table, row, "message_id", &isnull);
	if (isnull)
		return false;
	id = getBaseType(SPI_gettypeid(desc, SPI_fnumber(desc, "message_id"))) == TEXTOID
		? TextDatumGetCString(value) : idem_message_id_text(value);
	return bsearch(&id, erasure->id_texts, erasure->count, sizeof(char *), pg_qsort_strcmp) != NULL;
}

static bool
check_record(Erasure *erasure, Relation table, HeapTuple row)
{
	IdemRecord	record;
	IdemRecord	packed;
	IdemKey		key;

	idem_record_read(table, row, IDEM_RECENT, &record);
	if (record.isnull[IDEM_COMPLETED_AT])
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot erase unfinished attempts of consumer \"%s\"",
						erasure->call.consumer_name),
				 errhint("Complete or abandon them first; see idem_attention.")));

	/* A row and the packed record that it replaces count as one. */
	key = idem_record_key(&record);
	erasure->records += !IDEM_IS_FORGOTTEN(&record) && !IDEM_IS_PLACEHOLDER(&record);
	erasure->records -= idem_history_find(erasure->directory, SnapshotSelf, &key, &packed);
	return true;
}

static bool
refuse_unsent(Erasure *erasure, Relation table, HeapTuple row)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot erase unsent messages of consumer \"%s\"", erasure->call.consumer_name),
			 errhint("Wait until they are published, or delete them with idem_settle(), entry 'unsent' and action 'discard'. Settle an effect whose outcome is unknown with 'done' or 'redo'.")));
	return false;
}

static bool
names_a_message(Erasure *erasure, Relation table, HeapTuple row)
{
	return !column_is(table, row, "action", ERASE_ACTION);
}

/* Delete a table's rows of the messages, if check is NULL or agrees. */
static void
erase_rows(Erasure *erasure, IdemRelation relation,
		   bool (*check) (Erasure *erasure, Relation table, HeapTuple row))
{
	Relation	table = idem_table_open(relation, RowExclusiveLock);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	TableScanDesc scan = idem_beginscan(table, erasure->snapshot);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox erasure",
												  ALLOCSET_DEFAULT_SIZES);

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		MemoryContext caller = MemoryContextSwitchTo(per_row);
		HeapTuple	row = ExecCopySlotHeapTuple(slot);
		int64		counted = erasure->records;

		CHECK_FOR_INTERRUPTS();
		if (is_selected(erasure, table, row) && (check == NULL || check(erasure, table, row)) &&
			idem_delete_row(table, &slot->tts_tid, true) != TM_Ok)
		{
			erasure->raced = true;
			erasure->records = counted;
		}
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);
	}
	MemoryContextDelete(per_row);
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, NoLock);
}

static int
compare_listed_ids(const ListCell *a, const ListCell *b)
{
	return idem_message_id_compare(PointerGetDatum(lfirst(a)), PointerGetDatum(lfirst(b)));
}

/* Deletes nothing. */
static bool
note_open_letter(Erasure *erasure, Relation table, HeapTuple row)
{
	bool		isnull;

	(void) column(table, row, "settled_at", &isnull);
	if (isnull)
	{
		text	   *id = DatumGetTextPP(column(table, row, "message_id", &isnull));
		MemoryContext per_row = MemoryContextSwitchTo(erasure->memory);

		erasure->failed = lappend(erasure->failed, DatumGetPointer(idem_message_id_make(id)));
		MemoryContextSwitchTo(per_row);
	}
	return false;
}

/*
 * A batch of claims locks the records of failed messages in the order of their
 * ids.  Deleting them in the table's order could deadlock with it.
 */
static void
lock_failed_records(Erasure *erasure)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox erasure",
												  ALLOCSET_DEFAULT_SIZES);
	ListCell   *cell;

	erasure->memory = CurrentMemoryContext;
	erasure->failed = NIL;
	erase_rows(erasure, IDEM_LETTER_TABLE, note_open_letter);
	list_sort(erasure->failed, compare_listed_ids);

	MemoryContextSwitchTo(per_row);
	foreach(cell, erasure->failed)
	{
		IdemKey		key = {erasure->consumer_id, PointerGetDatum(lfirst(cell))};
		IdemRecord	record;

		while (idem_find_any_record(&key, &record) && record.table != IDEM_PACKED)
		{
			if (idem_record_lock(&record))
				break;
		}
		MemoryContextReset(per_row);
	}
	MemoryContextSwitchTo(erasure->memory);
	MemoryContextDelete(per_row);
}

/* One snapshot, so that a record never parts from its letter or its messages. */
static void
erase_tables(Erasure *erasure)
{
	/*
	 * Locks come first: a repack's swap is not MVCC-safe.  The records have
	 * theirs.
	 */
	(void) idem_lock(IDEM_OUTBOX_TABLE, RowExclusiveLock, true);
	(void) idem_lock(IDEM_LETTER_TABLE, RowExclusiveLock, true);
	(void) idem_lock(IDEM_QUARANTINE_TABLE, RowExclusiveLock, true);
	(void) idem_lock(IDEM_STREAM_TABLE, RowExclusiveLock, true);
	(void) idem_lock(IDEM_RESOLUTION_TABLE, RowExclusiveLock, true);
	CommandCounterIncrement();
	erasure->snapshot = RegisterSnapshot(GetLatestSnapshot());
	erase_rows(erasure, IDEM_OUTBOX_TABLE, refuse_unsent);
	lock_failed_records(erasure);
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
		erase_rows(erasure, IDEM_RECORDS(i), check_record);
	erase_rows(erasure, IDEM_LETTER_TABLE, NULL);
	erase_rows(erasure, IDEM_QUARANTINE_TABLE, NULL);
	erase_rows(erasure, IDEM_STREAM_TABLE, NULL);
	erase_rows(erasure, IDEM_RESOLUTION_TABLE, names_a_message);
	UnregisterSnapshot(erasure->snapshot);
}

/* Remove the messages' keys from the notes of their lines, and their errors from decisions on whole causes. */
static void
erase_keys_and_causes(const Erasure *erasure)
{
	(void) idem_shared_value("_idem_erase_keys", IDEM_ARGS(IDEM_INT_ARG(erasure->consumer_id)));
	if (erasure->ids == NULL)
		return;
	idem_shared_require_table(IDEM_RESOLUTION_TABLE);
	(void) idem_shared_value("_idem_erase_causes",
							 IDEM_ARGS(IDEM_INT_ARG(erasure->consumer_id),
									   IDEM_TEXT_ARG(erasure->call.consumer_name)));
}

static void
read_arguments(Erasure *erasure, FunctionCallInfo fcinfo)
{
	bool		everything = !PG_ARGISNULL(2) && PG_GETARG_BOOL(2);

	erasure->consumer_id = idem_call_known_consumer_id(&erasure->call);
	erasure->ids = idem_message_ids_arg(fcinfo, 1, &erasure->call, &erasure->count);
	if (everything == (erasure->ids != NULL))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("exactly one of message_ids and everything must be given"),
				 errhint("Pass everything => true to erase all messages of the consumer.")));

	erasure->id_texts = palloc(erasure->count * sizeof(char *));
	for (int i = 0; erasure->ids != NULL && i < erasure->count; i++)
		erasure->id_texts[i] = idem_message_id_text(erasure->ids[i]);
	qsort(erasure->id_texts, erasure->count, sizeof(char *), pg_qsort_strcmp);
}

static void
lock_out_maintenance(void)
{
	if (idem_subscription_pause() != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot erase messages on a subscriber"),
				 errhint("Erase them on the publisher.")));
	(void) idem_lock(IDEM_RING_TABLE, ShareUpdateExclusiveLock, true);
	(void) idem_records_lock(RowExclusiveLock, true);
}

/*
 * idem_erase(consumer text, message_ids[], everything bool)
 *
 * A procedure, which also runs in a transaction block.
 *
 * Errors: 22023 unless exactly one of message_ids and everything is given; 42704
 * for an unknown consumer; 55000 for unfinished attempts or unsent messages, and
 * on a subscriber; 42501 if another role controls what it would run.
 */
PG_FUNCTION_INFO_V1(idem_erase);
Datum
idem_erase(PG_FUNCTION_ARGS)
{
	Erasure		erasure = {0};
	Oid			consumers = idem_relation(IDEM_CONSUMER_TABLE);

	idem_call_start(&erasure.call, "idem_erase()", fcinfo, -1, 0, true);
	read_arguments(&erasure, fcinfo);
	lock_out_maintenance();

	erasure.directory = idem_directory_read(SnapshotSelf);
	do
	{
		erasure.raced = false;
		erase_tables(&erasure);
	} while (erasure.raced);
	erasure.records += idem_history_erase(erasure.consumer_id, erasure.ids, erasure.count);
	erase_keys_and_causes(&erasure);

	/* The list of failing messages has ids too. */
	if (erasure.ids == NULL)
		idem_failing_forget(consumers, erasure.call.consumer_name);
	for (int i = 0; erasure.ids != NULL && i < erasure.count; i++)
		idem_failing_claim_ended(consumers, erasure.call.consumer_name, erasure.ids[i], true);

	idem_note_summary(&erasure.call, NULL, ERASE_ACTION, erasure.records > 0,
					  psprintf("records: %lld", (long long) erasure.records));
	idem_call_end(&erasure.call);

	PG_RETURN_VOID();
}
