/*-------------------------------------------------------------------------
 *
 * json_size.h
 *	  How long a jsonb value is as text, without printing it.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_JSON_SIZE_H
#define IDEM_JSON_SIZE_H

#include "core/base/base.h"

#include "utils/jsonb.h"

extern int64 idem_long_digits(const Jsonb *value);
extern void idem_check_printable(const char *name, const Jsonb *value);

#endif							/* IDEM_JSON_SIZE_H */
