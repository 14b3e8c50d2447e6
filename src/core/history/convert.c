/*-------------------------------------------------------------------------
 *
 * convert.c
 *	  Converts records between rows and their packed form.
 *
 * Packed text is UTF-8, because a dump does not convert the contents of a
 * bytea.  A record that would not come back exactly is never packed.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/history.h"
#include "core/base/json_size.h"

#include "access/detoast.h"
#include "catalog/namespace.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"

/* Leaves room for a conversion within one allocation. */
#define MAX_TEXT_BYTES (MaxAllocSize / 32)

/* A result is packed as text, in which a number such as 1e131071 has 131 kB. */
#define MAX_LONG_DIGITS 65536

static bool
is_ascii(IdemBytes text)
{
	for (uint32 i = 0; i < text.length; i++)
	{
		if (IS_HIGHBIT_SET(text.data[i]))
			return false;
	}
	return true;
}

static bool
needs_conversion(IdemBytes text)
{
	int			encoding = GetDatabaseEncoding();

	return encoding != PG_UTF8 && encoding != PG_SQL_ASCII && !is_ascii(text);
}

/* Convert text in place of itself; false if a character has no equivalent. */
static bool
convert(IdemBytes *text, int from, int to)
{
	Oid			function = FindDefaultConversionProc(from, to);
	int			size = (int) text->length * MAX_CONVERSION_GROWTH + 1;
	char	   *converted = palloc(size);

	if (!OidIsValid(function) ||
		pg_do_encoding_conversion_buf(function, from, to,
									  (unsigned char *) unconstify(char *, text->data),
									  (int) text->length,
									  (unsigned char *) converted, size,
									  true) != (int) text->length)
		return false;
	*text = (IdemBytes)
	{
		converted, strlen(converted)
	};
	return true;
}

static bool
to_utf8(IdemBytes *text)
{
	IdemBytes	original = *text;
	IdemBytes	back;

	if (!needs_conversion(*text))
		return true;
	if (!convert(text, GetDatabaseEncoding(), PG_UTF8))
		return false;

	/* Some encodings have two codes for one character. */
	back = *text;
	return convert(&back, PG_UTF8, GetDatabaseEncoding()) &&
		back.length == original.length &&
		memcmp(back.data, original.data, back.length) == 0;
}

static bool
from_utf8(IdemBytes *text)
{
	if (needs_conversion(*text))
		return convert(text, PG_UTF8, GetDatabaseEncoding());
	return pg_verifymbstr(text->data, (int) text->length, true);
}

static IdemBytes
bytes_of(Datum datum)
{
	bytea	   *value = DatumGetByteaPP(datum);

	return (IdemBytes)
	{
		VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)
	};
}

static Datum
datum_of(IdemBytes bytes)
{
	return PointerGetDatum(cstring_to_text_with_len(bytes.data, (int) bytes.length));
}

static bool
has_long_numbers(Datum result)
{
	Jsonb	   *value = DatumGetJsonbP(result);
	int64		digits = idem_long_digits(value);

	if (JsonbPGetDatum(value) != result)
		pfree(value);
	return digits > MAX_LONG_DIGITS;
}

/* Set the key, its hash and its prefix; false if history cannot hold this key. */
bool
idem_pack_key(const IdemKey *key, IdemPacked *packed)
{
	packed->consumer_id = key->consumer_id;
	packed->id = bytes_of(key->message_id);

	/* The form byte of a text id is ASCII, and a UUID is not text. */
	if (packed->id.data[0] != '\0' && !to_utf8(&packed->id))
		return false;
	packed->hash = idem_key_hash(packed->consumer_id, packed->id);
	packed->prefix = idem_id_prefix(packed->id);
	return true;
}

/*
 * Set all but retained_from; false if the record has to stay a row.  The result
 * may point into the record.
 */
bool
idem_pack_record(const IdemRecord *record, IdemPacked *packed)
{
	IdemKey		key = idem_record_key(record);

	memset(packed, 0, sizeof(*packed));
	packed->received_at = DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT]);
	packed->completed_at = DatumGetTimestampTz(record->values[IDEM_COMPLETED_AT]);
	packed->committed_by = HeapTupleHeaderGetRawXmin(record->row->t_data);
	if (!record->isnull[IDEM_ATTEMPT])
		packed->attempt = DatumGetInt32(record->values[IDEM_ATTEMPT]);
	if (!record->isnull[IDEM_FINGERPRINT])
		packed->fingerprint = bytes_of(record->values[IDEM_FINGERPRINT]);
	if (!record->isnull[IDEM_DETAIL])
	{
		Jsonb	   *result = DatumGetJsonbP(record->values[IDEM_DETAIL]);
		char	   *json;

		if (has_long_numbers(JsonbPGetDatum(result)))
			return false;
		json = JsonbToCString(NULL, &result->root, VARSIZE(result));
		packed->result = (IdemBytes)
		{
			json, strlen(json)
		};
		if (packed->result.length > MAX_TEXT_BYTES || !to_utf8(&packed->result))
			return false;
	}
	if (TIMESTAMP_NOT_FINITE(packed->received_at) || !idem_pack_key(&key, packed))
		return false;

	/*
	 * SQL_ASCII text gets its encoding only from pg_dump -E.  Version 1.2
	 * packed it, so idem_pack_key() still accepts it.
	 */
	return GetDatabaseEncoding() != PG_SQL_ASCII ||
		((packed->id.data[0] == '\0' || is_ascii(packed->id)) && is_ascii(packed->result));
}

/* A quick test; if it fails, only idem_pack_record() can tell. */
bool
idem_is_surely_packable(const IdemRecord *record)
{
	return GetDatabaseEncoding() == PG_UTF8 &&
		!TIMESTAMP_NOT_FINITE(DatumGetTimestampTz(record->values[IDEM_RECEIVED_AT])) &&
		(record->isnull[IDEM_DETAIL] ||
		 (toast_raw_datum_size(record->values[IDEM_DETAIL]) < MAX_TEXT_BYTES / 32 &&
		  !has_long_numbers(record->values[IDEM_DETAIL])));
}

/*
 * Copy a packed record's key; false if it came from a database with another
 * encoding and its id cannot exist in this one.
 */
bool
idem_unpack_key(const IdemPacked *packed, IdemKey *key)
{
	IdemBytes	id = packed->id;

	if (id.data[0] != '\0' && (!from_utf8(&id) || id.length > 1 + IDEM_MAX_ID_BYTES))
		return false;
	key->consumer_id = packed->consumer_id;
	key->message_id = datum_of(id);
	return true;
}

/*
 * Copy a packed record; false if its key cannot be copied.
 *
 * Error: 22P05 if only its result cannot.
 */
bool
idem_unpack_record(const IdemPacked *packed, IdemRecord *record)
{
	IdemBytes	result = packed->result;
	IdemKey		key;

	if (!idem_unpack_key(packed, &key))
		return false;
	if (result.data != NULL && (result.length > MAX_TEXT_BYTES || !from_utf8(&result)))
		ereport(ERROR,
				(errcode(ERRCODE_UNTRANSLATABLE_CHARACTER),
				 errmsg("a stored result cannot be represented in encoding \"%s\"",
						GetDatabaseEncodingName()),
				 errhint("Restore the dump into a database with its original encoding.")));

	memset(record, 0, sizeof(*record));
	record->table = IDEM_PACKED;
	record->xmin = FrozenTransactionId;
	record->committed_by = packed->committed_by;
	record->values[IDEM_RECEIVED_AT] = TimestampTzGetDatum(packed->received_at);
	record->values[IDEM_COMPLETED_AT] = TimestampTzGetDatum(packed->completed_at);
	record->values[IDEM_CONSUMER_ID] = Int32GetDatum(packed->consumer_id);
	record->values[IDEM_ATTEMPT] = Int32GetDatum(packed->attempt);
	record->values[IDEM_MESSAGE_ID] = key.message_id;
	record->isnull[IDEM_LEASE_UNTIL] = true;
	record->isnull[IDEM_ATTEMPT] = packed->attempt == 0;
	record->isnull[IDEM_FINGERPRINT] = packed->fingerprint.data == NULL;
	record->isnull[IDEM_DETAIL] = result.data == NULL;
	if (packed->fingerprint.data != NULL)
		record->values[IDEM_FINGERPRINT] = datum_of(packed->fingerprint);
	if (result.data != NULL)
		record->values[IDEM_DETAIL] =
			DirectFunctionCall1(jsonb_in,
								CStringGetDatum(pnstrdup(result.data, result.length)));
	return true;
}
