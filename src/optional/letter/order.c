/*-------------------------------------------------------------------------
 *
 * order.c
 *	  Finds out whether a claim would overtake the letters of its key.
 *
 * schema/optional/letter/keys.shared.sql has the rules.  A claim only looks into the index
 * first, so that it runs no SQL while its key has no open letter.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/table/shared.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_am.h"
#include "catalog/pg_collation.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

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
