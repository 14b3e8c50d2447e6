/*-------------------------------------------------------------------------
 *
 * triggers.c
 *	  Tells the extension's own triggers from those that users have added.
 *
 *-------------------------------------------------------------------------
 */
#include "core/table/triggers.h"

#include "catalog/dependency.h"
#include "catalog/pg_proc.h"
#include "commands/extension.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"

/* Whether a function belongs to the extension.  The few that do are remembered. */
static pg_noinline bool
is_own_function(Oid function)
{
	static List *known = NIL;
	MemoryContext context;

	if (list_member_oid(known, function))
		return true;
	if (getExtensionOfObject(ProcedureRelationId, function) != get_extension_oid("idem_inbox", false))
		return false;
	/* Consumers may use this one in a trigger of theirs, under any name. */
	if (strcmp(get_func_name(function), "idem_require_claim") == 0)
		return false;
	context = MemoryContextSwitchTo(TopMemoryContext);
	known = lappend_oid(known, function);
	MemoryContextSwitchTo(context);
	return true;
}

/* The extension's own triggers exist only for writes that are made in SQL. */
bool
idem_is_own_trigger(const Trigger *trigger)
{
	/* Spares each claim the search. */
	static Oid	last_own_function = InvalidOid;

	if (strncmp(trigger->tgname, "idem_", strlen("idem_")) != 0)
		return false;
	if (trigger->tgfoid != last_own_function && is_own_function(trigger->tgfoid))
		last_own_function = trigger->tgfoid;
	return trigger->tgfoid == last_own_function;
}

bool
idem_has_user_triggers(Relation table)
{
	for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++)
	{
		/* A copy, because a catalog scan may rebuild the relcache entry. */
		Trigger		trigger = table->trigdesc->triggers[i];

		if (!idem_is_own_trigger(&trigger))
			return true;
	}
	return false;
}
