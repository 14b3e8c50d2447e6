/*-------------------------------------------------------------------------
 *
 * returned.c
 *	  Decides whether a copy of a stored message may run, and settles its letter.
 *
 * The letter is settled when the claim replaces its marked record, so that both
 * commit or roll back together.  A claim without such a record costs nothing.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/table/shared.h"

#include "access/table.h"
#include "access/xact.h"
#include "executor/spi.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

/* The last transaction of this session that settled a letter. */
static FullTransactionId last_settler;

/* A column's value, or 0 if it is null or the table lacks it. */
static Datum
letter_column(Relation table, HeapTuple letter, const char *name, bool *isnull)
{
	TupleDesc	desc = RelationGetDescr(table);
	int			attnum = SPI_fnumber(desc, name);

	*isnull = true;
	return attnum > 0 ? heap_getattr(letter, attnum, desc, isnull) : 0;
}

static bool
has_value(Relation table, HeapTuple letter, const char *name)
{
	bool		isnull;

	(void) letter_column(table, letter, name, &isnull);
	return !isnull;
}

static bool
is_held(Relation table, HeapTuple letter)
{
	bool		isnull;

	return DatumGetBool(letter_column(table, letter, "held", &isnull)) && !isnull;
}

/* The latest committed version of a message's letter, or NULL. */
static HeapTuple
read_letter(Relation table, const IdemKey *key)
{
	ScanKeyData keys[3];
	List	   *rows;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(key->consumer_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ,
				idem_message_id_text_datum(key->message_id));
	ScanKeyInit(&keys[2], 3, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(0));
	rows = idem_read_rows(table, idem_relation(IDEM_LETTER_KEY), keys, lengthof(keys));
	return rows != NIL ? linitial(rows) : NULL;
}

/*
 * Whether a letter refuses a copy that its record admits, because it has other
 * content or is parked with its own.  The caller's copy of the record then gets
 * the letter's fingerprint.
 *
 * The record cannot say this, because a take parks a letter without locking it.
 */
bool
idem_letter_refuses(const IdemClaim *claim, IdemRecord *record)
{
	Relation	table = idem_table_open(IDEM_LETTER_TABLE, AccessShareLock);
	HeapTuple	letter = read_letter(table, &claim->key);
	bool		refuses = false;

	if (letter != NULL && !has_value(table, letter, "settled_at"))
	{
		IdemRecord	stored = *record;
		bool		has_content = has_value(table, letter, "body") || has_value(table, letter, "payload");

		stored.values[IDEM_FINGERPRINT] =
			letter_column(table, letter, "fingerprint", &stored.isnull[IDEM_FINGERPRINT]);
		refuses = idem_content_differs(claim->fingerprint, &stored) ||
			(has_content && !has_value(table, letter, "due_at"));
		if (refuses)
			*record = stored;
	}
	table_close(table, NoLock);
	return refuses;
}

/*
 * False if the letter is held behind another of its key, or cannot be locked
 * within max_wait, which its update in SQL would ignore.  A replay or a take
 * locks the letter without its record.  An import processes nothing and has no
 * max_wait, so it may always go on.
 */
bool
idem_letter_is_available(const IdemClaim *claim)
{
	TM_Result	result = TM_Updated;
	Relation	table;
	HeapTuple	letter;

	if (claim->imported)
		return true;

	table = idem_table_open(IDEM_LETTER_TABLE, RowExclusiveLock);
	while (result != TM_Ok && result != TM_WouldBlock &&
		   (letter = read_letter(table, &claim->key)) != NULL)
	{
		if (is_held(table, letter))
			result = TM_WouldBlock;
		else if (!claim->patience.bounded)
			result = TM_Ok;
		else
			result = idem_lock_row_within(table, &letter->t_self, LockTupleNoKeyExclusive,
										  &claim->patience);
	}
	table_close(table, NoLock);
	return result != TM_WouldBlock;
}

/*
 * Settle the letter of a claim that replaces a marked record.  A retry gets the
 * fingerprint of the content that it was offered.
 */
void
idem_letter_close(IdemClaim *claim)
{
	Datum		processed;

	if (claim->two_phase)
		(void) idem_shared_value("_idem_keep_received", IDEM_ARGS(IDEM_KEY_ARGS(&claim->key)));
	processed = idem_shared_value("_idem_close_letter",
								  IDEM_ARGS(IDEM_KEY_ARGS(&claim->key),
											IDEM_POINTER_ARG(BYTEAOID, claim->fingerprint),
											IDEM_BOOL_ARG(claim->retry)));
	last_settler = GetTopFullTransactionId();
	(void) idem_directory();	/* for idem_last_step() */
	if (unlikely(GetCurrentTimestamp() < idem_last_step()))
		idem_note_misdating();
	if (claim->retry)
		claim->fingerprint = (bytea *) DatumGetPointer(processed);
}

/* Undo that for a claim that is released; false if it had settled no letter. */
bool
idem_letter_reopen(const IdemKey *key)
{
	return FullTransactionIdEquals(last_settler, GetTopFullTransactionId()) &&
		idem_shared_bool("_idem_reopen_letter", IDEM_ARGS(IDEM_KEY_ARGS(key)));
}
