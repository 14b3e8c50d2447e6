/*-------------------------------------------------------------------------
 *
 * registrar.c
 *	  Registers a consumer for its first claim, in a worker of its own, so
 *	  that the row is committed while the claim's handler still works.
 *
 * The claim waits for the worker, which the deadlock detector does not see.
 * So the worker waits for nobody in turn who might wait for the claim: locks
 * that are not free at once, or nearly so, are reason enough to give up.  Nor
 * does the worker see what the claim's own transaction has not committed: the
 * extension, or the role.  Whenever it gives up, the claim inserts the row
 * itself; so no error is lost here, the claim meets it again.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"
#include "core/consumer/consumer.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "utils/acl.h"
#include "utils/guc.h"

/* An index that somebody added may hang, and the claim with it. */
#define REGISTRATION_TIME_MS 1000

typedef struct Request
{
	char		name[IDEM_MAX_ID_BYTES + 1];
	char		owner[NAMEDATALEN];
	bool		done;
} Request;

/* Have a worker register a consumer; see IdemRegistrar. */
static bool
register_consumer(const char *name, const char *owner)
{
	static bool out_of_slots = false;
	dsm_segment *segment;
	Request    *request;
	bool		done;

	/* Single-user mode has no workers. */
	if (!IsUnderPostmaster)
		return false;

	segment = dsm_create(sizeof(Request), DSM_CREATE_NULL_IF_MAXSEGMENTS);
	if (segment == NULL)
		return false;
	request = dsm_segment_address(segment);
	strlcpy(request->name, name, sizeof(request->name));
	strlcpy(request->owner, owner, sizeof(request->owner));
	request->done = false;

	if (idem_run_worker("idem_inbox registrar", "idem_registrar_main",
						MyDatabaseId, segment))
		out_of_slots = false;
	else if (!out_of_slots)
	{
		out_of_slots = true;
		ereport(LOG,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("no background worker slot to register consumer \"%s\"",
						name),
				 errdetail("Its other claims wait until the transaction of the first one has ended."),
				 errhint("You might need to increase max_worker_processes.")));
	}
	done = request->done;
	dsm_detach(segment);

	return done;
}

void
idem_registrar_init(void)
{
	idem_call_to_register(register_consumer);
}

/* What this worker is for. */
static Request *task;

/* Insert the consumer; false if somebody is in the way. */
static bool
insert_consumer(void)
{
	TransactionId pending;

	return OidIsValid(get_role_oid(task->owner, true)) &&
		idem_lock(IDEM_CONSUMER_TABLE, RowExclusiveLock, false) &&
		idem_consumer_insert(task->name, task->owner,
							 &pending) == IDEM_FOUND;
}

/* The worker: registers one consumer. */
void
idem_registrar_main(Datum arg)
{
	task = idem_worker_attach();
	if (task == NULL)
		return;					/* the claim is gone */

	PG_TRY();
	{
		/* Catalogs may be locked, too. */
		SetConfigOption("lock_timeout", "100ms", PGC_SUSET, PGC_S_OVERRIDE);
		idem_worker_connect(DatumGetObjectId(arg), BGWORKER_BYPASS_ALLOWCONN);

		/* The claim may write, whatever is the default here. */
		SetConfigOption("default_transaction_read_only", "off",
						PGC_SUSET, PGC_S_OVERRIDE);

		/* Whoever flushes a record of the consumer flushes this before it. */
		SetConfigOption("synchronous_commit", "off",
						PGC_SUSET, PGC_S_OVERRIDE);
		task->done = idem_worker_perform("registering a consumer",
										 REGISTRATION_TIME_MS,
										 insert_consumer);
	}
	PG_CATCH();
	{
		/* The transaction is rolled back when the worker ends. */
		FlushErrorState();
	}
	PG_END_TRY();
}
