/*-------------------------------------------------------------------------
 *
 * batch.c
 *	  idem_claim_many(): a broker's batch in one call.
 *
 * Messages are claimed in key order, whatever their order in the batch: two
 * batches that overlap then meet the first message they share in the same
 * state, and the one that waits there holds none that the other still needs.
 * So batches of one consumer never deadlock, as long as a transaction claims
 * one batch.
 *
 *-------------------------------------------------------------------------
 */
#include "optional/batch/batch.h"

#include "funcapi.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

/* One message of a batch. */
typedef struct Element
{
	int			position;		/* in the batch, from 0 */
	Datum		key;			/* its idem_message_id */
} Element;

typedef struct Batch
{
	IdemClaim	claim;			/* what all have in common */
	int			n;
	Datum	   *ids;			/* idem_message_ids in the order given */
	bytea	  **fingerprints;	/* as given; NULL: there are none */
	Element    *elements;		/* in key order */
	IdemOutcome *outcomes;		/* in the order given */
} Batch;

static bytea *
fingerprint_of(const Batch *batch, const Element *element)
{
	return batch->fingerprints != NULL
		? batch->fingerprints[element->position] : NULL;
}

/*
 * The elements of an array argument and their type, or NULL for a NULL
 * argument.
 *
 * Error: 2202E if it has more than one dimension.
 */
Datum *
idem_array_arg(FunctionCallInfo fcinfo, int argno, const char *name,
			   Oid *type, bool **isnull, int *n)
{
	ArrayType  *array;

	if (PG_ARGISNULL(argno))
		return NULL;

	array = PG_GETARG_ARRAYTYPE_P(argno);
	if (ARR_NDIM(array) > 1)
		ereport(ERROR,
				(errcode(ERRCODE_ARRAY_SUBSCRIPT_ERROR),
				 errmsg("%s must have one dimension", name),
				 errdetail("It has %d.", ARR_NDIM(array))));
	return idem_array_elements(array, type, isnull, n);
}

/* Say in errors which message they are about. */
static void
name_element(Batch *batch, int position)
{
	batch->claim.call.message_id = batch->ids[position];
	batch->claim.call.position = position + 1;
}

static void
name_none(IdemCall *call)
{
	call->message_id = 0;
	call->given_id = NULL;
	call->position = 0;
}

/* By key; those of one key as they came. */
static int
compare_elements(const void *a, const void *b)
{
	const Element *x = (const Element *) a;
	const Element *y = (const Element *) b;
	int			cmp = idem_message_id_compare(x->key, y->key);

	return cmp != 0 ? cmp : x->position - y->position;
}

/*
 * The argument as message ids, in the order given; NULL for a NULL argument.
 *
 * Errors: 22004 for a null element, 22023 for what is no message id, 42804 for
 * ids of another type.
 */
Datum *
idem_message_ids_arg(FunctionCallInfo fcinfo, int argno, IdemCall *call, int *n)
{
	Oid			type;
	bool	   *isnull;
	Datum	   *ids = idem_array_arg(fcinfo, argno, "message_ids", &type, &isnull, n);

	if (ids == NULL)
		return NULL;

	type = idem_id_type(type);
	for (int i = 0; i < *n; i++)
	{
		if (isnull[i])
			ereport(ERROR,
					(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
					 errmsg("message id must not be null"),
					 errdetail("Element %d of message_ids is null.", i + 1),
					 errhint("Pass the id that the producer gave the message.")));
		call->position = i + 1;
		idem_call_take_message(call, ids[i], type);
		ids[i] = call->message_id;
		name_none(call);
	}
	return ids;
}

/*
 * Whether an argument is the default that stands for all messages, an empty
 * string at subscript 0; see _idem_all_ids().
 */
bool
idem_message_ids_omitted(FunctionCallInfo fcinfo, int argno)
{
	ArrayType  *ids;

	if (PG_ARGISNULL(argno))
		return false;
	ids = PG_GETARG_ARRAYTYPE_P(argno);
	return ARR_ELEMTYPE(ids) == TEXTOID && ARR_NDIM(ids) == 1 && ARR_LBOUND(ids)[0] == 0 &&
		ARR_DIMS(ids)[0] == 1 && !ARR_HASNULL(ids) &&
		VARSIZE_ANY_EXHDR((char *) ids + ARR_OVERHEAD_NONULLS(1)) == 0;
}

/* Take the argument as the batch's messages; error 22004 for NULL. */
static void
take_messages(Batch *batch, FunctionCallInfo fcinfo, int argno)
{
	batch->ids = idem_message_ids_arg(fcinfo, argno, &batch->claim.call,
									  &batch->n);
	if (batch->ids == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("message_ids must not be null"),
				 errhint("Pass an empty array for no messages.")));

	batch->elements = palloc(batch->n * sizeof(Element));
	for (int i = 0; i < batch->n; i++)
	{
		batch->elements[i].position = i;
		batch->elements[i].key = batch->ids[i];
	}
	qsort(batch->elements, batch->n, sizeof(Element), compare_elements);
}

static void
claim_one(Batch *batch, const Element *element)
{
	IdemClaim  *claim = &batch->claim;

	name_element(batch, element->position);
	claim->key.message_id = element->key;
	claim->fingerprint = fingerprint_of(batch, element);
	batch->outcomes[element->position] = idem_claim_message(claim);
	name_none(&batch->claim.call);
}

/* Claim the batch, in key order. */
static void
claim_batch(Batch *batch)
{
	MemoryContext context = AllocSetContextCreate(CurrentMemoryContext,
												  "idem_claim_many",
												  ALLOCSET_DEFAULT_SIZES);
	MemoryContext old_context = MemoryContextSwitchTo(context);

	for (int i = 0; i < batch->n; i++)
	{
		claim_one(batch, &batch->elements[i]);
		MemoryContextReset(context);
	}
	MemoryContextSwitchTo(old_context);
	MemoryContextDelete(context);
}

/*
 * The argument as one fingerprint a message, NULL where it is unknown; NULL
 * if not given.
 *
 * Errors: 2202E if they are not as many, 22023 for what is no fingerprint.
 */
static bytea **
fingerprints_arg(FunctionCallInfo fcinfo, int argno, Batch *batch)
{
	Oid			type;
	bool	   *isnull;
	int			n;
	Datum	   *elements = idem_array_arg(fcinfo, argno, "fingerprints", &type,
										  &isnull, &n);
	bytea	  **fingerprints;

	if (elements == NULL)
		return NULL;
	if (n != batch->n)
		ereport(ERROR,
				(errcode(ERRCODE_ARRAY_SUBSCRIPT_ERROR),
				 errmsg("there must be as many fingerprints as message ids"),
				 errdetail("Fingerprints: %d, message ids: %d.",
						   n, batch->n),
				 errhint("Pass NULL for a message whose fingerprint is unknown.")));

	fingerprints = palloc(n * sizeof(bytea *));
	for (int i = 0; i < n; i++)
	{
		name_element(batch, i);
		fingerprints[i] = isnull[i]
			? NULL : idem_check_fingerprint(DatumGetByteaPP(elements[i]));
	}
	name_none(&batch->claim.call);
	return fingerprints;
}

/*
 * idem_claim_many(message_ids[], consumer text, fingerprints bytea[],
 *				   max_wait interval) → setof (message_id text,
 *				   outcome idem_outcome)
 *
 * One row an element, in the order given.  max_wait is for the whole call.
 */
PG_FUNCTION_INFO_V1(idem_claim_many);
Datum
idem_claim_many(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Batch		batch = {0};
	IdemClaim  *claim = &batch.claim;

	InitMaterializedSRF(fcinfo, 0);
	idem_watch_cursor(fcinfo);
	idem_note_batch();
	idem_call_start(&claim->call, "idem_claim_many()", fcinfo, -1, 1, true);
	take_messages(&batch, fcinfo, 0);
	batch.fingerprints = fingerprints_arg(fcinfo, 2, &batch);
	idem_patience_arg(fcinfo, 3, &claim->patience);

	batch.outcomes = palloc(batch.n * sizeof(IdemOutcome));

	/* An error about the consumer should not blame the first message. */
	if (batch.n > 0)
		(void) idem_consumer_find_or_register(claim->call.consumer_name,
											  &claim->patience,
											  &claim->consumer);
	claim_batch(&batch);
	idem_call_end(&claim->call);

	for (int i = 0; i < batch.n; i++)
	{
		Datum		values[] = {
			idem_message_id_text_datum(batch.ids[i]),
			idem_outcome_datum(batch.outcomes[i])
		};
		bool		nulls[lengthof(values)] = {0};

		idem_row_put(rsinfo, lengthof(values), values, nulls);
		pfree(DatumGetPointer(values[0]));
	}
	return (Datum) 0;
}
