/*-------------------------------------------------------------------------
 *
 * strict.c
 *	  idem_claim_strict(): a claim that stops a pipeline by itself.
 *
 * In a pipeline claim, work and commit are sent at once, before anybody has
 * seen the claim's outcome.  So whatever is not claimed is an error here, and
 * the server skips the rest.  Each outcome has a SQLSTATE of its own; the class
 * "ID" is one that the SQL standard leaves to implementations.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/batch/batch.h"
#include "core/base/settings.h"

#include "catalog/namespace.h"
#include "utils/lsyscache.h"

/* The errors' table name, by which programs know whose they are. */
#define TABLE_NAME "idem_inbox"

static emit_log_hook_type next_log_hook = NULL;

/*
 * Keep the server's log quiet about expected answers: they are no errors to
 * who runs the server.  But where no client is told, as in a subscription's
 * worker, the log is all that anybody has.
 */
static void
log_strict(ErrorData *edata)
{
	if (next_log_hook != NULL)
		next_log_hook(edata);
	if (!idem_log_strict && edata->elevel == ERROR && edata->output_to_client &&
		edata->table_name != NULL &&
		strcmp(edata->table_name, TABLE_NAME) == 0 &&
		(edata->sqlerrcode == IDEM_ERRCODE_DUPLICATE ||
		 edata->sqlerrcode == IDEM_ERRCODE_BUSY ||
		 edata->sqlerrcode == IDEM_ERRCODE_OUT_OF_ORDER ||
		 edata->sqlerrcode == IDEM_ERRCODE_IN_PROGRESS))
		edata->output_to_server = false;
}

void
idem_strict_init(void)
{
	next_log_hook = emit_log_hook;
	emit_log_hook = log_strict;
}

/*
 * For ereport(): name message and consumer, and say in the fields for programs
 * that the error is this extension's.
 */
static int
about(const IdemClaim *claim)
{
	Oid			schema = get_rel_namespace(idem_relation(IDEM_RING_TABLE));

	errdetail("Message \"%s\", consumer \"%s\".",
			  idem_message_id_text(claim->key.message_id),
			  claim->call.consumer_name);
	err_generic_string(PG_DIAG_SCHEMA_NAME, get_namespace_name(schema));
	return err_generic_string(PG_DIAG_TABLE_NAME, TABLE_NAME);
}

/*
 * Raise an error for any outcome but claimed.
 *
 * claimed_here: this transaction claimed the message earlier.  The error rolls
 * that claim back, so it must not be one on which a consumer acknowledges.
 */
void
idem_require_claimed(const IdemClaim *claim, IdemOutcome outcome,
					 bool claimed_here)
{
	if (claimed_here)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("message was claimed before in this transaction"),
				 about(claim),
				 errhint("Have it redelivered, since the first claim is rolled back. PostgreSQL may call a function more than once in a statement; let the claim be one of its own.")));

	switch (outcome)
	{
		case IDEM_CLAIMED:
			break;
		case IDEM_DUPLICATE:
			ereport(ERROR,
					(errcode(IDEM_ERRCODE_DUPLICATE),
					 errmsg("message has been processed already"),
					 about(claim),
					 errhint("Acknowledge it.")));
			break;
		case IDEM_BUSY:
			ereport(ERROR,
					(errcode(IDEM_ERRCODE_BUSY),
					 errmsg("message is held by another transaction"),
					 about(claim),
					 errhint("Have it redelivered later.")));
			break;
		case IDEM_IN_PROGRESS:
			ereport(ERROR,
					(errcode(IDEM_ERRCODE_IN_PROGRESS),
					 errmsg("message is in progress"),
					 about(claim),
					 errhint("Have it redelivered later.")));
			break;
		case IDEM_NEEDS_RECONCILIATION:
			ereport(ERROR,
					(errcode(IDEM_ERRCODE_NEEDS_RECONCILIATION),
					 errmsg("message was left half-done"),
					 about(claim),
					 errhint("Call idem_takeover() first, then ask the external system whether the side effect happened.")));
			break;
		case IDEM_MISMATCH:
			ereport(ERROR,
					(errcode(IDEM_ERRCODE_MISMATCH),
					 errmsg("message has other content than before"),
					 about(claim),
					 errhint("Dead-letter it. To have it listed in idem_attention, repeat the call with idem_claim() and commit.")));
			break;
		case IDEM_OUT_OF_ORDER:
			ereport(ERROR,
					(errcode(IDEM_ERRCODE_OUT_OF_ORDER),
					 errmsg("an earlier position of the stream has not been processed"),
					 about(claim),
					 errhint("Retry later, or resume reading after idem_position().")));
			break;
	}
}

/*
 * idem_claim_strict(message_id, consumer text, fingerprint bytea,
 *					 max_wait interval) → idem_outcome
 *
 * As idem_claim(), but returns only what is claimed.
 *
 * Errors: ID001 duplicate, ID002 busy, ID003 in progress, ID004 needs
 * reconciliation, ID005 mismatch; 55000 if this transaction has claimed it.
 */
PG_FUNCTION_INFO_V1(idem_claim_strict);
Datum
idem_claim_strict(PG_FUNCTION_ARGS)
{
	IdemClaim	claim = {.strict = true};
	IdemOutcome outcome = idem_call_claim(&claim, "idem_claim_strict()",
										  fcinfo);

	if (outcome != IDEM_CLAIMED)
		idem_require_claimed(&claim, outcome, idem_completed_here(&claim.key));
	return idem_outcome_datum(outcome);
}
