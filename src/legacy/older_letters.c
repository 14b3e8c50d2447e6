/*-------------------------------------------------------------------------
 *
 * older_letters.c
 *	  Marks the records of letters that versions before 1.3 stored.
 *
 * Without the mark such a record would expire, and a replay could then process
 * a message twice.  schema/legacy/older.shared.sql does the work.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/mismatch/mismatch.h"
#include "core/consumer/manifest.h"
#include "optional/table/shared.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

#define FINGERPRINT_COLUMN 3

/* The same rows as in _idem_protect_older_letters(), without running any SQL. */
static bool
has_older_letters(void)
{
	Relation	table = idem_table_open(IDEM_QUARANTINE_TABLE, NoLock);
	bool		found = false;
	ScanKeyData key;
	ListCell   *lc;

	ScanKeyInit(&key, FINGERPRINT_COLUMN, BTEqualStrategyNumber, F_BYTEAEQ, CStringGetTextDatum(""));
	foreach(lc, idem_read_rows(table, InvalidOid, &key, 1))
		found |= heap_attisnull(lfirst(lc), IDEM_QUARANTINE_DISMISSED_AT, RelationGetDescr(table));
	table_close(table, NoLock);
	return found;
}

/*
 * For a step, before anything expires; true if the next step has to go on.
 *
 * Error: 42501 if there are such letters, and another role controls what would run.
 */
bool
idem_protect_older_letters(void)
{
	return OidIsValid(idem_catalog()->private_schema) && idem_relation_exists(IDEM_LETTER_TABLE) &&
		idem_shared_try_lock() && (idem_shared_is_usable() || has_older_letters()) &&
		idem_shared_bool("_idem_protect_older_letters", IDEM_NO_ARGS);
}

/*
 * idem_adopt_letters()
 *
 * A procedure that the update to 1.4 creates and drops again.  A subscriber
 * gets the result from its publisher.
 */
PG_FUNCTION_INFO_V1(idem_adopt_letters);
Datum
idem_adopt_letters(PG_FUNCTION_ARGS)
{
	if (idem_subscription_pause() == NULL)
		(void) idem_shared_value("_idem_adopt_all_letters", IDEM_NO_ARGS);
	PG_RETURN_VOID();
}
