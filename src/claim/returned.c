/*-------------------------------------------------------------------------
 *
 * returned.c
 *	  Settles the dead letter of a message that is claimed after all.
 *
 * The letter is settled when the claim replaces its marked record, so that both
 * commit or roll back together.  A claim without such a record costs nothing.
 *
 *-------------------------------------------------------------------------
 */
#include "claim/claim.h"
#include "table/shared.h"

#include "access/xact.h"

/* The last transaction of this session that settled a letter. */
static FullTransactionId last_settler;

/*
 * Settle the letter of a claim that replaces a marked record.  A retry gets the
 * fingerprint of the content that it was offered.
 */
void
idem_letter_close(IdemClaim *claim)
{
	Datum		processed = idem_shared_value("_idem_close_letter",
											  IDEM_ARGS(IDEM_KEY_ARGS(&claim->key), IDEM_POINTER_ARG(BYTEAOID, claim->fingerprint), IDEM_BOOL_ARG(claim->retry)));

	last_settler = GetTopFullTransactionId();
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
