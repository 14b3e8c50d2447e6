/*-------------------------------------------------------------------------
 *
 * catalog.c
 *	  Finds the extension's own objects, by OID, once per backend.
 *
 * The functions reach their tables by the schema that the extension was
 * created in, never by search_path.  An invalidation of anything that is kept
 * here makes the next call look again: DROP EXTENSION and CREATE EXTENSION in
 * a running session, REINDEX CONCURRENTLY, which puts another index in the
 * place of each, ALTER TABLE OWNER.  Others who keep something of a relation
 * are told, too.
 *
 * What is kept of an index is only right while its table is locked: REINDEX
 * CONCURRENTLY drops the old one when all have ended that had locked the
 * table before the new one took its place.  So the table comes first, and the
 * index's OID is asked for afterwards.
 *
 * SQL objects before IDEM_OLDEST_SERVED are refused here, so other code asks
 * for their version only where a default has changed.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"
#include "core/base/indexes.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/index.h"
#include "catalog/pg_class.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/* What fails if a relation is missing, or is an index that cannot be used. */
typedef enum Need
{
	EVERY_CALL,
	ITS_USERS					/* only the calls that ask for it */
} Need;

typedef struct Definition
{
	const char *name;
	IdemRelation table;			/* an index's table, or else the relation */
	Need		need;
} Definition;

#define RECORD_TABLE(n, name) \
	[IDEM_RECORDS(n)] = {name, IDEM_RECORDS(n), EVERY_CALL}, \
	[IDEM_RECORDS_KEY(n)] = {name "_pkey", IDEM_RECORDS(n), EVERY_CALL}

#define UNFINISHED_INDEX(n, name) \
	[IDEM_RECORDS_UNFINISHED(n)] = {name "_unfinished", IDEM_RECORDS(n), ITS_USERS}

/*
 * All relations whose OIDs are kept.  Whatever is listed here is both loaded
 * and invalidated.  Every call needs the unique indexes, because writes without
 * one could store a message twice.
 */
static const Definition definitions[IDEM_RELATIONS] = {
	[IDEM_RING_TABLE] = {"idem_ring", IDEM_RING_TABLE, EVERY_CALL},
	[IDEM_RING_KEY] = {"idem_ring_pkey", IDEM_RING_TABLE, EVERY_CALL},
	[IDEM_CONSUMER_TABLE] = {"idem_consumer", IDEM_CONSUMER_TABLE, EVERY_CALL},
	[IDEM_CONSUMER_NAME_KEY] = {"idem_consumer_name_key", IDEM_CONSUMER_TABLE, EVERY_CALL},
	[IDEM_CONSUMER_NUMBERS] = {"idem_consumer_consumer_id_seq", IDEM_CONSUMER_NUMBERS, EVERY_CALL},
	[IDEM_QUARANTINE_TABLE] = {"idem_quarantine", IDEM_QUARANTINE_TABLE, EVERY_CALL},
	[IDEM_QUARANTINE_KEY] = {"idem_quarantine_pkey", IDEM_QUARANTINE_TABLE, EVERY_CALL},
	[IDEM_RESOLUTION_TABLE] = {"idem_resolution", IDEM_RESOLUTION_TABLE, EVERY_CALL},
	[IDEM_STREAM_TABLE] = {"idem_stream", IDEM_STREAM_TABLE, EVERY_CALL},
	[IDEM_STREAM_KEY] = {"idem_stream_pkey", IDEM_STREAM_TABLE, EVERY_CALL},
	[IDEM_MANIFEST_TABLE] = {"idem_manifest", IDEM_MANIFEST_TABLE, EVERY_CALL},
	[IDEM_OUTBOX_TABLE] = {"idem_outbox", IDEM_OUTBOX_TABLE, EVERY_CALL},
	[IDEM_OUTBOX_KEY] = {"idem_outbox_pkey", IDEM_OUTBOX_TABLE, EVERY_CALL},
	[IDEM_OUTBOX_CLAIM_INDEX] = {"idem_outbox_claim", IDEM_OUTBOX_TABLE, ITS_USERS},
	[IDEM_OUTBOX_AGE_INDEX] = {"idem_outbox_age", IDEM_OUTBOX_TABLE, ITS_USERS},
	[IDEM_SEGMENT_TABLE] = {"idem_history_segment", IDEM_SEGMENT_TABLE, EVERY_CALL},
	[IDEM_SEGMENT_KEY] = {"idem_history_segment_pkey", IDEM_SEGMENT_TABLE, EVERY_CALL},
	[IDEM_BLOCK_TABLE] = {"idem_history_block", IDEM_BLOCK_TABLE, EVERY_CALL},
	[IDEM_BLOCK_KEY] = {"idem_history_block_pkey", IDEM_BLOCK_TABLE, EVERY_CALL},
	[IDEM_FILTER_TABLE] = {"idem_history_filter", IDEM_FILTER_TABLE, EVERY_CALL},
	[IDEM_FILTER_KEY] = {"idem_history_filter_pkey", IDEM_FILTER_TABLE, EVERY_CALL},
	[IDEM_LETTER_TABLE] = {"idem_letter", IDEM_LETTER_TABLE, ITS_USERS},
	[IDEM_LETTER_KEY] = {"idem_letter_pkey", IDEM_LETTER_TABLE, EVERY_CALL},
	[IDEM_WAKEUP_TABLE] = {"idem_wakeup", IDEM_WAKEUP_TABLE, ITS_USERS},
	RECORD_TABLE(0, "idem_generation_1"),
	UNFINISHED_INDEX(0, "idem_generation_1"),
	RECORD_TABLE(1, "idem_generation_2"),
	UNFINISHED_INDEX(1, "idem_generation_2"),
	RECORD_TABLE(2, "idem_generation_3"),
	UNFINISHED_INDEX(2, "idem_generation_3"),
	RECORD_TABLE(IDEM_KEPT, "idem_kept"),
	RECORD_TABLE(IDEM_RECENT, "idem_record"),
	UNFINISHED_INDEX(IDEM_RECENT, "idem_record")
};

/* In the order of IdemOutcome. */
const char *const idem_outcome_labels[IDEM_OUTCOMES] = {
	"claimed",
	"duplicate",
	"busy",
	"in_progress",
	"needs_reconciliation",
	"mismatch",
	"out_of_order"
};

/* Who keeps something of a relation, and what to call when it changes. */
typedef struct Keeper
{
	IdemRelation relation;
	void		(*changed) (void);
} Keeper;

#define MAX_KEEPERS 32

static IdemCatalog catalog;
static bool valid = false;
static bool is_lost[IDEM_RELATIONS];	/* expected, but missing or unusable */
static uint32 outcome_type_hash;
static Keeper keepers[MAX_KEEPERS];
static int	nkeepers = 0;

static void
tell_keepers(IdemRelation relation)
{
	for (int i = 0; i < nkeepers; i++)
	{
		if (keepers[i].relation == relation)
			keepers[i].changed();
	}
}

/* A relation may have changed; InvalidOid: any may have. */
static void
relation_changed(Datum arg, Oid relid)
{
	/* Once the catalog is invalid, nobody knows whose OID this is. */
	if (!OidIsValid(relid) || !valid)
	{
		valid = false;
		for (int i = 0; i < nkeepers; i++)
			keepers[i].changed();
		return;
	}

	for (int i = 0; i < IDEM_RELATIONS; i++)
	{
		if (relid == catalog.relations[i])
		{
			valid = false;
			tell_keepers((IdemRelation) i);
		}
	}
}

/* A type may have changed; 0: any may have. */
static void
type_changed(Datum arg, int cacheid, uint32 hashvalue)
{
	if (hashvalue == 0 || hashvalue == outcome_type_hash)
		valid = false;
}

void
idem_catalog_init(void)
{
	CacheRegisterRelcacheCallback(relation_changed, (Datum) 0);
	CacheRegisterSyscacheCallback(TYPEOID, type_changed, (Datum) 0);
}

/*
 * Have a function called whenever a relation may have changed, its contents
 * included where those who write it send an invalidation.  It is called in
 * the middle of other things: no error, no look at a catalog.
 */
void
idem_call_on_change(IdemRelation relation, void (*function) (void))
{
	IDEM_ASSERT(nkeepers < MAX_KEEPERS);
	keepers[nkeepers].relation = relation;
	keepers[nkeepers].changed = function;
	nkeepers++;
}

/*
 * Look a relation up by its name; InvalidOid if it is missing or unusable.  The
 * schema's owner may drop an index that backs no constraint, and give its name
 * to an index of its own.
 *
 * Errors, only if it is required: 42P01, and those of idem_require_index().
 */
static Oid
look_up(IdemRelation relation, bool required)
{
	const Definition *definition = &definitions[relation];
	Oid			relid = get_relname_relid(definition->name, catalog.extension.schema);

	if (definition->table != relation)
	{
		if (IndexGetRelation(relid, true) != catalog.relations[definition->table])
			relid = InvalidOid;
		if (required)
			idem_require_index(catalog.extension.schema, definition->name, relid);
		else if (!idem_index_is_usable(definition->name, relid))
			relid = InvalidOid;
	}
	if (required && !OidIsValid(relid))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_TABLE),
				 errmsg("relation \"%s\" of extension \"idem_inbox\" does not exist",
						definition->name),
				 errhint("If it was renamed or moved to another schema, change that back.")));
	return relid;
}

static void
load_relation(IdemRelation relation)
{
	const Definition *definition = &definitions[relation];

	catalog.relations[relation] = InvalidOid;
	is_lost[relation] = false;
	if (definition->name == NULL)
		return;

	/* A table precedes its indexes, which are lost with it. */
	IDEM_ASSERT(definition->table <= relation);
	if (!is_lost[definition->table])
		catalog.relations[relation] = look_up(relation, definition->need == EVERY_CALL);
	is_lost[relation] = !OidIsValid(catalog.relations[relation]);
}

static Oid
relation_owner(Oid relid)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	Oid			owner;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for relation %u", relid);
	owner = ((Form_pg_class) GETSTRUCT(tuple))->relowner;
	ReleaseSysCache(tuple);
	return owner;
}

static Oid
outcome_named(Oid type, const char *label)
{
	return GetSysCacheOid2(ENUMTYPOIDNAME, Anum_pg_enum_oid,
						   ObjectIdGetDatum(type), CStringGetDatum(label));
}

/* The OID of idem_outcome; remembers how to know it in an invalidation. */
static Oid
outcome_type(Oid schema)
{
	Oid			type = GetSysCacheOid2(TYPENAMENSP, Anum_pg_type_oid,
									   CStringGetDatum("idem_outcome"),
									   ObjectIdGetDatum(schema));

	outcome_type_hash = GetSysCacheHashValue1(TYPEOID, ObjectIdGetDatum(type));
	return type;
}

static void
load(void)
{
	Oid			outcome;

	catalog.extension = idem_read_extension();

	/* On the way from an older version, the update to 1.16 calls the library. */
	if (catalog.extension.version < IDEM_OLDEST_SERVED &&
		!(creating_extension && CurrentExtensionObject == get_extension_oid("idem_inbox", false)))
		idem_refuse_old_objects();
	outcome = outcome_type(catalog.extension.schema);
	for (int i = 0; i < IDEM_OUTCOMES; i++)
		catalog.outcomes[i] = outcome_named(outcome, idem_outcome_labels[i]);

	for (int i = 0; i < IDEM_RELATIONS; i++)
		load_relation((IdemRelation) i);
	catalog.owner = relation_owner(catalog.relations[IDEM_CONSUMER_TABLE]);
	catalog.private_schema = idem_find_private_schema();
}

/* Load what is not valid any more. */
static void
reload(void)
{
	/* An invalidation that arrives while loading starts it again. */
	while (!valid)
	{
		AcceptInvalidationMessages();
		valid = true;
		PG_TRY();
		{
			load();
		}
		PG_CATCH();
		{
			valid = false;
			PG_RE_THROW();
		}
		PG_END_TRY();
	}
}

/*
 * The extension's objects in this database.
 *
 * Errors: 42704 without the extension; 55000 if its SQL objects are too old;
 * 42P01 or 55000 without a relation that every call needs.
 */
const IdemCatalog *
idem_catalog(void)
{
	if (unlikely(!valid))
		reload();
	return &catalog;
}

/*
 * Look for a lost relation again.  When it is renamed back, the invalidation is
 * for an OID that is not known here.
 */
static Oid
recover(IdemRelation relation, bool required)
{
	IdemRelation table = definitions[relation].table;

	if (OidIsValid(look_up(is_lost[table] ? table : relation, required)))
		relation_changed((Datum) 0, InvalidOid);
	return idem_catalog()->relations[relation];
}

/*
 * A relation's OID; an index's is right while its table is locked.  InvalidOid
 * only for the index that idem_kept lacks.
 *
 * Errors: 42P01 if it is missing, 55000 for an index that cannot be used.
 */
Oid
idem_relation(IdemRelation relation)
{
	Oid			relid = idem_catalog()->relations[relation];

	while (unlikely(!OidIsValid(relid)) && is_lost[relation])
		relid = recover(relation, true);
	return relid;
}

/* For callers that can do without a relation: whether it is there, and usable. */
bool
idem_relation_exists(IdemRelation relation)
{
	return OidIsValid(idem_catalog()->relations[relation]) ||
		(is_lost[relation] && OidIsValid(recover(relation, false)));
}

const char *
idem_relation_name(IdemRelation relation)
{
	return definitions[relation].name;
}

/*
 * Lock a table; false if somebody is in the way and is not to be waited for.
 *
 * It is the table of this name when the lock is there, whatever was dropped
 * and created meanwhile.
 */
bool
idem_lock(IdemRelation table, LOCKMODE lockmode, bool wait)
{
	for (;;)
	{
		Oid			relid = idem_relation(table);

		if (wait)
			LockRelationOid(relid, lockmode);
		else if (!ConditionalLockRelationOid(relid, lockmode))
			return false;
		if (idem_relation(table) == relid)
			return true;
		UnlockRelationOid(relid, lockmode);
	}
}

/* For assertions: whether this session has that lock, or one of a higher level. */
bool
idem_holds_lock(Oid relid, LOCKMODE lockmode)
{
	LOCKTAG		tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	for (; lockmode <= AccessExclusiveLock; lockmode++)
	{
		if (idem_lock_held(&tag, lockmode))
			return true;
	}
	return false;
}

/* Give the lock on a table back. */
void
idem_unlock(IdemRelation table, LOCKMODE lockmode)
{
	UnlockRelationOid(idem_relation(table), lockmode);
}

/*
 * Open a table; NoLock: it is locked.
 *
 * Error: 0A000 unless it is a heap, whose tuple headers the callers read.
 */
Relation
idem_table_open(IdemRelation table, LOCKMODE lockmode)
{
	Relation	rel;

	if (lockmode != NoLock)
		(void) idem_lock(table, lockmode, true);
	IDEM_ASSERT(idem_holds_lock(idem_relation(table), AccessShareLock));
	rel = table_open(idem_relation(table), NoLock);
	if (rel->rd_rel->relam != HEAP_TABLE_AM_OID &&
		rel->rd_rel->relkind != RELKIND_SEQUENCE)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("table \"%s\" must use the heap access method",
						RelationGetRelationName(rel)),
				 errdetail("Extension \"idem_inbox\" supports no other table access method."),
				 errhint("Run ALTER TABLE %s SET ACCESS METHOD heap.",
						 quote_qualified_identifier(get_namespace_name(RelationGetNamespace(rel)),
													RelationGetRelationName(rel)))));
	return rel;
}

/* Open an index, whose table is locked. */
Relation
idem_index_open(IdemRelation index, LOCKMODE lockmode)
{
	IDEM_ASSERT(idem_holds_lock(idem_relation(definitions[index].table), AccessShareLock));
	return index_open(idem_relation(index), lockmode);
}
