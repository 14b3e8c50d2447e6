/*-------------------------------------------------------------------------
 *
 * indexes.c
 *	  The extension's indexes, and how to repair them.
 *
 * PostgreSQL protects an extension's tables from DROP, but not their indexes
 * and constraints, and schema migration tools drop what they do not know.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/indexes.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "catalog/pg_index.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/tuplestore.h"

enum IndexKind
{
	CONSTRAINT_INDEX,
	REQUIRED_INDEX,				/* the calls that read it fail without it */
	OPTIONAL_INDEX				/* calls are only slower without it */
};

struct IndexDefinition
{
	const char *table;
	const char *name;
	enum IndexKind kind;
	const char *clause;
};

#define PRIMARY_KEY(table, columns) \
	{table, table "_pkey", CONSTRAINT_INDEX, "PRIMARY KEY (" columns ")"}

#define RECORD_INDEXES(table) \
	PRIMARY_KEY(table, "consumer_id, message_id"), \
	{table, table "_unfinished", REQUIRED_INDEX, \
	 "(consumer_id, received_at) WHERE completed_at IS NULL"}

static const struct IndexDefinition definitions[] = {
	PRIMARY_KEY("idem_consumer", "consumer_id"),
	{"idem_consumer", "idem_consumer_name_key", CONSTRAINT_INDEX, "UNIQUE (name)"},
	PRIMARY_KEY("idem_ring", "only_row"),
	PRIMARY_KEY("idem_quarantine", "consumer_id, message_id, fingerprint"),
	{"idem_resolution", "idem_resolution_pkey", CONSTRAINT_INDEX,
	"PRIMARY KEY (resolved_at, consumer, message_id)"},
	PRIMARY_KEY("idem_stream", "consumer_id, stream"),
	PRIMARY_KEY("idem_outbox", "id"),
	{"idem_outbox", "idem_outbox_claim", REQUIRED_INDEX, "(message_id, consumer_id, stored_at)"},
	{"idem_outbox", "idem_outbox_age", REQUIRED_INDEX, "(consumer_id, stored_at)"},
	{"idem_manifest", "idem_manifest_id", OPTIONAL_INDEX,
	"(relation COLLATE \"C\", consumer_id)"},
	{"idem_manifest", "idem_manifest_name", OPTIONAL_INDEX,
	"(relation COLLATE \"C\", name COLLATE \"C\")"},
	PRIMARY_KEY("idem_letter", "consumer_id, message_id, superseded"),
	{"idem_letter", "idem_letter_next", OPTIONAL_INDEX,
	"(consumer_id, due_at, first_at) WHERE due_at IS NOT NULL AND settled_at IS NULL AND held IS NOT TRUE"},
	{"idem_letter", "idem_letter_line", OPTIONAL_INDEX,
	"(consumer_id, key, held, place) WHERE key IS NOT NULL AND settled_at IS NULL"},
	PRIMARY_KEY("idem_wakeup", "consumer_id, vacant, noted_at, id"),
	{"idem_quarantine", "idem_quarantine_letters", OPTIONAL_INDEX,
	"(consumer_id, last_at) WHERE fingerprint = ''"},
	{"idem_outbox", "idem_outbox_new", OPTIONAL_INDEX,
	"(consumer_id, stored_at NULLS FIRST) WHERE due_at IS NULL"},
	{"idem_outbox", "idem_outbox_next", OPTIONAL_INDEX,
	"(consumer_id, held, due_at) WHERE due_at IS NOT NULL AND parked IS NULL"},
	{"idem_outbox", "idem_outbox_stream", OPTIONAL_INDEX,
	"(consumer_id, stream, stream_position, stored_at) WHERE stream IS NOT NULL"},
	{"idem_outbox", "idem_outbox_ordered", OPTIONAL_INDEX,
	"(consumer_id, ordering_key, place) WHERE ordering_key IS NOT NULL"},
	{"idem_outbox", "idem_outbox_route", OPTIONAL_INDEX,
		"(consumer_id, ((jsonb_typeof(headers -> '$idem_send' -> 'idempotency_key') = 'string') IS TRUE), "
	"destination COLLATE \"C\", due_at, stored_at) WHERE held IS NULL AND parked IS NULL"},
	{"idem_outbox", "idem_outbox_effect", OPTIONAL_INDEX,
		"(hashtext(headers #>> '{$idem_send,idempotency_key}')) "
	"WHERE headers #>> '{$idem_send,idempotency_key}' IS NOT NULL"},
	RECORD_INDEXES("idem_generation_1"),
	RECORD_INDEXES("idem_generation_2"),
	RECORD_INDEXES("idem_generation_3"),
	PRIMARY_KEY("idem_kept", "consumer_id, message_id"),
	RECORD_INDEXES("idem_record"),
	PRIMARY_KEY("idem_history_segment", "segment_id"),
	PRIMARY_KEY("idem_history_block", "segment_id, last_hash"),
	PRIMARY_KEY("idem_history_filter", "segment_id, part")
};

/* The indexes that schema/optional/outbox/table.extension.sql leaves half empty. */
static const char *
storage_of(const struct IndexDefinition *index)
{
	if (strcmp(index->name, "idem_outbox_pkey") == 0 ||
		strcmp(index->name, "idem_outbox_claim") == 0 ||
		strcmp(index->name, "idem_outbox_age") == 0)
		return " WITH (fillfactor = 45)";
	return "";
}

static char *
create_statement(Oid schema, const struct IndexDefinition *index)
{
	const char *table = quote_qualified_identifier(get_namespace_name(schema),
												   index->table);

	if (index->kind == CONSTRAINT_INDEX)
		return psprintf("ALTER TABLE %s ADD CONSTRAINT %s %s%s;",
						table, index->name, index->clause, storage_of(index));
	return psprintf("CREATE INDEX %s ON %s %s%s;",
					index->name, table, index->clause, storage_of(index));
}

/* Whether an index is incomplete, as after a failed concurrent build. */
static bool
is_invalid(Oid relid, const char *name)
{
	HeapTuple	tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(relid));
	Relation	classes;
	bool		valid;

	if (!HeapTupleIsValid(tuple))
		return false;
	valid = ((Form_pg_index) GETSTRUCT(tuple))->indisvalid;
	ReleaseSysCache(tuple);
	if (valid)
		return false;

	/*
	 * REINDEX CONCURRENTLY may have replaced and renamed the index since the
	 * caller looked it up.  The cache may not know yet, so bypass it.
	 */
	classes = table_open(RelationRelationId, AccessShareLock);
	tuple = get_catalog_object_by_oid(classes, Anum_pg_class_oid, relid);
	table_close(classes, AccessShareLock);
	return HeapTupleIsValid(tuple) &&
		strcmp(NameStr(((Form_pg_class) GETSTRUCT(tuple))->relname), name) == 0;
}

/* The clause that would create an index, if it is like one of ours. */
static char *
describe(HeapTuple tuple)
{
	Form_pg_index index = (Form_pg_index) GETSTRUCT(tuple);
	bool		isnull;
	Datum		predicate = SysCacheGetAttr(INDEXRELID, tuple,
											Anum_pg_index_indpred, &isnull);
	NullTest   *test = isnull ? NULL : stringToNode(TextDatumGetCString(predicate));
	StringInfoData clause;

	initStringInfo(&clause);
	if (index->indisunique)
		appendStringInfoString(&clause, index->indisprimary ? "PRIMARY KEY " : "UNIQUE ");
	for (int i = 0; i < index->indnatts; i++)
	{
		const char *column = get_attname(index->indrelid, index->indkey.values[i], true);

		appendStringInfo(&clause, "%s%s", i == 0 ? "(" : ", ",
						 column != NULL && i < index->indnkeyatts ? column : "?");
	}
	appendStringInfoString(&clause, test != NULL ? ") WHERE " : ")");
	if (test != NULL && IsA(test, NullTest) && test->nulltesttype == IS_NULL &&
		IsA(test->arg, Var))
		appendStringInfo(&clause, "%s IS NULL",
						 get_attname(index->indrelid, ((Var *) test->arg)->varattno, false));
	return clause.data;
}

/* pg_get_indexdef() would wait for a lock on the table. */
static bool
is_redefined(Oid relid, const struct IndexDefinition *index)
{
	HeapTuple	tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(relid));
	bool		differs;

	if (!HeapTupleIsValid(tuple))
		return false;

	/* REINDEX CONCURRENTLY strips the replaced index of its constraint. */
	differs = ((Form_pg_index) GETSTRUCT(tuple))->indisvalid &&
		strcmp(describe(tuple), index->clause) != 0;
	ReleaseSysCache(tuple);
	return differs;
}

static const struct IndexDefinition *
definition_named(const char *name)
{
	for (size_t i = 0; i < lengthof(definitions); i++)
	{
		if (strcmp(definitions[i].name, name) == 0)
			return &definitions[i];
	}
	return NULL;
}

/* Whether idem_require_index() would accept the relation found for an index. */
bool
idem_index_is_usable(const char *name, Oid relid)
{
	return OidIsValid(relid) && !is_redefined(relid, definition_named(name)) &&
		!is_invalid(relid, name);
}

/*
 * If name is a required index of an existing table, check the relation that
 * was found for it.
 *
 * Errors: 42P01 if relid is InvalidOid, 55000 if the index is not valid or was
 * recreated differently.
 */
void
idem_require_index(Oid schema, const char *name, Oid relid)
{
	const struct IndexDefinition *index = definition_named(name);

	if (index == NULL || index->kind == OPTIONAL_INDEX ||
		!OidIsValid(get_relname_relid(index->table, schema)))
		return;

	if (!OidIsValid(relid))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_TABLE),
				 errmsg("relation \"%s\" of extension \"idem_inbox\" does not exist",
						name),
				 errdetail("A schema migration may have dropped the index."),
				 errhint("Recreate the index with: %s",
						 create_statement(schema, index))));
	if (is_redefined(relid, index))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("index \"%s\" of extension \"idem_inbox\" has the wrong definition",
						name),
				 errhint("Drop it, and recreate it with: %s",
						 create_statement(schema, index))));
	if (is_invalid(relid, name))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("index \"%s\" of extension \"idem_inbox\" is not valid",
						name),
				 errdetail("A concurrent build or drop has failed or is still running."),
				 errhint("Rebuild the index with: REINDEX INDEX %s;",
						 quote_qualified_identifier(get_namespace_name(schema), name))));
}

static bool
is_member(Oid table)
{
	return OidIsValid(getExtensionOfObject(RelationRelationId, table));
}

/*
 * idem_index_rows() → setof (relation regclass, name text, required bool,
 *							  statement text, redefined bool)
 *
 * The indexes that should exist.  Does not use idem_catalog(), which fails
 * when one is missing.
 */
PG_FUNCTION_INFO_V1(idem_index_rows);
Datum
idem_index_rows(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	IdemExtension extension = idem_read_extension();
	Oid			schema = extension.schema;

	if (extension.version < IDEM_OLDEST_SERVED)
		idem_refuse_old_objects();
	InitMaterializedSRF(fcinfo, 0);
	for (size_t i = 0; i < lengthof(definitions); i++)
	{
		const struct IndexDefinition *index = &definitions[i];
		Oid			table = get_relname_relid(index->table, schema);
		Datum		values[] = {
			ObjectIdGetDatum(table),
			CStringGetTextDatum(index->name),
			BoolGetDatum(index->kind != OPTIONAL_INDEX),
			CStringGetTextDatum(create_statement(schema, index)),
			BoolGetDatum(index->kind != OPTIONAL_INDEX &&
						 is_redefined(get_relname_relid(index->name, schema), index))
		};
		bool		isnull[lengthof(values)] = {0};

		if (rsinfo->setDesc->natts != lengthof(values))
			elog(ERROR, "incorrect number of output arguments");
		if (is_member(table))
			tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, isnull);
	}
	return (Datum) 0;
}
