/*-------------------------------------------------------------------------
 *
 * shared.c
 *	  Calls the SQL functions of schema/shared.
 *
 * Consumers have no privileges on the tables, so these functions run as the
 * extension's owner.  The caller must have checked the consumer's owner.
 *
 *-------------------------------------------------------------------------
 */
#include "table/shared.h"
#include "table/write_executor.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_class.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/tuplestore.h"

#define MAX_ARGS 10

/* Whether a role without the extension owner's privileges may create triggers on a table. */
static bool
others_may_add_triggers(Relation table)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(RelationGetRelid(table)));
	bool		isnull;
	bool		found = false;
	Datum		acl;
	Acl		   *items;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for relation %u", RelationGetRelid(table));
	acl = SysCacheGetAttr(RELOID, tuple, Anum_pg_class_relacl, &isnull);
	items = isnull ? NULL : DatumGetAclPCopy(acl);
	ReleaseSysCache(tuple);

	for (int i = 0; items != NULL && i < ACL_NUM(items); i++)
	{
		const AclItem *item = (AclItem *) ((char *) items + ARR_OVERHEAD_NONULLS(1)) + i;

		found |= (ACLITEM_GET_PRIVS(*item) & ACL_TRIGGER) != 0 &&
			!has_privs_of_role(item->ai_grantee, idem_catalog()->extension_owner);
	}
	return found;
}

/*
 * A table through which another role could have its code run as the extension's
 * owner, or NULL.  The locks keep new triggers out.
 */
static const char *
unsafe_table(void)
{
	static const IdemRelation names[] = {IDEM_QUARANTINE_TABLE, IDEM_OUTBOX_TABLE, IDEM_LETTER_TABLE};

	for (size_t i = 0; i < lengthof(names); i++)
	{
		Relation	table = idem_table_open(names[i], RowExclusiveLock);
		bool		unsafe = !has_privs_of_role(table->rd_rel->relowner, idem_catalog()->extension_owner) ||
		(idem_has_user_triggers(table) && others_may_add_triggers(table));

		table_close(table, NoLock);
		if (unsafe)
			return idem_relation_name(names[i]);
	}
	return NULL;
}

/* If this is false, the functions of version 1.2 work as they did in that version. */
bool
idem_shared_is_usable(void)
{
	return idem_has_letters() && unsafe_table() == NULL;
}

/* Error: 42501 if another role controls one of the tables. */
void
idem_shared_require(void)
{
	const char *unsafe;

	if (!idem_has_letters())
		elog(ERROR, "the SQL objects are older than version 1.3");
	if ((unsafe = unsafe_table()) != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("table \"%s\" is controlled by another role than the extension's owner", unsafe),
				 errdetail("That role's triggers or defaults would run with the owner's privileges."),
				 errhint("Review the table, give it back to the extension's owner, and revoke TRIGGER from other roles.")));
}

/* Run a function; its rows are in SPI_tuptable until SPI_finish(). */
static void
run(const char *function, const IdemArg *args)
{
	Oid			types[MAX_ARGS];
	Datum		values[MAX_ARGS];
	char		nulls[MAX_ARGS];
	int			n;
	StringInfoData query;
	Oid			user;
	int			context;

	idem_shared_require();

	SPI_connect();
	initStringInfo(&query);
	appendStringInfo(&query, "SELECT * FROM %s(", quote_qualified_identifier(
																			 get_namespace_name(get_rel_namespace(idem_relation(IDEM_LETTER_TABLE))), function));
	for (n = 0; n < MAX_ARGS && OidIsValid(args[n].type); n++)
	{
		appendStringInfo(&query, "%s$%d", n > 0 ? ", " : "", n + 1);
		types[n] = args[n].type;
		values[n] = args[n].value;
		nulls[n] = args[n].isnull ? 'n' : ' ';
	}
	appendStringInfoChar(&query, ')');

	/* An abort restores the user. */
	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(idem_catalog()->extension_owner,
						   context | SECURITY_LOCAL_USERID_CHANGE | SECURITY_RESTRICTED_OPERATION);
	if (SPI_execute_with_args(query.data, n, types, values, nulls, false, 0) != SPI_OK_SELECT)
		elog(ERROR, "could not call %s()", function);
	SetUserIdAndSecContext(user, context);
}

/* The result of a function that returns one value; 0 for NULL. */
Datum
idem_shared_value(const char *function, const IdemArg *args)
{
	Form_pg_attribute column;
	Datum		value;
	bool		isnull;

	run(function, args);
	column = TupleDescAttr(SPI_tuptable->tupdesc, 0);
	value = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &isnull);
	value = isnull ? (Datum) 0 : SPI_datumTransfer(value, column->attbyval, column->attlen);
	SPI_finish();
	return value;
}

bool
idem_shared_bool(const char *function, const IdemArg *args)
{
	return DatumGetBool(idem_shared_value(function, args));
}

/* Add a function's rows to the result of the SQL function that is running. */
void
idem_shared_rows(const char *function, const IdemArg *args, ReturnSetInfo *rsinfo)
{
	run(function, args);
	idem_check_result_columns(rsinfo->setDesc, SPI_tuptable->tupdesc->natts);
	for (uint64 i = 0; i < SPI_processed; i++)
		tuplestore_puttuple(rsinfo->setResult, SPI_tuptable->vals[i]);
	SPI_finish();
}

/*
 * For the functions that the shared ones call back, which check no consumer.
 *
 * Error: 42501.
 */
void
idem_require_shared_caller(void)
{
	if (!has_privs_of_role(GetUserId(), idem_catalog()->extension_owner))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied for an internal function of extension \"idem_inbox\""),
				 errhint("Use idem_settle().")));
}
