/*-------------------------------------------------------------------------
 *
 * order.c
 *	  idem_claim_in_order(), idem_set_key(): order per key.
 *
 * schema/shared/29_keys.sql has the rules.  A claim only looks into the index
 * first, so that it runs no SQL while its key has no open letter.
 *
 *-------------------------------------------------------------------------
 */
#include "claim/claim.h"
#include "table/shared.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_am.h"
#include "catalog/pg_collation.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

enum
{
	ARG_MESSAGE_ID,
	ARG_CONSUMER,
	ARG_KEY,
	ARG_FINGERPRINT,
	ARG_MAX_WAIT
};

/* Errors: 22004 if null, 22023 if empty or too long. */
static text *
order_key_arg(FunctionCallInfo fcinfo)
{
	text	   *key;
	Size		length;

	if (PG_ARGISNULL(ARG_KEY))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("key must not be null"),
				 errhint("A message without a key needs only idem_claim().")));

	key = PG_GETARG_TEXT_PP(ARG_KEY);
	length = VARSIZE_ANY_EXHDR(key);
	if (length == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("key must not be empty"),
				 errhint("A message without a key needs only idem_claim().")));
	if (length > IDEM_MAX_ID_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("key is too long"),
				 errdetail("It has %zu bytes, %d are allowed.", length, IDEM_MAX_ID_BYTES),
				 errhint("Pass a digest instead, in every call; see idem_short_id().")));
	return key;
}

static bool
index_column_is(Relation index, int column, const char *name, Oid type)
{
	Form_pg_attribute attribute = TupleDescAttr(RelationGetDescr(index), column);

	return attribute->atttypid == type && strcmp(NameStr(attribute->attname), name) == 0;
}

/* The index of lines, or NULL if a schema migration has dropped or replaced it. */
static Relation
open_line_index(Relation letters)
{
	Oid			oid = get_relname_relid("idem_letter_line", RelationGetNamespace(letters));
	Relation	index;

	if (IndexGetRelation(oid, true) != RelationGetRelid(letters))
		return NULL;
	index = index_open(oid, AccessShareLock);
	if (index->rd_index->indisvalid && index->rd_rel->relam == BTREE_AM_OID &&
		IndexRelationGetNumberOfKeyAttributes(index) >= 2 &&
		index_column_is(index, 0, "consumer_id", INT4OID) &&
		index_column_is(index, 1, "key", TEXTOID) && index->rd_indcollation[1] == C_COLLATION_OID)
		return index;
	index_close(index, AccessShareLock);
	return NULL;
}

static bool
index_has_line(Relation letters, Relation index, const IdemClaim *claim)
{
	TupleTableSlot *slot = table_slot_create(letters, NULL);
	ScanKeyData keys[2];
	Snapshot	snapshot;
	IndexScanDesc scan;
	bool		found;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(claim->key.consumer_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, PointerGetDatum(claim->order_key));
	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetTransactionSnapshot());
	scan = idem_index_beginscan(letters, index, snapshot, lengthof(keys));
	index_rescan(scan, keys, lengthof(keys), NULL, 0);

	/* A line that is draining has dead entries at its front. */
	found = index_getnext_slot(scan, BackwardScanDirection, slot);
	index_endscan(scan);
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	return found;
}

/* Whether a claim with a key has to wait for that key's letters. */
bool
idem_is_out_of_order(const IdemClaim *claim)
{
	Relation	letters = idem_table_open(IDEM_LETTER_TABLE, AccessShareLock);
	Relation	index = open_line_index(letters);
	bool		may_have_line = true;

	if (index != NULL)
	{
		may_have_line = index_has_line(letters, index, claim);
		index_close(index, AccessShareLock);
	}
	table_close(letters, AccessShareLock);

	return may_have_line &&
		idem_shared_bool("_idem_is_out_of_order",
						 IDEM_ARGS(IDEM_KEY_ARGS(&claim->key), IDEM_POINTER_ARG(TEXTOID, claim->order_key)));
}

/*
 * idem_claim_in_order(message_id, consumer text, key text, fingerprint bytea,
 *					   max_wait interval) → idem_outcome
 */
PG_FUNCTION_INFO_V1(idem_claim_in_order);
Datum
idem_claim_in_order(PG_FUNCTION_ARGS)
{
	IdemClaim	claim = {0};
	IdemOutcome outcome;

	idem_watch_cursor(fcinfo);
	idem_call_start(&claim.call, "idem_claim_in_order()", fcinfo, ARG_MESSAGE_ID, ARG_CONSUMER, true);
	claim.key.message_id = claim.call.message_id;
	claim.order_key = order_key_arg(fcinfo);
	claim.fingerprint = idem_fingerprint_arg(fcinfo, ARG_FINGERPRINT);
	idem_patience_arg(fcinfo, ARG_MAX_WAIT, &claim.patience);
	outcome = idem_claim_message(&claim);
	idem_call_end(&claim.call);

	return idem_outcome_datum(outcome);
}

/*
 * idem_set_key(message_id, consumer text, key text) → bool
 *
 * False if the message has no open letter.
 */
PG_FUNCTION_INFO_V1(idem_set_key);
Datum
idem_set_key(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemKey		letter;
	text	   *order_key;
	bool		is_open;

	idem_call_start(&call, "idem_set_key()", fcinfo, ARG_MESSAGE_ID, ARG_CONSUMER, true);
	letter = idem_call_key(&call);
	order_key = order_key_arg(fcinfo);
	is_open = idem_shared_bool("_idem_set_key",
							   IDEM_ARGS(IDEM_KEY_ARGS(&letter), IDEM_POINTER_ARG(TEXTOID, order_key)));
	idem_call_end(&call);

	PG_RETURN_BOOL(is_open);
}
