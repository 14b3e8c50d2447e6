/*-------------------------------------------------------------------------
 *
 * fuzz.h
 *	  What the fuzz targets share.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_FUZZ_H
#define IDEM_FUZZ_H

#include "postgres.h"

/* In assertion-free servers, too. */
static inline void
check(bool holds, const char *what)
{
	if (!holds)
	{
		fprintf(stderr, "does not hold: %s\n", what);
		abort();
	}
}

extern void fuzz_block(const uint8_t *data, size_t size);

#endif							/* IDEM_FUZZ_H */
