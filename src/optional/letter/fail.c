/*-------------------------------------------------------------------------
 *
 * fail.c
 *	  idem_fail(): dead-letters a message whole, to be retried.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/letter/letter.h"
#include "optional/outbox/outbox.h"
#include "optional/table/shared.h"

enum
{
	ARG_MESSAGE_ID,
	ARG_CONSUMER,
	ARG_REASON,
	ARG_BODY,
	ARG_HEADERS,
	ARG_FINGERPRINT,
	ARG_RETRY
};

/* Read three arguments: body, headers and fingerprint.  Errors: 22023, 54000. */
void
idem_content_args(FunctionCallInfo fcinfo, int body_argno, IdemFailure *failure)
{
	failure->body = PG_ARGISNULL(body_argno) ? NULL : PG_GETARG_BYTEA_PP(body_argno);
	failure->headers = PG_ARGISNULL(body_argno + 1) ? NULL : PG_GETARG_JSONB_P(body_argno + 1);
	failure->fingerprint = idem_fingerprint_arg(fcinfo, body_argno + 2);
	idem_check_content(failure->body, failure->headers, false);
}

/*
 * The caller will acknowledge the message, so keep content that differs from
 * its record's.  Returns whether it does.
 *
 * Error: 55000 for the same content, if the record is an unfinished attempt.
 */
bool
idem_keep_other_content(const IdemClaim *claim, const IdemFailure *failure,
						const IdemRecord *record)
{
	if (idem_content_differs(failure->fingerprint, record))
	{
		Datum		details = idem_describe_failure(failure);
		Datum		known = record->values[IDEM_FINGERPRINT];

		(void) idem_shared_value("_idem_keep_mismatch",
								 IDEM_ARGS(IDEM_KEY_ARGS(&claim->key),
										   IDEM_DATUM_ARG(JSONBOID, details, false),
										   IDEM_CONTENT_ARGS(failure),
										   IDEM_DATUM_ARG(BYTEAOID, known, false)));
		return true;
	}
	idem_refuse_unfinished(claim, record);
	return false;
}

/*
 * A later call of idem_complete() would satisfy idem_inbox.require_finish.
 *
 * Error: 55000.
 */
static void
refuse_to_repeat_work(const IdemClaim *claim)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot store message \"%s\" of consumer \"%s\" for a retry in the transaction that holds its claim",
					idem_message_id_text(claim->key.message_id), claim->call.consumer_name),
			 errdetail("Its work would commit, and the retry would do that work again."),
			 errhint("Roll back before idem_fail(). If a savepoint has undone the work, call idem_release() first.")));
}

/* Whether the caller only reports on a stored letter. */
static bool
is_report(const IdemFailure *failure)
{
	static const char marker[] = "$idem_existing";
	JsonbValue	value;

	return failure->body == NULL && failure->headers != NULL &&
		JB_ROOT_IS_OBJECT(failure->headers) &&
		getKeyJsonValueFromContainer(&failure->headers->root, marker, strlen(marker), &value) != NULL &&
		value.type == jbvBool && value.val.boolean;
}

/* Whether the message was erased or forgotten.  An open letter's record stays locked. */
static bool
is_gone(IdemClaim *claim)
{
	IdemConsumer consumer;
	IdemKey		key = claim->key;
	IdemRecord	record;

	if (!idem_consumer_find(claim->call.consumer_name, &consumer))
		return true;
	key.consumer_id = consumer.id;
	(void) idem_shared_value("_idem_adopt_letter", IDEM_ARGS(IDEM_KEY_ARGS(&key)));
	do
	{
		if (!idem_find_any_record(&key, &record))
			return true;
		if (!IDEM_IS_DEAD_LETTER(&record))
			return IDEM_IS_ABANDONED(&record);
	} while (!idem_record_lock(&record));
	return false;
}

/* False if the message has been processed.  Error: 55000 for an unfinished attempt. */
static bool
fail_message(IdemClaim *claim, IdemFailure *failure)
{
	IdemRecord	record;

	for (;;)
	{
		bool		is_new = idem_claim_message(claim) == IDEM_CLAIMED;

		if (is_new ||
			(idem_remembered_claim(&claim->key, IDEM_KIND_MESSAGE) != NULL && idem_completed_here(&claim->key)))
		{
			if (!is_new && failure->retry)
				refuse_to_repeat_work(claim);
			idem_dead_record(claim, failure, failure->body == NULL);
			return true;
		}

		(void) idem_shared_value("_idem_adopt_letter", IDEM_ARGS(IDEM_KEY_ARGS(&claim->key)));
		if (!idem_record_find(&claim->key, &record) || IDEM_IS_ABANDONED(&record) ||
			(IDEM_IS_DEAD_LETTER(&record) && !idem_record_lock(&record)))
			continue;

		if (idem_keep_other_content(claim, failure, &record) || !IDEM_IS_DEAD_LETTER(&record))
			return IDEM_IS_DEAD_LETTER(&record);

		failure->is_known = true;
		if (!record.isnull[IDEM_ATTEMPT])
			failure->kind = IDEM_KIND_TWO_PHASE;
		idem_dead_letter(claim, failure);
		return true;
	}
}

/*
 * idem_fail(message_id, consumer text, reason text, body bytea, headers jsonb,
 *			 fingerprint bytea, retry bool) → bool
 */
PG_FUNCTION_INFO_V1(idem_fail);
Datum
idem_fail(PG_FUNCTION_ARGS)
{
	/* As an import: a record, but no claim whose work must follow. */
	IdemClaim	claim = {.imported = true,.received_at = GetCurrentTimestamp()};
	IdemFailure failure = {0};
	bool		stored;

	idem_call_start(&claim.call, "idem_fail()", fcinfo, ARG_MESSAGE_ID, ARG_CONSUMER, true);
	failure.reason = idem_reason_arg(fcinfo, ARG_REASON);
	failure.retry = PG_ARGISNULL(ARG_RETRY) || PG_GETARG_BOOL(ARG_RETRY);
	idem_content_args(fcinfo, ARG_BODY, &failure);

	/*
	 * idem_quarantine, where idem_dead() can go instead, has no place for a
	 * body.
	 */
	idem_shared_require();
	claim.key.message_id = claim.call.message_id;
	stored = !(is_report(&failure) && is_gone(&claim)) && fail_message(&claim, &failure);
	idem_call_end(&claim.call);

	PG_RETURN_BOOL(stored);
}
