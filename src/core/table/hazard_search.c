/*-------------------------------------------------------------------------
 *
 * hazard_search.c
 *	  Finds code that a lesser role controls.
 *
 * The rule: code that borrows a role's privileges runs nothing that a lesser
 * role, one without those privileges, can change.  So a lesser role must not
 *
 * - own a function, view, table or type of the extension, or its private schema;
 * - be able to create anything in that schema;
 * - own what a table's column, default, constraint, index, rule, policy or
 *   trigger uses, directly or through types and operator classes;
 * - be able to add a trigger to a table or private view that has an added one,
 *   because the catalog does not say who has added it;
 * - do any of that to a table which a foreign key or inheritance leads to.
 *
 * The search ends at a function, and at a relation that an expression names:
 * what the owner's code calls is the owner's choice.  This reads only the system
 * catalogs, so it works on any version.  It keeps nothing between calls.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/hazard_internal.h"
#include "core/table/triggers.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/pg_amop.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_opclass.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

typedef struct Search
{
	IdemHazardScope scope;
	Oid			role;			/* whose privileges are borrowed */
	Oid			extension;
	Oid			table;			/* where the search is, of the inbox's
								 * relations */
	List	   *entered;		/* used objects that need no second look */
	IdemHazardResult result;
} Search;

static void check_table(Search *search, Oid table, bool writes);
static bool check_uses(Search *search, const ObjectAddress *part);

static ObjectAddress *
copy_address(const ObjectAddress *object)
{
	ObjectAddress *copy = palloc(sizeof(ObjectAddress));

	*copy = *object;
	return copy;
}

/* Notes that the answer depends on an object. */
static void
watch(Search *search, const ObjectAddress *object)
{
	if (object->classId == RelationRelationId)
		search->result.relations = list_append_unique_oid(search->result.relations, object->objectId);
	else if (object->classId == TypeRelationId)
		search->result.types = list_append_unique_oid(search->result.types, object->objectId);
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
lesser_owner(Search *search, const ObjectAddress *object)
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

	watch(search, object);
	cache = get_object_catcache_oid(catalog);
	if (!HeapTupleIsValid(tuple = SearchSysCache1(cache, ObjectIdGetDatum(object->objectId))))
		return InvalidOid;
	owner = DatumGetObjectId(SysCacheGetAttr(cache, tuple, get_object_attnum_owner(catalog), &isnull));
	ReleaseSysCache(tuple);
	return has_privs_of_role(owner, search->role) ? InvalidOid : owner;
}

static bool
is_done(const Search *search)
{
	return search->result.hazards != NIL && search->scope != IDEM_SCOPE_ALL;
}

static void
add_hazard(Search *search, const ObjectAddress *object, const char *reason, const char *statement)
{
	IdemHazard *hazard = palloc(sizeof(IdemHazard));

	hazard->table = get_rel_relkind(search->table) == RELKIND_RELATION ? get_rel_name(search->table) : NULL;
	hazard->object = getObjectDescription(object, false);
	hazard->reason = reason;
	hazard->statement = statement;
	search->result.hazards = lappend(search->result.hazards, hazard);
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
	add_hazard(search, object, psprintf("belongs to role %s", idem_quoted_role(owner)),
			   psprintf("ALTER %s OWNER TO %s; -- only if you trust its present owner, whose changes would stay",
						idem_type_and_name(object), idem_quoted_role(search->role)));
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
							idem_quoted_role(item->ai_grantee), keyword),
				   psprintf("REVOKE %s ON %s %s FROM %s CASCADE; -- and drop what that role has added", keyword,
							object->classId == NamespaceRelationId ? "SCHEMA" : "TABLE",
							getObjectIdentity(object, false), idem_quoted_role(item->ai_grantee)));
	}
}

/* What a dependency can run: an operator stands for its function, and an array for its element. */
static ObjectAddress
used_object(const FormData_pg_depend *dependency)
{
	Oid			oid = dependency->refobjid;

	if (dependency->refclassid == OperatorRelationId)
		return *IDEM_ADDRESS(ProcedureRelationId, get_opcode(oid));
	if (dependency->refclassid == TypeRelationId && OidIsValid(get_element_type(oid)))
		oid = get_element_type(oid);
	return *IDEM_ADDRESS(dependency->refclassid, oid);
}

/*
 * The objects whose dependencies say what a type, an operator class or an
 * operator family runs.  That is nothing for any other object.
 */
static List *
definitions_of(Search *search, const ObjectAddress *object)
{
	Oid			catalog = object->classId;
	List	   *definitions;
	ListCell   *lc;

	if (catalog != TypeRelationId && catalog != OperatorClassRelationId && catalog != OperatorFamilyRelationId)
		return NIL;

	/*
	 * A type's own dependencies have its functions, its default, and the
	 * types that it is built on.
	 */
	definitions = list_make1(copy_address(object));
	if (catalog == TypeRelationId && OidIsValid(get_typ_typrelid(object->objectId)))
	{
		definitions = lappend(definitions, copy_address(IDEM_ADDRESS(RelationRelationId, get_typ_typrelid(object->objectId))));
		watch(search, llast(definitions));
	}
	foreach(lc, read_dependencies(object, true))
	{
		Form_pg_depend dependency = lfirst(lc);
		Oid			kind = dependency->classid;

		/* Only a domain's own constraints depend on it automatically. */
		if ((kind == ConstraintRelationId && dependency->deptype == DEPENDENCY_AUTO) || kind == OperatorClassRelationId ||
			(catalog != TypeRelationId && (kind == AccessMethodOperatorRelationId || kind == AccessMethodProcedureRelationId)))
			definitions = lappend(definitions, copy_address(IDEM_ADDRESS(kind, dependency->objid)));
	}
	return definitions;
}

/* Notes that the search goes into an object; false if it has been there. */
static bool
enter(Search *search, const ObjectAddress *object)
{
	ListCell   *lc;

	foreach(lc, search->entered)
	{
		const ObjectAddress *entered = lfirst(lc);

		if (entered->classId == object->classId && entered->objectId == object->objectId)
			return false;
	}
	search->entered = lappend(search->entered, copy_address(object));
	return true;
}

/* For a type of the extension, whose hazards are not the fault of a column that has it. */
static void
check_member_type(Search *search, const ObjectAddress *type)
{
	ListCell   *lc;

	if (!check_owner(search, type) || get_typtype(type->objectId) != TYPTYPE_DOMAIN)
		return;
	foreach(lc, definitions_of(search, type))
		(void) check_uses(search, lfirst(lc));
}

/* A lesser role's object that a use of this one can run, which may be itself; or NULL. */
static const ObjectAddress *
find_controlled(Search *search, ObjectAddress object)
{
	ListCell   *definition;
	ListCell   *lc;

	check_stack_depth();
	if (object.classId == NamespaceRelationId || !enter(search, &object))
		return NULL;
	if (OidIsValid(lesser_owner(search, &object)))
		return copy_address(&object);
	if (object.classId == TypeRelationId && is_member(search, &object))
	{
		check_member_type(search, &object);
		return NULL;
	}

	foreach(definition, definitions_of(search, &object))
	{
		foreach(lc, read_dependencies(lfirst(definition), false))
		{
			const ObjectAddress *found = find_controlled(search, used_object(lfirst(lc)));

			if (found != NULL)
				return found;
		}
	}
	return NULL;
}

/* For a table's columns, or a part of a table or domain; false if that uses a lesser role's object. */
static bool
check_uses(Search *search, const ObjectAddress *part)
{
	ListCell   *lc;

	foreach(lc, read_dependencies(part, false))
	{
		Form_pg_depend dependency = lfirst(lc);
		ObjectAddress user = {part->classId, part->objectId, dependency->objsubid};
		int			entered = list_length(search->entered);
		const ObjectAddress *used;

		/* A table as a whole depends only on its schema and its parents. */
		if (dependency->deptype != DEPENDENCY_NORMAL ||
			(user.classId == RelationRelationId && dependency->refclassid == RelationRelationId) ||
			(used = find_controlled(search, used_object(dependency))) == NULL)
			continue;

		/* Another part that leads there is a hazard too. */
		search->entered = list_truncate(search->entered, entered);
		if (is_member(search, used))
			return check_owner(search, used);
		add_hazard(search, &user,
				   psprintf("uses %s of role %s", getObjectDescription(used, false),
							idem_quoted_role(lesser_owner(search, used))),
				   user.classId == RewriteRelationId && get_rel_relkind(search->table) == RELKIND_VIEW
				   ? "-- The view has been changed. Restore a dump, which has none of the extension's code."
				   : idem_drop_statement(&user));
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

	(void) check_uses(search, IDEM_ADDRESS(RelationRelationId, table));
	foreach(lc, read_dependencies(IDEM_ADDRESS(RelationRelationId, table), true))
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
	Oid			owner = lesser_owner(search, IDEM_ADDRESS(RelationRelationId, trigger->tgconstrrelid));
	Oid			action = trigger->tgfoid;

	if (OidIsValid(owner))
		add_hazard(search, IDEM_ADDRESS(ConstraintRelationId, trigger->tgconstraint),
				   psprintf("leads from the inbox to a table of role %s", idem_quoted_role(owner)),
				   idem_drop_statement(IDEM_ADDRESS(ConstraintRelationId, trigger->tgconstraint)));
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
					   psprintf("%s -- or move the condition into its function", idem_drop_statement(&address)));
		has_added |= !idem_is_own_trigger(trigger);
	}
	if (has_added)
		check_privilege(search, IDEM_ADDRESS(RelationRelationId, RelationGetRelid(table)), ACL_TRIGGER, "TRIGGER");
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
					   psprintf("inherits from %s, and belongs to role %s", idem_table_name(table), idem_quoted_role(owner)),
					   psprintf(get_rel_relispartition(child.objectId) ? "ALTER TABLE %2$s DETACH PARTITION %1$s;"
								: "ALTER TABLE %1$s NO INHERIT %2$s;", idem_table_name(child.objectId), idem_table_name(table)));
	}
}

/* Triggers matter only for writing.  The lock keeps new ones out until the transaction ends. */
static void
check_table(Search *search, Oid table, bool writes)
{
	LOCKMODE	lockmode = search->scope == IDEM_SCOPE_ALL ? AccessShareLock : RowExclusiveLock;
	Relation	relation;

	if (list_member_oid(search->result.locked, table))
		return;
	if (check_owner(search, IDEM_ADDRESS(RelationRelationId, table)))
		check_parts(search, table);
	if (writes && (relation = try_relation_open(table, lockmode)) != NULL)
	{
		search->result.locked = lappend_oid(search->result.locked, table);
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
			add_hazard(search, &function, psprintf("has been added by role %s", idem_quoted_role(owner)),
					   idem_drop_statement(&function));
	}
}

static bool
has_triggers(Oid relation)
{
	HeapTuple	tuple = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relation));

	return HeapTupleIsValid(tuple) && ((Form_pg_class) GETSTRUCT(tuple))->relhastriggers;
}

/*
 * The private functions write a table through the view of its name.  With that
 * view locked too, the privilege to add a trigger to it is harmless by itself.
 */
static void
check_private_view(Search *search, Oid table)
{
	search->table = get_relname_relid(psprintf("_%s", get_rel_name(table)), idem_find_private_schema());
	if (OidIsValid(search->table))
		check_table(search, search->table, true);
}

static void
check_member_relation(Search *search, Oid relation, Oid private_schema)
{
	bool		is_written = get_rel_relkind(relation) == RELKIND_RELATION || get_rel_namespace(relation) == private_schema;

	search->table = relation;
	check_table(search, relation, search->scope == IDEM_SCOPE_ALL && is_written && has_triggers(relation));
	search->table = InvalidOid;
}

static void
check_members(Search *search)
{
	Oid			private_schema = idem_find_private_schema();
	ListCell   *lc;

	foreach(lc, read_dependencies(IDEM_ADDRESS(ExtensionRelationId, search->extension), true))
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
			if (search->scope != IDEM_SCOPE_ROUTINES)
				check_member_relation(search, member.objectId, private_schema);
		}
		else if (member.classId != TypeRelationId)
			(void) check_owner(search, &member);
		/* An array or a row type follows its element or its table. */
		else if (!type_is_array(member.objectId) && !type_is_rowtype(member.objectId))
			check_member_type(search, &member);
	}
}

/* table: InvalidOid unless the scope is that of one table. */
IdemHazardResult
idem_search_hazards(IdemHazardScope scope, Oid role, Oid table)
{
	Search		search = {.scope = scope,.role = role,.extension = get_extension_oid("idem_inbox", false),.table = table};

	if (!OidIsValid(table))
		check_members(&search);
	else
		check_table(&search, table, scope != IDEM_SCOPE_READ);
	if (scope == IDEM_SCOPE_WRITE_IN_SQL)
		check_private_view(&search, table);
	return search.result;
}
