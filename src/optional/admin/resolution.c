/*-------------------------------------------------------------------------
 *
 * resolution.c
 *	  Logs operators' decisions in idem_resolution.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/admin/admin.h"
#include "optional/table/shared.h"

#include "access/table.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

/* Columns of idem_resolution, in C's numbering. */
enum
{
	RESOLUTION_RESOLVED_AT,
	RESOLUTION_CONSUMER,
	RESOLUTION_MESSAGE_ID,
	RESOLUTION_ACTION,
	RESOLUTION_CHANGED,
	RESOLUTION_ROLE,
	RESOLUTION_COLUMNS
};

StaticAssertDecl(RESOLUTION_RESOLVED_AT + 1 == IDEM_RESOLUTION_RESOLVED_AT,
				 "column number in letter.h");

/*
 * Set the column entry, and return the row's new length.  It is found by name,
 * because a user may have added others before it.
 */
static int
add_entry(Relation table, const char *entry, Datum **values, bool **isnull)
{
	AttrNumber	attnum = get_attnum(RelationGetRelid(table), "entry");
	int			columns;

	if (entry == NULL || attnum == InvalidAttrNumber || get_atttype(RelationGetRelid(table), attnum) != TEXTOID)
		return RESOLUTION_COLUMNS;
	columns = idem_row_extend(table, RESOLUTION_COLUMNS, values, isnull);
	(*values)[attnum - 1] = CStringGetTextDatum(entry);
	(*isnull)[attnum - 1] = false;
	return columns;
}

static void
insert_decision(const IdemCall *call, const char *entry, const char *action, bool changed, Oid user)
{
	Relation	table = idem_table_open(IDEM_RESOLUTION_TABLE,
										RowExclusiveLock);
	TimestampTz now = GetCurrentTimestamp();
	NameData	role;
	ItemPointerData tid;
	Datum	   *values = palloc(RESOLUTION_COLUMNS * sizeof(Datum));
	bool	   *isnull = palloc0(RESOLUTION_COLUMNS * sizeof(bool));
	int			columns;

	namestrcpy(&role, GetUserNameFromId(user, false));
	values[RESOLUTION_RESOLVED_AT] = TimestampTzGetDatum(now);
	values[RESOLUTION_CONSUMER] = CStringGetTextDatum(call->consumer_name);
	values[RESOLUTION_MESSAGE_ID] = idem_message_id_text_datum(call->message_id);
	values[RESOLUTION_ACTION] = CStringGetTextDatum(action);
	values[RESOLUTION_CHANGED] = BoolGetDatum(changed);
	values[RESOLUTION_ROLE] = NameGetDatum(&role);
	columns = add_entry(table, entry, &values, &isnull);

	/* The time is part of the key. */
	list_free(RelationGetIndexList(table));
	while (!idem_insert_row(table, columns, values, isnull, table->rd_pkindex, &tid))
		values[RESOLUTION_RESOLVED_AT] = TimestampTzGetDatum(++now);
	table_close(table, NoLock);
	idem_note_misdating();
	pfree(values);
	pfree(isnull);
}

/*
 * Record a decision on the call's message, with role and time.
 *
 * entry: the kind of entry; NULL if the decision is not about one kind.
 */
void
idem_note_resolution(const IdemCall *call, const char *entry, const char *action, bool changed)
{
	insert_decision(call, entry, action, changed, GetUserId());
}

/* The same for a decision on many messages, with a summary in place of an id. */
void
idem_note_summary(const IdemCall *call, const char *entry, const char *action, bool changed, const char *summary)
{
	IdemCall	noted = *call;

	noted.message_id = idem_message_id_make(cstring_to_text(summary));
	idem_note_resolution(&noted, entry, action, changed);
}

/*
 * _idem_log_effect(consumer_id int, record_id text)
 *
 * Records that an effect's message was deleted.  The shared functions call this
 * as the extension's owner, so the row names the session's role.
 */
PG_FUNCTION_INFO_V1(idem_log_effect);
Datum
idem_log_effect(PG_FUNCTION_ARGS)
{
	IdemCall	effect = {0};

	idem_require_shared_caller();
	idem_shared_require_table(IDEM_RESOLUTION_TABLE);
	effect.consumer_name = pstrdup(idem_consumer_name(PG_GETARG_INT32(0)));
	effect.message_id = idem_message_id_make(PG_GETARG_TEXT_PP(1));
	insert_decision(&effect, "effect", "delete", true, GetOuterUserId());

	PG_RETURN_VOID();
}
