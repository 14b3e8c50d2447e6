/*-------------------------------------------------------------------------
 *
 * failing.c
 *	  Messages whose claims were rolled back, in shared memory: idem_failing.
 *
 * A handler that fails rolls its claim back, and with it every trace of the
 * message; one that fails again and again would be invisible.  So rolled-back
 * claims are counted here, until one is committed.
 *
 * A claim that commits must not pay for that.  A filter, read without a lock,
 * tells nearly all of them that they are not listed.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/watch/watch_internal.h"
#include "core/base/settings.h"
#include "core/consumer/consumer.h"
#include "core/table/table.h"

#include "access/htup_details.h"
#include "common/hashfn.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/shmem.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"

/* The filter has so many places for each message that can be listed. */
#define FILTER_PLACES 8

/*
 * A message; consumers: the table that has its consumer.  That goes by its
 * name: the number of one whose registration is rolled back is another one at
 * each try.
 */
typedef struct FailingKey
{
	Oid			database;
	Oid			consumers;
	int32		consumer_length;
	int32		length;
	char		consumer[IDEM_MAX_ID_BYTES];	/* zero-padded */
	char		message_id[IDEM_MAX_ID_BYTES + 4];	/* likewise, and aligned */
} FailingKey;

typedef struct Failing
{
	FailingKey	key;			/* hash key */
	int64		times;
	TimestampTz first_at;
	TimestampTz last_at;
} Failing;

/* In shared memory; NULL: the library was not preloaded, or nothing is kept. */
static HTAB *all_failing = NULL;

/* How many listed messages fall on each place, by their hash values. */
static pg_atomic_uint32 *filter = NULL;
static LWLock *lock = NULL;		/* guards all_failing */

static Size
filter_size(void)
{
	return (Size) idem_max_failing * FILTER_PLACES;
}

/* How much shared memory this takes. */
Size
idem_failing_size(void)
{
	if (idem_max_failing == 0)
		return 0;
	return add_size(MAXALIGN(filter_size() * sizeof(pg_atomic_uint32)),
					hash_estimate_size(idem_max_failing, sizeof(Failing)));
}

void
idem_failing_start(LWLock *guard)
{
	HASHCTL		ctl = {
		.keysize = sizeof(FailingKey),
		.entrysize = sizeof(Failing)
	};
	bool		found;

	if (idem_max_failing == 0)
		return;

	lock = guard;
	filter = ShmemInitStruct("idem_inbox failing filter",
							 filter_size() * sizeof(pg_atomic_uint32), &found);
	if (!found)
	{
		for (Size i = 0; i < filter_size(); i++)
			pg_atomic_init_u32(&filter[i], 0);
	}
	all_failing = idem_shmem_hash("idem_inbox failing", idem_max_failing, &ctl,
								  HASH_ELEM | HASH_BLOBS);
}

/* Where a message's listing shows in the filter. */
static pg_atomic_uint32 *
filter_place(const FailingKey *key)
{
	uint32		hash = hash_bytes((const unsigned char *) key->message_id,
								  key->length);

	hash = hash_combine(hash, hash_bytes((const unsigned char *) key->consumer,
										 key->consumer_length));
	hash = hash_combine(hash, key->consumers);
	return &filter[hash_combine(hash, key->database) % filter_size()];
}

static void
make_key(FailingKey *key, Oid consumers, const char *consumer,
		 Datum message_id)
{
	struct varlena *id = (struct varlena *) DatumGetPointer(message_id);

	key->database = MyDatabaseId;
	key->consumers = consumers;
	key->consumer_length = strlen(consumer);
	memcpy(key->consumer, consumer, key->consumer_length);
	key->length = VARSIZE_ANY_EXHDR(id);
	memcpy(key->message_id, VARDATA_ANY(id), key->length);
}

/* The hash table compares the whole key. */
static void
pad_key(FailingKey *key)
{
	memset(key->consumer + key->consumer_length, 0,
		   sizeof(key->consumer) - key->consumer_length);
	memset(key->message_id + key->length, 0,
		   sizeof(key->message_id) - key->length);
}

/* Take a message off the list. */
static void
unlist(Failing *failing)
{
	pg_atomic_fetch_sub_u32(filter_place(&failing->key), 1);
	hash_search(all_failing, &failing->key, HASH_REMOVE, NULL);
}

/* Make room: what failed least often gives way, and of that the oldest. */
static void
make_room(void)
{
	HASH_SEQ_STATUS status;
	Failing    *failing;
	Failing    *least = NULL;

	hash_seq_init(&status, all_failing);
	while ((failing = hash_seq_search(&status)) != NULL)
	{
		if (least == NULL || failing->times < least->times ||
			(failing->times == least->times &&
			 failing->last_at < least->last_at))
			least = failing;
	}
	IDEM_ASSERT(least != NULL);
	unlist(least);
}

static void
count_failure(const FailingKey *key)
{
	Failing    *failing;

	LWLockAcquire(lock, LW_EXCLUSIVE);
	failing = hash_search(all_failing, key, HASH_FIND, NULL);
	if (failing == NULL)
	{
		if (hash_get_num_entries(all_failing) >= idem_max_failing)
			make_room();
		failing = hash_search(all_failing, key, HASH_ENTER_NULL, NULL);
		if (failing != NULL)
		{
			failing->times = 0;
			failing->first_at = GetCurrentTimestamp();
			pg_atomic_fetch_add_u32(filter_place(key), 1);
		}
	}
	if (failing != NULL)
	{
		failing->times++;
		failing->last_at = GetCurrentTimestamp();
	}
	LWLockRelease(lock);
}

/*
 * A claim for a consumer was committed or rolled back.
 *
 * Called when its (sub)transaction has ended: no error, no catalog.
 */
void
idem_failing_claim_ended(Oid consumers, const char *consumer,
						 Datum message_id, bool committed)
{
	FailingKey	failing_key;
	Failing    *failing;

	if (all_failing == NULL)
		return;

	make_key(&failing_key, consumers, consumer, message_id);
	if (committed && pg_atomic_read_u32(filter_place(&failing_key)) == 0)
		return;

	pad_key(&failing_key);
	if (!committed)
	{
		count_failure(&failing_key);
		return;
	}
	LWLockAcquire(lock, LW_EXCLUSIVE);
	failing = hash_search(all_failing, &failing_key, HASH_FIND, NULL);
	if (failing != NULL)
		unlist(failing);
	LWLockRelease(lock);
}

/* Whether a listed message is of this database, and of one consumer. */
static bool
is_of(const Failing *failing, Oid consumers, const char *consumer)
{
	return failing->key.database == MyDatabaseId &&
		failing->key.consumers == consumers &&
		(consumer == NULL ||
		 (failing->key.consumer_length == (int32) strlen(consumer) &&
		  memcmp(failing->key.consumer, consumer,
				 failing->key.consumer_length) == 0));
}

/* Forget what is listed of one consumer of this database; NULL: of all. */
void
idem_failing_forget(Oid consumers, const char *consumer)
{
	HASH_SEQ_STATUS status;
	Failing    *failing;

	if (all_failing == NULL)
		return;

	LWLockAcquire(lock, LW_EXCLUSIVE);
	hash_seq_init(&status, all_failing);
	while ((failing = hash_seq_search(&status)) != NULL)
	{
		if (is_of(failing, consumers, consumer))
			unlist(failing);
	}
	LWLockRelease(lock);
}

/*
 * idem_failures(message_id, consumer text)
 *		→ (times bigint, first_at timestamptz, last_at timestamptz)
 *
 * How often claims of one message were rolled back since the last that was
 * committed; 0 if none is known.
 *
 * Error: 55000 if that is not counted; a handler that went by 0 would try for
 * ever.
 */
PG_FUNCTION_INFO_V1(idem_failures);
Datum
idem_failures(PG_FUNCTION_ARGS)
{
	IdemCall	call;
	IdemConsumer consumer;
	FailingKey	key;
	Failing    *failing;
	TupleDesc	desc;
	Datum		values[3] = {Int64GetDatum(0)};
	bool		isnull[lengthof(values)] = {false, true, true};

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	idem_check_result_columns(desc, lengthof(values));

	idem_call_start(&call, "idem_failures()", fcinfo, 0, 1, false);
	if (all_failing == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("failures are not counted"),
				 errhint("Add idem_inbox to shared_preload_libraries, leave idem_inbox.max_failing above 0, and restart the server.")));

	/* One whose registration was rolled back belongs to nobody. */
	(void) idem_consumer_find(call.consumer_name, &consumer);
	make_key(&key, idem_relation(IDEM_CONSUMER_TABLE), call.consumer_name,
			 call.message_id);
	pad_key(&key);

	LWLockAcquire(lock, LW_SHARED);
	failing = hash_search(all_failing, &key, HASH_FIND, NULL);
	if (failing != NULL)
	{
		values[0] = Int64GetDatum(failing->times);
		values[1] = TimestampTzGetDatum(failing->first_at);
		values[2] = TimestampTzGetDatum(failing->last_at);
		isnull[1] = isnull[2] = false;
	}
	LWLockRelease(lock);
	idem_call_end(&call);

	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc),
													  values, isnull)));
}

/*
 * idem_failing_rows() → setof (consumer text, message_id idem_message_id,
 *								times bigint, first_at timestamptz,
 *								last_at timestamptz)
 *
 * For the view idem_failing.
 */
PG_FUNCTION_INFO_V1(idem_failing_rows);
Datum
idem_failing_rows(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Oid			consumers = idem_relation(IDEM_CONSUMER_TABLE);
	HASH_SEQ_STATUS status;
	Failing    *failing;

	InitMaterializedSRF(fcinfo, 0);
	if (all_failing == NULL)
		return (Datum) 0;

	LWLockAcquire(lock, LW_SHARED);
	hash_seq_init(&status, all_failing);
	while ((failing = hash_seq_search(&status)) != NULL)
	{
		text	   *id;
		Datum		values[5];
		bool		isnull[lengthof(values)] = {0};

		if (!is_of(failing, consumers, NULL))
			continue;

		id = cstring_to_text_with_len(failing->key.message_id,
									  failing->key.length);
		values[0] = PointerGetDatum(cstring_to_text_with_len(failing->key.consumer,
															 failing->key.consumer_length));
		values[1] = PointerGetDatum(id);
		values[2] = Int64GetDatum(failing->times);
		values[3] = TimestampTzGetDatum(failing->first_at);
		values[4] = TimestampTzGetDatum(failing->last_at);
		idem_row_put(rsinfo, lengthof(values), values, isnull);
	}
	LWLockRelease(lock);

	return (Datum) 0;
}
