/*-------------------------------------------------------------------------
 *
 * outbox_table.c
 *	  Access to idem_outbox, the table of unsent messages.
 *
 * Rows do not depend on the record of their claim, which may expire or be
 * forgotten first.  The later columns are found by name, because a
 * user may have added others before them.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/outbox/outbox.h"
#include "core/base/settings.h"
#include "optional/table/shared.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "utils/array.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/uuid.h"

/* The last transaction of this session that stored a message, and when. */
static FullTransactionId last_sender;
static TimestampTz first_stored_at;
static TimestampTz last_stored_at;

static bool
has_stored(void)
{
	return FullTransactionIdIsValid(last_sender) &&
		FullTransactionIdEquals(last_sender, GetTopFullTransactionIdIfAny());
}

/* The value of a NOT NULL column. */
Datum
idem_outbox_column(Relation table, HeapTuple row, int column)
{
	bool		isnull;

	return heap_getattr(row, column + 1, RelationGetDescr(table), &isnull);
}

/* A column's number, from 0. */
static int
column_named(Relation table, const char *name)
{
	AttrNumber	attnum = get_attnum(RelationGetRelid(table), name);

	if (attnum == InvalidAttrNumber)
		elog(ERROR, "idem_outbox has no column \"%s\"", name);
	return attnum - 1;
}

/* A message's ordering key, or 0. */
Datum
idem_outbox_ordering_key(Relation table, HeapTuple row)
{
	bool		isnull;
	Datum		key = heap_getattr(row, column_named(table, "ordering_key") + 1, RelationGetDescr(table), &isnull);

	return isnull ? 0 : key;
}

/* Whether a message has ever been taken, held back, parked or replayed. */
bool
idem_outbox_is_scheduled(Relation table, HeapTuple row)
{
	return !heap_attisnull(row, column_named(table, "due_at") + 1, RelationGetDescr(table));
}

/* One column of some rows, as an array. */
static IdemArg
column_array(Relation table, List *rows, const char *name, Oid type)
{
	ArrayBuildState *array = initArrayResult(type, CurrentMemoryContext, false);
	int			column = column_named(table, name);
	ListCell   *lc;

	foreach(lc, rows)
	{
		bool		isnull;
		Datum		value = heap_getattr(lfirst(lc), column + 1, RelationGetDescr(table), &isnull);

		accumArrayResult(array, value, isnull, type, CurrentMemoryContext);
	}
	return (IdemArg) IDEM_DATUM_ARG(get_array_type(type), makeArrayResult(array, CurrentMemoryContext), false);
}

static bool
were_leased(Relation table, List *rows)
{
	int			column = column_named(table, "leased_until");
	ListCell   *lc;

	foreach(lc, rows)
	{
		if (heap_attisnull(lfirst(lc), column + 1, RelationGetDescr(table)))
			return false;
	}
	return true;
}

/* Make due what was held behind rows that have been deleted. */
void
idem_outbox_wake(Relation table, List *rows)
{
	if (rows != NIL)
		(void) idem_shared_value("_idem_wake_queues",
								 IDEM_ARGS(column_array(table, rows, "consumer_id", INT4OID),
										   column_array(table, rows, "ordering_key", TEXTOID),
										   column_array(table, rows, "stream", TEXTOID),
										   column_array(table, rows, "message_id", TEXTOID),
										   IDEM_BOOL_ARG(were_leased(table, rows))));
}

/* As idem_row_extend(), but without looking up defaults where there are none. */
static int
extend_row(Relation table, Datum **values, bool **isnull)
{
	TupleDesc	desc = RelationGetDescr(table);
	bool		has_defaults = false;
	Datum	   *all;
	bool	   *all_null;

	/* A user's type can have a default too. */
	for (int i = OUTBOX_COLUMNS; i < desc->natts; i++)
		has_defaults |= TupleDescAttr(desc, i)->atthasdef || TupleDescAttr(desc, i)->attidentity != '\0' ||
			TupleDescAttr(desc, i)->atttypid >= FirstGenbkiObjectId;
	if (has_defaults || desc->natts <= OUTBOX_COLUMNS)
		return idem_row_extend(table, OUTBOX_COLUMNS, values, isnull);

	all = palloc0(desc->natts * sizeof(Datum));
	all_null = memset(palloc(desc->natts * sizeof(bool)), true, desc->natts * sizeof(bool));
	*values = memcpy(all, *values, OUTBOX_COLUMNS * sizeof(Datum));
	*isnull = memcpy(all_null, *isnull, OUTBOX_COLUMNS * sizeof(bool));
	return desc->natts;
}

static void
set_column(Relation table, const char *name, Datum value, Datum *values, bool *isnull)
{
	int			column = column_named(table, name);

	values[column] = value;
	isnull[column] = false;
}

/* Add the two parts of "stream@position" to a row. */
static void
add_position(Relation table, Datum *values, bool *isnull)
{
	char	   *name = TextDatumGetCString(values[OUTBOX_MESSAGE_ID]);
	char	   *at = strrchr(name, '@');

	set_column(table, "stream", PointerGetDatum(cstring_to_text_with_len(name, (int) (at - name))), values, isnull);
	set_column(table, "stream_position", DirectFunctionCall1(int8in, CStringGetDatum(at + 1)), values, isnull);
}

/* A version 7 UUID: ascending ids are cheap to index, also for the receiver. */
static Datum
make_id(TimestampTz now)
{
	/* Drawing many random values costs little more than drawing one. */
	static pg_uuid_t drawn[32];
	static int	unused = 0;
	pg_uuid_t  *id = palloc(sizeof(pg_uuid_t));
	uint64		ms = (now - SetEpochTimestamp()) / 1000;

	if (unused == 0)
	{
		if (!pg_strong_random(drawn, sizeof(drawn)))
			elog(ERROR, "could not generate random values");
		unused = lengthof(drawn);
	}
	*id = drawn[--unused];
	for (int i = 5; i >= 0; i--, ms >>= 8)
		id->data[i] = (unsigned char) ms;
	id->data[6] = (id->data[6] & 0x0f) | 0x70;
	id->data[8] = (id->data[8] & 0x3f) | 0x80;
	return UUIDPGetDatum(id);
}

/*
 * Fill in the time and the id of a new message.
 *
 * The time orders a transaction's messages, so it must ascend even if the clock
 * does not.  Numbering them from the table would take predicate locks on an
 * almost empty index, and make all SERIALIZABLE senders conflict.
 */
static void
stamp_message(Datum *values)
{
	TimestampTz now = GetCurrentTimestamp();

	if (!has_stored())
		first_stored_at = now;
	last_stored_at = has_stored() ? Max(now, last_stored_at + 1) : now;
	last_sender = GetTopFullTransactionId();

	values[OUTBOX_STORED_AT] = TimestampTzGetDatum(last_stored_at);
	values[OUTBOX_ID] = make_id(now);
}

/*
 * Store a message with an ordering key.  SQL writes it, so that the trigger
 * that numbers it fires.
 *
 * key: without a claim, its message id is 0.
 * ordering_key: NULL to use the one in the headers, if there is any.
 */
void
idem_outbox_enqueue(const IdemKey *key, const text *ordering_key, Datum *values, const bool *isnull)
{
	Datum		claim = key->message_id != 0 ? idem_message_id_text_datum(key->message_id) : 0;

	stamp_message(values);
	(void) idem_shared_value("_idem_enqueue",
							 IDEM_ARGS(IDEM_INT_ARG(key->consumer_id),
									   IDEM_DATUM_ARG(UUIDOID, values[OUTBOX_ID], false),
									   IDEM_DATUM_ARG(TIMESTAMPTZOID, values[OUTBOX_STORED_AT], false),
									   IDEM_DATUM_ARG(TEXTOID, claim, claim == 0),
									   IDEM_DATUM_ARG(TEXTOID, values[OUTBOX_DESTINATION], false),
									   IDEM_DATUM_ARG(BYTEAOID, values[OUTBOX_BODY], isnull[OUTBOX_BODY]),
									   IDEM_DATUM_ARG(JSONBOID, values[OUTBOX_HEADERS], isnull[OUTBOX_HEADERS]),
									   IDEM_POINTER_ARG(TEXTOID, ordering_key)));
}

/*
 * Store a message that has the property id_name.  SQL derives its id, so that
 * both editions have one formula.
 *
 * key: without a claim, its message id is 0.
 * Errors: 22023 without a claim, 23505 if the id is still in the table.
 */
void
idem_outbox_store_named(const IdemKey *key, bool is_position, Datum *values, const bool *isnull)
{
	Datum		claim = key->message_id != 0 ? idem_message_id_text_datum(key->message_id) : 0;

	stamp_message(values);
	values[OUTBOX_ID] =
		idem_shared_value("_idem_store_named",
						  IDEM_ARGS(IDEM_INT_ARG(key->consumer_id),
									IDEM_TEXT_ARG(idem_consumer_name(key->consumer_id)),
									IDEM_DATUM_ARG(TIMESTAMPTZOID, values[OUTBOX_STORED_AT], false),
									IDEM_DATUM_ARG(TEXTOID, claim, claim == 0),
									IDEM_BOOL_ARG(is_position),
									IDEM_DATUM_ARG(TEXTOID, values[OUTBOX_DESTINATION], false),
									IDEM_DATUM_ARG(BYTEAOID, values[OUTBOX_BODY], isnull[OUTBOX_BODY]),
									IDEM_DATUM_ARG(JSONBOID, values[OUTBOX_HEADERS], false)));
}

/*
 * Store a message without an ordering key, filling in the columns before its
 * destination.
 *
 * key: without a claim, its message id is 0.
 */
void
idem_outbox_insert(const IdemKey *key, bool is_position, Datum *values, bool *isnull)
{
	Relation	table = idem_table_open(IDEM_OUTBOX_TABLE, RowExclusiveLock);
	int			columns;
	ItemPointerData tid;

	stamp_message(values);
	values[OUTBOX_CONSUMER_ID] = Int32GetDatum(key->consumer_id);
	values[OUTBOX_MESSAGE_ID] = key->message_id != 0 ? idem_message_id_text_datum(key->message_id)
		: CStringGetTextDatum(DatumGetCString(DirectFunctionCall1(uuid_out, values[OUTBOX_ID])));
	columns = extend_row(table, &values, &isnull);
	if (key->message_id == 0)
		set_column(table, "due_at", values[OUTBOX_STORED_AT], values, isnull);
	else if (is_position)
		add_position(table, values, isnull);
	(void) idem_insert_row(table, columns, values, isnull, InvalidOid, &tid);
	table_close(table, NoLock);
}

/* The rows under a claim in order: this transaction's, or committed by now. */
List *
idem_outbox_read(Relation table, const IdemKey *key)
{
	ScanKeyData keys[2];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_TEXTEQ,
				idem_message_id_text_datum(key->message_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(key->consumer_id));
	return idem_read_rows(table, idem_relation(IDEM_OUTBOX_CLAIM_INDEX), keys,
						  lengthof(keys));
}

/* Whether this transaction stored a message, and did not just update its row. */
bool
idem_outbox_stored_here(Relation table, HeapTuple row)
{
	return has_stored() &&
		TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data)) &&
		DatumGetTimestampTz(idem_outbox_column(table, row, OUTBOX_STORED_AT)) >= first_stored_at;
}

/*
 * Delete what this transaction stored under a claim.  Messages from an earlier
 * claim of the same key stay: their work has committed.
 */
void
idem_outbox_discard(const IdemKey *key)
{
	Relation	table;
	ListCell   *lc;

	if (!has_stored())
		return;
	table = idem_table_open(IDEM_OUTBOX_TABLE, RowExclusiveLock);
	foreach(lc, idem_outbox_read(table, key))
	{
		HeapTuple	row = lfirst(lc);

		if (idem_outbox_stored_here(table, row))
			(void) idem_delete_row(table, &row->t_self, true);
	}
	table_close(table, NoLock);
}

/* Does a consumer have unsent messages? */
bool
idem_outbox_has_any(int32 consumer_id)
{
	Relation	table;
	Relation	index;
	ScanKeyData key;
	TransactionId pending;
	IdemProbe	probe;

	table = idem_table_open(IDEM_OUTBOX_TABLE, AccessShareLock);
	index = idem_index_open(IDEM_OUTBOX_AGE_INDEX, AccessShareLock);
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(consumer_id));
	probe = idem_probe_unique(table, index, &key, 1, NULL, &pending);
	index_close(index, AccessShareLock);
	table_close(table, AccessShareLock);
	return probe == IDEM_FOUND;
}
