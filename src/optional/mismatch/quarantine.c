/*-------------------------------------------------------------------------
 *
 * quarantine.c
 *	  Mismatches: other content under a known id, counted, logged and notified.
 *
 * One row a key and content; a redelivery counts up.  A row with an empty
 * fingerprint is a dead letter of an older version.
 *
 * Nothing here makes a bounded claim wait: if another open transaction holds
 * the row, its own delivery stands for both.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/mismatch/mismatch.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "commands/async.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/json.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Columns of idem_quarantine, in C's numbering. */
enum
{
	QUARANTINE_CONSUMER_ID,
	QUARANTINE_MESSAGE_ID,
	QUARANTINE_FINGERPRINT,
	QUARANTINE_KNOWN_FINGERPRINT,
	QUARANTINE_DELIVERIES,
	QUARANTINE_FIRST_AT,
	QUARANTINE_LAST_AT,
	QUARANTINE_DELIVERED_TO,
	QUARANTINE_DISMISSED_AT,
	QUARANTINE_COLUMNS
};

StaticAssertDecl(QUARANTINE_DISMISSED_AT + 1 == IDEM_QUARANTINE_DISMISSED_AT,
				 "column number in mismatch.h");

/* Whether both fingerprints are known and differ. */
bool
idem_content_differs(const bytea *fingerprint, const IdemRecord *record)
{
	bytea	   *known;

	if (fingerprint == NULL || record->isnull[IDEM_FINGERPRINT])
		return false;

	known = DatumGetByteaPP(record->values[IDEM_FINGERPRINT]);
	return VARSIZE_ANY_EXHDR(known) != VARSIZE_ANY_EXHDR(fingerprint) ||
		memcmp(VARDATA_ANY(known), VARDATA_ANY(fingerprint), VARSIZE_ANY_EXHDR(known)) != 0;
}

#define KEY_COLUMNS 3

/* Scan keys for all that is quarantined under a message's id. */
static void
scan_keys(ScanKey keys, const IdemKey *key)
{
	idem_key_scan_keys(keys, key);
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ,
				idem_message_id_text_datum(key->message_id));
}

/* Notify listeners of a new entry in idem_attention.  Any role can listen, so the id is left out. */
void
idem_announce(const IdemCall *call)
{
	StringInfoData payload;

	initStringInfo(&payload);
	appendStringInfoString(&payload, "{\"consumer\": ");
	escape_json(&payload, call->consumer_name);
	appendStringInfoChar(&payload, '}');
	Async_Notify("idem_inbox", payload.data);
}

static JsonbValue *
field_of(Datum details, const char *name)
{
	return getKeyJsonValueFromContainer(&DatumGetJsonbP(details)->root, name,
										(int) strlen(name), NULL);
}

static Datum
payload_of(Datum details)
{
	JsonbValue *payload = field_of(details, "payload");

	return payload != NULL ? JsonbPGetDatum(JsonbValueToJsonb(payload)) : (Datum) 0;
}

/*
 * Add the details of a delivery to an entry's.  What it does not mention stays.
 * An unsettled payload that it replaces is appended to the list "earlier".
 */
static void
add_details(Datum *values, const bool *isnull, Datum details)
{
	Datum		before = JsonbPGetDatum(DatumGetJsonbP(values[QUARANTINE_DELIVERED_TO]));
	Datum		stored = before;
	Datum		old = payload_of(stored);
	Datum		new = payload_of(details);
	JsonbValue *earlier = field_of(stored, "earlier");

	if (isnull[QUARANTINE_DISMISSED_AT] && old != 0 && new != 0 &&
		!DatumGetBool(DirectFunctionCall2(jsonb_eq, old, new)))
	{
		Datum		list = earlier != NULL ? JsonbPGetDatum(JsonbValueToJsonb(earlier))
		: DirectFunctionCall1(jsonb_in, CStringGetDatum("[]"));
		Datum		name = CStringGetTextDatum("earlier");
		ArrayType  *path = construct_array(&name, 1, TEXTOID, -1, false, TYPALIGN_INT);

		list = DirectFunctionCall2(jsonb_concat, list, DirectFunctionCall2(jsonb_delete, stored, name));
		stored = DirectFunctionCall4(jsonb_set, stored, PointerGetDatum(path), list, BoolGetDatum(true));
	}
	stored = DirectFunctionCall2(jsonb_concat, stored, details);

	/* An equal value would be compressed and written again. */
	if (!DatumGetBool(DirectFunctionCall2(jsonb_eq, stored, before)))
		values[QUARANTINE_DELIVERED_TO] = stored;
}

/* Count another delivery in the row; false to look again. */
static bool
count_delivery(Relation table, HeapTuple tuple, Datum delivered_to, bool wait)
{
	Datum		values[QUARANTINE_COLUMNS];
	bool		isnull[QUARANTINE_COLUMNS];
	TM_Result	result;

	idem_row_read(table, tuple, QUARANTINE_COLUMNS, values, isnull);
	values[QUARANTINE_DELIVERIES] =
		Int64GetDatum(DatumGetInt64(values[QUARANTINE_DELIVERIES]) + 1);
	values[QUARANTINE_LAST_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
	add_details(values, isnull, delivered_to);
	isnull[QUARANTINE_DISMISSED_AT] = true;
	result = idem_update_row(table, &tuple->t_self, QUARANTINE_COLUMNS, values,
							 isnull, wait);

	return result == TM_Ok || result == TM_WouldBlock;
}

/* Whether the latest record makes this content a duplicate.  Waits for nobody. */
static bool
is_duplicate_by_now(const IdemKey *key, Datum fingerprint)
{
	IdemRecord	record;

	return idem_record_find(key, &record) &&
		!record.isnull[IDEM_COMPLETED_AT] && !IDEM_IS_ABANDONED(&record) &&
		(record.isnull[IDEM_FINGERPRINT] ||
		 DatumGetBool(DirectFunctionCall2(byteaeq, record.values[IDEM_FINGERPRINT], fingerprint)));
}

/*
 * Keep a delivery, or count it if there was one like it.
 *
 * has_letter: a retry may process this very content meanwhile, and close its
 * mismatch.  Then nothing is kept, and the result is false.
 */
static bool
keep(const IdemKey *key, Datum known_fingerprint, Datum fingerprint,
	 Datum delivered_to, const IdemPatience *patience, bool has_letter)
{
	Relation	table = idem_table_open(IDEM_QUARANTINE_TABLE, RowExclusiveLock);
	Datum		now = TimestampTzGetDatum(GetCurrentTimestamp());
	Datum		values[QUARANTINE_COLUMNS] = {
		Int32GetDatum(key->consumer_id),
		idem_message_id_text_datum(key->message_id),
		fingerprint, known_fingerprint, Int64GetDatum(1), now, now,
		delivered_to
	};
	bool		isnull[QUARANTINE_COLUMNS] = {
		[QUARANTINE_DISMISSED_AT] = true
	};
	ScanKeyData keys[KEY_COLUMNS];
	bool		done = false;

	scan_keys(keys, key);
	ScanKeyInit(&keys[2], 3, BTEqualStrategyNumber, F_BYTEAEQ, fingerprint);

	while (!done)
	{
		Relation	index = idem_index_open(IDEM_QUARANTINE_KEY,
											AccessShareLock);
		TransactionId pending;
		HeapTuple	tuple;
		ItemPointerData tid;
		IdemProbe	probe;

		probe = idem_probe_unique(table, index, keys, KEY_COLUMNS,
								  &tuple, &pending);
		index_close(index, AccessShareLock);

		/* A retry that commits after this check makes the update fail. */
		if (has_letter && is_duplicate_by_now(key, fingerprint))
			break;
		switch (probe)
		{
			case IDEM_FOUND:
				done = count_delivery(table, tuple, delivered_to,
									  !patience->bounded);
				break;
			case IDEM_PENDING:
				done = !idem_wait_for_xact(pending, patience);
				break;
			case IDEM_NOTHING:
				done = idem_insert_row(table, QUARANTINE_COLUMNS,
									   values, isnull,
									   idem_relation(IDEM_QUARANTINE_KEY), &tid);
				break;
		}
	}
	table_close(table, NoLock);

	return done;
}

/* Tell listeners and the log of a mismatch. */
void
idem_report_mismatch(const IdemCall *call)
{
	idem_announce(call);
	ereport(LOG,
			(errmsg("message \"%s\" was delivered to consumer \"%s\" with other content than before",
					idem_message_id_text(call->message_id),
					call->consumer_name),
			 errhint("See idem_attention.")));
}

/*
 * Record that a message was delivered with other content than its record's.
 * False if the record has changed, and the lookup has to be repeated.
 */
bool
idem_quarantine(const IdemClaim *claim, const IdemRecord *record)
{
	if (!keep(&claim->key, record->values[IDEM_FINGERPRINT], PointerGetDatum(claim->fingerprint),
			  idem_describe_caller(), &claim->patience, IDEM_IS_DEAD_LETTER(record)))
		return false;
	idem_report_mismatch(&claim->call);
	return true;
}

/* 2 if an entry has the payload already, 1 if it has none, 0 for another. */
static int
fit(Datum entry, Jsonb *payload)
{
	Datum		stored = payload_of(entry);

	if (stored == 0)
		return 1;
	return payload != NULL &&
		DatumGetBool(DirectFunctionCall2(jsonb_eq, JsonbPGetDatum(payload), stored)) ? 2 : 0;
}

/*
 * The open mismatch of a message that a payload belongs to, or NULL.  The
 * caller names no fingerprint, so avoid overwriting another content's payload.
 *
 * A producer that reuses one id leaves thousands of payloads here, so this
 * keeps only one in memory at a time.
 */
static HeapTuple
find_mismatch(Relation table, const IdemKey *key, Jsonb *payload)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox mismatch",
												  ALLOCSET_DEFAULT_SIZES);
	HeapTuple	best = NULL;
	int			best_fit = -1;
	TimestampTz best_at = 0;
	ScanKeyData keys[2];
	Snapshot	snapshot;
	IdemIndexScan scan;
	HeapTuple	tuple;

	scan_keys(keys, key);
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	idem_index_scan_begin(&scan, IDEM_QUARANTINE_TABLE, IDEM_QUARANTINE_KEY, snapshot, keys, 2);
	while ((tuple = idem_index_scan_next(&scan)) != NULL)
	{
		MemoryContext caller = MemoryContextSwitchTo(per_row);
		Datum		values[QUARANTINE_COLUMNS];
		bool		isnull[QUARANTINE_COLUMNS];
		TimestampTz last_at;
		int			this_fit = -1;

		idem_row_read(table, tuple, QUARANTINE_COLUMNS, values, isnull);
		last_at = DatumGetTimestampTz(values[QUARANTINE_LAST_AT]);
		if (isnull[QUARANTINE_DISMISSED_AT] &&
			VARSIZE_ANY_EXHDR(DatumGetByteaPP(values[QUARANTINE_FINGERPRINT])) > 0)
			this_fit = fit(values[QUARANTINE_DELIVERED_TO], payload);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);

		if (this_fit > best_fit || (best != NULL && this_fit == best_fit && last_at > best_at))
		{
			if (best != NULL)
				heap_freetuple(best);
			best = heap_copytuple(tuple);
			best_fit = this_fit;
			best_at = last_at;
		}
	}
	idem_index_scan_end(&scan);
	UnregisterSnapshot(snapshot);
	MemoryContextDelete(per_row);

	return best;
}

/* Store a reason and payload with a message's open mismatch; false without one. */
bool
idem_quarantine_explain(const IdemKey *key, Datum failure)
{
	Jsonb	   *payload = (Jsonb *) DatumGetPointer(payload_of(failure));
	Relation	table = idem_table_open(IDEM_QUARANTINE_TABLE, RowExclusiveLock);
	HeapTuple	tuple;

	while ((tuple = find_mismatch(table, key, payload)) != NULL)
	{
		Datum		values[QUARANTINE_COLUMNS];
		bool		isnull[QUARANTINE_COLUMNS];

		idem_row_read(table, tuple, QUARANTINE_COLUMNS, values, isnull);
		add_details(values, isnull, failure);
		if (idem_update_row(table, &tuple->t_self, QUARANTINE_COLUMNS, values,
							isnull, true) == TM_Ok)
			break;
	}
	table_close(table, NoLock);

	return tuple != NULL;
}

/* Dismiss all of a consumer's mismatches; false if it has none. */
bool
idem_quarantine_dismiss_all(int32 consumer_id)
{
	Relation	table = idem_table_open(IDEM_QUARANTINE_TABLE, RowExclusiveLock);
	bool		dismissed = false;
	ScanKeyData key;
	List	   *rows;
	ListCell   *lc;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(consumer_id));
	rows = idem_read_rows(table, idem_relation(IDEM_QUARANTINE_KEY), &key, 1);
	foreach(lc, rows)
	{
		HeapTuple	tuple = (HeapTuple) lfirst(lc);
		Datum		values[QUARANTINE_COLUMNS];
		bool		isnull[QUARANTINE_COLUMNS];

		idem_row_read(table, tuple, QUARANTINE_COLUMNS, values, isnull);
		if (!isnull[QUARANTINE_DISMISSED_AT])
			continue;

		values[QUARANTINE_DISMISSED_AT] =
			TimestampTzGetDatum(GetCurrentTimestamp());
		isnull[QUARANTINE_DISMISSED_AT] = false;
		if (idem_update_row(table, &tuple->t_self, QUARANTINE_COLUMNS, values,
							isnull, true) == TM_Ok)
			dismissed = true;
	}
	table_close(table, NoLock);

	return dismissed;
}
