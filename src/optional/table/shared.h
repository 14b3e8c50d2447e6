/*-------------------------------------------------------------------------
 *
 * shared.h
 *	  Calls the shared SQL functions.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_SHARED_H
#define IDEM_SHARED_H

#include "core/table/hazard.h"
#include "core/table/table.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"

/* An argument.  A list of them ends with one whose type is InvalidOid. */
typedef struct IdemArg
{
	Oid			type;
	Datum		value;
	bool		isnull;
} IdemArg;

#define IDEM_ARGS(...) ((const IdemArg[]) {__VA_ARGS__, {InvalidOid, 0, true}})
#define IDEM_NO_ARGS ((const IdemArg[]) {{InvalidOid, 0, true}})
#define IDEM_DATUM_ARG(type, value, isnull) {type, value, isnull}
#define IDEM_INT_ARG(value) {INT4OID, Int32GetDatum(value), false}
#define IDEM_BOOL_ARG(value) {BOOLOID, BoolGetDatum(value), false}
#define IDEM_TEXT_ARG(value) {TEXTOID, CStringGetTextDatum(value), false}
#define IDEM_POINTER_ARG(type, value) {type, PointerGetDatum(value), (value) == NULL}
#define IDEM_CALLERS_ARG(type, n) {type, PG_GETARG_DATUM(n), PG_ARGISNULL(n)}
#define IDEM_KEY_ARGS(key) \
	IDEM_INT_ARG((key)->consumer_id), IDEM_DATUM_ARG(TEXTOID, idem_message_id_text_datum((key)->message_id), false)

extern bool idem_shared_is_usable(void);
extern const IdemHazard *idem_shared_hazard_with_records(void);
extern void idem_shared_require(void);
extern void idem_shared_require_table(IdemRelation table);
extern bool idem_shared_try_lock(void);
extern Datum idem_shared_value(const char *function, const IdemArg *args);
extern bool idem_shared_bool(const char *function, const IdemArg *args);
extern void idem_shared_rows(const char *function, const IdemArg *args, ReturnSetInfo *rsinfo);
extern void idem_require_shared_caller(void);

#endif							/* IDEM_SHARED_H */
