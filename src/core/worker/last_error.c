/*-------------------------------------------------------------------------
 *
 * last_error.c
 *	  Why the worker could not maintain a database, in shared memory.
 *
 * A table would not do, because the usual causes are a lock on the inbox's
 * state and a read-only database.  After a restart, the next visit meets the
 * cause again.
 *
 * Without preloading, the slots lie in a dynamic segment that lasts as long as
 * the launcher.  The launcher holds a lock whose tag has that segment's handle.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/last_error.h"
#include "core/base/settings.h"

#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/dsm.h"
#include "storage/shmem.h"
#include "utils/builtins.h"

/* Only a database that is not maintained takes a slot.  Further ones are only logged. */
#define SLOTS 256
#define MESSAGE_BYTES 512

/* The launcher may run another version, so a new layout needs a new IDEM_LOCK_LAST_ERRORS. */
typedef struct Slot
{
	Oid			database;		/* InvalidOid: the slot is free */
	IdemStallCause cause;
	char		message[MESSAGE_BYTES];
} Slot;

static Slot *slots = NULL;		/* NULL in a session, if the library was not
								 * preloaded */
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

/* For a launcher that was not preloaded: create the slots, and publish their handle. */
void
idem_last_error_create(void)
{
	dsm_segment *segment = dsm_create(idem_last_error_size(), 0);
	LOCKTAG		tag = IDEM_SERVER_LOCK(IDEM_LOCK_LAST_ERRORS, dsm_segment_handle(segment));

	lock = AddinShmemInitLock;
	slots = dsm_segment_address(segment);
	memset(slots, 0, idem_last_error_size());
	(void) LockAcquire(&tag, ShareLock, true, false);
}

/* Attach to the segment of such a launcher; NULL if none is running. */
static dsm_segment *
attach_to_launcher(void)
{
	LockData   *held = GetLockStatusData();

	lock = AddinShmemInitLock;
	for (int i = 0; i < held->nelements; i++)
	{
		const LOCKTAG *tag = &held->locks[i].locktag;

		if (tag->locktag_type == LOCKTAG_USERLOCK && tag->locktag_field2 == IDEM_SERVER_LOCK_CLASS &&
			tag->locktag_field4 == IDEM_LOCK_LAST_ERRORS)
			return dsm_attach(tag->locktag_field3);
	}
	return NULL;
}

/* For a worker of such a launcher; false if that is gone. */
bool
idem_last_error_attach(void)
{
	dsm_segment *segment = attach_to_launcher();

	if (segment != NULL)
		slots = dsm_segment_address(segment);
	return segment != NULL;
}

static Slot *
slot_of(Slot *among, Oid database)
{
	for (int i = 0; i < SLOTS; i++)
	{
		if (among[i].database == database)
			return &among[i];
	}
	return NULL;
}

/* message: in the database's encoding. */
void
idem_set_last_error(Oid database, IdemStallCause cause, const char *message)
{
	int			length = pg_mbcliplen(message, strlen(message), MESSAGE_BYTES - 1);
	Slot	   *slot;

	LWLockAcquire(lock, LW_EXCLUSIVE);
	if ((slot = slot_of(slots, database)) != NULL || (slot = slot_of(slots, InvalidOid)) != NULL)
	{
		slot->database = database;
		slot->cause = cause;
		strlcpy(slot->message, message, length + 1);
	}
	LWLockRelease(lock);
}

void
idem_clear_last_error(Oid database)
{
	Slot	   *slot;

	LWLockAcquire(lock, LW_EXCLUSIVE);
	if ((slot = slot_of(slots, database)) != NULL)
		slot->database = InvalidOid;
	LWLockRelease(lock);
}

/* False if this database has no error.  With the worker off, nobody would clear an old one. */
static bool
copy_slot(Slot *copy)
{
	const Slot *slot;
	dsm_segment *segment = NULL;

	if (!idem_worker || (slots == NULL && (segment = attach_to_launcher()) == NULL))
		return false;

	LWLockAcquire(lock, LW_SHARED);
	if ((slot = slot_of(segment != NULL ? dsm_segment_address(segment) : slots, MyDatabaseId)) != NULL)
		*copy = *slot;
	LWLockRelease(lock);
	if (segment != NULL)
		dsm_detach(segment);
	return slot != NULL;
}

/*
 * _idem_last_error() → text
 */
PG_FUNCTION_INFO_V1(idem_last_error);
Datum
idem_last_error(PG_FUNCTION_ARGS)
{
	Slot		slot;

	if (!copy_slot(&slot))
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(slot.message));
}

/*
 * _idem_last_error_cause() → text
 */
PG_FUNCTION_INFO_V1(idem_last_error_cause);
Datum
idem_last_error_cause(PG_FUNCTION_ARGS)
{
	static const char *const names[] = {
		[IDEM_STALL_OTHER] = "other",
		[IDEM_STALL_NO_SLOT] = "no_slot",
		[IDEM_STALL_READ_ONLY] = "read_only",
		[IDEM_STALL_FOREIGN_KEY] = "foreign_key"
	};
	Slot		slot;

	if (!copy_slot(&slot))
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(names[slot.cause]));
}
