/*-------------------------------------------------------------------------
 *
 * message_id.h
 *	  The order of message ids, for those who compare many.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MESSAGE_ID_H
#define IDEM_MESSAGE_ID_H

#include "postgres.h"

#include "port/pg_bswap.h"

/* Compare eight bytes in byte order. */
static inline int
idem_compare_word(const char *a, const char *b)
{
	uint64		word_a;
	uint64		word_b;

	memcpy(&word_a, a, sizeof(uint64));
	memcpy(&word_b, b, sizeof(uint64));
	if (word_a == word_b)
		return 0;
	return pg_ntoh64(word_a) < pg_ntoh64(word_b) ? -1 : 1;
}

/*
 * Byte order, a prefix first; total, since equal bytes are the same id.
 *
 * Every claim compares some thirty times on its way down the index, where a
 * call of memcmp() costs more than the comparison.
 */
static inline int
idem_compare_bytes(const char *a, int len_a, const char *b, int len_b)
{
	int			len = Min(len_a, len_b);
	int			cmp = 0;

	if (len < (int) sizeof(uint64))
		cmp = memcmp(a, b, len);
	else
	{
		int			last = len - sizeof(uint64);

		for (int i = 0; i < last && cmp == 0; i += sizeof(uint64))
			cmp = idem_compare_word(a + i, b + i);

		/* The last word overlaps what is known to be equal. */
		if (cmp == 0)
			cmp = idem_compare_word(a + last, b + last);
	}
	return cmp != 0 ? cmp : len_a - len_b;
}

/*
 * Order two IDs by their first eight bytes, which settles nearly every
 * comparison of random IDs; 0 if that is not enough, or if one lacks the short
 * header that it has in an index tuple.
 */
static inline int
idem_compare_prefix(const char *a, const char *b)
{
	const Size	least = VARHDRSZ_SHORT + sizeof(uint64);

	if (!VARATT_IS_1B(a) || VARSIZE_1B(a) < least ||
		!VARATT_IS_1B(b) || VARSIZE_1B(b) < least)
		return 0;
	return idem_compare_word(VARDATA_1B(a), VARDATA_1B(b));
}

#endif							/* IDEM_MESSAGE_ID_H */
