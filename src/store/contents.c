/*-------------------------------------------------------------------------
 *
 * contents.c
 *	  Cheap questions about what the tables hold, for the manifest.
 *
 * Each function waits for the locks it needs and releases them.  Maintenance,
 * which must not wait, takes them beforehand.
 *
 *-------------------------------------------------------------------------
 */
#include "store/manifest.h"
#include "store/stream_table.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static IdemRelation
key_index(int witnessed)
{
	return witnessed < IDEM_RECORD_TABLES
		? IDEM_GENERATION_KEY(witnessed) : IDEM_STREAM_KEY;
}

/* Lock what this file reads until the transaction ends, without waiting. */
bool
idem_contents_try_lock(void)
{
	for (int i = 0; i < IDEM_WITNESSED_TABLES; i++)
	{
		if (!idem_lock(IDEM_WITNESSED(i), AccessShareLock, false) ||
			!idem_lock(key_index(i), AccessShareLock, false))
			return false;
	}
	return idem_lock(IDEM_CONSUMER_TABLE, AccessShareLock, false);
}

bool
idem_has_blocks(IdemRelation relation)
{
	Relation	table = idem_table_open(relation, AccessShareLock);
	bool		result = RelationGetNumberOfBlocks(table) > 0;

	table_close(table, AccessShareLock);
	return result;
}

/* Whether a table has a visible row whose key begins with the given ones. */
static bool
has_row(IdemRelation relation, ScanKey keys, int nkeys)
{
	int			n = relation == IDEM_STREAM_TABLE
	? IDEM_RECORD_TABLES : (int) (relation - IDEM_FIRST_GENERATION);
	Relation	table = idem_table_open(relation, AccessShareLock);
	Relation	index = idem_index_open(key_index(n), AccessShareLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	TupleTableSlot *slot = table_slot_create(table, NULL);
	IndexScanDesc scan = idem_index_beginscan(table, index, snapshot, nkeys);
	bool		found;

	index_rescan(scan, keys, nkeys, NULL, 0);
	found = index_getnext_slot(scan, ForwardScanDirection, slot);
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	index_close(index, AccessShareLock);
	table_close(table, AccessShareLock);

	return found;
}

bool
idem_has_rows(IdemRelation relation)
{
	return has_row(relation, NULL, 0);
}

/* Whether any record or stream position is stored under a consumer id. */
bool
idem_consumer_has_rows(int32 id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(id));
	for (int i = 0; i < IDEM_WITNESSED_TABLES; i++)
	{
		if (has_row(IDEM_WITNESSED(i), &key, 1))
			return true;
	}
	return false;
}

/* Make a row the witness, unless it is a placeholder or a less recent stream. */
static void
take_witness(TupleTableSlot *slot, IdemManifestEntry *witness)
{
	const Datum *values = slot->tts_values;

	slot_getallattrs(slot);
	if (witness->relation == IDEM_STREAM_TABLE)
	{
		TimestampTz updated_at = DatumGetTimestampTz(values[STREAM_UPDATED_AT]);

		if (witness->name != NULL && updated_at < witness->since)
			return;
		witness->since = updated_at;
		witness->position = DatumGetInt64(values[STREAM_POSITION]);
		witness->consumer_id = DatumGetInt32(values[STREAM_CONSUMER_ID]);
		witness->name = TextDatumGetCString(values[STREAM_NAME]);
	}
	else if (slot->tts_isnull[IDEM_COMPLETED_AT] ||
			 !TIMESTAMP_IS_NOBEGIN(DatumGetTimestampTz(values[IDEM_COMPLETED_AT])))
	{
		witness->consumer_id = DatumGetInt32(values[IDEM_CONSUMER_ID]);
		witness->name = idem_message_id_text(values[IDEM_MESSAGE_ID]);
	}
}

/*
 * Choose a row near the end of a table, since an older copy of the same inbox
 * is least likely to have that one.  False if none was found.
 */
bool
idem_choose_witness(IdemRelation relation, IdemManifestEntry *witness)
{
	Relation	table = idem_table_open(relation, AccessShareLock);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	BlockNumber blocks = RelationGetNumberOfBlocks(table);
	BlockNumber end = blocks;
	Snapshot	snapshot;

	memset(witness, 0, sizeof(*witness));
	witness->relation = relation;
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());

	/* The stride doubles, to get past a long tail of dead rows. */
	while (end > 0 && witness->name == NULL)
	{
		TableScanDesc scan = idem_scan_blocks(table, snapshot, end - 1, end);

		while (table_scan_getnextslot_tidrange(scan, ForwardScanDirection, slot))
			take_witness(slot, witness);
		table_endscan(scan);
		end -= Max(1, Min(blocks - end, end / 2));
	}
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, AccessShareLock);

	return witness->name != NULL;
}

/* Unlike idem_stream_read(), this accepts a position newer than the snapshot. */
static bool
stream_has_reached(const IdemManifestEntry *witness)
{
	Relation	table = idem_table_open(IDEM_STREAM_TABLE, AccessShareLock);
	ScanKeyData keys[2];
	List	   *rows;
	bool		isnull;
	bool		reached;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(witness->consumer_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ,
				CStringGetTextDatum(witness->name));
	rows = idem_read_rows(table, idem_relation(IDEM_STREAM_KEY), keys, lengthof(keys));
	reached = rows != NIL &&
		DatumGetInt64(heap_getattr(linitial(rows), STREAM_POSITION + 1,
								   RelationGetDescr(table), &isnull)) >= witness->position;
	table_close(table, AccessShareLock);

	return reached;
}

/* A record counts in any table, because it may have moved. */
bool
idem_witness_exists(const IdemManifestEntry *witness)
{
	IdemKey		key = {.consumer_id = witness->consumer_id};
	ScanKeyData keys[IDEM_KEY_COLUMNS];

	if (witness->name == NULL)
		return false;
	if (witness->relation == IDEM_STREAM_TABLE)
		return stream_has_reached(witness);

	key.message_id = idem_message_id_make(cstring_to_text(witness->name));
	idem_key_scan_keys(keys, &key);
	for (int i = 0; i < IDEM_RECORD_TABLES; i++)
	{
		if (has_row(IDEM_GENERATION(i), keys, IDEM_KEY_COLUMNS))
			return true;
	}
	return false;
}
