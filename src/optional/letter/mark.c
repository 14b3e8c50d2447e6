/*-------------------------------------------------------------------------
 *
 * mark.c
 *	  Sets and clears the mark on a dead letter's record.
 *
 * A marked record is completed, so that a copy is a duplicate, or abandoned, so
 * that the next copy is claimed and settles the letter.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/table/shared.h"

#include "access/xact.h"
#include "miscadmin.h"

static void
set_mark(IdemRecord *record, bool claimable)
{
	record->values[IDEM_LEASE_UNTIL] = TimestampTzGetDatum(DT_NOEND);
	record->isnull[IDEM_LEASE_UNTIL] = false;
	if (claimable)
	{
		record->values[IDEM_COMPLETED_AT] = TimestampTzGetDatum(DT_NOEND);
		record->isnull[IDEM_COMPLETED_AT] = false;
		record->isnull[IDEM_FINGERPRINT] = true;
		record->isnull[IDEM_DETAIL] = true;
	}
}

/* False if the lookup has to be repeated, as for idem_record_update(). */
bool
idem_mark_record(IdemRecord *record, bool claimable)
{
	IdemKey		key = idem_record_key(record);

	if (claimable)
		idem_note_forgetting(&key);
	set_mark(record, claimable);
	return idem_record_update(record);
}

/* As idem_record_give_up(), but an open letter keeps its mark. */
bool
idem_forget_record(IdemRecord *record)
{
	IdemKey		key = idem_record_key(record);

	if (IDEM_IS_DEAD_LETTER(record))
		return idem_mark_record(record, true);
	idem_note_forgetting(&key);
	return idem_record_give_up(record);
}

/*
 * Find any record of a key, even a forgotten one, once no claim of it is open.
 * The lookup stays open.
 */
static bool
probe_settled(const IdemKey *key, IdemLookup *lookup, IdemRecord *record)
{
	const IdemPatience endless = {.bounded = false};

	for (;;)
	{
		TransactionId pending;
		IdemProbe	probe = idem_record_probe(key, lookup, record, &pending);

		CHECK_FOR_INTERRUPTS();
		if (probe != IDEM_PENDING)
			return probe == IDEM_FOUND;
		idem_lookup_end(lookup);
		(void) idem_wait_for_xact(pending, &endless);
	}
}

/* The same, for a caller that will not insert. */
bool
idem_find_any_record(const IdemKey *key, IdemRecord *record)
{
	IdemLookup	lookup;
	bool		found = probe_settled(key, &lookup, record);

	idem_lookup_end(&lookup);
	return found;
}

/* The key in the first two arguments.  Errors: 25006, 42501. */
static IdemKey
key_arg(FunctionCallInfo fcinfo)
{
	idem_require_shared_caller();
	idem_prevent_if_read_only("idem_settle()");
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		elog(ERROR, "expected a consumer and a message id");
	return (IdemKey)
	{
		PG_GETARG_INT32(0), idem_message_id_make(PG_GETARG_TEXT_PP(1))
	};
}

/* Let the next copy of a marked record be claimed, and leave the record locked. */
static bool
admit_copy(IdemRecord *record)
{
	return IDEM_IS_ABANDONED(record) ? idem_record_lock(record) : idem_mark_record(record, true);
}

static bool
clear_mark(IdemRecord *record)
{
	if (IDEM_IS_ABANDONED(record))
		return idem_record_give_up(record);
	idem_record_retain_from(record, GetCurrentTimestamp());
	return idem_record_update(record);
}

/*
 * _idem_change_mark(consumer_id int, message_id text, change text) → bool
 *
 * With "forget", lets the next copy be claimed; with "clear", leaves an ordinary
 * record.  False if the record is not marked.
 */
PG_FUNCTION_INFO_V1(idem_change_mark);
Datum
idem_change_mark(PG_FUNCTION_ARGS)
{
	IdemKey		key = key_arg(fcinfo);
	bool		clear = strcmp(text_to_cstring(PG_GETARG_TEXT_PP(2)), "clear") == 0;
	IdemRecord	record;

	do
	{
		if (!idem_find_any_record(&key, &record) || !IDEM_IS_DEAD_LETTER(&record))
			PG_RETURN_BOOL(false);
	} while (!(clear ? clear_mark(&record) : admit_copy(&record)));

	PG_RETURN_BOOL(true);
}

/*
 * _idem_dismiss_record(consumer_id int, message_id text, known bytea) → bool
 *
 * Makes a marked record an ordinary completed one; if it admitted a copy, with
 * that fingerprint.  False if the record is not marked.
 */
PG_FUNCTION_INFO_V1(idem_dismiss_record);
Datum
idem_dismiss_record(PG_FUNCTION_ARGS)
{
	IdemKey		key = key_arg(fcinfo);
	IdemRecord	record;

	do
	{
		if (!idem_find_any_record(&key, &record) || !IDEM_IS_DEAD_LETTER(&record))
			PG_RETURN_BOOL(false);
		if (IDEM_IS_ABANDONED(&record))
		{
			record.values[IDEM_COMPLETED_AT] = record.values[IDEM_RECEIVED_AT];
			record.values[IDEM_FINGERPRINT] = PG_GETARG_DATUM(2);
			record.isnull[IDEM_FINGERPRINT] = PG_ARGISNULL(2);
		}
	} while (!clear_mark(&record));

	PG_RETURN_BOOL(true);
}

/*
 * _idem_try_lock_record(consumer_id int, message_id text) → bool
 *
 * False if there is no record, or another transaction holds it.  A packed
 * record has no lock.
 */
PG_FUNCTION_INFO_V1(idem_try_lock_record);
Datum
idem_try_lock_record(PG_FUNCTION_ARGS)
{
	const IdemPatience no_wait = {.bounded = true};
	IdemKey		key = key_arg(fcinfo);
	IdemLookup	lookup;
	IdemRecord	record;
	TransactionId pending;
	IdemProbe	probe = idem_record_probe(&key, &lookup, &record, &pending);

	idem_lookup_end(&lookup);
	PG_RETURN_BOOL(probe == IDEM_FOUND &&
				   (record.table == IDEM_PACKED || idem_record_lock_within(&record, &no_wait) == TM_Ok));
}

/*
 * _idem_is_reopened(consumer_id int, message_id text) → bool
 *
 * Whether there is a record that is unfinished or abandoned.
 */
PG_FUNCTION_INFO_V1(idem_is_reopened);
Datum
idem_is_reopened(PG_FUNCTION_ARGS)
{
	IdemKey		key = key_arg(fcinfo);
	IdemRecord	record;

	PG_RETURN_BOOL(idem_find_any_record(&key, &record) &&
				   (record.isnull[IDEM_COMPLETED_AT] || IDEM_IS_ABANDONED(&record)));
}

/*
 * _idem_is_unfinished(consumer_id int, message_id text) → bool
 *
 * It waits for nobody, because its caller has locked the effect's message.  A
 * runner that is beginning an attempt locks that next, and so finds it gone.
 */
PG_FUNCTION_INFO_V1(idem_is_unfinished);
Datum
idem_is_unfinished(PG_FUNCTION_ARGS)
{
	IdemKey		key = key_arg(fcinfo);
	IdemRecord	record;

	PG_RETURN_BOOL(idem_record_find(&key, &record) && record.isnull[IDEM_COMPLETED_AT]);
}

/* Store a marked record that lets the next copy be claimed. */
static bool
insert_mark(const IdemKey *key, IdemLookup *lookup)
{
	IdemRecord	record;

	memset(record.isnull, true, sizeof(record.isnull));
	record.values[IDEM_RECEIVED_AT] = TimestampTzGetDatum(GetCurrentTimestamp());
	record.values[IDEM_CONSUMER_ID] = Int32GetDatum(key->consumer_id);
	record.values[IDEM_MESSAGE_ID] = key->message_id;
	record.isnull[IDEM_RECEIVED_AT] = record.isnull[IDEM_CONSUMER_ID] = record.isnull[IDEM_MESSAGE_ID] = false;
	set_mark(&record, true);
	return idem_record_insert(&record, lookup);
}

/*
 * _idem_adopt_record(consumer_id int, message_id text, failed_at timestamptz) → text
 *
 * Marks the record of a letter that an older version stored, and returns the
 * letter's kind.  NULL if the message has been claimed since it failed.
 */
PG_FUNCTION_INFO_V1(idem_adopt_record);
Datum
idem_adopt_record(PG_FUNCTION_ARGS)
{
	IdemKey		key = key_arg(fcinfo);
	IdemRecord	record;
	bool		found;
	bool		marked;

	do
	{
		IdemLookup	lookup;

		found = probe_settled(&key, &lookup, &record);
		if (found && !IDEM_IS_ABANDONED(&record) &&
			(record.isnull[IDEM_COMPLETED_AT] ||
			 DatumGetTimestampTz(record.values[IDEM_COMPLETED_AT]) > PG_GETARG_TIMESTAMPTZ(2)))
		{
			idem_lookup_end(&lookup);
			PG_RETURN_NULL();
		}
		if (found)
			idem_lookup_end(&lookup);
		marked = found ? idem_mark_record(&record, IDEM_IS_PLACEHOLDER(&record)) : insert_mark(&key, &lookup);
		idem_lookup_end(&lookup);
	} while (!marked);

	PG_RETURN_TEXT_P(cstring_to_text(found && !record.isnull[IDEM_ATTEMPT] ? "attempt" : "message"));
}
