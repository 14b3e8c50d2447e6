/*-------------------------------------------------------------------------
 *
 * hazard.c
 *	  Finds code that a lesser role controls.
 *
 * The rule: code that borrows a role's privileges runs nothing that a lesser
 * role, one without those privileges, can change.  So a lesser role must not
 *
 * - own a function, view, table or type of the extension, or its private schema;
 * - be able to create anything in that schema;
 * - own what a table's default, constraint, index, rule, policy or trigger uses;
 * - be able to add a trigger to a table that has an added one, because the
 *   catalog does not say who has added it;
 * - do any of that to a table which a foreign key or inheritance leads to.
 *
 * Function bodies are not followed: what the owner's code calls is the owner's
 * choice.  This reads only the system catalogs, so it works on any version.
 *
 *-------------------------------------------------------------------------
 */
#include "table/hazard.h"
#include "table/triggers.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/formatting.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define ADDRESS(catalog, oid) (&(ObjectAddress) {catalog, oid, 0})

typedef enum Scope
{
	SCOPE_ROUTINES,				/* the members that are not relations */
	SCOPE_MEMBERS,
	SCOPE_READ,					/* one table */
	SCOPE_WRITE
} Scope;

typedef struct Question
{
	Scope		scope;
	Oid			role;
	Oid			table;
} Question;

typedef struct Search
{
	Oid			role;			/* whose privileges are borrowed */
	Oid			extension;
	bool		wants_all;		/* or only the first hazard */
	LOCKMODE	lockmode;		/* for a table whose triggers are read */
	Oid			table;			/* where the search is, of the inbox's tables */
	List	   *visited;		/* the tables whose triggers have been read */
	List	   *hazards;
} Search;

/* Questions that had no hazard as their answer, until the catalogs change. */
static Question cleared[64];
static int	ncleared = 0;
static uint64 catalog_changes = 0;

/* Temporary tables change these two catalogs all the time, so only some rows count. */
static List *watched_relations = NIL;
static List *watched_type_hashes = NIL;

static void check_table(Search *search, Oid table, bool writes);

static void
forget_answers(void)
{
	ncleared = 0;
	catalog_changes++;
}

static void
note_relation_change(Datum arg, Oid relid)
{
	if (!OidIsValid(relid) || list_member_oid(watched_relations, relid))
		forget_answers();
}

static void
note_catalog_change(Datum arg, int cacheid, uint32 hashvalue)
{
	if (cacheid != TYPEOID || hashvalue == 0 || list_member_oid(watched_type_hashes, hashvalue))
		forget_answers();
}

static void
watch_catalogs(void)
{
	static bool is_watching = false;

	if (is_watching)
		return;
	CacheRegisterRelcacheCallback(note_relation_change, (Datum) 0);
	CacheRegisterSyscacheCallback(TYPEOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(PROCOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(NAMESPACEOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(AUTHOID, note_catalog_change, (Datum) 0);
	CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, note_catalog_change, (Datum) 0);
	is_watching = true;
}

static void
watch_object(const ObjectAddress *object)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	if (object->classId == RelationRelationId)
		watched_relations = list_append_unique_oid(watched_relations, object->objectId);
	else if (object->classId == TypeRelationId)
		watched_type_hashes = list_append_unique_oid(watched_type_hashes,
													 GetSysCacheHashValue1(TYPEOID, ObjectIdGetDatum(object->objectId)));
	MemoryContextSwitchTo(caller);
}

/* Copies of the rows of pg_depend for what depends on an object, or else for what it uses. */
static List *
read_dependencies(const ObjectAddress *object, bool dependents)
{
	Relation	catalog = table_open(DependRelationId, AccessShareLock);
	List	   *rows = NIL;
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple	tuple;

	ScanKeyInit(&keys[0], dependents ? Anum_pg_depend_refclassid : Anum_pg_depend_classid,
				BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object->classId));
	ScanKeyInit(&keys[1], dependents ? Anum_pg_depend_refobjid : Anum_pg_depend_objid,
				BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object->objectId));
	scan = systable_beginscan(catalog, dependents ? DependReferenceIndexId : DependDependerIndexId,
							  true, NULL, lengthof(keys), keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		rows = lappend(rows, GETSTRUCT(heap_copytuple(tuple)));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return rows;
}

/* The owner of an object that can carry code, if that is a lesser role; otherwise InvalidOid. */
static Oid
lesser_owner(const Search *search, const ObjectAddress *object)
{
	Oid			catalog = object->classId;
	HeapTuple	tuple;
	Oid			owner;
	bool		isnull;
	int			cache;

	if ((catalog != ProcedureRelationId && catalog != RelationRelationId &&
		 catalog != NamespaceRelationId && catalog != TypeRelationId) ||
		(catalog == RelationRelationId && get_rel_relkind(object->objectId) == RELKIND_SEQUENCE))
		return InvalidOid;

	watch_object(object);
	cache = get_object_catcache_oid(catalog);
	if (!HeapTupleIsValid(tuple = SearchSysCache1(cache, ObjectIdGetDatum(object->objectId))))
		return InvalidOid;
	owner = DatumGetObjectId(SysCacheGetAttr(cache, tuple, get_object_attnum_owner(catalog), &isnull));
	ReleaseSysCache(tuple);
	return has_privs_of_role(owner, search->role) ? InvalidOid : owner;
}

static const char *
quoted_role(Oid role)
{
	return role == ACL_ID_PUBLIC ? "PUBLIC" : quote_identifier(GetUserNameFromId(role, false));
}

/* Such as "FUNCTION public.f(integer)", for a statement. */
static char *
type_and_name(const ObjectAddress *object)
{
	char	   *type = getObjectTypeDescription(object, false);

	return psprintf("%s %s", strcmp(type, "statistics object") == 0 ? "STATISTICS" : asc_toupper(type, strlen(type)),
					getObjectIdentity(object, false));
}

static char *
table_name(Oid table)
{
	return getObjectIdentity(ADDRESS(RelationRelationId, table), false);
}

static char *
drop_constraint(Oid constraint)
{
	HeapTuple	tuple = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));
	Form_pg_constraint form;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for constraint %u", constraint);
	form = (Form_pg_constraint) GETSTRUCT(tuple);
	if (OidIsValid(form->conparentid))
		return drop_constraint(form->conparentid);
	return psprintf("ALTER TABLE %s DROP CONSTRAINT IF EXISTS %s;",
					table_name(form->conrelid), quote_identifier(NameStr(form->conname)));
}

static const char *
quoted_column(const ObjectAddress *column)
{
	return quote_identifier(get_attname(column->objectId, column->objectSubId, false));
}

/* The statement that removes a part of a table, or a function. */
static char *
drop_statement(const ObjectAddress *object)
{
	if (object->classId == ConstraintRelationId)
		return drop_constraint(object->objectId);
	if (object->classId == AttrDefaultRelationId)
	{
		ObjectAddress column = GetAttrDefaultColumnAddress(object->objectId);

		return psprintf("ALTER TABLE %s ALTER %s DROP %s;", table_name(column.objectId), quoted_column(&column),
						get_attgenerated(column.objectId, column.objectSubId) ? "EXPRESSION" : "DEFAULT");
	}
	if (object->objectSubId != 0)
		return psprintf("ALTER TABLE %s DROP COLUMN %s; -- or change its type",
						table_name(object->objectId), quoted_column(object));
	if (object->classId == RelationRelationId && OidIsValid(get_index_constraint(object->objectId)))
		return drop_constraint(get_index_constraint(object->objectId));
	return psprintf("DROP %s;", type_and_name(object));
}

static bool
is_done(const Search *search)
{
	return search->hazards != NIL && !search->wants_all;
}

static void
add_hazard(Search *search, const ObjectAddress *object, const char *reason, const char *statement)
{
	IdemHazard *hazard = palloc(sizeof(IdemHazard));

	hazard->table = get_rel_relkind(search->table) == RELKIND_RELATION ? get_rel_name(search->table) : NULL;
	hazard->object = getObjectDescription(object, false);
	hazard->reason = reason;
	hazard->statement = statement;
	search->hazards = lappend(search->hazards, hazard);
}

static bool
is_member(const Search *search, const ObjectAddress *object)
{
	return getExtensionOfObject(object->classId, object->objectId) == search->extension;
}

/* For a member of the extension; false if a lesser role owns it. */
static bool
check_owner(Search *search, const ObjectAddress *object)
{
	Oid			owner = lesser_owner(search, object);

	if (!OidIsValid(owner))
		return true;
	add_hazard(search, object, psprintf("belongs to role %s", quoted_role(owner)),
			   psprintf("ALTER %s OWNER TO %s; -- only if you trust its present owner, whose changes would stay",
						type_and_name(object), quoted_role(search->role)));
	return false;
}

/* For a relation or a schema, on which no lesser role may have a privilege. */
static void
check_privilege(Search *search, const ObjectAddress *object, AclMode privilege, const char *keyword)
{
	int			cache = get_object_catcache_oid(object->classId);
	HeapTuple	tuple = SearchSysCacheCopy1(cache, ObjectIdGetDatum(object->objectId));
	bool		isnull = true;
	Datum		value = 0;
	Acl		   *acl;

	if (HeapTupleIsValid(tuple))
		value = SysCacheGetAttr(cache, tuple, get_object_attnum_acl(object->classId), &isnull);
	if (isnull)
		return;

	acl = DatumGetAclP(value);
	for (int i = 0; i < ACL_NUM(acl); i++)
	{
		const AclItem *item = (AclItem *) ((char *) acl + ARR_OVERHEAD_NONULLS(1)) + i;

		if ((ACLITEM_GET_PRIVS(*item) & privilege) == 0 || has_privs_of_role(item->ai_grantee, search->role))
			continue;
		add_hazard(search, object,
				   psprintf("can run the code of role %s, which has the privilege %s",
							quoted_role(item->ai_grantee), keyword),
				   psprintf("REVOKE %s ON %s %s FROM %s CASCADE; -- and drop what that role has added", keyword,
							object->classId == NamespaceRelationId ? "SCHEMA" : "TABLE",
							getObjectIdentity(object, false), quoted_role(item->ai_grantee)));
	}
}

/* What a dependency can run: an operator stands for its function, and an array for its element. */
static ObjectAddress
used_object(const FormData_pg_depend *dependency)
{
	Oid			oid = dependency->refobjid;

	if (dependency->refclassid == OperatorRelationId)
		return *ADDRESS(ProcedureRelationId, get_opcode(oid));
	if (dependency->refclassid == TypeRelationId && OidIsValid(get_element_type(oid)))
		oid = get_element_type(oid);
	return *ADDRESS(dependency->refclassid, oid);
}

/* For a table's columns, or another part of it; false if that uses a lesser role's object. */
static bool
check_uses(Search *search, const ObjectAddress *part)
{
	ListCell   *lc;

	foreach(lc, read_dependencies(part, false))
	{
		Form_pg_depend dependency = lfirst(lc);
		ObjectAddress user = {part->classId, part->objectId, dependency->objsubid};
		ObjectAddress used = used_object(dependency);
		Oid			owner;

		/* A table as a whole depends only on its schema and its parents. */
		if (dependency->deptype != DEPENDENCY_NORMAL || used.classId == NamespaceRelationId ||
			(user.classId == RelationRelationId && used.classId == RelationRelationId) ||
			!OidIsValid(owner = lesser_owner(search, &used)))
			continue;

		if (is_member(search, &used))
			return check_owner(search, &used);
		add_hazard(search, &user,
				   psprintf("uses %s of role %s", getObjectDescription(&used, false), quoted_role(owner)),
				   user.classId == RewriteRelationId && get_rel_relkind(search->table) == RELKIND_VIEW
				   ? "-- The view has been changed. Restore a dump, which has none of the extension's code."
				   : drop_statement(&user));
		return false;
	}
	return true;
}

/* For what the planner can evaluate too: defaults, constraints, indexes, rules, policies and statistics. */
static void
check_parts(Search *search, Oid table)
{
	ObjectAddress last = {0};
	ListCell   *lc;

	(void) check_uses(search, ADDRESS(RelationRelationId, table));
	foreach(lc, read_dependencies(ADDRESS(RelationRelationId, table), true))
	{
		Form_pg_depend dependency = lfirst(lc);

		if (dependency->deptype == DEPENDENCY_NORMAL || dependency->classid == TriggerRelationId ||
			(dependency->classid == last.classId && dependency->objid == last.objectId))
			continue;
		ObjectAddressSet(last, dependency->classid, dependency->objid);
		(void) check_uses(search, &last);
	}
}

/* A function without arguments, such as now(), does nothing that its caller chooses. */
static bool
is_impure_function(Oid function, void *context)
{
	char		volatility = func_volatile(function);

	return volatility == PROVOLATILE_VOLATILE || (volatility == PROVOLATILE_STABLE && get_func_nargs(function) > 0);
}

/* Some of the server's own settings are secret, but not those with a prefix. */
static bool
reads_custom_setting(const FuncExpr *call)
{
	const Const *name;

	if (call->funcid != F_CURRENT_SETTING_TEXT && call->funcid != F_CURRENT_SETTING_TEXT_BOOL)
		return false;
	name = linitial(call->args);
	return IsA(name, Const) && !name->constisnull && strchr(TextDatumGetCString(name->constvalue), '.') != NULL;
}

/* Whether a condition could run a query or read a file, as query_to_xml() and pg_read_file() do. */
static bool
is_impure(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (!(IsA(node, FuncExpr) && reads_custom_setting((FuncExpr *) node)) &&
		check_functions_in_node(node, is_impure_function, NULL))
		return true;
	return expression_tree_walker(node, IDEM_WALKER(is_impure), NULL);
}

/*
 * PostgreSQL runs a key's query as the other table's owner, but that table's
 * AFTER triggers as the writer.  Even a key that only checks runs the other
 * owner's index expressions, and those can change the writer's search_path.
 */
static void
check_foreign_key(Search *search, const Trigger *trigger)
{
	Oid			owner = lesser_owner(search, ADDRESS(RelationRelationId, trigger->tgconstrrelid));
	Oid			action = trigger->tgfoid;

	if (OidIsValid(owner))
		add_hazard(search, ADDRESS(ConstraintRelationId, trigger->tgconstraint),
				   psprintf("leads from the inbox to a table of role %s", quoted_role(owner)),
				   drop_constraint(trigger->tgconstraint));
	else
		check_table(search, trigger->tgconstrrelid,
					action != F_RI_FKEY_NOACTION_DEL && action != F_RI_FKEY_NOACTION_UPD &&
					action != F_RI_FKEY_RESTRICT_DEL && action != F_RI_FKEY_RESTRICT_UPD);
}

/*
 * The extension's own triggers are checked too, because the privilege TRIGGER
 * is enough for CREATE OR REPLACE TRIGGER.
 */
static void
check_triggers(Search *search, Relation table)
{
	/* A copy, because a catalog scan may rebuild the relcache entry. */
	TriggerDesc *triggers = CopyTriggerDesc(table->trigdesc);

	/* Borrowed privileges never delete a consumer, or change its key. */
	bool		keys_can_fire = RelationGetRelid(table) != search->table ||
	strcmp(RelationGetRelationName(table), "idem_consumer") != 0;
	bool		has_added = false;

	for (int i = 0; triggers != NULL && i < triggers->numtriggers; i++)
	{
		const Trigger *trigger = &triggers->triggers[i];
		ObjectAddress address = {TriggerRelationId, trigger->tgoid, 0};

		if (trigger->tgisinternal)
		{
			if (keys_can_fire && RI_FKey_trigger_type(trigger->tgfoid) == RI_TRIGGER_PK)
				check_foreign_key(search, trigger);
			continue;
		}
		if (check_uses(search, &address) && trigger->tgqual != NULL && is_impure(stringToNode(trigger->tgqual), NULL))
			add_hazard(search, &address, "has a condition that could run a query",
					   psprintf("%s -- or move the condition into its function", drop_statement(&address)));
		has_added |= !idem_is_own_trigger(trigger);
	}
	if (has_added)
		check_privilege(search, ADDRESS(RelationRelationId, RelationGetRelid(table)), ACL_TRIGGER, "TRIGGER");
}

static void
check_children(Search *search, Oid table, bool writes)
{
	ListCell   *lc;

	foreach(lc, find_inheritance_children(table, NoLock))
	{
		ObjectAddress child = {RelationRelationId, lfirst_oid(lc), 0};
		Oid			owner = lesser_owner(search, &child);

		if (!OidIsValid(owner))
			check_table(search, child.objectId, writes);
		else
			add_hazard(search, &child,
					   psprintf("inherits from %s, and belongs to role %s", table_name(table), quoted_role(owner)),
					   psprintf(get_rel_relispartition(child.objectId) ? "ALTER TABLE %2$s DETACH PARTITION %1$s;"
								: "ALTER TABLE %1$s NO INHERIT %2$s;", table_name(child.objectId), table_name(table)));
	}
}

/* Triggers matter only for writing.  The lock keeps new ones out until the transaction ends. */
static void
check_table(Search *search, Oid table, bool writes)
{
	Relation	relation;

	if (list_member_oid(search->visited, table))
		return;
	if (check_owner(search, ADDRESS(RelationRelationId, table)))
		check_parts(search, table);
	if (writes && (relation = try_relation_open(table, search->lockmode)) != NULL)
	{
		search->visited = lappend_oid(search->visited, table);
		check_triggers(search, relation);
		relation_close(relation, NoLock);
	}
	check_children(search, table, writes);
}

/* An overload there could capture the calls between the private functions. */
static void
check_private_schema(Search *search, const ObjectAddress *schema)
{
	ListCell   *lc;

	if (check_owner(search, schema))
		check_privilege(search, schema, ACL_CREATE, "CREATE");
	foreach(lc, read_dependencies(schema, true))
	{
		Form_pg_depend dependency = lfirst(lc);
		ObjectAddress function = {dependency->classid, dependency->objid, 0};
		Oid			owner = function.classId == ProcedureRelationId ? lesser_owner(search, &function) : InvalidOid;

		if (OidIsValid(owner) && !is_member(search, &function))
			add_hazard(search, &function, psprintf("has been added by role %s", quoted_role(owner)),
					   drop_statement(&function));
	}
}

static bool
has_triggers(Oid relation)
{
	HeapTuple	tuple = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relation));

	return HeapTupleIsValid(tuple) && ((Form_pg_class) GETSTRUCT(tuple))->relhastriggers;
}

static void
check_member_relation(Search *search, Oid relation, Oid private_schema)
{
	Relation	view;

	search->table = relation;
	check_table(search, relation,
				search->wants_all && get_rel_relkind(relation) == RELKIND_RELATION && has_triggers(relation));

	/*
	 * The private functions write through these views, which nothing locks
	 * beforehand.
	 */
	if (get_rel_namespace(relation) == private_schema)
	{
		check_privilege(search, ADDRESS(RelationRelationId, relation), ACL_TRIGGER, "TRIGGER");
		if (has_triggers(relation) && (view = try_relation_open(relation, AccessShareLock)) != NULL)
		{
			check_triggers(search, view);
			relation_close(view, AccessShareLock);
		}
	}
	search->table = InvalidOid;
}

static void
check_members(Search *search, bool with_relations)
{
	Oid			private_schema = idem_find_private_schema();
	ListCell   *lc;

	foreach(lc, read_dependencies(ADDRESS(ExtensionRelationId, search->extension), true))
	{
		Form_pg_depend dependency = lfirst(lc);
		ObjectAddress member = {dependency->classid, dependency->objid, 0};

		if (is_done(search))
			return;
		if (dependency->deptype != DEPENDENCY_EXTENSION)
			continue;
		if (member.classId == NamespaceRelationId)
			check_private_schema(search, &member);
		else if (member.classId == RelationRelationId)
		{
			if (with_relations)
				check_member_relation(search, member.objectId, private_schema);
		}
		/* An array or a row type follows its element or its table. */
		else if (member.classId != TypeRelationId ||
				 !(type_is_array(member.objectId) || type_is_rowtype(member.objectId)))
			(void) check_owner(search, &member);
	}
}

/* The first hazard, or NULL. */
static const IdemHazard *
first_hazard(Scope scope, Oid role, Oid table)
{
	Question	question = {scope, role, table};
	Search		search = {.role = role,.table = table,.lockmode = RowExclusiveLock};
	uint64		changes = catalog_changes;
	MemoryContext scratch;
	MemoryContext caller;

	for (int i = 0; i < ncleared; i++)
	{
		if (cleared[i].scope == scope && cleared[i].role == role && cleared[i].table == table)
			return NULL;
	}

	watch_catalogs();
	scratch = AllocSetContextCreate(CurrentMemoryContext, "idem_inbox hazards", ALLOCSET_DEFAULT_SIZES);
	caller = MemoryContextSwitchTo(scratch);
	search.extension = get_extension_oid("idem_inbox", false);
	if (OidIsValid(table))
		check_table(&search, table, scope == SCOPE_WRITE);
	else
		check_members(&search, scope == SCOPE_MEMBERS);
	MemoryContextSwitchTo(caller);
	if (search.hazards != NIL)
		return linitial(search.hazards);

	/* Further tables that a write reaches have to be locked each time. */
	if (changes == catalog_changes && list_length(search.visited) <= 1 && ncleared < (int) lengthof(cleared))
		cleared[ncleared++] = question;
	MemoryContextDelete(scratch);
	return NULL;
}

/*
 * The first hazard for code that uses a table with a role's privileges, or NULL.
 *
 * writes: includes the triggers, and locks the table as a write does.
 */
const IdemHazard *
idem_table_hazard(Oid table, Oid role, bool writes)
{
	if (writes)
		LockRelationOid(table, RowExclusiveLock);
	return first_hazard(writes ? SCOPE_WRITE : SCOPE_READ, role, table);
}

/*
 * The same for the extension's SQL.  It locks no table.
 *
 * with_relations: whether that SQL reads the inbox's tables or views.
 */
const IdemHazard *
idem_member_hazard(Oid role, bool with_relations)
{
	return first_hazard(with_relations ? SCOPE_MEMBERS : SCOPE_ROUTINES, role, InvalidOid);
}

/* Every hazard for a role, for idem_health(); some occur twice. */
List *
idem_all_hazards(Oid role)
{
	Search		search = {
		.role = role,.extension = get_extension_oid("idem_inbox", false),
		.wants_all = true,.lockmode = AccessShareLock
	};

	check_members(&search, true);
	return search.hazards;
}

/* Error: 42501, unless the hazard is NULL. */
void
idem_refuse_hazard(const IdemHazard *hazard)
{
	if (hazard != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 hazard->table != NULL
				 ? errmsg("table \"%s\" is controlled by another role than the extension's owner", hazard->table)
				 : errmsg("%s is controlled by another role than the extension's owner", hazard->object),
				 errdetail("The %s %s.", hazard->object, hazard->reason),
				 errhint("As a superuser, review and run: %s", hazard->statement)));
}
