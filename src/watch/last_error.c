/*-------------------------------------------------------------------------
 *
 * last_error.c
 *	  Why the worker could not maintain a database, in shared memory.
 *
 * A table would not do, because the usual causes are a lock on the inbox's
 * state and a read-only database.  After a restart, the next visit meets the
 * cause again.
 *
 *-------------------------------------------------------------------------
 */
#include "watch/watch_internal.h"
#include "base/settings.h"

#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/shmem.h"
#include "utils/builtins.h"

/* Only a database that is not maintained takes a slot.  Further ones are only logged. */
#define SLOTS 256
#define MESSAGE_BYTES 512

typedef struct Slot
{
	Oid			database;		/* InvalidOid: the slot is free */
	char		message[MESSAGE_BYTES];
} Slot;

static Slot *slots = NULL;		/* NULL: the library was not preloaded */
static LWLock *lock = NULL;		/* guards the slots */

Size
idem_last_error_size(void)
{
	return SLOTS * sizeof(Slot);
}

/* The caller holds AddinShmemInitLock. */
void
idem_last_error_start(LWLock *slots_lock)
{
	bool		found;

	lock = slots_lock;
	slots = ShmemInitStruct("idem_inbox last errors", idem_last_error_size(), &found);
	if (!found)
		memset(slots, 0, idem_last_error_size());
}

static Slot *
slot_of(Oid database)
{
	for (int i = 0; i < SLOTS; i++)
	{
		if (slots[i].database == database)
			return &slots[i];
	}
	return NULL;
}

/* message: in the database's encoding, or NULL if nothing is wrong any more. */
void
idem_set_last_error(Oid database, const char *message)
{
	int			length = message != NULL ? pg_mbcliplen(message, strlen(message), MESSAGE_BYTES - 1) : 0;
	Slot	   *slot;

	LWLockAcquire(lock, LW_EXCLUSIVE);
	slot = slot_of(database);
	if (slot != NULL && message == NULL)
		slot->database = InvalidOid;
	else if (message != NULL && (slot != NULL || (slot = slot_of(InvalidOid)) != NULL))
	{
		slot->database = database;
		strlcpy(slot->message, message, length + 1);
	}
	LWLockRelease(lock);
}

/*
 * _idem_last_error() → text
 *
 * With the worker off, nobody would clear an old error, so none is returned.
 */
PG_FUNCTION_INFO_V1(idem_last_error);
Datum
idem_last_error(PG_FUNCTION_ARGS)
{
	Slot		copy = {.database = InvalidOid};
	const Slot *slot;

	if (slots == NULL || !idem_worker)
		PG_RETURN_NULL();

	LWLockAcquire(lock, LW_SHARED);
	if ((slot = slot_of(MyDatabaseId)) != NULL)
		copy = *slot;
	LWLockRelease(lock);

	if (!OidIsValid(copy.database))
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(copy.message));
}
