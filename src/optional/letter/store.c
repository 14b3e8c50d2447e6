/*-------------------------------------------------------------------------
 *
 * store.c
 *	  Stores a dead letter.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "core/base/json_size.h"
#include "optional/outbox/outbox.h"
#include "optional/table/shared.h"
#include "optional/watch/watch.h"

#include "utils/array.h"
#include "utils/json.h"

/* As in _idem_cut_reason(). */
#define MAX_REASON_CHARACTERS 10000

/* Why a message is dead-lettered, cut to its limit.  Error: 22004 if null. */
text *
idem_reason_arg(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("reason must not be null"),
				 errhint("Pass the last error's message, for example.")));
	return DatumGetTextPP(DirectFunctionCall2(text_left, PG_GETARG_DATUM(argno),
											  Int32GetDatum(MAX_REASON_CHARACTERS)));
}

/* A payload argument, or NULL if it is null.  Error: 54000. */
Jsonb *
idem_payload_arg(FunctionCallInfo fcinfo, int argno)
{
	Jsonb	   *payload;

	if (PG_ARGISNULL(argno))
		return NULL;
	payload = PG_GETARG_JSONB_P(argno);
	idem_check_printable("payload", payload);
	return payload;
}

/* A payload can have hundreds of megabytes, and this copies it only once. */
static Datum
add_payload(Datum details, Jsonb *payload)
{
	Datum		name = CStringGetTextDatum("payload");
	ArrayType  *path = construct_array(&name, 1, TEXTOID, -1, false, TYPALIGN_INT);

	return DirectFunctionCall4(jsonb_set, details, PointerGetDatum(path),
							   JsonbPGetDatum(payload), BoolGetDatum(true));
}

/* The caller, and why it dead-letters a message, as jsonb. */
Datum
idem_describe_failure(const IdemFailure *failure)
{
	StringInfoData why;
	Datum		details;

	initStringInfo(&why);
	appendStringInfoString(&why, "{\"reason\": ");
	escape_json(&why, text_to_cstring(failure->reason));
	if (failure->kind == IDEM_KIND_POSITION)
		appendStringInfoString(&why, ", \"stream\": true");
	appendStringInfoChar(&why, '}');
	details = DirectFunctionCall2(jsonb_concat, idem_describe_caller(),
								  DirectFunctionCall1(jsonb_in,
													  CStringGetDatum(why.data)));
	return failure->payload == NULL ? details : add_payload(details, failure->payload);
}

/* False if the letter was open already. */
static bool
store(const IdemKey *key, const IdemFailure *failure)
{
	Datum		details = idem_describe_failure(failure);
	const char *kind = failure->kind == IDEM_KIND_POSITION ? "position"
	: failure->kind == IDEM_KIND_TWO_PHASE ? "attempt" : "message";

	return idem_shared_bool("_idem_store_letter",
							IDEM_ARGS(IDEM_KEY_ARGS(key), IDEM_TEXT_ARG(kind),
									  IDEM_DATUM_ARG(JSONBOID, details, false),
									  IDEM_CONTENT_ARGS(failure), IDEM_BOOL_ARG(failure->retry),
									  IDEM_BOOL_ARG(!failure->is_known)));
}

/* List a message in idem_attention instead of idem_failing. */
void
idem_dead_letter(const IdemClaim *claim, const IdemFailure *failure)
{
	if (store(&claim->key, failure) || !failure->retry)
	{
		idem_announce(&claim->call);
		ereport(LOG,
				(errmsg("message \"%s\" of consumer \"%s\" was given up",
						idem_message_id_text(claim->key.message_id),
						claim->call.consumer_name),
				 errdetail("%s", text_to_cstring(failure->reason)),
				 errhint("See idem_attention.")));
	}
	idem_outbox_discard(&claim->key);

	/* If this rolls back, its failures are counted from zero. */
	idem_failing_claim_ended(idem_relation(IDEM_CONSUMER_TABLE),
							 claim->call.consumer_name,
							 claim->key.message_id, true);
}

/*
 * Dead-letter a message whose record this transaction has written.
 *
 * claimable: its next copy is to be claimed.
 */
void
idem_dead_record(const IdemClaim *claim, IdemFailure *failure, bool claimable)
{
	IdemRecord	record;

	if (idem_record_find(&claim->key, &record))
	{
		if (!record.isnull[IDEM_ATTEMPT])
			failure->kind = IDEM_KIND_TWO_PHASE;
		if (failure->fingerprint != NULL)
		{
			record.values[IDEM_FINGERPRINT] = PointerGetDatum(failure->fingerprint);
			record.isnull[IDEM_FINGERPRINT] = false;
		}
		if (!idem_mark_record(&record, claimable))
			elog(ERROR, "could not update a record that this transaction wrote");
	}
	idem_dead_letter(claim, failure);
}
