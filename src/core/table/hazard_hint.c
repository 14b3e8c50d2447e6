/*-------------------------------------------------------------------------
 *
 * hazard_hint.c
 *	  Writes the names and the statements in the hint of a hazard.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/hazard_internal.h"

#include "access/htup_details.h"
#include "catalog/dependency.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/formatting.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

const char *
idem_quoted_role(Oid role)
{
	return role == ACL_ID_PUBLIC ? "PUBLIC" : quote_identifier(GetUserNameFromId(role, false));
}

/* Such as "FUNCTION public.f(integer)", for a statement. */
char *
idem_type_and_name(const ObjectAddress *object)
{
	char	   *type = getObjectTypeDescription(object, false);

	return psprintf("%s %s", strcmp(type, "statistics object") == 0 ? "STATISTICS" : asc_toupper(type, strlen(type)),
					getObjectIdentity(object, false));
}

char *
idem_table_name(Oid table)
{
	return getObjectIdentity(IDEM_ADDRESS(RelationRelationId, table), false);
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
	if (OidIsValid(form->contypid))
		return psprintf("ALTER DOMAIN %s DROP CONSTRAINT IF EXISTS %s;",
						format_type_be_qualified(form->contypid), quote_identifier(NameStr(form->conname)));
	return psprintf("ALTER TABLE %s DROP CONSTRAINT IF EXISTS %s;",
					idem_table_name(form->conrelid), quote_identifier(NameStr(form->conname)));
}

static const char *
quoted_column(const ObjectAddress *column)
{
	return quote_identifier(get_attname(column->objectId, column->objectSubId, false));
}

/* The statement that removes a part of a table or of a domain, or a function. */
char *
idem_drop_statement(const ObjectAddress *object)
{
	if (object->classId == ConstraintRelationId)
		return drop_constraint(object->objectId);
	if (object->classId == AttrDefaultRelationId)
	{
		ObjectAddress column = GetAttrDefaultColumnAddress(object->objectId);

		return psprintf("ALTER TABLE %s ALTER %s DROP %s;", idem_table_name(column.objectId), quoted_column(&column),
						get_attgenerated(column.objectId, column.objectSubId) ? "EXPRESSION" : "DEFAULT");
	}
	if (object->classId == TypeRelationId && get_typtype(object->objectId) == TYPTYPE_DOMAIN)
		return psprintf("ALTER DOMAIN %s DROP DEFAULT;", format_type_be_qualified(object->objectId));
	if (object->objectSubId != 0)
		return psprintf("ALTER TABLE %s DROP COLUMN %s; -- or change its type",
						idem_table_name(object->objectId), quoted_column(object));
	if (object->classId == RelationRelationId && OidIsValid(get_index_constraint(object->objectId)))
		return drop_constraint(get_index_constraint(object->objectId));
	return psprintf("DROP %s;", idem_type_and_name(object));
}
