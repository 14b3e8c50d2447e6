/*-------------------------------------------------------------------------
 *
 * message_key.c
 *	  The type idem_message_id: a message's id as text for people and as
 *	  bytes in memcmp order for the index.
 *
 * The first byte tells the form: a canonical lower-case UUID is kept as its
 * 16 bytes, anything else as it is.  No other spelling of a UUID is taken for
 * one, so that the way back to text gives the very same bytes.  Order is
 * kept, not hashed away: UUIDv7, ULID and offset ids then enter the index at
 * its right edge instead of on a random page.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"
#include "core/base/message_id.h"

#include "catalog/pg_type.h"
#include "lib/stringinfo.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "parser/parse_coerce.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/uuid.h"

/* Forms of an id, in index order. */
#define FORM_UUID	'\0'
#define FORM_BYTES	'\1'

#define UUID_TEXT_LEN	36

/* Where a canonical UUID has its dashes, and where its bytes. */
#define IS_DASH(i) ((i) == 8 || (i) == 13 || (i) == 18 || (i) == 23)
static const unsigned char uuid_places[UUID_LEN] = {
	0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34
};

/* Values of the lower-case hexadecimal digits, plus 1; 0: no digit. */
static const unsigned char hex_value[256] = {
	['0'] = 1,
	['1'] = 2,
	['2'] = 3,
	['3'] = 4,
	['4'] = 5,
	['5'] = 6,
	['6'] = 7,
	['7'] = 8,
	['8'] = 9,
	['9'] = 10,
	['a'] = 11,
	['b'] = 12,
	['c'] = 13,
	['d'] = 14,
	['e'] = 15,
	['f'] = 16
};

/* The 16 bytes of a canonical lower-case UUID; false if it is none. */
static bool
parse_uuid(const char *s, int len, unsigned char *bytes)
{
	unsigned char all = 0;

	if (len != UUID_TEXT_LEN ||
		s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-')
		return false;

	for (int i = 0; i < UUID_LEN; i++)
	{
		const unsigned char *digits = (const unsigned char *) s + uuid_places[i];
		unsigned char high = hex_value[digits[0]] - 1;
		unsigned char low = hex_value[digits[1]] - 1;

		all |= high | low;
		bytes[i] = high << 4 | low;
	}

	/* What is no digit has all bits set. */
	return all < 16;
}

static void
print_uuid(const unsigned char *bytes, char *s)
{
	static const char digits[] = "0123456789abcdef";

	for (int i = 0; i < UUID_TEXT_LEN;)
	{
		if (IS_DASH(i))
			s[i++] = '-';
		s[i++] = digits[*bytes >> 4];
		s[i++] = digits[*bytes++ & 15];
	}
}

static bytea *
store_id(char form, const void *bytes, int len)
{
	bytea	   *id = (bytea *) palloc(VARHDRSZ + 1 + len);

	SET_VARSIZE(id, VARHDRSZ + 1 + len);
	*VARDATA(id) = form;
	memcpy(VARDATA(id) + 1, bytes, len);
	return id;
}

/* Make an id of its text's bytes; the one place that checks its length. */
static bytea *
make_id(const char *s, int len)
{
	unsigned char uuid[UUID_LEN];

	if (len == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("message id must not be empty"),
				 errdetail("All messages without an id would be one."),
				 errhint("Pass the id that the producer gave the message.")));
	if (len > IDEM_MAX_ID_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("message id is too long"),
				 errdetail("It has %d bytes, %d are allowed; it begins with \"%.*s\".",
						   len, IDEM_MAX_ID_BYTES,
						   pg_mbcliplen(s, len, 40), s),
				 errhint("Pass idem_short_id(id) instead, in every call of this consumer: it makes a digest of a long id and leaves the others as they are.")));

	if (parse_uuid(s, len, uuid))
		return store_id(FORM_UUID, uuid, UUID_LEN);
	return store_id(FORM_BYTES, s, len);
}

/* The id's text, not NUL-terminated in *s. */
static int
print_id(Datum datum, char *s)
{
	bytea	   *id = DatumGetByteaPP(datum);
	int			len = VARSIZE_ANY_EXHDR(id) - 1;

	if (*VARDATA_ANY(id) == FORM_UUID)
	{
		print_uuid((unsigned char *) VARDATA_ANY(id) + 1, s);
		return UUID_TEXT_LEN;
	}
	memcpy(s, VARDATA_ANY(id) + 1, len);
	return len;
}

/*
 * A message id of its text, as an idem_message_id datum.
 *
 * Error: 22023 if empty or longer than 1024 bytes.
 */
Datum
idem_message_id_make(text *message_id)
{
	return PointerGetDatum(make_id(VARDATA_ANY(message_id),
								   VARSIZE_ANY_EXHDR(message_id)));
}

/*
 * As which type an id of a type is taken: an application holds it as a text, a
 * uuid or a number, and its driver sends it as such.
 *
 * Error: 42804 for any other type.
 */
Oid
idem_id_type(Oid type)
{
	switch (type)
	{
		case TEXTOID:
		case BPCHAROID:
		case UUIDOID:
		case INT2OID:
		case INT4OID:
		case INT8OID:
			return type;
	}
	if (OidIsValid(type) && getBaseType(type) != type)
		return idem_id_type(getBaseType(type));
	if (OidIsValid(type) && IsBinaryCoercible(type, TEXTOID))
		return TEXTOID;

	ereport(ERROR,
			(errcode(ERRCODE_DATATYPE_MISMATCH),
			 errmsg("message id must not be of type %s", format_type_be(type)),
			 errhint("Pass it as text, uuid or an integer.")));
}

/* An id given as text; NULL if it is of another type. */
text *
idem_id_text(Datum id, Oid type)
{
	if (type == TEXTOID)
		return DatumGetTextPP(id);
	if (type == BPCHAROID)
		return DatumGetTextPP(DirectFunctionCall1(rtrim1, id));
	return NULL;
}

/*
 * A message id of a uuid or a number, as an idem_message_id datum: the same as
 * that of its text, but without it.
 */
Datum
idem_message_id_convert(Datum id, Oid type)
{
	char		digits[MAXINT8LEN + 1];
	int64		number;
	int			len;

	if (type == UUIDOID)
		return PointerGetDatum(store_id(FORM_UUID, DatumGetUUIDP(id)->data,
										UUID_LEN));

	number = type == INT8OID ? DatumGetInt64(id)
		: type == INT4OID ? DatumGetInt32(id) : DatumGetInt16(id);
	len = pg_lltoa(number, digits);
	return PointerGetDatum(store_id(FORM_BYTES, digits, len));
}

PG_FUNCTION_INFO_V1(idem_message_id_in);
Datum
idem_message_id_in(PG_FUNCTION_ARGS)
{
	char	   *s = PG_GETARG_CSTRING(0);

	PG_RETURN_BYTEA_P(make_id(s, strlen(s)));
}

/* The text of an idem_message_id datum. */
char *
idem_message_id_text(Datum message_id)
{
	char		s[IDEM_MAX_ID_BYTES];

	return pnstrdup(s, print_id(message_id, s));
}

PG_FUNCTION_INFO_V1(idem_message_id_out);
Datum
idem_message_id_out(PG_FUNCTION_ARGS)
{
	PG_RETURN_CSTRING(idem_message_id_text(PG_GETARG_DATUM(0)));
}

/* On the wire a message id is text, as every driver can send and read it. */
PG_FUNCTION_INFO_V1(idem_message_id_recv);
Datum
idem_message_id_recv(PG_FUNCTION_ARGS)
{
	StringInfo	buf = (StringInfo) PG_GETARG_POINTER(0);
	int			len;
	char	   *s = pq_getmsgtext(buf, buf->len - buf->cursor, &len);

	PG_RETURN_BYTEA_P(make_id(s, len));
}

PG_FUNCTION_INFO_V1(idem_message_id_send);
Datum
idem_message_id_send(PG_FUNCTION_ARGS)
{
	char		s[IDEM_MAX_ID_BYTES];
	StringInfoData buf;
	int			len = print_id(PG_GETARG_DATUM(0), s);

	pq_begintypsend(&buf);
	pq_sendtext(&buf, s, len);
	PG_RETURN_BYTEA_P(pq_endtypsend(&buf));
}

PG_FUNCTION_INFO_V1(idem_message_id_from_text);
Datum
idem_message_id_from_text(PG_FUNCTION_ARGS)
{
	PG_RETURN_DATUM(idem_message_id_make(PG_GETARG_TEXT_PP(0)));
}

/* The text of an idem_message_id datum, as a text datum. */
Datum
idem_message_id_text_datum(Datum message_id)
{
	char		s[IDEM_MAX_ID_BYTES];

	return PointerGetDatum(cstring_to_text_with_len(s, print_id(message_id, s)));
}

PG_FUNCTION_INFO_V1(idem_message_id_to_text);
Datum
idem_message_id_to_text(PG_FUNCTION_ARGS)
{
	PG_RETURN_DATUM(idem_message_id_text_datum(PG_GETARG_DATUM(0)));
}

/* An id as it lies in an index page or a scan key needs no detoasting. */
static inline bytea *
plain_id(Datum datum)
{
	bytea	   *id = (bytea *) DatumGetPointer(datum);

	if (VARATT_IS_COMPRESSED(id) || VARATT_IS_EXTERNAL(id))
		id = DatumGetByteaPP(datum);
	return id;
}

/* The order of two ids. */
int
idem_message_id_compare(Datum datum_a, Datum datum_b)
{
	bytea	   *id_a = plain_id(datum_a);
	bytea	   *id_b = plain_id(datum_b);
	int			cmp = idem_compare_bytes(VARDATA_ANY(id_a),
										 VARSIZE_ANY_EXHDR(id_a),
										 VARDATA_ANY(id_b),
										 VARSIZE_ANY_EXHDR(id_b));

	if (unlikely((Pointer) id_a != DatumGetPointer(datum_a)))
		pfree(id_a);
	if (unlikely((Pointer) id_b != DatumGetPointer(datum_b)))
		pfree(id_b);
	return cmp;
}

static int
compare(FunctionCallInfo fcinfo)
{
	return idem_message_id_compare(PG_GETARG_DATUM(0), PG_GETARG_DATUM(1));
}

PG_FUNCTION_INFO_V1(idem_message_id_cmp);
Datum
idem_message_id_cmp(PG_FUNCTION_ARGS)
{
	int			cmp = idem_compare_prefix(PG_GETARG_POINTER(0), PG_GETARG_POINTER(1));

	PG_RETURN_INT32(cmp != 0 ? cmp : compare(fcinfo));
}

PG_FUNCTION_INFO_V1(idem_message_id_lt);
Datum
idem_message_id_lt(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(compare(fcinfo) < 0);
}

PG_FUNCTION_INFO_V1(idem_message_id_le);
Datum
idem_message_id_le(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(compare(fcinfo) <= 0);
}

PG_FUNCTION_INFO_V1(idem_message_id_eq);
Datum
idem_message_id_eq(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(compare(fcinfo) == 0);
}

/* That function for a scan key.  A new session would pay dearly for looking it up. */
FmgrInfo *
idem_message_id_equality(void)
{
	static FmgrInfo equality = {.fn_addr = idem_message_id_eq,.fn_nargs = 2,.fn_strict = true};

	return &equality;
}

PG_FUNCTION_INFO_V1(idem_message_id_ne);
Datum
idem_message_id_ne(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(compare(fcinfo) != 0);
}

PG_FUNCTION_INFO_V1(idem_message_id_ge);
Datum
idem_message_id_ge(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(compare(fcinfo) >= 0);
}

PG_FUNCTION_INFO_V1(idem_message_id_gt);
Datum
idem_message_id_gt(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(compare(fcinfo) > 0);
}
