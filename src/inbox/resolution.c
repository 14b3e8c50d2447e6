/*-------------------------------------------------------------------------
 *
 * resolution.c
 *	  Logs operators' decisions in idem_resolution.
 *
 *-------------------------------------------------------------------------
 */
#include "inbox/inbox.h"
#include "maintenance/maintenance.h"

#include "access/table.h"
#include "miscadmin.h"
#include "utils/builtins.h"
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
				 "column number in maintenance.h");

/* Record a decision on the call's message, with role and time. */
void
idem_note_resolution(const IdemCall *call, const char *action, bool changed)
{
	Relation	table = idem_table_open(IDEM_RESOLUTION_TABLE,
										RowExclusiveLock);
	TimestampTz now = GetCurrentTimestamp();
	NameData	role;
	ItemPointerData tid;
	Datum		values[RESOLUTION_COLUMNS];
	bool		isnull[RESOLUTION_COLUMNS] = {0};

	namestrcpy(&role, GetUserNameFromId(GetUserId(), false));
	values[RESOLUTION_RESOLVED_AT] = TimestampTzGetDatum(now);
	values[RESOLUTION_CONSUMER] = CStringGetTextDatum(call->consumer_name);
	values[RESOLUTION_MESSAGE_ID] =
		idem_row_id(table, RESOLUTION_MESSAGE_ID, call->message_id);
	values[RESOLUTION_ACTION] = CStringGetTextDatum(action);
	values[RESOLUTION_CHANGED] = BoolGetDatum(changed);
	values[RESOLUTION_ROLE] = NameGetDatum(&role);

	/* The time is part of the key, which is missing before version 1.3. */
	list_free(RelationGetIndexList(table));
	while (!idem_insert_row(table, RESOLUTION_COLUMNS, values, isnull, table->rd_pkindex, &tid))
		values[RESOLUTION_RESOLVED_AT] = TimestampTzGetDatum(++now);
	table_close(table, NoLock);
}

/* The same for a decision on many messages, with a summary in place of an id. */
void
idem_note_summary(const IdemCall *call, const char *action, bool changed, const char *summary)
{
	IdemCall	noted = *call;

	noted.message_id = idem_message_id_make(cstring_to_text(summary));
	idem_note_resolution(&noted, action, changed);
}
