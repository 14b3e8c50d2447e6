/*-------------------------------------------------------------------------
 *
 * json_size.c
 *	  How long a jsonb value is as text, without printing it.
 *
 * A number such as 1e131071 takes 16 bytes in jsonb, and 131 kB as text, which
 * is the only form in which clients and dumps get it.  PostgreSQL cannot cancel
 * the printing.  schema/core/base/json_size.portable.sql has the same rules.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/json_size.h"

#include "miscadmin.h"
#include "utils/fmgrprotos.h"

/* Shorter numbers take about as much room in jsonb as in text. */
#define LONG_NUMBER_DIGITS 32

/* As for a body.  _idem_stored_headers() relies on the same limit. */
#define MAX_LONG_DIGITS (16 * 1024 * 1024)

/* A smaller value cannot hold enough numbers to exceed that. */
#define ALWAYS_PRINTABLE_BYTES 1024

/* A lower bound, which is at most four digits short. */
static int
count_digits(Numeric number)
{
	/* Four int16: the length, the weight in base 10000, the sign, the scale. */
	bytea	   *sent = DatumGetByteaP(DirectFunctionCall1(numeric_send, NumericGetDatum(number)));
	const uint8 *head = (const uint8 *) VARDATA(sent);
	int			weight = (int16) (head[2] << 8 | head[3]);
	int			scale = head[6] << 8 | head[7];

	pfree(sent);
	return 4 * Max(weight, 0) + scale;
}

/* The digits of all its long numbers. */
int64
idem_long_digits(const Jsonb *value)
{
	JsonbIterator *it = JsonbIteratorInit(unconstify(JsonbContainer *, &value->root));
	JsonbIteratorToken token;
	JsonbValue	item;
	int64		total = 0;

	while ((token = JsonbIteratorNext(&it, &item, false)) != WJB_DONE)
	{
		CHECK_FOR_INTERRUPTS();
		if ((token == WJB_VALUE || token == WJB_ELEM) && item.type == jbvNumeric)
		{
			int			digits = count_digits(item.val.numeric);

			if (digits > LONG_NUMBER_DIGITS)
				total += digits;
		}
	}
	return total;
}

/*
 * _idem_count_digits(value jsonb) → bigint
 *
 * idem_long_digits() for the shared SQL functions.
 */
PG_FUNCTION_INFO_V1(idem_count_digits);
Datum
idem_count_digits(PG_FUNCTION_ARGS)
{
	Jsonb	   *value = PG_GETARG_JSONB_P(0);
	int64		digits = idem_long_digits(value);

	PG_FREE_IF_COPY(value, 0);
	PG_RETURN_INT64(digits);
}

/*
 * Check an argument that is to be stored or hashed.  A few kilobytes could
 * otherwise take gigabytes to print, and make pg_dump fail.  What is already
 * stored is not checked again.
 *
 * Error: 54000.
 */
void
idem_check_printable(const char *name, const Jsonb *value)
{
	if (VARSIZE(value) > ALWAYS_PRINTABLE_BYTES && idem_long_digits(value) > MAX_LONG_DIGITS)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("the %s argument is too large as text", name),
				 errdetail("Its numbers print as more than 16 MB."),
				 errhint("Pass numbers with large exponents as strings.")));
}
